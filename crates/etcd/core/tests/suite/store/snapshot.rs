//! Tests of incremental snapshots with concurrent writes.

use quorate_contracts::{Progress, Snapshottable, StateMachine, Term};
use quorate_etcd::command::{Body, Command, Event, Tag};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::store::Store;
use quorate_etcd::{ClientId, Sequence};

use super::script::Player;
use crate::support::{compaction, deletion, put, snapshot};

fn write(key: &str) -> Body {
    Body::Put(put(key, "v"))
}

/// KV-6: a snapshot reflects the state at its start, despite concurrent writes, deletes and compactions.
#[test]
fn a_snapshot_is_unaffected_by_concurrent_writes_and_compaction() {
    let mut player = Player::default();
    (0..500).for_each(|n| drop(player.apply(write(&format!("k{:03}", n % 300)))));
    player.store.begin_snapshot();
    let digest = player.store.digest();
    let mut bytes = Vec::new();
    let mut n = 0;
    while player.store.snapshot_slice(200, &mut bytes) == Progress::More {
        n += 7;
        player.apply(write(&format!("k{:03}", n % 400)));
        player.apply(Body::DeleteRange(deletion(&format!("k{:03}", n % 350), "")));
        let revision = player.store.revision().0 - 3;
        player.apply(Body::Compact(compaction(revision)));
    }
    let restored = Store::restore(&mut &bytes[..]).expect("a snapshot can be read");
    assert_eq!(restored.digest(), digest);
    assert_ne!(player.store.digest(), digest);
}

/// Builds a call with a sequence number.
fn numbered(client: u64, sequence: u64) -> Command {
    let client = ClientId(client.into());
    let sequence = Sequence(sequence);
    let tag = Tag { client, sequence, unacknowledged: sequence };
    Command { tag: Some(tag), ..Command::of_server(write(&format!("k{}", client.0 % 50))) }
}

/// KV-6, RAFT-19: leases and clients are also written incrementally, as of the snapshot's start. A slice exceeds the
/// requested size by at most one item.
#[test]
fn no_slice_grows_with_the_number_of_leases_and_clients() {
    let mut player = Player::default();
    for id in 1..=2_000 {
        let grant = pb::LeaseGrantRequest { id, ttl: 60 };
        player.apply(Body::LeaseGrant(grant));
    }
    for client in 1..=1_000 {
        player.apply(Body::OpenClient(ClientId(client.into())));
        player.apply_command(numbered(client, 1));
    }
    player.store.begin_snapshot();
    let digest = player.store.digest();
    let mut bytes = Vec::new();
    let mut slices = 0;
    let mut progress = Progress::More;
    while progress == Progress::More {
        let mut slice = Vec::new();
        progress = player.store.snapshot_slice(500, &mut slice);
        assert!(slice.len() < 600, "{} bytes", slice.len());
        bytes.append(&mut slice);
        slices += 1;
        let revoke = pb::LeaseRevokeRequest { id: 2_001 - slices };
        player.apply(Body::LeaseRevoke(revoke));
        player.apply_command(numbered(1_001 - slices as u64, 2));
        player.apply(Body::OpenClient(ClientId(1_000 + slices as u128)));
    }
    assert!(slices > 180, "{slices} slices");
    let restored = Store::restore(&mut &bytes[..]).expect("a snapshot can be read");
    assert_eq!(restored.digest(), digest);
}

/// KV-6: a snapshot truncated at any point is rejected.
#[test]
fn a_snapshot_cut_short_is_refused() {
    let mut player = Player::default();
    (0..20).for_each(|n| drop(player.apply(write(&format!("k{n}")))));
    let bytes = snapshot(&mut player.store, 1000);
    for end in 0..bytes.len() {
        assert!(Store::restore(&mut &bytes[..end]).is_err(), "cut at {end}");
    }
}

/// KV-1: leases still expire after a backup is restored, even though the new cluster's term is
/// lower. Clients must register their ids again.
#[test]
fn a_cluster_restored_from_a_backup_keeps_keys_but_not_clients_or_terms() {
    let mut player = Player::default();
    player.apply(write("k"));
    player.apply(Body::OpenClient(ClientId(7)));
    player.apply(Body::TakeOverExpiry(Term(57)));
    let expiry_term = || Body::TakeOverExpiry(Term(2));
    assert!(
        player.apply(expiry_term()).1.is_empty(),
        "in the old cluster that leader is a former one"
    );
    let revision = player.store.revision();
    player.store.reset_for_new_cluster();
    assert_eq!(player.apply(expiry_term()).1, [Event::TakeOverExpiry(Term(2))]);
    assert_eq!((player.store.keys(), player.store.revision()), (1, revision));
    let mut new = Player::default();
    new.apply(write("k"));
    new.apply(expiry_term());
    assert_eq!(player.store.digest(), new.store.digest(), "nothing else of the old one is left");
}

#[test]
fn the_entry_of_a_recovery_skips_revisions_and_compacts() {
    let mut player = Player::default();
    player.apply(write("k"));
    player.apply_command(Command::decode(&[1, 0, 0, 47, 0, 0, 0, 0, 0, 0, 0, 100]).unwrap());
    let store = &player.store;
    assert_eq!((store.keys(), store.revision().0, store.compacted().0), (1, 102, 102));
}

#[test]
fn the_entry_of_a_recovery_at_level_15_jumps_to_the_time_or_by_its_minimum() {
    for (count_min, expected) in [(1, 9_000), (10_000, 10_002_i64)] {
        let mut player = Player::default();
        player.apply(write("k"));
        let entry =
            [&[1, 0, 0, 51][..], &9_u64.to_be_bytes(), &u64::to_be_bytes(count_min)].concat();
        player.apply_command(Command::decode(&entry).unwrap());
        let store = &player.store;
        assert_eq!(
            (store.keys(), store.revision().0, store.compacted().0),
            (1, expected, expected)
        );
    }
}
