//! For the examples in Rust: the inherited socket, and the C library's `poll` and `accept`.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::os::fd::{FromRawFd, RawFd};

const POLLIN: i16 = 1;
const POLLOUT: i16 = if cfg!(target_os = "wasi") { 2 } else { 4 };

unsafe extern "C" {
    fn poll(fds: *mut PollFd, count: usize, timeout_ms: i32) -> i32;
    fn accept(listener: RawFd, address: &mut [u128; 8], length: &mut u32) -> RawFd;
}

#[repr(C)]
pub struct PollFd {
    fd: RawFd,
    wanted: i16,
    happened: i16,
}

impl PollFd {
    pub fn new(fd: RawFd, read: bool, write: bool) -> Self {
        Self { fd, wanted: (i16::from(read) * POLLIN) | (i16::from(write) * POLLOUT), happened: 0 }
    }

    pub fn is_ready(&self) -> bool {
        self.happened != 0
    }
}

pub fn listener() -> TcpListener {
    // SAFETY: the program is started with descriptor 3 open, and takes it once.
    unsafe { TcpListener::from_raw_fd(3) }
}

/// A negative timeout means none.
pub fn wait(fds: &mut [PollFd], timeout_ms: i32) -> io::Result<()> {
    // SAFETY: `PollFd` has the layout of `struct pollfd`, and the count is that of the slice.
    check(unsafe { poll(fds.as_mut_ptr(), fds.len(), timeout_ms) }).map(drop)
}

/// `TcpListener::accept` also returns the peer's address, which WASI does not provide.
pub fn accept_from(listener: RawFd) -> io::Result<TcpStream> {
    // SAFETY: the buffer has the given length, and the new descriptor has no other owner.
    unsafe { check(accept(listener, &mut [0; 8], &mut 128)).map(|fd| TcpStream::from_raw_fd(fd)) }
}

fn check(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
