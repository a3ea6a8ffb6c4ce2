//! A service and inputs that the tests of a single replica share.

use std::convert::Infallible;

use quorate_contracts::{
    Incarnation, Input, Memory, NodeId, Proposal, RaftService, RequestId, Service, ServiceInput,
    ServiceOutput, StateMachine, Term, Time,
};
use quorate_raft::{Body, Message, Replica, ReplicaMessage, ReplicaRequest};

/// A service that proposes the commands of each request, as node 1.
pub(crate) struct Proposer<M> {
    pub(crate) used_bytes: fn(&M) -> u64,
    pub(crate) limit_bytes: u64,
}

impl<M> Proposer<M> {
    /// Creates a service whose memory is unlimited.
    pub(crate) fn unlimited() -> Self {
        Self { used_bytes: |_| 0, limit_bytes: u64::MAX }
    }
}

impl<M: StateMachine> Service for Proposer<M> {
    type Machine = M;
    type Message = Infallible;
    type Request = Vec<Vec<u8>>;
    type Reply = Infallible;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        _: Time,
        input: ServiceInput<'_, Self>,
        _: &M,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        let ServiceInput::Requested(commands) = input else { return };
        for command in commands {
            let proposal = Proposal::encode(NodeId(1), RequestId(0), |out| out.raw(&command));
            out.push(ServiceOutput::Propose(proposal));
        }
    }
}

impl<M: StateMachine> RaftService for Proposer<M> {
    fn restarted(&self, _: u64) -> Option<Self> {
        Some(Self { ..*self })
    }

    fn memory(&self, machine: &M) -> Memory {
        Memory { used_bytes: (self.used_bytes)(machine), limit_bytes: self.limit_bytes }
    }
}

/// A client's request.
pub(crate) fn request<S: RaftService>(request: S::Request) -> Input<Replica<S>> {
    Input::Requested(ReplicaRequest::Client(request))
}

/// A Raft message from a founding member.
pub(crate) fn received<S: RaftService>(from: NodeId, term: Term, body: Body) -> Input<Replica<S>> {
    let message = Message { term, incarnation: Incarnation::FOUNDER, body };
    Input::Received { from, message: ReplicaMessage::Raft(message) }
}
