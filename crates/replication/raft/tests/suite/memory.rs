//! Tests that a replica keeps within its service's memory while it takes or loads a snapshot.

use std::convert::Infallible;
use std::io::Read;
use std::time::Duration;

use quorate_contracts::{
    BadSnapshot, EntryId, Input, LogIndex, NodeId, Output, Process, Progress, Recovered,
    SnapshotInput, SnapshotMeta, SnapshotOutput, Snapshottable, StateMachine, Term, Time,
    WireFormat,
};
use quorate_raft::{Body, Config, Membership, Outage, Replica, ReplicaRequest};

use crate::support::{Proposer, received, request};

const ME: NodeId = NodeId(1);
const DATA_BYTES: u64 = 1_000;
const SLICE_BYTES: u64 = 100;

/// Each command makes a snapshot in progress keep ten more bytes.
#[derive(Default)]
struct Counter {
    commands: u64,
    kept_bytes: Option<u64>,
    slices: u64,
}

impl StateMachine for Counter {
    type Outcome = ();
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, _: &[u8], _: &mut Vec<Infallible>) {
        self.commands += 1;
        self.kept_bytes.iter_mut().for_each(|bytes| *bytes += 10);
    }

    fn digest(&self) -> u64 {
        0
    }
}

impl Snapshottable for Counter {
    fn begin_snapshot(&mut self) {
        self.kept_bytes = Some(0);
    }

    fn snapshot_slice(&mut self, _: usize, out: &mut Vec<u8>) -> Progress {
        out.extend([0; SLICE_BYTES as usize]);
        self.slices += 1;
        self.kept_bytes.take_if(|_| self.slices * SLICE_BYTES == DATA_BYTES);
        if self.kept_bytes.is_some() { Progress::More } else { Progress::Done }
    }

    fn cancel_snapshot(&mut self) {
        self.kept_bytes = None;
    }

    /// Each byte of the snapshot is a slice, and stands for a command.
    fn restore_slice(&mut self, reader: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        let read = reader.read(&mut [0])?;
        self.commands += read as u64;
        Ok(if read == 0 { Progress::Done } else { Progress::More })
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        DATA_BYTES
    }
}

/// A single voter. Log writes complete immediately; the test completes each snapshot write.
struct Server {
    replica: Replica<Proposer<Counter>>,
    now: Time,
    /// Where the snapshot's unfinished write ends.
    writing: Option<u64>,
}

impl Server {
    fn new(limit_bytes: u64) -> Self {
        let config = Config { contains_panics: true, ..Config::new(ME, [ME]) };
        let used_bytes = |counter: &Counter| DATA_BYTES + counter.kept_bytes.unwrap_or(0);
        let service = Proposer::<Counter> { used_bytes, limit_bytes };
        let replica = Replica::new(config, Recovered::default(), Counter::default(), service, 1);
        let mut server = Self { replica, now: Time::ZERO, writing: None };
        while !server.replica.is_serving() {
            server.run(Input::Wake);
        }
        server
    }

    /// Passes an input, and lets three milliseconds pass. Returns the number of applied commands.
    fn run(&mut self, input: Input<Replica<Proposer<Counter>>>) -> u64 {
        let mut out = Vec::new();
        self.replica.step(self.now, input, &mut out);
        for _ in 0..3 {
            self.now += Duration::from_millis(1);
            self.replica.step(self.now, Input::Wake, &mut out);
            for output in std::mem::take(&mut out) {
                match output {
                    Output::Persist { mark, .. } => {
                        self.replica.step(self.now, Input::Persisted { mark }, &mut out);
                    }
                    Output::Snapshot(SnapshotOutput::Write { offset, bytes }) => {
                        self.writing = Some(offset + bytes.len() as u64);
                    }
                    _ => {}
                }
            }
        }
        self.replica.machine().commands
    }

    fn write_during_a_snapshot(&mut self, commands: usize) -> u64 {
        self.run(Input::Requested(ReplicaRequest::TakeSnapshot));
        self.run(request(vec![Vec::<u8>::new(); commands]))
    }

    fn finish_slice(&mut self) -> u64 {
        let end = self.writing.take().expect("a slice is being written");
        self.run(Input::Snapshot(SnapshotInput::Written { end }))
    }
}

#[test]
fn entries_are_applied_as_fast_as_the_snapshot_advances_if_memory_is_short() {
    let mut server = Server::new(1_200);
    assert_eq!(server.write_during_a_snapshot(100), 12);
    let applied: Vec<u64> = (0..9).map(|_| server.finish_slice()).collect();
    assert_eq!(applied, [13, 14, 15, 16, 17, 18, 19, 20, 100]);
    assert_eq!(Server::new(3_000).write_during_a_snapshot(100), 100);
}

#[test]
fn a_snapshot_that_hangs_delays_entries_by_a_second() {
    let mut server = Server::new(1_200);
    server.write_during_a_snapshot(100);
    server.now += Duration::from_millis(900);
    assert_eq!(server.run(Input::Wake), 12);
    server.now += Duration::from_millis(100);
    assert_eq!(server.run(Input::Wake), 100);
}

#[test]
fn a_snapshot_that_does_not_fit_the_disk_keeps_no_old_values() {
    let mut server = Server::new(1_200);
    server.write_during_a_snapshot(100);
    assert_eq!(
        server.run(Input::Snapshot(SnapshotInput::Cancelled { reason: "full".into() })),
        100
    );
    assert_eq!(server.replica.machine().kept_bytes, None);
}

#[test]
fn the_old_state_serves_during_a_load_only_if_both_states_fit() {
    for (limit_bytes, outage, commands) in [(3_000, None, 2), (2_999, Some(Outage::Rebuilding), 0)]
    {
        let last = EntryId::new(LogIndex(10), Term(1));
        let meta =
            SnapshotMeta { last, membership: Membership::of_voters([ME, NodeId(2)]).to_bytes() };
        let mut server = Server::new(limit_bytes);
        server.run(request(vec![Vec::<u8>::new(); 2]));
        let bytes = vec![0; DATA_BYTES as usize].into();
        let body =
            Body::InstallSnapshot { meta: meta.clone(), offset: 0, bytes, done: true, round: 1 };
        server.run(received(NodeId(2), Term(9), body));
        server.finish_slice();
        let finished = SnapshotInput::Finished { meta: meta.clone(), bytes: DATA_BYTES };
        server.run(Input::Snapshot(finished));
        let reader = Box::new(&[0; 5][..]);
        assert_eq!(server.run(Input::Snapshot(SnapshotInput::Loaded { meta, reader })), commands);
        assert_eq!(server.replica.outage(), outage);
        assert_eq!(server.run(Input::Wake), 5);
        assert_eq!((server.replica.outage(), server.replica.failures().count), (None, 0));
    }
}
