//! Tunes glibc's allocator. Other allocators need no tuning: musl returns freed memory by itself.

use rustix::process::{Resource, getrlimit};

#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "no crate wraps these two functions, and they take no pointers")]
mod glibc {
    use std::ffi::c_int;

    pub(super) const M_ARENA_MAX: c_int = -8;

    unsafe extern "C" {
        pub(super) safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        pub(super) safe fn malloc_trim(pad: usize) -> c_int;
    }
}

/// Makes all threads share one heap if the process's address space or data is limited. Each further heap
/// reserves 64 MiB of address space, and memory that it has once used counts towards the data limit
/// permanently. Call this before starting any threads.
pub fn fit_allocator_to_limits() {
    if [Resource::As, Resource::Data].into_iter().any(|it| getrlimit(it).current.is_some()) {
        #[cfg(target_env = "gnu")]
        glibc::mallopt(glibc::M_ARENA_MAX, 1);
    }
}

/// Returns freed memory to the system. This walks all free blocks and meanwhile blocks the threads
/// that allocate, so call it only after much has been freed.
pub fn release_free_memory() {
    #[cfg(target_env = "gnu")]
    glibc::malloc_trim(0);
}
