//! Tests of the archive's contents. The golden scripts and the model tests check that archiving
//! does not change any results.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use quorate_contracts::{Progress, Snapshottable, StateMachine};
use quorate_etcd::command::Body;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::store::{Archive, Page, Store};

use super::script::Player;
use crate::support::{compaction, put, range, snapshot};

#[derive(Clone, Debug, Default)]
struct Counting {
    bytes: Arc<AtomicUsize>,
    reads: Arc<AtomicUsize>,
    is_rotten: bool,
}

#[derive(Debug)]
struct CountedPage(Bytes, Counting);

impl Archive for Counting {
    fn recent_bytes(&self) -> usize {
        2_000
    }

    fn page_bytes(&self) -> usize {
        1_000
    }

    fn store(&self, page: Bytes) -> Box<dyn Page> {
        self.bytes.fetch_add(page.len(), Relaxed);
        Box::new(CountedPage(page, self.clone()))
    }
}

impl Page for CountedPage {
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        self.1.reads.fetch_add(1, Relaxed);
        let mut data = self.0.read(range)?;
        data[50] ^= u8::from(self.1.is_rotten);
        Ok(data)
    }
}

impl Drop for CountedPage {
    fn drop(&mut self) {
        self.1.bytes.fetch_sub(self.0.len(), Relaxed);
    }
}

/// Writes 1,000 values of 100 bytes each, spread over ten keys. Each value contains the revision
/// that wrote it.
fn overwrite(store: Store) -> Player {
    let mut player = Player::default();
    player.store = store;
    for revision in 2..1_002 {
        let key = format!("k{}", revision % 10);
        player.apply(Body::Put(put(&key, &format!("{revision:100}"))));
    }
    player
}

fn value_at_revision_15(store: &Store) -> Bytes {
    let request = pb::RangeRequest { revision: 15, ..range("k5", "") };
    store.range(&request).unwrap().kvs.remove(0).value
}

fn compact(player: &mut Player) {
    player.apply(Body::Compact(compaction(1_001)));
    player.apply(Body::CollectGarbage);
}

/// KV-1: reading an old revision fetches one version from the archive. Compaction does not read the
/// archive at all.
#[test]
fn old_versions_are_archived_until_they_are_compacted() {
    let archive = Counting::default();
    let mut player = overwrite(Store::with_archive(Arc::new(archive.clone())));
    assert!(archive.bytes.load(Relaxed) > 100_000);
    assert_eq!(value_at_revision_15(&player.store), format!("{:100}", 15));
    compact(&mut player);
    assert_eq!((archive.bytes.load(Relaxed), archive.reads.load(Relaxed)), (0, 1));
}

/// KV-6: the snapshot format is the same with and without an archive. A store archives old versions
/// while it loads a snapshot, so the whole history is never in memory.
#[test]
fn a_snapshot_is_archived_while_it_loads() {
    let archive = Counting::default();
    let mut plain = overwrite(Store::default()).store;
    let bytes = snapshot(&mut plain, 1_000);
    let mut store = Store::with_archive(Arc::new(archive.clone())).blank();
    let mut reader = &bytes[..];
    assert_eq!(store.restore_slice(&mut reader, 60_000).unwrap(), Progress::More);
    assert!(archive.bytes.load(Relaxed) > 45_000);
    assert_eq!(store.restore_slice(&mut reader, usize::MAX).unwrap(), Progress::Done);
    assert_eq!((store.digest(), store.bytes()), (plain.digest(), plain.bytes()));
    assert_eq!(snapshot(&mut store, 1_000), bytes);
}

/// RAFT-19: versions that are compacted during a snapshot stay in the archive until the snapshot
/// has written them or is abandoned.
#[test]
fn compaction_during_a_snapshot_reads_nothing() {
    for is_abandoned in [false, true] {
        let archive = Counting::default();
        let mut player = overwrite(Store::with_archive(Arc::new(archive.clone())));
        player.store.begin_snapshot();
        compact(&mut player);
        assert_eq!(archive.reads.load(Relaxed), 0);
        if is_abandoned {
            player.store.begin_snapshot();
        }
        while player.store.snapshot_slice(1_000, &mut Vec::new()) == Progress::More {}
        assert_eq!(archive.bytes.load(Relaxed), 0);
    }
}

#[test]
#[should_panic(expected = "cannot read revision 15 from its temporary file: wrong checksum")]
fn a_damaged_version_is_never_served() {
    let archive = Counting { is_rotten: true, ..Counting::default() };
    value_at_revision_15(&overwrite(Store::with_archive(Arc::new(archive))).store);
}
