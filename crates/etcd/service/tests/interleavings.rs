//! Runs the archive's pages under loom, which tries every interleaving of the threads that share them.
//! The production source file is compiled against loom's locks.

#[path = "../src/archive_page.rs"]
mod archive_page;

use std::sync::Arc;

use archive_page::{FilePage, Segment};
use loom::sync::Mutex;
use loom::thread::spawn;
use quorate_etcd::store::Page;

fn lock<T>(mutex: &Mutex<T>) -> loom::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

/// The group's thread reads and compacts pages, while the archive's thread moves them to a file
/// and deletes unused files.
#[test]
fn a_page_reads_the_same_while_it_moves_and_its_neighbour_is_dropped() {
    loom::model(|| {
        let [old, new] = ["old page", "new page"].map(|text| FilePage::new(text.into()));
        let queue = [&old, &new].map(|page| Arc::downgrade(&page.0));
        let archive = spawn(move || {
            let mut segments = vec![Segment::new(tempfile::tempfile().unwrap())];
            let mut end = 0;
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
