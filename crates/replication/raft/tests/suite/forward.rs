//! Tests the forwarding of proposals to the leader.

use std::convert::Infallible;
use std::time::Duration;

use quorate_contracts::{
    DiskSpace, EntryId, Input, LogIndex, NoState, NodeId, Output, Process, Proposal, RaftService,
    Recovered, Refusal, RequestId, Service, ServiceInput, ServiceOutput, Term, Time,
};
use quorate_raft::{Body, Config, Replica, ReplicaMessage};

use crate::support::{received, request};

/// A service that proposes numbers, proposes them again after each leader change and records
/// refusals. It treats even numbers as vital commands.
#[derive(Debug, Default)]
struct Reproposer(Vec<u64>, Vec<(u64, Refusal)>);

impl Reproposer {
    fn proposal(number: u64) -> ServiceOutput<Self> {
        ServiceOutput::Propose(Proposal::encode(ME, RequestId(number), |out| out.u64(number)))
    }
}

impl Service for Reproposer {
    type Machine = NoState;
    type Message = Infallible;
    type Request = u64;
    type Reply = Infallible;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        _: Time,
        input: ServiceInput<'_, Self>,
        _: &NoState,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        match input {
            ServiceInput::Requested(number) => {
                self.0.push(number);
                out.push(Self::proposal(number));
            }
            ServiceInput::Refused { id, reason } => self.1.push((id.0, reason)),
            ServiceInput::Leader { leader: Some(_), .. } => {
                out.extend(self.0.iter().copied().map(Self::proposal));
            }
            _ => {}
        }
    }
}

impl RaftService for Reproposer {
    fn is_vital(command: &[u8]) -> bool {
        command.last().is_some_and(|byte| byte % 2 == 0)
    }
}

const ME: NodeId = NodeId(2);

/// Builds a heartbeat from the given leader.
fn leads(leader: u64, term: u64) -> Input<Replica<Reproposer>> {
    let body = Body::AppendEntries {
        prev: EntryId::ZERO,
        entries: Vec::new(),
        commit: LogIndex::ZERO,
        round: 1,
    };
    received(NodeId(leader), Term(term), body)
}

/// Runs one step, and returns the recipient and proposal ids of each `Forward` message.
fn step(
    replica: &mut Replica<Reproposer>,
    now: Time,
    input: Input<Replica<Reproposer>>,
) -> Vec<(NodeId, Vec<u64>)> {
    let mut out = Vec::new();
    replica.step(now, input, &mut out);
    let ids = |proposals: Vec<bytes::Bytes>| {
        proposals.into_iter().filter_map(Proposal::from_data).map(|p| p.id().0).collect()
    };
    out.into_iter()
        .filter_map(|output| match output {
            Output::Send { to, message: ReplicaMessage::Forward(proposals), .. } => {
                Some((to, ids(proposals)))
            }
            _ => None,
        })
        .collect()
}

/// ZK-6: after a leader change, queued proposals must not overtake those already sent. The service proposes all of them
/// again, in order.
#[test]
fn forwarded_proposals_stay_in_order_across_a_leader_change() {
    let config = Config::new(ME, [NodeId(1), ME, NodeId(3)]);
    let mut replica = Replica::new(config, Recovered::default(), NoState, Reproposer::default(), 1);
    let mut step = |input| step(&mut replica, Time::ZERO, input);
    step(leads(1, 1));
    step(request(1));
    assert_eq!(step(Input::Wake), [(NodeId(1), vec![1])]);
    step(request(2));
    step(leads(3, 2));
    assert_eq!(step(Input::Wake), [(NodeId(3), vec![1, 2])]);
}

/// RPC-7: a large batch is split into several messages. An oversized frame would cause the
/// connection to be closed, and every retry would fail in the same way.
#[test]
fn a_large_batch_is_forwarded_in_several_messages() {
    let mut config = Config::new(ME, [NodeId(1), ME, NodeId(3)]);
    config.limits.append_bytes = 50;
    let mut replica = Replica::new(config, Recovered::default(), NoState, Reproposer::default(), 1);
    let mut step = |input| step(&mut replica, Time::ZERO, input);
    step(leads(1, 1));
    (1..=5).for_each(|number| drop(step(request(number))));
    let to = |numbers: &[u64]| (NodeId(1), numbers.to_vec());
    assert_eq!(step(Input::Wake), [to(&[1, 2]), to(&[3, 4]), to(&[5])]);
}

/// After a leader with a full disk refuses a proposal, the follower refuses further writes locally.
/// It still forwards vital commands and periodically probes the leader for space.
#[test]
fn only_vital_proposals_are_forwarded_while_the_leaders_disk_is_full() {
    let config = Config::new(ME, [NodeId(1), ME, NodeId(3)]);
    let mut replica = Replica::new(config, Recovered::default(), NoState, Reproposer::default(), 1);
    let mut now = Time::ZERO;
    step(&mut replica, now, leads(1, 1));
    step(&mut replica, now, request(1));
    assert_eq!(step(&mut replica, now, Input::Wake), [(NodeId(1), vec![1])]);
    let refusal = || ReplicaMessage::NotTaken { ids: vec![RequestId(1)], reason: Refusal::NoRoom };
    let refused = |message| Input::Received { from: NodeId(1), message };
    step(&mut replica, now, refused(refusal()));
    step(&mut replica, now, request(3));
    step(&mut replica, now, request(4));
    assert_eq!(step(&mut replica, now, Input::Wake), [(NodeId(1), vec![4])]);
    let reported = [(1, Refusal::Busy), (3, Refusal::NoRoom)];
    assert_eq!(replica.service().1, reported, "the first one had left, the second one not");
    now += Duration::from_millis(250);
    let question = [(NodeId(1), vec![])];
    assert_eq!(step(&mut replica, now, Input::Wake), question);
    // Another refusal leads to another probe. If a probe gets no reply, the leader is accepting
    // proposals again.
    let no = ReplicaMessage::NotTaken { ids: Vec::new(), reason: Refusal::NoRoom };
    step(&mut replica, now, refused(no));
    now += Duration::from_millis(250);
    assert_eq!(step(&mut replica, now, Input::Wake), question);
    now += Duration::from_millis(250);
    step(&mut replica, now, Input::Wake);
    step(&mut replica, now, request(5));
    assert_eq!(step(&mut replica, now, Input::Wake), [(NodeId(1), vec![5])]);
}

/// A leader that is low on space accepts only vital proposals, local or forwarded. When only the
/// reserve is left, it refuses all proposals.
#[test]
fn a_leader_low_on_disk_space_accepts_only_vital_proposals() {
    let config = Config::new(ME, [ME]);
    let mut replica = Replica::new(config, Recovered::default(), NoState, Reproposer::default(), 1);
    let mut now = Time::ZERO;
    let mut out = Vec::new();
    for _ in 0..100 {
        now += Duration::from_millis(50);
        replica.step(now, Input::Wake, &mut out);
        let mark = out.iter().rev().find_map(|output| match output {
            Output::Persist { mark, .. } => Some(*mark),
            _ => None,
        });
        if let Some(mark) = mark {
            replica.step(now, Input::Persisted { mark }, &mut out);
        }
    }
    assert!(replica.raft().is_leader(), "it is alone");
    let last = |replica: &Replica<Reproposer>| replica.raft().last().index.0;
    let before = last(&replica);
    replica.step(now, Input::DiskSpace(DiskSpace::Little), &mut out);
    replica.step(now, request(7), &mut out);
    replica.step(now, request(8), &mut out);
    let data = |id| Proposal::encode(NodeId(3), RequestId(id), |out| out.u64(id)).into_data();
    let message = ReplicaMessage::Forward(vec![data(20), data(21)]);
    out.clear();
    replica.step(now, Input::Received { from: NodeId(3), message }, &mut out);
    assert_eq!(last(&replica), before + 2, "8 and 20");
    let refused = out.iter().find_map(|output| match output {
        Output::Send { message: ReplicaMessage::NotTaken { ids, reason }, .. } => {
            Some((ids.clone(), *reason))
        }
        _ => None,
    });
    assert_eq!(refused, Some((vec![RequestId(21)], Refusal::NoRoom)));
    replica.step(now, Input::DiskSpace(DiskSpace::Reserve), &mut out);
    replica.step(now, request(10), &mut out);
    assert_eq!(last(&replica), before + 2);
    let reported = [(7, Refusal::NoRoom), (10, Refusal::NoRoom)];
    assert_eq!(replica.service().1, reported);
}
