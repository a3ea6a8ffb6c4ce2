//! A counting semaphore that blocks the calling thread.

use std::sync::{Arc, PoisonError};

use super::sync::{Condvar, Mutex, lock};

/// A fixed number of permits.
pub(crate) struct Permits {
    free: Mutex<usize>,
    returned: Condvar,
}

/// A permit. Dropping it on any thread makes it available again.
pub(crate) struct Permit(Arc<Permits>);

impl Permits {
    pub(crate) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self { free: Mutex::new(count), returned: Condvar::new() })
    }

    /// Blocks until a permit is free.
    pub(crate) fn acquire(self: &Arc<Self>) -> Permit {
        let mut free = lock(&self.free);
        while *free == 0 {
            free = self.returned.wait(free).unwrap_or_else(PoisonError::into_inner);
        }
        *free -= 1;
        Permit(self.clone())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut free = lock(&self.0.free);
        *free += 1;
        // Notifying costs a system call, and no thread can be waiting if other permits were already free.
        if *free == 1 {
            self.0.returned.notify_all();
        }
    }
}
