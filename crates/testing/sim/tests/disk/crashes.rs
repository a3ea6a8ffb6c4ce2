//! Tests of power loss at arbitrary points, with arbitrary loss of unsynced data.

use crate::node::{GROUPS, MARKED, Node, OPTIONS};
use quorate_contracts::Random;
use quorate_sim::{DiskFaults, Lane, SECTOR_BYTES};
use quorate_storage::{Operation, StorageOptions};

/// RAFT-16: simulates crashes during every write in a run. The write is cut off at each sector
/// boundary in turn. The test also tries losing only one sector and keeping only one sector, for
/// each sector. Recovery must find a log prefix that includes all acknowledged records. The node
/// must then be able to write and restart.
#[test]
fn a_crash_at_any_sector_boundary_loses_no_acknowledged_write() {
    crash_in_every_write(OPTIONS);
    crash_in_every_write(MARKED);
}

fn crash_in_every_write(options: StorageOptions) {
    let mut node = Node::with(DiskFaults::default(), 1, options);
    let mut random = Random::new(2);
    let mut writes = 0;
    let mut crashes = 0;
    while writes < 60 {
        for group in GROUPS {
            node.persist_anything(group, &mut random);
        }
        if random.chance_ppm(100_000) {
            node.begin_snapshot(GROUPS[0]);
        }
        node.flush();
        loop {
            while node.execute(Lane::Background) {}
            if let Some(Operation::Write { offset, data, .. }) = node.disk.next(Lane::Log) {
                writes += 1;
                let first = offset as usize / SECTOR_BYTES;
                let sectors = (offset as usize + data.len()).div_ceil(SECTOR_BYTES) - first;
                crashes += crash_everywhere(&node, sectors);
            }
            if !node.execute(Lane::Log) {
                break;
            }
        }
    }
    assert!(crashes > 700, "{crashes} crashes in {writes} writes");
}

/// Crashes during the next write, with a representative set of surviving sectors.
fn crash_everywhere(node: &Node, sectors: usize) -> usize {
    let crash = |survives: &dyn Fn(usize) -> bool, what: &str| {
        let disk = node.disk.fork();
        disk.crash_within_write(survives);
        let started = node.twin(disk).unwrap_or_else(|error| panic!("{what}: {error}"));
        write_on(started);
    };
    for cut in 0..=sectors {
        crash(&|sector| sector < cut, &format!("cut after {cut} of {sectors} sectors"));
        crash(&|sector| sector != cut, &format!("without sector {cut} of {sectors}"));
        crash(&|sector| sector == cut, &format!("only sector {cut} of {sectors}"));
    }
    3 * (sectors + 1)
}

fn write_on(mut node: Node) {
    let mut random = Random::new(5);
    node.persist_anything(GROUPS[0], &mut random);
    node.run_until_idle();
    let history = &node.histories[&GROUPS[0]];
    assert_eq!(history.vouched, history.mark, "the node writes on");
    let disk = node.disk.clone();
    node.start(disk).expect("it starts again");
}

/// RAFT-15, RAFT-16, RAFT-17: a node survives repeated crashes with lost, reordered and torn sectors, lost directory
/// entries and unfinished snapshots.
#[test]
fn repeated_crashes_lose_no_acknowledged_write() {
    for seed in 0..150 {
        let mut random = Random::new(seed);
        let mut node =
            Node::with(DiskFaults::default(), seed, [OPTIONS, MARKED][seed as usize % 2]);
        for generation in 0..8 {
            live(&mut node, &mut random);
            node.disk.crash();
            let disk = node.disk.clone();
            node = node
                .start(disk)
                .unwrap_or_else(|error| panic!("seed {seed}, after life {generation}: {error}"));
        }
    }
}

/// RAFT-15, RAFT-16: after a kill or a failed sync, a restarted process can find data that is only
/// in the page cache. The process treats recovered data as durable, so that data must survive a
/// later power loss.
#[test]
fn data_recovered_after_a_kill_survives_a_power_failure() {
    let faults = DiskFaults { sync_failure_ppm: 20_000, ..DiskFaults::default() };
    for seed in 0..150 {
        let mut random = Random::new(seed);
        let mut node = Node::with(faults, seed, [OPTIONS, MARKED][seed as usize % 2]);
        for generation in 0..4 {
            live(&mut node, &mut random);
            node.disk.kill();
            node = start_again(node, &format!("seed {seed}, killed in life {generation}"));
            node.disk.crash();
            node =
                start_again(node, &format!("seed {seed}, without power after life {generation}"));
        }
    }
}

fn start_again(node: Node, when: &str) -> Node {
    let disk = node.disk.clone();
    node.start(disk).unwrap_or_else(|error| panic!("{when}: {error}"))
}

/// Runs a random sequence of operations.
fn live(node: &mut Node, random: &mut Random) {
    for _ in 0..random.below(120) {
        let group = GROUPS[random.below(2) as usize];
        match random.below(10) {
            0..=2 => node.persist_anything(group, random),
            3..=4 => node.flush(),
            5..=6 => drop(node.execute(Lane::Background)),
            7..=8 => drop(node.execute(Lane::Log)),
            _ if random.chance_ppm(300_000) => node.rest(),
            _ => node.begin_snapshot(group),
        }
    }
}
