//! Tests individual behaviours of a cluster with workers or learners.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Config, Error, Liveness, Role};
use quorate_namespace::{CallId, Change, Done, Slice};
use quorate_raft::Members;
use quorate_sim::WorldOptions;

use super::audit;
use super::cases::{Case, DONE, N1};
use super::deployment::{describe, quick_config};
use super::host::Host;
use super::model::noise;
use super::operation::{Ending, Operation, create};

const N4: NodeId = NodeId(4);

/// Three voters with this many disks each, and workers from n4 on, spread over the racks.
pub(super) fn cluster(voter_disks: u64, workers: u64, racks: u64, config: &Config) -> Case {
    Case::of(hosts(voter_disks, workers, racks, config))
}

fn hosts(voter_disks: u64, workers: u64, racks: u64, config: &Config) -> Vec<Host> {
    let config = |at: u64| Config { rack: format!("r{}", at % racks), ..config.clone() };
    let voters = (0..3).map(|at| Host::new(config(at), voter_disks));
    voters.chain((0..workers).map(|at| Host::worker(config(at), 1))).collect()
}

impl Case {
    fn replica_counts(&self) -> Vec<u64> {
        self.health().servers.iter().map(|server| server.chunks).collect()
    }

    pub(super) fn holdings(&self, node: NodeId) -> Option<u64> {
        let master = self.cluster.replica(&self.site.masters, N1).unwrap();
        master.service().holdings(self.cluster.clock(N1), master.machine(), node)
    }

    pub(super) fn set_draining(&mut self, node: NodeId) {
        self.site.set_draining(&mut self.cluster, node, true);
    }
}

#[test]
fn workers_keep_files_consistent_and_durable_under_random_faults() {
    crate::must_pass(super::run_with_workers, 1..=3);
}

/// The links break, or the leader crashes, at each stage of an append that has no id of its own.
#[test]
fn an_append_that_is_retried_at_another_voter_applies_once() {
    let mut case = cluster(0, 3, 1, &quick_config());
    assert_eq!(case.write(4, "/log", create(true), 0), DONE);
    for (count, ms) in (0..).zip((0..60).step_by(2)) {
        let append = Change::Append { record: None, extents: Vec::new() };
        let mut upload = [case.begin(4, "/log", append, noise(10))];
        let mut endings = case.drive(&mut upload, ms);
        let leader = case.cluster.leader().unwrap();
        case.site.break_link(&mut case.cluster, N4, leader);
        if count % 5 == 0 {
            case.reboot(leader);
        }
        endings.extend(case.drive(&mut upload[endings.len()..], 4_000));
        assert_eq!(
            endings,
            [Ending::Written(Ok(Done::Appended { offset: count * 10, duplicate: false }))]
        );
        case.wait(2_000);
    }
}

/// GFS-3: the voters fail after the file has been opened. All readers of a chunk share one lookup.
#[test]
fn a_failed_lookup_reports_the_masters_and_not_a_lost_chunk() {
    let mut case = cluster(0, 4, 1, &quick_config());
    case.put("/a", 10_000);
    case.wait(1_000);
    let extents = case.committed();
    let holders = audit::holders(&case.site, extents[0]);
    let node = (4..8).map(NodeId).find(|node| !holders.contains(node)).unwrap();
    (1..=3).for_each(|voter| case.cluster.crash(NodeId(voter), true));
    let slice = Slice {
        file_id: 0,
        file_length: 10_000,
        block_size: 0,
        offset: 0,
        length: 10_000,
        extents,
    };
    let mut readers = [100, 101, 102].map(|id| Operation::new(id, node));
    readers.iter_mut().for_each(|reader| reader.download(&mut case.site, slice.clone()));
    assert_eq!(case.drive(&mut readers, 6_000), [Error::NoLeader; 3].map(Ending::Failed));
}

/// The voters are chunkservers too. Uploads, records and compaction are covered.
#[test]
fn no_bytes_pass_through_a_voter_to_a_worker() {
    let mut case = cluster(1, 4, 2, &Config { balance_rate: 0, ..quick_config() });
    assert_eq!(case.write(4, "/large", create(true), 3_000_000), DONE);
    for number in 0..20 {
        let record = Some(CallId { client: 1, sequence: number + 1 });
        assert_eq!(case.write(5, &format!("/{number}"), create(true), 1_000), DONE);
        case.write(5, &format!("/{number}"), Change::Append { record, extents: Vec::new() }, 10);
    }
    (1..20)
        .for_each(|number| assert_eq!(case.write(5, &format!("/{number}"), create(true), 0), DONE));
    case.run_until_idle();
    assert!(
        case.total(|it| it.compacted_bytes) > 0
            && case.replica_counts()[..3].iter().sum::<u64>() > 0
    );
    assert_eq!(case.site.relayed_bytes, 0);
}

#[test]
fn one_writers_replicas_spread_over_all_workers_and_idle_connections_close() {
    let mut case =
        cluster(0, 13, 3, &Config { chunk_bytes: 5_000, balance_rate: 0, ..quick_config() });
    assert_eq!(case.write(4, "/a", create(true), 900_000), DONE);
    case.run_until_idle();
    let counts = case.replica_counts();
    assert!(
        counts[0] == 180 && counts[1..].iter().all(|count| (10..55).contains(count)),
        "{counts:?}"
    );
    let workers = case.site.hosts.range(N4..).flat_map(|(_, host)| &host.driver);
    assert_eq!(workers.map(|driver| driver.connection_count()).sum::<usize>(), 0);
    assert_eq!(case.total(|it| it.replaced_chains), 0);
}

#[test]
fn simultaneous_writers_load_the_workers_evenly() {
    let mut case = cluster(0, 16, 2, &quick_config());
    let mut uploads: Vec<Operation> = (4..20)
        .map(|node| case.begin(node, &format!("/{node}"), create(true), noise(190_000)))
        .collect();
    assert_eq!(case.drive(&mut uploads, 5_000).len(), 16);
    case.wait(500);
    let counts = case.replica_counts();
    assert!(counts.iter().all(|count| (2..=4).contains(count)), "{counts:?}");
}

#[test]
fn a_lost_rack_loses_nothing_and_redundancy_returns() {
    for racks in [2, 3] {
        let mut case = cluster(0, 6, racks, &Config { chunk_bytes: 5_000, ..quick_config() });
        assert_eq!(case.write(4, "/a", create(true), 200_000), DONE);
        (4..10).step_by(racks as usize).for_each(|node| case.cluster.crash(NodeId(node), true));
        assert!(case.has("/a", 200_000));
        case.wait(15_000);
        assert_eq!((case.chunks_with(3), case.health().census.misplaced), (40, 0));
        assert_eq!(case.write(5, "/b", create(true), 10_000), DONE);
    }
}

#[test]
fn a_draining_worker_empties_and_is_forgotten_after_its_removal() {
    let mut case = cluster(0, 5, 1, &quick_config());
    assert_eq!(case.write(4, "/a", create(true), 1_000_000), DONE);
    case.wait(500);
    assert_eq!(case.holdings(N4), Some(5));
    case.set_draining(N4);
    case.run_until_idle();
    assert_eq!((case.holdings(N4), case.chunks_with(3)), (Some(0), 5));
    case.site.change_topology(&mut case.cluster, |topology| _ = topology.nodes.remove(&N4));
    case.cluster.crash(N4, true);
    case.wait(3_000);
    assert!(case.health().servers.iter().all(|server| server.node != N4));
}

#[test]
fn a_dead_worker_holds_its_chunks_until_they_are_copied() {
    let mut case = cluster(0, 5, 1, &quick_config());
    assert_eq!(case.write(4, "/a", create(true), 1_000_000), DONE);
    case.run_until_idle();
    case.cluster.crash(N4, true);
    case.set_draining(N4);
    while case.holdings(N4) != Some(0) {
        assert!(case.cluster.now().since(quorate_contracts::Time::ZERO) < Duration::from_secs(60));
        case.wait(20);
    }
    assert_eq!(case.chunks_with(3), 5);
}

#[test]
fn new_workers_receive_their_share_at_the_limited_rate_and_then_balancing_stops() {
    let config = Config { chunk_bytes: 5_000, balance_rate: 10_000, ..quick_config() };
    let mut case = Case::create(1, hosts(0, 6, 2, &config), WorldOptions::production());
    let late = [8, 9].map(NodeId);
    late.into_iter().for_each(|node| case.cluster.crash(node, true));
    case.site.change_topology(&mut case.cluster, |it| it.nodes.retain(|id, _| !late.contains(id)));
    case.wait(3_000);
    assert_eq!(case.write(4, "/a", create(true), 400_000), DONE);
    for node in late {
        let info = describe(node, case.site.host(node));
        case.site
            .change_topology(&mut case.cluster, |topology| _ = topology.nodes.insert(node, info));
        case.cluster.restart(node);
    }
    case.wait(10_000);
    let counts = case.replica_counts();
    assert!(counts[4..].iter().all(|count| (5..=22).contains(count)), "{counts:?}");
    case.wait(40_000);
    let counts = case.replica_counts();
    let copied = case.total(|it| it.copied_bytes);
    assert!(counts.iter().all(|count| (35..=45).contains(count)), "{counts:?}");
    case.run_until_idle();
    assert_eq!(case.total(|it| it.copied_bytes), copied);
}

#[test]
fn a_learner_gets_no_reports_until_it_is_promoted() {
    let mut case = Case::of((0..4).map(|_| Host::new(quick_config(), 1)).collect());
    let set_role = |case: &mut Case, role| {
        let leader = case.cluster.leader().unwrap();
        let other = NodeId(if leader == N4 { 3 } else { 4 });
        let (learners, voters) =
            (1..=4).map(NodeId).partition(|it| *it == other && role == Role::Learner);
        case.cluster.change_members(leader, Members { voters, learners }).unwrap();
        case.site.change_topology(&mut case.cluster, |topology| {
            topology.nodes.get_mut(&other).unwrap().role = role
        });
        case.wait(2_000);
        other
    };
    let learner = set_role(&mut case, Role::Learner);
    assert_eq!(case.write(learner.0, "/a", create(true), 1_000_000), DONE);
    case.put("/b", 1_000_000);
    let mut read = [Operation::new(99, learner)];
    read[0].read(&mut case.site, "/b");
    assert_eq!(case.drive(&mut read, 2_000), [Ending::Read(noise(1_000_000).into())]);
    assert!(case.site.health(&case.cluster, learner).unwrap().servers.is_empty());
    set_role(&mut case, Role::Voter);
    case.run_until_idle();
    let servers = case.site.health(&case.cluster, learner).unwrap().servers;
    assert!(servers.iter().all(|server| server.liveness == Liveness::Live));
    assert_eq!(
        servers.iter().map(|server| server.chunks).sum::<u64>(),
        3 * case.committed().len() as u64
    );
}
