//! Tests three servers on the real storage as their disks fill up. Either leadership moves to a
//! server with free space or writes are rejected. Reads and elections keep working. The cluster
//! recovers automatically when space is freed (RAFT-1, RAFT-15).

use std::collections::BTreeSet;

use quorate_contracts::{DiskSpace, NodeId, Random};
use quorate_raft::Limits;
use quorate_scenarios::ledger::{Clerk, LedgerReply, LedgerRequest};
use quorate_sim::{DiskOptions, World, WorldOptions};
use quorate_storage::StorageOptions;

use crate::support::{ledgers, run, write};

fn cluster(seed: u64) -> World<Clerk> {
    let limits = Limits { snapshot_log_bytes: 20_000, trailing_entries: 10, ..Limits::default() };
    let storage = StorageOptions {
        segment_bytes: 6 << 10,
        reserve_bytes: 3 << 10,
        ..DiskOptions::default().storage
    };
    let disk = Some(DiskOptions { storage, ..DiskOptions::default() });
    let options = WorldOptions { disk, limits, ..WorldOptions::default() };
    let mut world = ledgers(seed, options);
    run(&mut world, 3_000);
    world
}

fn fill(world: &World<Clerk>, id: NodeId) {
    let disk = world.disk(id).expect("it has a disk");
    disk.set_capacity(disk.used_bytes());
}

fn empty(world: &World<Clerk>, id: NodeId) {
    world.disk(id).expect("it has a disk").set_capacity(u64::MAX);
}

fn room(world: &World<Clerk>, id: NodeId) -> DiskSpace {
    world.replica(id).map_or(DiskSpace::Enough, |replica| replica.raft().room())
}

fn ask(world: &mut World<Clerk>, id: NodeId, ask: LedgerRequest) -> Vec<LedgerReply> {
    world.request(id, ask).expect("no property is violated");
    run(world, 50);
    world.take_replies().into_iter().map(|(_, reply)| reply).collect()
}

/// Keeps writing until `done` returns true.
fn write_until(
    world: &mut World<Clerk>,
    values: &mut u64,
    done: impl Fn(&World<Clerk>, &[LedgerReply]) -> bool,
) {
    for _ in 0..2_000 {
        let at = world.leader().unwrap_or(NodeId(1));
        *values += 1;
        let replies = ask(world, at, LedgerRequest::Write(*values));
        if done(world, &replies) {
            return;
        }
    }
    panic!("it never came to that");
}

fn refused(replies: &[LedgerReply]) -> bool {
    replies.iter().any(|reply| matches!(reply, LedgerReply::WriteRefused { .. }))
}

/// RAFT-7: if only the leader's disk is full, the leader transfers leadership to a server with
/// space, and no write is rejected.
#[test]
fn a_leader_with_a_full_disk_transfers_leadership_to_a_server_with_space() {
    let mut world = cluster(1);
    let full = world.leader().expect("somebody leads");
    fill(&world, full);
    let mut values = 0;
    write_until(&mut world, &mut values, |world, replies| {
        assert!(!refused(replies), "others have room");
        world.leader().is_some_and(|leader| leader != full) && room(world, full) < DiskSpace::Enough
    });
    for _ in 0..100 {
        values += 1;
        let at = world.leader().expect("somebody leads");
        assert!(!refused(&ask(&mut world, at, LedgerRequest::Write(values))));
    }
    assert_ne!(world.leader(), Some(full));
    assert_eq!(room(&world, full), DiskSpace::Reserve, "it follows as far as it can");
    empty(&world, full);
    run(&mut world, 20_000);
    assert!(world.up().all(|replica| replica.machine().values().len() as u64 == values));
}

/// RAFT-21: when all disks are full, every server rejects writes. Reads still work, even after a failover. Writes
/// resume once a majority has space.
#[test]
fn with_all_disks_full_writes_are_refused_and_reads_go_on() {
    let mut world = cluster(2);
    world.ids().into_iter().for_each(|id| fill(&world, id));
    let mut values = 0;
    write_until(&mut world, &mut values, |_, replies| refused(replies));
    let old = world.leader().expect("somebody leads");
    run(&mut world, 1_000);
    let follower = world.ids().into_iter().find(|id| *id != old).expect("there are others");
    values += 1;
    ask(&mut world, follower, LedgerRequest::Write(values));
    values += 1;
    assert!(
        refused(&ask(&mut world, follower, LedgerRequest::Write(values))),
        "not in the first answer only"
    );
    world.crash(old, true);
    run(&mut world, 6_000);
    let new = world.leader().expect("votes are written to full disks");
    let replies = ask(&mut world, new, LedgerRequest::Read(1));
    assert!(matches!(replies[..], [LedgerReply::Read { read: 1, .. }]), "{replies:?}");
    values += 1;
    assert!(refused(&ask(&mut world, new, LedgerRequest::Write(values))));
    world.restart(old);
    run(&mut world, 3_000);
    world.ids().into_iter().for_each(|id| empty(&world, id));
    run(&mut world, 10_000);
    values += 1;
    let replies = ask(&mut world, new, LedgerRequest::Write(values));
    assert!(
        replies.iter().any(|reply| matches!(reply, LedgerReply::Written { .. })),
        "{replies:?}"
    );
}

/// Disks fill up and are freed again while servers crash and restart. Acknowledged writes survive,
/// rejected writes never appear, and all servers converge.
#[test]
fn random_full_disks_and_crashes_lose_no_acknowledged_write() {
    let mut refusals = 0;
    let mut writes = 0;
    for seed in 0..12 {
        let mut random = Random::new(seed);
        let mut world = cluster(seed);
        let mut next = 1;
        let mut acknowledged = BTreeSet::new();
        let mut turned_away = BTreeSet::new();
        for _ in 0..600 {
            let id = NodeId(1 + random.below(3));
            match random.below(60) {
                0 if world.up().count() > 1 => world.crash(id, random.chance_ppm(500_000)),
                1 | 2 => world.restart(id),
                3..=8 => world.ids().into_iter().for_each(|id| fill(&world, id)),
                9 => empty(&world, id),
                _ => {
                    write(&mut world, id, next);
                    next += 1;
                }
            }
            run(&mut world, random.between(1, 100));
            for (_, reply) in world.take_replies() {
                match reply {
                    LedgerReply::Written { value, .. } => drop(acknowledged.insert(value)),
                    LedgerReply::WriteRefused { value } => drop(turned_away.insert(value)),
                    LedgerReply::Read { .. } | LedgerReply::ReadRefused { .. } => {}
                }
            }
        }
        world.ids().into_iter().for_each(|id| empty(&world, id));
        world.restart_all();
        run(&mut world, 60_000);
        let values = |id| world.replica(NodeId(id)).map(|r| r.machine().values().to_vec());
        let found = values(1).expect("it is up");
        assert!((2..=3).all(|id| values(id).as_ref() == Some(&found)), "seed {seed}");
        let known: BTreeSet<u64> = found.iter().copied().collect();
        assert!(acknowledged.is_subset(&known), "seed {seed}: what was acknowledged is gone");
        assert!(turned_away.is_disjoint(&known), "seed {seed}: what was refused happened");
        refusals += turned_away.len();
        writes += acknowledged.len();
    }
    assert!(refusals > 300 && writes > 300, "{refusals} refused, {writes} written");
}
