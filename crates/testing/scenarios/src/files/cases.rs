//! Tests individual behaviours of the file system, each on an otherwise healthy cluster.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{
    BLOCK_BYTES, Config, Counters, Error, HEADER_BYTES, Health, Liveness, Request, Topology,
    file_name,
};
use quorate_namespace::{CallId, Change, ChunkId, Done, ErrorKind, Extent};
use quorate_raft::Members;
use quorate_sim::WorldOptions;

use super::audit;
pub(super) use super::case::{Case, DONE, N1};
use super::deployment::{address, quick_config};
use super::host::Host;
use super::model::noise;
use super::operation::{Ending, Operation, create};

impl Case {
    /// Creates a cluster with one node per element of `disks`. Each element is that node's number
    /// of disks.
    pub(super) fn with(disks: &[u64], config: &Config) -> Self {
        Self::of(disks.iter().map(|disks| Host::new(config.clone(), *disks)).collect())
    }

    pub(super) fn of(hosts: Vec<Host>) -> Self {
        Self::start(hosts, WorldOptions::production())
    }

    fn new(nodes: usize) -> Self {
        Self::with(&vec![1; nodes], &quick_config())
    }

    pub(super) fn has(&mut self, path: &str, length: usize) -> bool {
        self.get(path) == Ending::Read(noise(length).into())
    }

    fn rot(&mut self, node: u64, position: u64) {
        self.site.host(NodeId(node)).volumes[0].rot(&file_name(ChunkId(1)), position);
    }

    pub(super) fn total(&self, counter: fn(Counters) -> u64) -> u64 {
        self.site
            .hosts
            .values()
            .flat_map(|host| &host.driver)
            .map(|driver| counter(driver.counters()))
            .sum()
    }

    pub(super) fn health(&self) -> Health {
        self.site.health(&self.cluster, N1).unwrap()
    }

    pub(super) fn reboot(&mut self, node: NodeId) {
        self.site.reboot(&mut self.cluster, node).unwrap();
    }

    pub(super) fn committed(&self) -> Vec<Extent> {
        audit::committed(&self.cluster, &self.site)
    }

    pub(super) fn lengths(&self) -> Vec<u32> {
        self.committed().iter().map(|range| range.length).collect()
    }

    /// How many chunks have exactly this many replicas on running nodes.
    pub(super) fn chunks_with(&self, replicas: usize) -> usize {
        let holders = self.committed().into_iter().map(|it| audit::holders(&self.site, it));
        holders
            .filter(|on| on.iter().filter(|it| self.cluster.is_up(**it)).count() == replicas)
            .count()
    }

    pub(super) fn run_until_idle(&mut self) {
        self.wait(15_000);
        assert_eq!(audit::check_no_leftovers(&self.cluster, &mut self.site, N1), Ok(()));
    }
}

/// GFS-2, GFS-6, GFS-9, GFS-11: runs a sample of seeds. Use `quorate sim` to run thousands.
#[test]
fn files_stay_consistent_and_durable_under_random_faults() {
    crate::must_pass(super::run, [1, 2, 3, 4, 12, 33]);
}

/// GFS-1
#[test]
fn a_file_is_split_into_chunks_with_three_replicas_or_one_per_server() {
    for (nodes, replicas) in [(1, 1), (2, 2), (5, 3)] {
        let mut case = Case::new(nodes);
        case.put("/a", 450_000);
        assert_eq!(case.lengths(), [200_000, 200_000, 50_000]);
        assert_eq!(case.chunks_with(replicas), 3);
        assert!(case.has("/a", 450_000));
    }
}

/// GFS-3: flips a bit in each part of a chunk file in turn. This covers the identity, the padding,
/// both slots, used and unused checksums, and full and partial blocks.
#[test]
fn a_flipped_bit_anywhere_is_found_and_repaired() {
    let mut case = Case::new(3);
    case.put("/a", 100_000);
    for (earlier, position) in
        [0, 19, 100, 513, 517, 1033, 4097, 8000, 8192, 108_191].into_iter().enumerate()
    {
        case.rot(1, position);
        assert!(case.has("/a", 100_000));
        case.wait(6_000);
        assert_eq!(case.total(|it| it.copied_bytes), (earlier as u64 + 1) * 100_000, "{position}");
    }
    case.run_until_idle();
}

/// GFS-3
#[test]
fn a_chunk_is_readable_unless_the_same_block_is_corrupt_on_all_replicas() {
    let mut case = Case::new(3);
    case.put("/a", 200_000);
    (1..=3).for_each(|node| case.rot(node, HEADER_BYTES + (node - 1) * u64::from(BLOCK_BYTES)));
    assert!(case.has("/a", 200_000));
    case.run_until_idle();
    (1..=3).for_each(|node| case.rot(node, HEADER_BYTES));
    assert_eq!(case.get("/a"), Ending::Failed(Error::Unreadable(ChunkId(1))));
    assert_eq!(case.health().census.missing, 1);
}

/// A configuration in which the scrub finds nothing after its first pass.
fn without_scrub() -> Config {
    Config { scrub_pause: None, ..quick_config() }
}

/// GFS-3
#[test]
fn deleted_and_truncated_chunk_files_are_noticed_without_a_read() {
    use quorate_files::Volume;
    let mut case = Case::with(&[1; 3], &without_scrub());
    case.put("/a", 100_000);
    case.wait(5_000);
    let name = file_name(ChunkId(1));
    case.site.host(NodeId(2)).volumes[0].remove(&name).unwrap();
    case.site.host(NodeId(3)).volumes[0].create(&name).unwrap();
    case.wait(6_000);
    assert_eq!((case.total(|it| it.damaged_replicas), case.chunks_with(3)), (2, 1));
    case.run_until_idle();
}

/// GFS-3
#[test]
fn a_check_reads_one_replica_and_starts_its_repair() {
    let mut case = Case::with(&[1; 4], &without_scrub());
    case.put("/a", 100_000);
    case.wait(5_000);
    let range = case.committed()[0];
    let [intact, rotten, down] = audit::holders(&case.site, range)[..] else { panic!() };
    case.rot(rotten.0, HEADER_BYTES + 99_999);
    case.cluster.crash(down, true);
    for (server, expected) in [
        (intact, Ending::Read(noise(100_000).into())),
        (rotten, Ending::Failed(Error::Unreadable(range.chunk))),
        (down, Ending::Failed(Error::Interrupted)),
    ] {
        let mut check = Operation::new(100 + server.0, intact);
        check.check(&mut case.site, range, server);
        assert_eq!(case.drive(&mut [check], 10_000), [expected]);
    }
    case.cluster.restart(down);
    case.run_until_idle();
}

/// GFS-6: the reader pauses for five times `collect_after`.
#[test]
fn a_slow_reader_finishes_a_file_that_was_replaced() {
    let mut case = Case::new(3);
    case.put("/a", 1_000_000);
    let mut reader = Operation::new(100, NodeId(2));
    reader.read(&mut case.site, "/a");
    let next_response = |Case { cluster, site, .. }: &mut Case| {
        while site.responses.is_empty() {
            let end = cluster.now() + Duration::from_secs(1);
            site.run_until(cluster, end).unwrap();
        }
        site.responses.remove(0).1
    };
    let slice = next_response(&mut case);
    reader.receive(&mut case.site, slice);
    let first_piece = next_response(&mut case);
    case.put("/a", 0);
    case.wait(10_000);
    reader.receive(&mut case.site, first_piece);
    assert!(case.drive(&mut [reader], 10_000) == [Ending::Read(noise(1_000_000).into())]);
    case.run_until_idle();
}

/// GFS-4
#[test]
fn a_stalled_replica_holds_back_the_client_until_it_is_replaced() {
    for stalled in 1..=3 {
        let mut case = Case::new(3);
        let until = case.cluster.now() + Duration::from_secs(8);
        case.site.host(NodeId(stalled)).disks_stalled_until = until;
        let mut upload = [case.begin(1, "/a", create(true), noise(1_000_000))];
        assert_eq!(case.drive(&mut upload, 400), []);
        assert_eq!(upload[0].unsent.len(), 860_000, "two parts fill the window");
        assert_eq!(case.drive(&mut upload, 4_000), [DONE]);
        assert!(case.has("/a", 1_000_000));
        case.run_until_idle();
    }
}

/// GFS-4: the primary is paused for longer than its lease. The test repeats this at each stage of a
/// write.
#[test]
fn a_primary_that_lost_its_lease_cannot_extend_its_chunk() {
    let mut rewrites = 0;
    for pause_after_ms in (1..40).step_by(4) {
        let mut case =
            Case::with(&[1; 4], &Config { timeout: Duration::from_secs(20), ..quick_config() });
        case.put("/a", 100);
        let mut upload = [case.begin(1, "/b", create(true), noise(200))];
        if case.drive(&mut upload, pause_after_ms).is_empty() {
            let pause = Duration::from_secs(8);
            case.cluster.pause(N1, pause);
            assert_eq!(case.drive(&mut upload, 7_900), []);
            let sealed = case.site.namespace(&case.cluster).unwrap().chunk(ChunkId(1)).unwrap();
            assert_eq!(case.drive(&mut upload, 20_000), [DONE]);
            assert_eq!((sealed.sealed, sealed.length), (true, case.lengths()[0]));
            rewrites += usize::from(sealed.length == 100);
        }
        assert!(case.has("/b", 200));
    }
    assert!(rewrites > 0);
}

/// GFS-4
#[test]
fn heartbeats_keep_the_lease_of_a_slow_upload() {
    let mut case = Case::new(3);
    let mut upload = [case.begin(1, "/a", create(true), noise(100_000))];
    case.wait(10_000);
    case.site.responses.push((upload[0].id, super::io::Response::More));
    assert_eq!(case.drive(&mut upload, 1_000), [DONE]);
}

/// GFS-5
#[test]
fn record_appends_from_all_nodes_share_one_chunk_and_are_deduplicated() {
    let mut case = Case::new(3);
    case.put("/log", 0);
    let record = |client| Change::Append {
        record: Some(CallId { client, sequence: 1 }),
        extents: Vec::new(),
    };
    let appended = |offset, duplicate| Ending::Written(Ok(Done::Appended { offset, duplicate }));
    for client in 0..30 {
        assert_eq!(
            case.write(1 + client % 3, "/log", record(client), 10),
            appended(client * 10, false)
        );
    }
    assert_eq!(case.write(1, "/log", record(7), 10), appended(70, true));
    assert_eq!(case.lengths(), [20, 280], "the third append opens the file's own chunk");
}

/// GFS-6
#[test]
fn small_files_share_a_chunk_that_is_compacted_when_most_are_gone() {
    let mut case = Case::new(3);
    let begin = |number| case.begin(1, &format!("/{number}"), create(true), noise(1_000));
    let mut uploads: Vec<Operation> = (0..50).map(begin).collect();
    assert_eq!(case.drive(&mut uploads, 200).len(), 50, "they share syncs");
    assert_eq!(case.lengths(), [50_000]);
    (0..50).filter(|number| number % 10 != 0).for_each(|number| case.put(&format!("/{number}"), 0));
    case.run_until_idle();
    assert_eq!(case.lengths(), [5_000]);
    assert!(case.has("/40", 1_000));
}

/// GFS-6: new chunks become sparse several times as fast as they can be compacted.
#[test]
fn an_old_chunk_is_compacted_under_steady_overwrites() {
    let config = Config { chunk_bytes: 4_000, repair_rate: 1_000, ..quick_config() };
    let mut case = Case::with(&[1], &config);
    case.put("/old", 1_000);
    case.put("/neighbour", 3_000);
    for round in 0..80 {
        case.put(&format!("/{round}"), 1_000);
        case.put("/overwritten", 3_000);
        if round == 10 {
            case.put("/neighbour", 0);
        }
        case.wait(200);
    }
    assert_eq!(case.site.namespace(&case.cluster).unwrap().chunk(ChunkId(1)), None);
    assert!(case.has("/old", 1_000));
}

/// GFS-7, GFS-11
#[test]
fn repair_prioritizes_chunks_with_one_replica_and_obeys_its_rate_limit() {
    let mut case =
        Case::with(&[0, 1, 1, 1, 1, 1], &Config { repair_rate: 200_000, ..quick_config() });
    case.put("/a", 8_000_000);
    [5, 6].into_iter().for_each(|node| case.cluster.crash(NodeId(node), true));
    let urgent = case.chunks_with(1);
    let complete = case.chunks_with(3);
    let began = case.cluster.now();
    assert!(urgent > 6);
    let before = case.total(|it| it.copied_bytes);
    while case.chunks_with(1) > 0 {
        case.wait(200);
        let seconds = case.cluster.now().since(began).as_secs() + 1;
        assert!(seconds < 20 && case.total(|it| it.copied_bytes) - before <= seconds * 3 * 200_000);
    }
    // Some less urgent chunks may be copied early, by a server that already holds all the urgent
    // ones.
    let others_done = case.chunks_with(3) - complete;
    let others = 40 - urgent - complete;
    assert!(others_done < others / 2, "{others_done} of {others} came before {urgent} urgent ones");
    assert!(case.health().repair_estimate.is_some());
    case.wait(30_000);
    assert_eq!((case.chunks_with(3), case.health().repair_estimate), (40, None));
    assert!(case.has("/a", 8_000_000));
}

/// GFS-7: the test uses 300 chunks, so that a sweep over the chunks cannot finish in a single
/// slice.
#[test]
fn a_restart_does_not_trigger_re_replication() {
    let mut case = Case::with(&[0, 1, 1, 1, 1], &Config { chunk_bytes: 1_000, ..quick_config() });
    case.put("/a", 300_000);
    case.run_until_idle();
    case.cluster.ids().into_iter().for_each(|node| case.reboot(node));
    case.cluster.crash(NodeId(4), true);
    case.wait(2_000);
    case.cluster.restart(NodeId(4));
    case.run_until_idle();
    assert_eq!((case.total(|it| it.copied_bytes), case.health().census.chunks), (0, 300));
}

/// GFS-7
#[test]
fn a_drained_server_empties_and_rebalancing_fills_it_again() {
    let mut case = Case::new(4);
    case.put("/a", 4_000_000);
    for (draining, expected) in [(true, 0..1), (false, 12..17)] {
        case.site.request(N1, 0, |ticket| Request::Drain(ticket, NodeId(4), draining));
        case.run_until_idle();
        assert!(expected.contains(&case.health().servers[3].chunks), "{:?}", case.health());
    }
}

#[test]
fn removed_members_do_not_count_towards_the_replicas_of_a_write() {
    let mut case =
        Case::with(&[1; 3], &Config { dead_after: Duration::from_secs(600), ..quick_config() });
    let leader = case.cluster.leader().unwrap();
    let alone = Members { voters: [leader].into(), learners: [].into() };
    case.cluster.change_members(leader, alone).unwrap();
    case.wait(1_000);
    for node in case.cluster.ids().into_iter().filter(|node| *node != leader) {
        case.cluster.crash(node, true);
    }
    assert_eq!(case.write(leader.0, "/a", create(true), 100), DONE);
}

/// A node that keeps running after its removal must not count as a live chunkserver.
#[test]
fn a_removed_member_is_not_heard_until_it_is_added_again() {
    let mut case = Case::new(3);
    for (last, liveness) in [(2, Liveness::Dead), (3, Liveness::Live)] {
        let mut topology = Topology::clone(&case.site.topology(&case.cluster, N1));
        topology.nodes.retain(|node, _| node.0 <= last);
        case.site.drive(N1, |driver, _| driver.set_topology(topology.into()));
        case.wait(5_000);
        assert_eq!(case.health().servers[2].liveness, liveness);
    }
}

#[test]
fn a_node_dials_the_new_address_of_a_member() {
    let mut case = Case::new(2);
    for (dialled, liveness) in [("elsewhere".into(), Liveness::Dead), (address(N1), Liveness::Live)]
    {
        let mut topology = Topology::clone(&case.site.topology(&case.cluster, N1));
        topology.nodes.entry(N1).and_modify(|info| info.address = dialled);
        case.site.drive(NodeId(2), |driver, _| driver.set_topology(topology.into()));
        case.wait(5_000);
        assert_eq!(case.health().servers[1].liveness, liveness);
    }
}

/// The upload ends sooner than `slow_after`, so no timeout has found the congested replica.
#[test]
fn a_write_avoids_a_congested_connection_without_a_timeout() {
    let mut case = Case::new(4);
    let to_second = case.site.connections(NodeId(2)).into_iter().filter(|it| it.to == NodeId(2));
    to_second.for_each(|connection| connection.is_congested.set(true));
    let mut upload = [case.begin(1, "/a", create(true), noise(100))];
    assert_eq!(case.drive(&mut upload, 400), [DONE]);
    assert_eq!(case.total(|it| it.replaced_chains), 1);
}

#[test]
fn a_disk_runs_four_writes_at_a_time_and_reads_pass_them() {
    let mut case = Case::new(1);
    case.put("/a", 100);
    case.site.host(N1).disks_stalled_until = case.cluster.now() + Duration::from_millis(400);
    let begin = |number| case.begin(1, &format!("/{number}"), create(true), noise(10_000));
    let mut operations: Vec<Operation> = (0..10).map(begin).collect();
    operations.push(Operation::new(100, N1));
    operations[10].read(&mut case.site, "/a");
    assert_eq!(case.drive(&mut operations, 300), []);
    let jobs = &case.site.host(N1).jobs;
    let reads = jobs.values().filter(|job| job.is_read()).count();
    assert!(reads > 0 && jobs.len() - reads == 4, "{reads} of {} jobs are reads", jobs.len());
    let endings = case.drive(&mut operations, 1_000);
    assert_eq!(endings.iter().filter(|ending| **ending == DONE).count(), 10);
}

#[test]
fn full_and_failed_disks_refuse_a_write_and_keep_the_old_content() {
    let too_few = Error::TooFewServers { needed: 2, found: 1 };
    for (is_full, writes_until_failure, error) in
        [(true, None, Error::NoSpace), (false, Some(0), too_few)]
    {
        let mut case = Case::new(3);
        case.put("/a", 10_000);
        for node in [1, 2] {
            let volume = &mut case.site.host(NodeId(node)).volumes[0];
            volume.is_full = is_full;
            volume.writes_until_failure = writes_until_failure;
        }
        assert_eq!(case.write(1, "/a", create(true), 500_000), Ending::Failed(error));
        assert!(case.has("/a", 10_000));
    }
}

#[test]
fn a_shortage_of_descriptors_damages_nothing_and_can_be_retried() {
    let mut case = Case::new(3);
    case.put("/a", 10_000);
    let limit = |case: &mut Case, left| {
        (1..=3).for_each(|node| case.site.host(NodeId(node)).volumes[0].descriptors = left);
    };
    limit(&mut case, Some(0));
    assert_eq!(case.get("/a"), Ending::Failed(Error::Shortage));
    assert_eq!(case.write(1, "/b", create(true), 500_000), Ending::Failed(Error::Interrupted));
    assert_eq!(case.total(|it| it.damaged_replicas), 0);
    assert!(case.health().servers.iter().all(|server| !server.disks[0].failed));
    limit(&mut case, None);
    assert!(case.has("/a", 10_000));
    case.run_until_idle();
}

#[test]
fn only_the_leaders_limit_on_the_namespace_counts() {
    let mut case = Case::new(3);
    let leader = case.cluster.leader().unwrap();
    let follower = NodeId(leader.0 % 3 + 1);
    case.site.request(follower, 0, |_| Request::Limit(1));
    assert_eq!(case.write(follower.0, "/a", create(true), 100), DONE);
    case.site.request(leader, 0, |_| Request::Limit(1));
    case.wait(100);
    let refused = case.write(follower.0, "/b", create(true), 100);
    assert!(matches!(refused, Ending::Written(Err(error)) if error.kind == ErrorKind::MemoryFull));
    assert!(case.has("/a", 100));
    case.run_until_idle();
}

/// GFS-6: the disk fails at each step of a copy in turn, including the sync after the rename.
#[test]
fn a_copy_to_a_failing_disk_leaves_no_file_behind() {
    for writes_until_failure in 0..8 {
        let mut case = Case::new(4);
        case.put("/a", 10_000);
        let holders = audit::holders(&case.site, case.committed()[0]);
        let spare = (1..=4).map(NodeId).find(|node| !holders.contains(node)).unwrap();
        case.site.host(spare).volumes[0].writes_until_failure = Some(writes_until_failure);
        case.site.request(N1, 0, |ticket| Request::Drain(ticket, holders[1], true));
        case.wait(5_000);
        case.put("/a", 0);
        case.wait(5_000);
        case.site.host(spare).volumes[0].writes_until_failure = None;
        case.run_until_idle();
    }
}

#[test]
fn the_chunks_of_a_failed_disk_move_to_another_disk() {
    let mut case = Case::with(&[2, 1, 1], &quick_config());
    case.put("/a", 800_000);
    case.site.host(N1).volumes[0].writes_until_failure = Some(0);
    case.put("/b", 400_000);
    case.wait(5_000);
    let health = case.health();
    assert_eq!((health.servers[0].disks[1].used, health.census.under_replicated), (1_200_000, 0));
    case.site.host(N1).volumes[0].writes_until_failure = None;
    ["/a", "/b"].into_iter().for_each(|path| case.put(path, 0));
    case.run_until_idle();
}
