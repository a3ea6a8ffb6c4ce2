//! Runs the code that shares memory between threads under loom, which tries every interleaving.
//! The production source files are compiled against loom's locks.

#[path = "../src/services/etcd/archive_page.rs"]
mod archive_page;
#[path = "../src/permits.rs"]
mod permits;

mod sync {
    pub(crate) use loom::sync::{Condvar, Mutex};

    pub(crate) fn lock<T>(mutex: &Mutex<T>) -> loom::sync::MutexGuard<'_, T> {
        mutex.lock().unwrap()
    }
}

use std::sync::Arc;

use archive_page::{FilePage, Segment};
use loom::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use loom::sync::mpsc::channel;
use loom::thread::spawn;
use permits::Permits;
use quorate_etcd::store::Page;

/// A connection thread sends batches, each with a permit, and the control thread receives them.
/// Loom reports a lost wake-up as a deadlock.
#[test]
fn a_sender_never_exceeds_its_permits_and_is_always_woken() {
    loom::model(|| {
        let ((sender, batches), queued) = (channel(), Arc::new(AtomicUsize::new(0)));
        let (permits, sent) = (Permits::new(2), queued.clone());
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

/// The control thread reads and compacts pages, while the archive's thread moves them to a file
/// and deletes unused files.
#[test]
fn a_page_reads_the_same_while_it_moves_and_its_neighbour_is_dropped() {
    loom::model(|| {
        let [old, new] = ["old page", "new page"].map(|text| FilePage::new(text.into()));
        let queue = [&old, &new].map(|page| Arc::downgrade(&page.0));
        let archive = spawn(move || {
            let (mut segments, mut end) = (vec![Segment::new(unnamed_file())], 0);
            for place in queue.iter().filter_map(|place| place.upgrade()) {
                end = place.move_to(&segments[0], end).unwrap();
            }
            Segment::delete_unused(&mut segments);
            segments
        });
        assert_eq!(old.read(0..3).unwrap(), b"old");
        assert_eq!(new.read(0..3).unwrap(), b"new");
        drop(old);
        assert_eq!(new.read(4..8).unwrap(), b"page");
        let mut segments = archive.join().unwrap();
        assert_eq!((new.read(0..8).unwrap(), segments.len()), (b"new page".to_vec(), 1));
        drop(new);
        Segment::delete_unused(&mut segments);
        assert!(segments.is_empty());
    });
}

fn unnamed_file() -> std::fs::File {
    let path = std::env::temp_dir().join(format!("quorate-page-{}", std::process::id()));
    let file = std::fs::File::create_new(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    file
}
