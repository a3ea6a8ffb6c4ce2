//! Tests that a group releases old entries that pin the shared log, taking a snapshot if necessary (RAFT-18, RAFT-23).

use std::time::Duration;

use quorate_contracts::{
    Input, LogIndex, NoState, NodeId, Output, Process, Recovered, SnapshotInput, SnapshotMeta,
    SnapshotOutput, Time,
};
use quorate_raft::{Body, Config, Limits, Replica, ReplicaRequest};

use crate::support::{Proposer, received, request};

const ME: NodeId = NodeId(1);
const LEARNER: NodeId = NodeId(2);

/// A single-server group whose disk operations complete immediately.
struct SingleServer {
    replica: Replica<Proposer<NoState>>,
    now: Time,
    /// The snapshots that have been started.
    begun: Vec<SnapshotMeta>,
    /// Whether the disk is too full to store a snapshot.
    full: bool,
}

impl SingleServer {
    /// Creates a group with this many entries applied.
    fn with(entries: u64) -> Self {
        Self::begin(Config::new(ME, [ME]), entries)
    }

    fn begin(config: Config, entries: u64) -> Self {
        let replica = Replica::new(config, Recovered::default(), NoState, Proposer::unlimited(), 1);
        let mut alone = Self { replica, now: Time::ZERO, begun: Vec::new(), full: false };
        while !alone.replica.raft().is_leader() {
            alone.rest();
        }
        alone.write(entries - alone.replica.applied().index.0);
        alone.rest();
        assert_eq!(alone.replica.applied().index, LogIndex(entries));
        alone
    }

    fn rest(&mut self) {
        self.now += Duration::from_millis(50);
        self.step(Input::Wake);
    }

    fn handle_compaction_request(&mut self, through: u64) {
        self.step(Input::CompactionRequest { through: LogIndex(through), is_urgent: false });
    }

    fn acknowledge_as_learner(&mut self, matched: u64) {
        let body = Body::Accepted { matched: LogIndex(matched), round: 1 };
        self.step(received(LEARNER, self.replica.raft().term(), body));
    }

    fn write(&mut self, entries: u64) {
        for number in 0..entries {
            self.step(request(vec![number.to_be_bytes().to_vec()]));
        }
    }

    fn step(&mut self, input: Input<Replica<Proposer<NoState>>>) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            let mut out = Vec::new();
            self.replica.step(self.now, input, &mut out);
            inputs.extend(out.into_iter().filter_map(|output| self.disk(output)));
            if inputs.is_empty() && self.replica.deadline().is_some_and(|(at, _)| at <= self.now) {
                inputs.push(Input::Wake);
            }
        }
    }

    fn disk(
        &mut self,
        output: Output<Replica<Proposer<NoState>>>,
    ) -> Option<Input<Replica<Proposer<NoState>>>> {
        let event = match output {
            Output::Persist { mark, .. } => return Some(Input::Persisted { mark }),
            Output::Snapshot(SnapshotOutput::Begin { meta }) => {
                self.begun.push(meta);
                return None;
            }
            Output::Snapshot(_) if self.full => {
                SnapshotInput::Cancelled { reason: "no space".to_string() }
            }
            Output::Snapshot(SnapshotOutput::Write { offset, bytes }) => {
                SnapshotInput::Written { end: offset + bytes.len() as u64 }
            }
            Output::Snapshot(SnapshotOutput::Finish) => {
                SnapshotInput::Finished { meta: self.begun.last()?.clone(), bytes: 0 }
            }
            Output::Snapshot(SnapshotOutput::Read { offset, to, .. }) => {
                let meta = self.begun.last()?.clone();
                SnapshotInput::Piece { meta, offset, bytes: "state".into(), last: true, to }
            }
            _ => return None,
        };
        Some(Input::Snapshot(event))
    }

    fn base(&self) -> u64 {
        self.replica.raft().base().index.0
    }
}

/// RAFT-18: a quiet group rarely takes snapshots and keeps thousands of trailing entries. When
/// asked to release entries, it takes a snapshot and compacts the log up to the requested index.
#[test]
fn an_idle_group_takes_a_snapshot_to_compact_its_log() {
    let mut group = SingleServer::with(50);
    group.handle_compaction_request(40);
    assert_eq!((group.begun.len(), group.base()), (1, 40));
    assert_eq!(group.begun[0].last, group.replica.applied(), "what follows stays for followers");
    group.handle_compaction_request(40);
    assert_eq!(group.begun.len(), 1, "there is nothing more to let go");
}

/// If an existing snapshot covers the entries, the group compacts them without taking a new
/// snapshot.
#[test]
fn entries_covered_by_a_snapshot_are_compacted_without_a_new_one() {
    let mut group = SingleServer::with(50);
    group.step(Input::Requested(ReplicaRequest::TakeSnapshot));
    assert_eq!((group.begun.len(), group.base()), (1, 0), "all of it trails");
    group.handle_compaction_request(45);
    assert_eq!((group.begun.len(), group.base()), (1, 45));
}

/// The snapshot is postponed until the entries to release have been applied. The request does not
/// need to be repeated.
#[test]
fn a_snapshot_waits_until_the_compaction_index_is_applied() {
    let mut group = SingleServer::with(50);
    group.handle_compaction_request(52);
    assert_eq!((group.begun.len(), group.base()), (0, 0));
    group.write(2);
    group.rest();
    assert_eq!((group.begun.len(), group.base()), (1, 52));
}

/// If the snapshot fails for lack of space, it is retried only on the next request, which storage
/// sends when it starts a new log segment.
#[test]
fn on_a_full_disk_each_compaction_request_tries_one_snapshot() {
    let mut group = SingleServer::with(50);
    group.full = true;
    group.handle_compaction_request(40);
    (0..9).for_each(|_| group.rest());
    assert_eq!((group.begun.len(), group.base()), (1, 0));
    group.full = false;
    group.handle_compaction_request(40);
    assert_eq!((group.begun.len(), group.base()), (2, 40));
}

/// RAFT-18, RAFT-20: the leader delays new snapshots during a transfer, because they would restart
/// it. A transfer to a learner with a full disk never finishes, so the delay must end before the
/// leader's disk fills up too.
#[test]
fn a_stalled_snapshot_transfer_does_not_block_new_snapshots_forever() {
    let config = Config { learners: vec![LEARNER], ..Config::new(ME, [ME]) };
    let mut group = SingleServer::begin(config, 50);
    group.handle_compaction_request(45);
    assert_eq!((group.begun.len(), group.base()), (1, 45));
    // The learner is reachable and has an empty log.
    group.acknowledge_as_learner(0);
    group.step(Input::Requested(ReplicaRequest::TakeSnapshot));
    for second in 0..60 {
        assert_eq!(group.begun.len(), 1, "after {second} s");
        group.now += Duration::from_secs(1);
        group.acknowledge_as_learner(0);
    }
    assert_eq!(group.begun.len(), 2);
}

/// A leader with 100 entries. Its learner is being sent a snapshot of the first 50, and gets one
/// entry at a time afterwards.
fn sending_a_snapshot() -> SingleServer {
    let mut config = Config { learners: vec![LEARNER], ..Config::new(ME, [ME]) };
    config.limits =
        Limits { trailing_entries: 0, window_messages: 1, append_bytes: 1, ..config.limits };
    let mut group = SingleServer::begin(config, 50);
    group.handle_compaction_request(50);
    group.acknowledge_as_learner(0);
    group.write(50);
    group.handle_compaction_request(90);
    assert_eq!((group.begun.len(), group.base()), (1, 50), "the transfer postpones the snapshot");
    group
}

/// RAFT-20: the entries that arrived during a transfer stay until its receiver has them.
#[test]
fn a_leader_keeps_the_entries_that_the_receiver_of_its_snapshot_needs() {
    let mut group = sending_a_snapshot();
    group.acknowledge_as_learner(50);
    assert_eq!((group.begun.len(), group.base()), (2, 50));
    group.acknowledge_as_learner(70);
    group.handle_compaction_request(90);
    assert_eq!(group.base(), 70);
    group.now += Duration::from_secs(2);
    group.handle_compaction_request(90);
    assert_eq!(group.base(), 100, "nothing is kept for a receiver that has gone silent");
}

/// RAFT-18: the disk's budget comes before a transfer, and before the entries that follow it.
#[test]
fn an_urgent_request_releases_entries_that_a_follower_needs() {
    for has_installed in [false, true] {
        let mut group = sending_a_snapshot();
        group.acknowledge_as_learner(if has_installed { 50 } else { 0 });
        group.step(Input::CompactionRequest { through: LogIndex(90), is_urgent: true });
        assert_eq!((group.begun.len(), group.base()), (2, if has_installed { 90 } else { 100 }));
    }
}
