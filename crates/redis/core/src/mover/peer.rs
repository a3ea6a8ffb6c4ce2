//! A mover's connection to one shard. It goes through a [`Gateway`], so each order that is logged runs once.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time, WireFormat};
use quorate_keyspace::{MoveFailure, Reply};

use super::protocol::{Answer, MoverOrder};
use crate::router::{bulk_string, split_replies};
use crate::{ConnectionId, Gateway, GatewayAction, GatewayConfig, Guards, Port, Request, Response};

const CONNECTION: ConnectionId = ConnectionId(1);

pub(super) struct ShardConnection {
    gateway: Gateway,
    inbox: Vec<Request>,
    /// The sizes of the unanswered orders.
    unanswered: VecDeque<usize>,
}

impl ShardConnection {
    /// `number` is the [`ConnectionId::shard`] of its links.
    pub(super) fn new(guards: Guards, number: usize) -> Self {
        let config = GatewayConfig { guards, input_bytes: usize::MAX, reply_bytes: usize::MAX };
        let address = ([127, 0, 0, 1], 0).into();
        let peer = crate::Peer {
            remote: address,
            local: address,
            port: Port::Mover,
            has_certificate: true,
        };
        Self {
            gateway: Gateway::of_shard(config, 0, number),
            inbox: vec![Request::Connected(CONNECTION, Box::new(peer))],
            unanswered: VecDeque::new(),
        }
    }

    pub(super) fn set_replicas(&mut self, head: NodeId, all: &[NodeId]) {
        self.gateway.set_local(Some(head));
        self.gateway.set_replicas(all.iter().copied().filter(|node| *node != head).collect());
    }

    pub(super) fn push(&mut self, request: Request) {
        self.inbox.push(request);
    }

    pub(super) fn send(&mut self, order: &MoverOrder) {
        let mut request = Reply::default();
        request.bulks([order.to_bytes()]);
        self.unanswered.push_back(request.bytes.len());
        self.push(Request::Received(CONNECTION, request.bytes.into()));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unanswered.is_empty()
    }

    pub(super) fn unanswered_bytes(&self) -> usize {
        self.unanswered.iter().sum()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.inbox.is_empty() { self.gateway.deadline() } else { Some(Time::ZERO) }
    }

    /// Runs the gateway, and returns the answers that have arrived.
    pub(super) fn step(
        &mut self,
        now: Time,
        out: &mut Vec<GatewayAction>,
    ) -> Result<Vec<Answer>, MoveFailure> {
        let lost = || MoveFailure::transient("the connection to a shard was lost");
        let mut actions = Vec::new();
        let mut replies = VecDeque::<Bytes>::new();
        self.gateway.step(now, std::mem::take(&mut self.inbox), &mut actions);
        for action in actions {
            match action {
                GatewayAction::Respond(Response::Send(CONNECTION, bytes)) => {
                    let is_complete = split_replies(bytes.into(), &mut replies);
                    if !is_complete {
                        return Err(lost());
                    }
                }
                GatewayAction::Respond(Response::AwaitWritable(CONNECTION)) => {
                    self.push(Request::Writable(CONNECTION));
                }
                GatewayAction::Respond(Response::Close(CONNECTION)) => return Err(lost()),
                GatewayAction::Respond(Response::Throttle(CONNECTION, _)) => {}
                action => out.push(action),
            }
        }
        let answer = |reply: Bytes| {
            self.unanswered.pop_front();
            let refused = || format!("a shard has answered {}", reply.trim_ascii().escape_ascii());
            let answer = bulk_string(&reply).ok_or_else(|| MoveFailure::transient(refused()))?;
            match Answer::from_bytes(&reply.slice_ref(answer))? {
                Answer::Failed(failure) => Err(failure),
                answer => Ok(answer),
            }
        };
        replies.into_iter().map(answer).collect()
    }
}
