//! Tests that the newest snapshot is loaded, slice by slice.

use std::convert::Infallible;
use std::io::Read;
use std::time::Duration;

use quorate_contracts::{
    BadSnapshot, EntryId, Input, LogIndex, NodeId, Output, Process, Progress, Proposal, Recovered,
    Refusal, RequestId, SnapshotInput, SnapshotMeta, SnapshotOutput, Snapshottable, StateMachine,
    Term, Time, WireFormat,
};
use quorate_raft::{Config, Limits, Membership, Replica, ReplicaMessage};

use crate::support::Proposer;

/// A state machine that holds a string and ignores commands.
#[derive(Debug, Default)]
struct Text(String);

impl StateMachine for Text {
    type Outcome = ();
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, _: &[u8], _: &mut Vec<Infallible>) {}

    fn digest(&self) -> u64 {
        0
    }
}

impl Snapshottable for Text {
    fn begin_snapshot(&mut self) {}

    fn snapshot_slice(&mut self, _: usize, _: &mut Vec<u8>) -> Progress {
        Progress::Done
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let read = reader.take(bytes as u64).read_to_string(&mut self.0)?;
        Ok(if read < bytes { Progress::Done } else { Progress::More })
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        0
    }
}

const ME: NodeId = NodeId(2);

fn snapshot(index: u64) -> SnapshotMeta {
    let last = EntryId::new(LogIndex(index), Term(1));
    SnapshotMeta { last, membership: Membership::of_voters([NodeId(1), ME]).to_bytes() }
}

/// A server that loads a snapshot at startup, three bytes at a time.
struct Server {
    replica: Replica<Proposer<Text>>,
    now: Time,
}

impl Server {
    fn new() -> Self {
        let limits = Limits { apply_bytes: 3, ..Limits::default() };
        let config = Config { limits, ..Config::new(ME, [NodeId(1), ME]) };
        let snapshot = snapshot(10);
        let base = snapshot.last;
        let last = snapshot.last;
        let recovered =
            Recovered { base, last, snapshot: Some((snapshot, 7)), ..Recovered::default() };
        let replica = Replica::new(config, recovered, Text::default(), Proposer::unlimited(), 1);
        Self { replica, now: Time::ZERO }
    }

    /// Runs a step and returns the number of snapshot load requests.
    fn step(&mut self, input: Input<Replica<Proposer<Text>>>) -> usize {
        let mut out = Vec::new();
        self.replica.step(self.now, input, &mut out);
        out.iter().filter(|o| matches!(o, Output::Snapshot(SnapshotOutput::Load))).count()
    }

    fn load(&mut self, index: u64, text: &'static str) {
        let meta = snapshot(index);
        let reader = Box::new(text.as_bytes());
        self.step(Input::Snapshot(SnapshotInput::Loaded { meta, reader }));
    }

    fn state(&self) -> (u64, &str) {
        (self.replica.applied().index.0, &self.replica.machine().0)
    }
}

/// RAFT-20: each slice is scheduled for a later time, so other work can run in between. The old state stays in place
/// until the last slice.
#[test]
fn a_snapshot_is_loaded_incrementally() {
    let mut server = Server::new();
    assert_eq!(server.step(Input::Wake), 1, "the disk is asked");
    server.load(10, "a state");
    for _ in 0..2 {
        assert_eq!(server.state(), (0, ""));
        let (due, _) = server.replica.deadline().expect("there is more to read");
        assert!(due > server.now && due < server.now + Duration::from_millis(1), "{due}");
        server.step(Input::Wake);
        assert_eq!(server.state(), (0, ""), "not at the same time");
        server.now = due;
        server.step(Input::Wake);
    }
    assert_eq!(server.state(), (10, "a state"));
}

/// RAFT-20: loading restarts when a newer snapshot replaces the file.
#[test]
fn a_newer_snapshot_replaces_the_one_being_loaded() {
    let mut server = Server::new();
    server.step(Input::Wake);
    server.load(10, "an old state");
    let finished = SnapshotInput::Finished { meta: snapshot(20), bytes: 2 };
    server.step(Input::Snapshot(finished));
    server.now = Time::from_millis(1);
    assert_eq!(server.step(Input::Wake), 1, "the disk is asked again");
    server.load(20, "ok");
    assert_eq!(server.state(), (20, "ok"));
}

/// The service would check the proposal against an empty state.
#[test]
fn a_leader_appends_no_proposal_until_it_has_loaded_its_snapshot() {
    let meta = SnapshotMeta { membership: Membership::of_voters([ME]).to_bytes(), ..snapshot(10) };
    let (base, last, snapshot) = (meta.last, meta.last, Some((meta.clone(), 2)));
    let recovered = Recovered { base, last, snapshot, ..Recovered::default() };
    let config = Config::new(ME, [ME]);
    let mut replica = Replica::new(config, recovered, Text::default(), Proposer::unlimited(), 1);
    let mut now = Time::ZERO;
    // Lets two seconds pass with a disk that syncs at once, and returns the refusals.
    let mut run = |replica: &mut Replica<Proposer<Text>>, input| {
        let (mut out, mut refusals) = (Vec::new(), Vec::new());
        replica.step(now, input, &mut out);
        for _ in 0..200 {
            for output in std::mem::take(&mut out) {
                match output {
                    Output::Persist { mark, .. } => {
                        replica.step(now, Input::Persisted { mark }, &mut out);
                    }
                    Output::Send { message: ReplicaMessage::NotTaken { reason, .. }, .. } => {
                        refusals.push(reason);
                    }
                    _ => {}
                }
            }
            now += Duration::from_millis(10);
            replica.step(now, Input::Wake, &mut out);
        }
        refusals
    };
    let proposal = || {
        let data = Proposal::encode(NodeId(1), RequestId(1), |out| out.u64(1)).into_data();
        Input::Received { from: NodeId(1), message: ReplicaMessage::Forward(vec![data]) }
    };
    run(&mut replica, Input::Wake);
    assert!(replica.raft().is_leader());
    let before = replica.raft().last().index;
    assert_eq!(run(&mut replica, proposal()), [Refusal::Transferring]);
    let reader = Box::new("ok".as_bytes());
    run(&mut replica, Input::Snapshot(SnapshotInput::Loaded { meta, reader }));
    assert_eq!(run(&mut replica, proposal()), []);
    assert_eq!(replica.raft().last().index, before.next());
}
