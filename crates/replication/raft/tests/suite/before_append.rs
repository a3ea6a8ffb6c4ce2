//! Tests that a service can adjust a proposal before the leader appends it.

use std::convert::Infallible;

use quorate_contracts::{
    Input, LogIndex, NoState, NodeId, Output, Process, Proposal, RaftService, Recovered, RequestId,
    Service, ServiceInput, ServiceOutput, Time,
};
use quorate_raft::{Config, Replica, ReplicaRequest, RoleName};

/// A service that numbers each command based on the previous one in the log.
#[derive(Debug)]
struct Counter;

const ME: NodeId = NodeId(1);

fn proposal(id: RequestId, number: u8) -> Proposal {
    Proposal::encode(ME, id, |out| out.u8(number))
}

impl Service for Counter {
    type Machine = NoState;
    type Message = Infallible;
    type Request = u64;
    type Reply = Infallible;

    fn before_append(
        &self,
        _: Time,
        made: Proposal,
        newest: Option<&[u8]>,
        _: &NoState,
    ) -> Proposal {
        newest.map_or(made.clone(), |command| proposal(made.id(), command[0] + 1))
    }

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
        if let ServiceInput::Requested(id) = input {
            out.push(ServiceOutput::Propose(proposal(RequestId(id), 0)));
        }
    }
}

impl RaftService for Counter {}

/// A single server becomes leader and appends two commands before applying either.
#[test]
fn before_append_can_rewrite_a_command_based_on_the_previous_one() {
    let config = Config::new(ME, [ME]);
    let mut replica = Replica::new(config, Recovered::default(), NoState, Counter, 1);
    let mut now = Time::ZERO;
    let mut out = Vec::new();
    while replica.raft().role() != RoleName::Leader {
        now = replica.deadline().map_or(now, |(at, _)| at.max(now));
        replica.step(now, Input::Wake, &mut out);
        for output in std::mem::take(&mut out) {
            if let Output::Persist { mark, .. } = output {
                replica.step(now, Input::Persisted { mark }, &mut out);
            }
        }
    }
    for id in [7, 8] {
        replica.step(now, Input::Requested(ReplicaRequest::Client(id)), &mut out);
    }
    let last = replica.raft().last().index;
    let command = |index| replica.raft().entry(index).expect("in memory").data.last().copied();
    assert_eq!((command(LogIndex(last.0 - 1)), command(last)), (Some(0), Some(1)));
}
