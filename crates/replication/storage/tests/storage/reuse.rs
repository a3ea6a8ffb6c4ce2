//! Tests that segment recycling avoids creating and deleting files, and that stale content is never read as valid.

use std::collections::BTreeMap;

use quorate_contracts::{LogIndex, Record};
use quorate_storage::{Operation, StorageOptions};

use crate::support::{Bench, G1, LARGE, append, entry, id, snapshot};

/// Options for segments that hold a few dozen records and leave little space unused.
const MANY: StorageOptions = StorageOptions { segment_bytes: 8 << 10, ..LARGE };

/// Appends entries, compacts all but the last 100, and counts the file operations.
fn write_on(bench: &mut Bench, from: u64, to: u64) -> BTreeMap<&'static str, u32> {
    let mut done = BTreeMap::new();
    for index in from..=to {
        let keep = index.saturating_sub(100);
        let base = (index % 50 == 0 && keep > 0).then(|| id(keep, 1));
        if base.is_some() {
            snapshot(bench, G1, id(keep, 1), &["state"]);
        }
        bench.persist(G1, index, Record { base, ..append(index..=index, 1) });
        bench.flush();
        while let Some((ticket, operation)) = bench.disk.next() {
            let what = match &operation {
                Operation::Create { .. } => "made",
                Operation::Remove { .. } => "removed",
                Operation::Rename { .. } => "renamed",
                _ => "written or read",
            };
            *done.entry(what).or_default() += 1;
            bench.execute(ticket, &operation);
        }
    }
    done
}

/// RAFT-17: in steady state, the log creates and deletes no files.
#[test]
fn a_log_in_steady_state_recycles_its_segment_files() {
    let mut bench = Bench::new(MANY);
    assert!(write_on(&mut bench, 1, 1_000)["made"] > 0);
    let done = write_on(&mut bench, 1_001, 2_000);
    assert_eq!((done.get("made"), done.get("removed")), (None, None), "{done:?}");
    assert!(done["renamed"] > 20, "{done:?}");
}

/// RAFT-16: after a crash at any byte in a recycled segment, recovery finds all durable data and no stale batches.
#[test]
fn stale_data_in_a_recycled_segment_is_never_read() {
    let mut bench = Bench::new(MANY);
    write_on(&mut bench, 1, 1_000);
    for last in 1_001..=1_100 {
        bench.persist(G1, last, append(last..=last, 1));
        bench.flush();
        let Some((ticket, operation)) = bench.disk.next() else { panic!("nothing is written") };
        let before = bench.disk.durable_files();
        for cut in [0, 1, 63, 64, 100, usize::MAX] {
            *bench.disk.files.borrow_mut() = before.clone();
            bench.disk.execute(&operation, cut).expect("it can be written to");
            let (_, groups) = bench.reopen(MANY).expect("it opens");
            let found = &groups[&G1];
            let named = matches!(operation, Operation::Write { .. });
            let expected = if named && cut == usize::MAX { last } else { last - 1 };
            assert_eq!(found.last, id(expected, 1), "{cut} bytes of {operation:?}");
            assert_eq!(found.tail.last(), Some(&entry(expected, 1)));
            assert!(found.is_whole() && found.base.index >= LogIndex(850), "{found:?}");
        }
        bench.complete(ticket, Ok(bytes::Bytes::new()));
        bench.run_until_idle();
        assert_eq!(bench.durable(G1), last);
    }
}
