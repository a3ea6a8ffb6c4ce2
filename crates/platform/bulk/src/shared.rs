//! Memory that a node shares with its child processes.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::AtomicU64;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, fcntl_get_seals, memfd_create};

/// Creates a file in memory that holds this many zero words, and cannot shrink.
pub fn create_shared(name: &str, words: usize) -> io::Result<File> {
    let file = File::from(memfd_create(name, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    file.set_len((words * size_of::<AtomicU64>()) as u64)?;
    fcntl_add_seals(&file, SealFlags::SHRINK)?;
    Ok(file)
}

/// Maps a file from [`create_shared`] for the rest of the process's life.
#[expect(unsafe_code, reason = "a system call for each access would be too slow")]
pub fn map_shared<const WORDS: usize>(file: &File) -> io::Result<&'static [AtomicU64; WORDS]> {
    let bytes = size_of::<[AtomicU64; WORDS]>();
    let is_sealed = fcntl_get_seals(file)?.contains(SealFlags::SHRINK);
    if !is_sealed || file.metadata()?.len() < bytes as u64 {
        return Err(io::Error::other("the node's shared memory is too small or not sealed"));
    }
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let fd = file.as_raw_fd();
    // SAFETY: the kernel chooses the address, so the mapping overlaps nothing and is aligned to
    // a page. It is never unmapped, and its file has `bytes` bytes and cannot shrink. Any bytes
    // are valid atomics, and this process reaches them only as such.
    unsafe {
        match libc::mmap(std::ptr::null_mut(), bytes, access, libc::MAP_SHARED, fd, 0) {
            libc::MAP_FAILED => Err(io::Error::last_os_error()),
            address => Ok(&*address.cast()),
        }
    }
}
