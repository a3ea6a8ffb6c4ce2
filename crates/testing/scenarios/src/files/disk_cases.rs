//! Tests disks that are overloaded, hang or are unmounted.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Config, DiskHealth, Error, HEADER_BYTES, file_name};
use quorate_namespace::ChunkId;

use super::cases::{Case, DONE, N1};
use super::deployment::quick_config;
use super::model::noise;
use super::operation::{Ending, Operation, create};
use super::volume::{Hang, SimVolume};
use super::worker_cases::cluster;

/// Less than `slow_after`, so an operation that ends within this time has met no timeout.
const QUICK_MS: u64 = 400;

/// A configuration whose timeouts are so long that a hanging disk is never declared failed during a test.
fn with_long_timeouts() -> Config {
    Config { dead_after: Duration::from_secs(600), ..quick_config() }
}

impl Case {
    fn volume(&mut self, node: u64, disk: usize) -> &mut SimVolume {
        &mut self.site.host(NodeId(node)).volumes[disk]
    }

    /// A disk as the masters see it.
    fn disk(&self, node: u64, disk: usize) -> DiskHealth {
        self.health().servers[node as usize - 1].disks[disk]
    }

    /// Starts many reads of `/a` at once, while each disk serves only ten a second.
    fn read_from_busy_disks(&mut self, readers: usize) -> Vec<Ending> {
        let ids = (1_000..).take(readers);
        let mut readers: Vec<_> = ids.map(|id| Operation::new(id, N1)).collect();
        readers.iter().for_each(|reader| reader.read(&mut self.site, "/a"));
        let mut endings = Vec::new();
        for _ in 0..100 {
            let until = self.cluster.now() + Duration::from_millis(QUICK_MS + 1);
            self.site.hosts.values_mut().for_each(|host| host.disks_stalled_until = until);
            endings.extend(self.drive(&mut readers, QUICK_MS));
        }
        assert_eq!(endings.len(), readers.len());
        endings
    }

    fn writes_quickly(&mut self, node: u64, length: usize) -> bool {
        let upload = self.begin(node, "/quick", create(true), noise(length));
        self.drive(&mut [upload], QUICK_MS) == [DONE]
    }
}

/// GFS-4: the test lasts many times as long as a primary remembers a slow replica.
#[test]
fn writes_at_every_node_avoid_a_hanging_disk_until_it_recovers() {
    for disks in [[1, 1, 1], [2, 1, 1]] {
        let mut case = Case::with(&disks, &with_long_timeouts());
        (1..=3).for_each(|node| assert!(case.writes_quickly(node, 100)));
        case.volume(1, 0).hang = Some(Hang::Writes);
        case.wait(2_000);
        assert!(case.disk(1, 0).hangs && !case.disk(1, 0).failed);
        for round in 0..30 {
            let length = [100, 10_000][round as usize % 2];
            assert!(case.writes_quickly(1 + round % 3, length), "{disks:?}, round {round}");
            case.wait(300);
        }
        assert!(disks[0] == 1 || case.disk(1, 1).used > 10_000, "the other disk takes writes");
        case.volume(1, 0).hang = None;
        case.run_until_idle();
        assert!(!case.disk(1, 0).hangs);
    }
}

/// GFS-3
#[test]
fn reads_at_every_node_avoid_a_hanging_disk() {
    let mut case = Case::with(&[1; 3], &with_long_timeouts());
    case.put("/a", 500_000);
    assert!(case.has("/a", 500_000));
    case.volume(1, 0).hang = Some(Hang::Everything);
    case.wait(2_000);
    for round in 0..30 {
        let reader = Operation::new(100 + round, NodeId(1 + round % 3));
        reader.read(&mut case.site, "/a");
        let endings = case.drive(&mut [reader], QUICK_MS);
        assert!(endings == [Ending::Read(noise(500_000).into())], "round {round}");
        case.wait(300);
    }
    assert_eq!(case.total(|it| it.damaged_replicas + it.copied_bytes), 0);
}

/// GFS-3
#[test]
fn reads_wait_in_a_long_queue_without_multiplying() {
    for nodes in [1, 3] {
        let mut case = Case::with(&vec![1; nodes], &with_long_timeouts());
        case.put("/a", 10_000);
        for ending in case.read_from_busy_disks(100) {
            assert!(ending == Ending::Read(noise(10_000).into()), "{nodes} nodes: {ending:?}");
        }
        // A request that is retried while its read is running causes a second read.
        assert!(case.total(|it| it.read_bytes) <= nodes as u64 * 2 * 100 * 10_000);
    }
}

/// GFS-3: overload must return a retryable error. On `Unreadable`, a backup would skip the file.
#[test]
fn a_read_that_waits_too_long_reports_load_and_not_a_lost_chunk() {
    let with_replica = Case::with(&[1], &with_long_timeouts());
    let without_replica = cluster(0, 1, 1, &with_long_timeouts());
    for mut case in [with_replica, without_replica] {
        case.put("/a", 10_000);
        let mut failures = case.read_from_busy_disks(250);
        failures.retain(|ending| *ending != Ending::Read(noise(10_000).into()));
        failures.dedup();
        assert_eq!(failures, [Ending::Failed(Error::Busy)]);
    }
}

/// GFS-3
#[test]
fn a_server_that_is_too_slow_to_answer_has_not_lost_its_chunk() {
    let mut case = cluster(0, 1, 1, &with_long_timeouts());
    case.put("/a", 10_000);
    case.wait(1_000);
    case.cluster.pause(NodeId(4), Duration::from_secs(600));
    assert_eq!(case.get("/a"), Ending::Failed(Error::Shortage));
}

/// GFS-3
#[test]
fn a_silent_server_does_not_hide_a_lost_chunk() {
    let mut case = Case::with(&[1; 3], &with_long_timeouts());
    case.put("/a", 10_000);
    case.wait(1_000);
    case.volume(1, 0).rot(&file_name(ChunkId(1)), HEADER_BYTES);
    case.volume(2, 0).rot(&file_name(ChunkId(1)), HEADER_BYTES);
    case.cluster.pause(NodeId(3), Duration::from_secs(600));
    assert_eq!(case.get("/a"), Ending::Failed(Error::Unreadable(ChunkId(1))));
}

#[test]
fn a_disk_that_is_slow_takes_writes_if_there_is_no_other() {
    let mut case = Case::with(&[1], &with_long_timeouts());
    let mut upload = [case.begin(1, "/a", create(true), noise(10_000))];
    let mut endings = Vec::new();
    for _ in 0..10 {
        case.site.host(N1).disks_stalled_until = case.cluster.now() + Duration::from_millis(700);
        endings.extend(case.drive(&mut upload, 650));
        endings.extend(case.drive(&mut upload, 50));
    }
    assert_eq!(endings, [DONE]);
    assert!(case.disk(1, 0).hangs);
}

#[test]
fn a_disk_that_hangs_again_and_again_is_avoided_for_longer() {
    let mut case = Case::with(&[1; 3], &with_long_timeouts());
    let mut avoided_ms = Vec::new();
    for _ in 0..4 {
        case.volume(2, 0).hang = Some(Hang::Writes);
        case.wait(2_000);
        case.volume(2, 0).hang = None;
        let mut waited = 0;
        while case.disk(2, 0).hangs {
            case.wait(100);
            waited += 100;
            assert!(waited < 20_000);
        }
        avoided_ms.push(waited);
    }
    assert!(avoided_ms[0] <= 1_000 && avoided_ms[3] > 5_000, "{avoided_ms:?}");
}

#[test]
fn a_full_disk_recovers_from_a_hang_and_keeps_no_test_file() {
    let mut case = Case::with(&[1; 3], &with_long_timeouts());
    case.volume(2, 0).hang = Some(Hang::Writes);
    case.wait(2_000);
    case.volume(2, 0).is_full = true;
    case.volume(2, 0).hang = None;
    case.wait(3_000);
    assert_eq!((case.disk(2, 0).hangs, case.volume(2, 0).names().count()), (false, 0));
}

/// GFS-7: this includes the chunks whose writes are stuck.
#[test]
fn the_chunks_of_a_disk_that_keeps_hanging_move_to_another_disk() {
    let mut case = Case::with(&[2, 1, 1], &quick_config());
    case.put("/a", 800_000);
    case.volume(1, 0).hang = Some(Hang::Everything);
    case.put("/b", 400_000);
    case.wait(15_000);
    assert!(case.disk(1, 0).failed);
    assert_eq!((case.disk(1, 1).used, case.health().census.under_replicated), (1_200_000, 0));
    assert_eq!(case.total(|it| it.damaged_replicas), 0);
    case.volume(1, 0).hang = None;
    case.run_until_idle();
    assert!(!case.disk(1, 0).failed && !case.disk(1, 0).hangs);
}

#[test]
fn a_node_that_starts_with_a_hanging_disk_uses_its_other_disk() {
    let mut case = Case::with(&[1, 2, 1], &quick_config());
    case.volume(2, 0).hang = Some(Hang::Everything);
    case.reboot(NodeId(2));
    case.wait(5_000);
    case.put("/a", 10_000);
    case.wait(1_000);
    assert_eq!((case.disk(2, 0).failed, case.disk(2, 1).used), (true, 10_000));
    case.volume(2, 0).hang = None;
    case.wait(1_000);
    assert!(!case.disk(2, 0).failed);
}

#[test]
fn a_paused_process_does_not_blame_its_disk() {
    let mut case = Case::with(&[1; 3], &quick_config());
    case.volume(2, 0).hang = Some(Hang::Writes);
    while case.site.host(NodeId(2)).jobs.is_empty() {
        case.wait(10);
    }
    case.cluster.pause(NodeId(2), Duration::from_secs(5));
    case.wait(5_200);
    let node = case.site.host(NodeId(2)).driver.as_ref().unwrap().node();
    assert_eq!(node.disk_problems(), [""; 0]);
}

/// GFS-3
#[test]
fn an_unmounted_disk_counts_as_failed_and_returns_with_its_chunks() {
    let mut case = Case::with(&[1], &quick_config());
    case.put("/a", 100_000);
    case.volume(1, 0).is_unmounted = true;
    assert_eq!(case.get("/a"), Ending::Failed(Error::Shortage), "this read finds the absence");
    assert_eq!(case.get("/a"), Ending::Failed(Error::Unreadable(ChunkId(1))));
    assert_eq!((case.disk(1, 0).failed, case.health().census.missing), (true, 1));
    case.volume(1, 0).is_unmounted = false;
    case.wait(2_000);
    assert!(case.has("/a", 100_000));
    assert_eq!(case.total(|it| it.damaged_replicas), 0);
    case.run_until_idle();
}

/// GFS-7
#[test]
fn a_disk_that_is_replaced_in_a_running_node_is_filled() {
    let mut case = Case::with(&[1; 3], &quick_config());
    case.put("/a", 500_000);
    case.volume(2, 0).is_unmounted = true;
    case.wait(3_000);
    assert_eq!((case.disk(2, 0).failed, case.health().census.under_replicated), (true, 3));
    *case.volume(2, 0) = SimVolume::default();
    case.run_until_idle();
    assert_eq!(case.total(|it| it.damaged_replicas), 0);
}
