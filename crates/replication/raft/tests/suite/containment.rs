//! Tests panics on a single voter, and the cases of skipping an entry that the simulator does not reach.

use std::convert::Infallible;
use std::io::Read;
use std::panic::resume_unwind;
use std::time::Duration;

use quorate_contracts::{
    BadSnapshot, EntryId, Input, LogIndex, NodeId, Output, Process, Progress, Recovered,
    Snapshottable, StateMachine, Term, Time,
};
use quorate_raft::{Condition, Config, Outage, Replica, ReplicaMessage, ReplicaRequest, Skip};

use crate::support::{Proposer, request};

const ME: NodeId = NodeId(1);
/// The second command. The first entry is the leader's no-op.
const SECOND: EntryId = EntryId::new(LogIndex(3), Term(1));

/// Appends each command's letter, and panics after a `!`.
#[derive(Default)]
struct Letters(String);

impl StateMachine for Letters {
    type Outcome = ();
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, command: &[u8], _: &mut Vec<Infallible>) {
        self.0.push(command[0].into());
        if command == b"!" {
            resume_unwind(Box::new("a bug"));
        }
    }

    fn digest(&self) -> u64 {
        0
    }
}

impl Snapshottable for Letters {
    fn begin_snapshot(&mut self) {}

    fn snapshot_slice(&mut self, _: usize, _: &mut Vec<u8>) -> Progress {
        Progress::Done
    }

    fn restore_slice(&mut self, _: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        0
    }
}

struct Server {
    replica: Replica<Proposer<Letters>>,
    now: Time,
}

impl Server {
    fn after(text: &'static str, contains_panics: bool) -> Self {
        let config = Config { contains_panics, ..Config::new(ME, [ME]) };
        let service = Proposer::unlimited();
        let replica = Replica::new(config, Recovered::default(), Letters::default(), service, 1);
        let mut server = Self { replica, now: Time::ZERO };
        server.run(Input::Wake);
        server.run(request(text.bytes().map(|letter| vec![letter]).collect::<Vec<_>>()));
        server
    }

    /// Passes an input, and lets two seconds pass with a disk that syncs at once.
    fn run(&mut self, input: Input<Replica<Proposer<Letters>>>) {
        let mut out = Vec::new();
        self.replica.step(self.now, input, &mut out);
        for _ in 0..200 {
            for output in std::mem::take(&mut out) {
                if let Output::Persist { mark, .. } = output {
                    self.replica.step(self.now, Input::Persisted { mark }, &mut out);
                }
            }
            self.now += Duration::from_millis(10);
            self.replica.step(self.now, Input::Wake, &mut out);
        }
    }

    fn skip(&mut self, skip: Option<Skip>) {
        let skips = skip.map(|skip| (SECOND, skip)).into_iter().collect();
        self.run(Input::Requested(ReplicaRequest::Skip(skips)));
    }

    fn state(&self) -> (Option<Outage>, &str) {
        (self.replica.outage(), &self.replica.machine().0)
    }
}

#[test]
fn a_single_voter_is_parked_until_the_skip_is_decided() {
    let mut server = Server::after("a!b", true);
    let parked = (Some(Outage::Parked(SECOND)), "a");
    assert_eq!((server.state(), &*server.replica.failures().cause), (parked, "a bug"));
    for (skip, has_promised) in [(Some(Skip::Proposed), true), (None, false)] {
        server.skip(skip);
        assert_eq!(
            (server.state(), server.replica.has_stopped_before(SECOND)),
            (parked, has_promised)
        );
    }
    server.skip(Some(Skip::Decided));
    assert_eq!(server.state(), (None, "ab"));
}

/// The entry may have failed twice by chance, and this replica would prevent the others' skip.
#[test]
fn a_stuck_replica_tries_again_once_another_is_stuck_at_a_later_entry() {
    for (index, tries_again) in [(SECOND.index, false), (SECOND.index.next(), true)] {
        let mut server = Server::after("a!b", true);
        let message = ReplicaMessage::Condition(Condition::Stuck(EntryId::new(index, Term(1))));
        let failures = server.replica.failures().count;
        server.run(Input::Received { from: NodeId(2), message });
        assert_eq!(server.replica.failures().count > failures, tries_again, "{index}");
    }
}

#[test]
fn a_replica_that_has_applied_a_skipped_entry_stops_serving() {
    let mut server = Server::after("abc", true);
    server.skip(Some(Skip::Proposed));
    assert_eq!((server.state(), server.replica.has_stopped_before(SECOND)), ((None, "abc"), false));
    server.skip(Some(Skip::Decided));
    assert!(server.replica.raft().is_quarantined());
}

#[test]
#[should_panic(expected = "a bug")]
fn without_containment_a_panic_reaches_the_driver() {
    Server::after("!", false);
}
