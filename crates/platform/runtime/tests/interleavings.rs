//! Runs the code that shares memory between threads under loom, which tries every interleaving.
//! The production source files are compiled against loom's locks.

#[path = "../src/threads/permits.rs"]
mod permits;

mod sync {
    pub(crate) use loom::sync::{Condvar, Mutex};

    pub(crate) fn lock<T>(mutex: &Mutex<T>) -> loom::sync::MutexGuard<'_, T> {
        mutex.lock().unwrap()
    }
}

use std::sync::Arc;

use loom::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use loom::sync::mpsc::channel;
use loom::thread::spawn;
use permits::Permits;

/// A connection thread sends batches, each with a permit, and the control thread receives them.
/// Loom reports a lost wake-up as a deadlock.
#[test]
fn a_sender_never_exceeds_its_permits_and_is_always_woken() {
    loom::model(|| {
        let (sender, batches) = channel();
        let queued = Arc::new(AtomicUsize::new(0));
        let permits = Permits::new(2);
        let sent = queued.clone();
        let connections = spawn(move || {
            for number in 0..4 {
                let permit = permits.acquire();
                assert!(sent.fetch_add(1, SeqCst) < 2);
                sender.send((number, permit)).unwrap();
            }
        });
        for expected in 0..4 {
            let (number, _permit) = batches.recv().unwrap();
            queued.fetch_sub(1, SeqCst);
            assert_eq!(number, expected);
        }
        connections.join().unwrap();
    });
}

#[test]
fn every_waiter_gets_a_returned_permit() {
    loom::model(|| {
        let permits = Permits::new(2);
        let held = [permits.acquire(), permits.acquire()];
        let waiters = [(); 2].map(|()| {
            let permits = permits.clone();
            spawn(move || permits.acquire())
        });
        drop(held);
        drop(waiters.map(|waiter| waiter.join().unwrap()));
    });
}
