//! Tests a disk stall on the leader. The followers' disks keep working.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Input, LogIndex, NodeId, Output, Process, Recovered, Time};
use quorate_raft::{Body, Config, Message, Raft, Request};

/// A leader whose two followers acknowledge everything immediately.
struct Leader {
    raft: Raft,
    now: Time,
    /// Whether the leader's disk hangs.
    hangs: bool,
    refuses: bool,
    /// The target of the leadership transfer.
    successor: Option<NodeId>,
}

impl Leader {
    fn new() -> Self {
        let servers = [1, 2, 3].map(NodeId);
        let mut config = Config::new(servers[0], servers);
        config.limits.uncommitted_bytes = 1_000;
        let raft = Raft::new(config, Recovered::default(), 1);
        let hangs = false;
        let refuses = false;
        let successor = None;
        let mut leader = Self { raft, now: Time::ZERO, hangs, refuses, successor };
        while !leader.raft.is_leader() {
            leader.rest();
        }
        leader
    }

    fn rest(&mut self) {
        self.now += Duration::from_millis(50);
        self.step(Input::Wake);
    }

    fn propose(&mut self) {
        let command = Bytes::from_static(&[0; 100]);
        self.refuses = self.raft.proposal_refusal().is_some();
        if !self.refuses {
            self.step(Input::Requested(Request::Propose(command)));
        }
    }

    fn step(&mut self, input: Input<Raft>) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Vec::new();
            self.raft.step(self.now, input, &mut out);
            inputs.extend(out.into_iter().filter_map(|output| self.answer(output)));
            if inputs.is_empty() && self.raft.deadline().is_some_and(|(at, _)| at <= self.now) {
                inputs.push_back(Input::Wake);
            }
        }
    }

    fn answer(&mut self, output: Output<Raft>) -> Option<Input<Raft>> {
        let (from, Message { term, incarnation, body }) = match output {
            Output::Persist { mark, .. } if !self.hangs => return Some(Input::Persisted { mark }),
            Output::Send { to, message, .. } => (to, message),
            _ => return None,
        };
        let body = match body {
            Body::RequestVote { pre_vote, .. } => Body::Vote { pre_vote, granted: true },
            Body::AppendEntries { prev, entries, round, .. } => {
                let matched = LogIndex(prev.index.0 + entries.len() as u64);
                Body::Accepted { matched, round }
            }
            Body::TimeoutNow => {
                self.successor = Some(from);
                return None;
            }
            _ => return None,
        };
        Some(Input::Received { from, message: Message { term, incarnation, body } })
    }
}

/// RAFT-13: entries can commit without the leader's disk, but stay in its memory until they are durable there. A leader
/// with a hung disk therefore limits proposals and transfers leadership.
#[test]
fn a_leader_with_a_hung_disk_limits_proposals_and_transfers_leadership() {
    let mut leader = Leader::new();
    (0..4).for_each(|_| leader.rest());
    leader.hangs = true;
    let takes = |_: &u32| {
        leader.propose();
        !leader.refuses
    };
    assert!((0..100).take_while(takes).count() < 100, "it takes whatever comes");
    (0..4).for_each(|_| leader.rest());
    assert!(leader.successor.is_some());
}
