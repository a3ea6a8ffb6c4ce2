//! The libc in Rust 1.95 refuses `F_SETFL` on a socket, which makes tokio's `accept` fail. This falls
//! back to `ioctl`. In WebAssembly, variadic arguments are passed as one pointer.

const F_SETFL: i32 = 4;
const O_NONBLOCK: i32 = 4;
const FIONBIO: i32 = 2;

unsafe extern "C" {
    fn __real_fcntl(fd: i32, command: i32, arguments: *const i32) -> i32;
    fn ioctl(fd: i32, request: i32, ...) -> i32;
}

#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_fcntl(fd: i32, command: i32, arguments: *const i32) -> i32 {
    // SAFETY: the caller follows the contract of `fcntl`, in which `F_SETFL` has one integer argument.
    unsafe {
        match __real_fcntl(fd, command, arguments) {
            -1 if command == F_SETFL => {
                ioctl(fd, FIONBIO, std::ptr::from_ref(&(*arguments & O_NONBLOCK)))
            }
            result => result,
        }
    }
}
