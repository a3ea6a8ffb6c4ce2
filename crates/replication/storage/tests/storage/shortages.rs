//! Tests of a node that runs out of descriptors or memory, or shares its disk with another log.

use quorate_contracts::{SnapshotInput, SnapshotOutput};
use quorate_storage::{StorageEvent, StorageOptions};

use crate::support::{Bench, G1, LARGE, append, id, load, snapshot};

fn has_snapshot_event(bench: &Bench, is_wanted: fn(&SnapshotInput) -> bool) -> bool {
    let is_it = |event: &StorageEvent| matches!(event, StorageEvent::Snapshot { result, .. } if is_wanted(result));
    bench.events.iter().any(is_it)
}

#[test]
fn a_snapshot_that_cannot_be_opened_for_a_shortage_is_loaded_later() {
    const EIO: i32 = 5;
    // ENOMEM, ENFILE and EMFILE
    for error in [12, 23, 24, EIO] {
        let mut bench = Bench::new(LARGE);
        bench.write(G1, 1, append(1..=9, 1));
        snapshot(&mut bench, G1, id(4, 1), &["state"]);
        bench.disk.open_error.set(Some(error));
        bench.storage.snapshot(G1, SnapshotOutput::Load, &mut bench.events);
        bench.run_until_idle();
        assert_eq!(bench.storage.has_failed(), error == EIO);
        if let Some(at) = bench.storage.deadline() {
            bench.flush_at(at);
        }
        assert_eq!(
            has_snapshot_event(&bench, |it| matches!(it, SnapshotInput::Loaded { .. })),
            error != EIO
        );
    }
}

#[test]
fn neither_snapshots_nor_segments_take_the_space_of_another_log() {
    let mut bench = Bench::new(StorageOptions { free_bytes_of_others: 1 << 20, ..LARGE });
    bench.run_until_idle();
    snapshot(&mut bench, G1, id(0, 0), &["old"]);
    bench.disk.free.set((1 << 20) + 2);
    bench.write(G1, 1, append(1..=9, 1));
    snapshot(&mut bench, G1, id(4, 1), &["too large", "x"]);
    assert!(has_snapshot_event(&bench, |it| matches!(it, SnapshotInput::Cancelled { .. })));
    let files = bench.disk.durable_files();
    assert!(!files.keys().any(|it| it.ends_with(".unfinished") || it.ends_with(".prepared")));
    assert_eq!(load(&mut bench), "old");
}
