//! Tests repair from peers, using three servers with the real storage on simulated disks. A damaged server must stay
//! safe until it has recovered the lost data (RAFT-15, RAFT-16; FAST '18).

use std::collections::BTreeSet;

use quorate_contracts::{NodeId, Random};
use quorate_raft::Limits;
use quorate_scenarios::ledger::Clerk;
use quorate_sim::{DiskFaults, DiskOptions, PHYSICAL_SECTOR_BYTES, SimDisk, World, WorldOptions};
use quorate_storage::Disk;

use crate::support::{ledgers, run, take_acknowledged, write};

/// Distinctive values that can be located in a file by their bytes.
const FIRST_VALUE: u64 = 0xfeed_beef_cafe_0000;
const VALUES: u64 = 20;

fn cluster(seed: u64, limits: Limits) -> World<Clerk> {
    let mut disk = DiskOptions::default();
    disk.storage.sector_bytes = Some(PHYSICAL_SECTOR_BYTES);
    let options = WorldOptions { disk: Some(disk), limits, ..WorldOptions::default() };
    ledgers(seed, options)
}

fn write_values(world: &mut World<Clerk>, node: NodeId) {
    for value in FIRST_VALUE..FIRST_VALUE + VALUES {
        write(world, node, value);
        run(world, 50);
    }
}

/// Returns an idle three-server cluster with some durable values, along with its leader and followers.
fn with_values() -> (World<Clerk>, NodeId, [NodeId; 2]) {
    with_values_under(Limits::default())
}

fn with_values_under(limits: Limits) -> (World<Clerk>, NodeId, [NodeId; 2]) {
    let mut world = cluster(7, limits);
    run(&mut world, 3_000);
    let leader = world.leader().expect("somebody was elected");
    write_values(&mut world, leader);
    run(&mut world, 1_000);
    let others: Vec<NodeId> = world.ids().into_iter().filter(|id| *id != leader).collect();
    (world, leader, [others[0], others[1]])
}

fn is_whole(world: &World<Clerk>, id: NodeId) -> bool {
    world.replica(id).is_some_and(|replica| replica.raft().is_whole())
}

fn values(world: &World<Clerk>, id: NodeId) -> Vec<u64> {
    world.replica(id).map_or(Vec::new(), |replica| replica.machine().values().to_vec())
}

/// The file and offset of a value in a server's log.
fn place(disk: &SimDisk, value: u64) -> (String, u64) {
    for file in disk.list().expect("it lists") {
        let bytes = disk.read_at(&file.name, 0, file.bytes as usize).expect("it reads");
        let found = bytes.windows(8).position(|window| window == value.to_be_bytes());
        if let (Some(at), true) = (found, file.name.ends_with(".log")) {
            return (file.name, at as u64);
        }
    }
    panic!("{value:x} is nowhere in the log")
}

/// Flips a bit in a value's data.
fn rot_data(world: &World<Clerk>, id: NodeId, value: u64) {
    let disk = world.disk(id).expect("it has a disk");
    let (file, byte) = place(disk, value);
    assert!(disk.rot(&file, byte + 3, 4));
}

/// Flips a bit in the header of the batch that contains a value.
fn rot_header(world: &World<Clerk>, id: NodeId, value: u64) {
    let disk = world.disk(id).expect("it has a disk");
    let (file, byte) = place(disk, value);
    let begins = |at: &u64| disk.read_at(&file, *at, 4).is_ok_and(|magic| magic == b"QBCH");
    let mut heads = (0..=byte / 64).rev().map(|block| block * 64);
    let head = heads.find(begins).expect("the value is in a batch");
    assert!(disk.rot(&file, head + 9, 1));
}

/// Runs until a server is repaired, checking that it does not become the leader before then.
fn run_until_whole(world: &mut World<Clerk>, id: NodeId) {
    for _ in 0..1_000 {
        let whole = is_whole(world, id);
        assert!(whole || world.leader() != Some(id), "{id} leads without its entries");
        if whole {
            return;
        }
        run(world, 10);
    }
    panic!("{id} does not get its entries back");
}

fn assert_all_agree(world: &mut World<Clerk>) {
    run(world, 3_000);
    let written: Vec<u64> = (FIRST_VALUE..FIRST_VALUE + VALUES).collect();
    for id in world.ids() {
        assert_eq!(values(world, id), written, "{id}");
    }
}

/// Checks that all servers agree, also after another restart of the repaired one.
fn assert_repair_is_durable(world: &mut World<Clerk>, id: NodeId) {
    assert_all_agree(world);
    world.crash(id, true);
    world.restart(id);
    assert!(is_whole(world, id), "the repair was written durably");
    assert_all_agree(world);
}

/// While a follower is down, one of its committed entries is corrupted. The leader resends the
/// entry, whether or not it noticed the crash. The repair survives another restart.
#[test]
fn a_corrupt_committed_entry_is_repaired_from_the_leader() {
    for noticed in [true, false] {
        let (mut world, _, [rotten, _]) = with_values();
        world.crash(rotten, noticed);
        rot_data(&world, rotten, FIRST_VALUE + 4);
        rot_data(&world, rotten, FIRST_VALUE + 11);
        world.restart(rotten);
        assert!(!is_whole(&world, rotten), "it knows what it lost");
        run_until_whole(&mut world, rotten);
        assert_repair_is_durable(&mut world, rotten);
    }
}

/// The last sector of a follower's log holds acknowledged entries and is garbled, while the leader is down.
/// The follower knows of its loss, so it votes for no candidate until the leader is back.
#[test]
fn a_garbled_last_sector_is_repaired_from_the_leader() {
    let (mut world, leader, [rotten, _]) = with_values();
    world.crash(rotten, true);
    world.crash(leader, true);
    let disk = world.disk(rotten).expect("it has a disk");
    let (file, byte) = place(disk, FIRST_VALUE + VALUES - 1);
    disk.garble(&file, byte);
    world.restart(rotten);
    run(&mut world, 5_000);
    assert_eq!((world.refusal(rotten), world.leader()), (None, None));
    world.restart(leader);
    run_until_whole(&mut world, rotten);
    assert_all_agree(&mut world);
}

/// A server with a damaged entry can still vote, because it still has the entry ids. It helps elect
/// the other follower, but does not become the leader itself.
#[test]
fn a_server_with_a_corrupt_entry_votes_but_does_not_lead() {
    let (mut world, leader, [rotten, other]) = with_values();
    world.crash(rotten, true);
    rot_data(&world, rotten, FIRST_VALUE + 4);
    world.crash(leader, true);
    world.restart(rotten);
    run_until_whole(&mut world, rotten);
    assert_eq!(world.leader(), Some(other));
    world.restart(leader);
    assert_all_agree(&mut world);
}

/// A server with a corrupt batch header has lost acknowledged entries, so it must not vote. No
/// leader can be elected while the old leader is down. Once a leader is elected, it repairs the
/// log.
#[test]
fn a_server_that_lost_headers_gives_no_vote_until_a_leader_confirms_its_log() {
    let (mut world, leader, [rotten, other]) = with_values();
    world.crash(rotten, true);
    rot_header(&world, rotten, FIRST_VALUE + 4);
    world.crash(leader, true);
    world.restart(rotten);
    for _ in 0..500 {
        run(&mut world, 10);
        assert!(world.leader().is_none(), "{rotten} or {other} was elected without a majority");
        assert!(!is_whole(&world, rotten));
    }
    world.restart(leader);
    run_until_whole(&mut world, rotten);
    assert_repair_is_durable(&mut world, rotten);
}

/// If every running server has a damaged log, no leader is elected until an intact server returns.
/// No data is lost.
#[test]
fn a_majority_with_corrupt_logs_elects_no_leader_and_loses_no_data() {
    let (mut world, leader, [one, two]) = with_values();
    world.ids().into_iter().for_each(|id| world.crash(id, true));
    for id in [one, two] {
        rot_data(&world, id, FIRST_VALUE + 4);
        world.restart(id);
    }
    for _ in 0..300 {
        run(&mut world, 10);
        assert_eq!(world.leader(), None);
    }
    world.restart(leader);
    run_until_whole(&mut world, one);
    run_until_whole(&mut world, two);
    assert_all_agree(&mut world);
}

/// Peers cannot restore a server's newest segment, so a server without it refuses to start. The
/// other servers keep running.
#[test]
fn a_server_without_its_newest_segment_refuses_to_start() {
    let (mut world, leader, [broken, _]) = with_values();
    world.crash(broken, true);
    let disk = world.disk(broken).expect("it has a disk");
    let (file, _) = place(disk, FIRST_VALUE + 4);
    disk.lose_file(&file);
    world.restart(broken);
    assert!(!world.is_up(broken));
    let why = world.refusal(broken).expect("it says why");
    assert_eq!(why, format!("segment {file} is missing, though it was written"));
    run(&mut world, 2_000);
    assert_eq!(world.leader(), Some(leader));
}

/// RAFT-4, RAFT-16: a server can start without an older segment, because its term and vote are also
/// stored in a later segment. The server may have acknowledged the lost entries, so it does not
/// vote until a leader restores them.
#[test]
fn a_missing_older_segment_is_restored_from_the_leader() {
    let (mut world, leader, [broken, other]) = with_values();
    world.crash(broken, true);
    world.restart(broken);
    // After the restart, the server writes to a new segment.
    run(&mut world, 1_000);
    write(&mut world, leader, FIRST_VALUE + VALUES);
    run(&mut world, 1_000);
    world.crash(broken, true);
    let disk = world.disk(broken).expect("it has a disk");
    let (file, _) = place(disk, FIRST_VALUE + 4);
    assert!(place(disk, FIRST_VALUE + VALUES).0 > file, "it is an older one");
    disk.lose_file(&file);
    world.crash(leader, true);
    world.restart(broken);
    assert!(world.is_up(broken) && !is_whole(&world, broken));
    for _ in 0..500 {
        run(&mut world, 10);
        assert!(world.leader().is_none(), "{broken} or {other} was elected without a majority");
    }
    world.restart(leader);
    run_until_whole(&mut world, broken);
    run(&mut world, 3_000);
    let written: Vec<u64> = (FIRST_VALUE..=FIRST_VALUE + VALUES).collect();
    for id in world.ids() {
        assert_eq!(values(&world, id), written, "{id}");
    }
    world.crash(broken, true);
    world.restart(broken);
    assert!(is_whole(&world, broken), "what came back was written durably");
}

/// Runs a cluster until a follower has a snapshot. Returns the cluster, the leader, that follower
/// and the snapshot's file name.
fn with_a_snapshot() -> (World<Clerk>, NodeId, NodeId, String) {
    let limits = Limits { snapshot_log_bytes: 500, trailing_entries: 2, ..Limits::default() };
    let (world, leader, [rotten, _]) = with_values_under(limits);
    let files = world.disk(rotten).expect("it has a disk").list().expect("it lists");
    let file = files.into_iter().find(|file| file.name.ends_with(".snap")).expect("one is due");
    (world, leader, rotten, file.name)
}

/// RAFT-16, RAFT-20: a follower starts with a corrupt snapshot header or body. It neither votes nor exposes incomplete
/// state until the leader sends a new snapshot.
#[test]
fn a_corrupt_snapshot_is_restored_from_the_leader() {
    for byte in [20, 150] {
        let (mut world, leader, rotten, file) = with_a_snapshot();
        world.crash(rotten, true);
        assert!(world.disk(rotten).expect("it has a disk").rot(&file, byte, 3));
        world.restart(rotten);
        assert!(!is_whole(&world, rotten) && values(&world, rotten).is_empty());
        // Without the leader, too few servers are allowed to vote to form a majority.
        world.crash(leader, true);
        for _ in 0..300 {
            run(&mut world, 10);
            assert_eq!(
                world.leader(),
                None,
                "byte {byte}: somebody was elected by a server without its state"
            );
        }
        world.restart(leader);
        run_until_whole(&mut world, rotten);
        assert_repair_is_durable(&mut world, rotten);
    }
}

/// RAFT-16, RAFT-20: a missing snapshot is handled like a damaged one.
#[test]
fn a_lost_snapshot_is_restored_from_the_leader() {
    let (mut world, leader, without, file) = with_a_snapshot();
    world.crash(without, true);
    world.disk(without).expect("it has a disk").lose_file(&file);
    world.restart(without);
    assert!(!is_whole(&world, without) && values(&world, without).is_empty());
    world.crash(leader, true);
    run(&mut world, 3_000);
    assert_eq!(world.leader(), None, "somebody was elected by a server without its state");
    world.restart(leader);
    run_until_whole(&mut world, without);
    assert_repair_is_durable(&mut world, without);
}

/// A single server has no peer to repair its snapshot, so it refuses to start. The error names the
/// damaged file.
#[test]
fn a_single_server_with_a_corrupt_snapshot_refuses_to_start() {
    let mut disk = DiskOptions::default();
    disk.storage.alone = true;
    let limits = Limits { snapshot_log_bytes: 500, trailing_entries: 2, ..Limits::default() };
    let options = WorldOptions { nodes: 1, disk: Some(disk), limits, ..WorldOptions::default() };
    let mut world = ledgers(1, options);
    run(&mut world, 3_000);
    write_values(&mut world, NodeId(1));
    world.crash(NodeId(1), true);
    let disk = world.disk(NodeId(1)).expect("it has a disk");
    let files = disk.list().expect("it lists");
    // An older snapshot may also exist if the crash undid its removal.
    let finished = files.into_iter().filter(|file| file.name.ends_with(".snap"));
    let newest = finished.max_by_key(|file| (file.name.len(), file.name.clone()));
    let file = newest.expect("one is due");
    assert!(disk.rot(&file.name, file.bytes - 40, 1));
    world.restart(NodeId(1));
    let why = world.refusal(NodeId(1)).expect("it says why");
    assert!(why.starts_with(&file.name) && why.contains("no other member"), "{why}");
}

/// Servers crash and restart on disks that lose, reorder and tear writes. Every acknowledged value must end up on every
/// server.
#[test]
fn random_crashes_on_real_storage_lose_no_acknowledged_write() {
    let limits = Limits { snapshot_log_bytes: 2_000, trailing_entries: 10, ..Limits::default() };
    for seed in 0..12 {
        let mut random = Random::new(seed);
        let mut world = cluster(seed, limits);
        let mut next = FIRST_VALUE;
        let mut acknowledged = BTreeSet::new();
        for _ in 0..150 {
            let id = NodeId(1 + random.below(3));
            match random.below(8) {
                0 if world.up().count() > 1 => world.crash(id, random.chance_ppm(500_000)),
                1 | 2 => world.restart(id),
                _ => {
                    write(&mut world, id, next);
                    next += 1;
                }
            }
            run(&mut world, random.between(1, 120));
            acknowledged.extend(take_acknowledged(&mut world));
        }
        world.restart_all();
        run(&mut world, 20_000);
        acknowledged.extend(take_acknowledged(&mut world));
        let found = values(&world, NodeId(1));
        assert!(!acknowledged.is_empty() && acknowledged.iter().all(|value| found.contains(value)));
        assert!((2..=3).all(|id| values(&world, NodeId(id)) == found), "seed {seed}");
    }
}

#[test]
fn a_disk_that_is_new_after_the_faults_have_stopped_has_none() {
    let faults = DiskFaults { capacity_bytes: 1 << 30, ..DiskFaults::default() };
    let disk = Some(DiskOptions { faults, ..DiskOptions::default() });
    let mut world = ledgers(1, WorldOptions { disk, ..WorldOptions::default() });
    let node = NodeId(3);
    let is_limited = |world: &World<Clerk>| {
        world.disk(node).expect("it has a disk").free_bytes().expect("a size") <= 1 << 30
    };
    assert!(is_limited(&world));
    world.stop_faults();
    world.crash(node, true);
    world.replace(node);
    assert!(!is_limited(&world));
}
