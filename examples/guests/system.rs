//! Helpers for the Rust examples: access to inherited sockets, and a wrapper for the C library's
//! `poll`.

use std::io;
use std::mem::ManuallyDrop;
use std::net::TcpListener;
use std::os::fd::{FromRawFd, RawFd};

const POLLIN: i16 = 1;
const POLLOUT: i16 = if cfg!(target_os = "wasi") { 2 } else { 4 };

unsafe extern "C" {
    fn poll(fds: *mut PollFd, count: usize, timeout_ms: i32) -> i32;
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

/// Wraps an inherited listening socket. Dropping the result does not close the socket.
pub fn listener(fd: RawFd) -> ManuallyDrop<TcpListener> {
    // WASI preview 2 has no inherited sockets. Any address stands for the guest's port.
    if cfg!(target_env = "p2") && fd == 3 {
        return ManuallyDrop::new(TcpListener::bind("0.0.0.0:0").expect("the port is free"));
    }
    // SAFETY: the program is started with this descriptor open, and never closes it.
    ManuallyDrop::new(unsafe { TcpListener::from_raw_fd(fd) })
}

/// Waits until a descriptor is ready or the timeout expires. A negative timeout waits indefinitely.
pub fn wait(fds: &mut [PollFd], timeout_ms: i32) -> io::Result<()> {
    // SAFETY: `PollFd` has the layout of `struct pollfd`, and the count is the slice's length.
    let ready = unsafe { poll(fds.as_mut_ptr(), fds.len(), timeout_ms) };
    if ready < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
