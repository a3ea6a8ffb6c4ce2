//! The locks for memory that threads share. `tests/interleavings.rs` replaces this module with
//! loom's locks for the files that it includes.

pub use std::sync::{Condvar, Mutex};
use std::sync::{MutexGuard, PoisonError};

/// Locks a mutex, even if another thread panicked while holding it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
