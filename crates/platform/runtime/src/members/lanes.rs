//! Additional connections for bulk data. They are accepted on the member port and pass the same
//! checks as the control connection. Each one is then handed over to the thread that runs its
//! service.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;

use super::inbound::listen;
use super::{Inbound, MemberEvent, MemberEvents, Traffic};
use crate::net::{Channel, Detached};

/// Identifies one of the connections that a node opens to each member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Lane(pub u8);

impl Lane {
    /// The connection that carries the Raft groups' messages.
    pub(crate) const CONTROL: Self = Self(0);
    /// A newcomer's introduction.
    pub(super) const INTRODUCTION: Self = Self(u8::MAX - 2);
    /// A busy group's own connection.
    pub(super) const GROUP: Self = Self(u8::MAX - 1);
    /// The connection that a worker opens to a voter.
    pub const LINK: Self = Self(u8::MAX);
}

/// The handler for each lane's incoming connections.
#[derive(Default)]
pub struct Lanes(BTreeMap<Lane, Box<dyn Fn(NodeId, Detached)>>);

impl Lanes {
    /// Passes each connection that a node opens on the lane to `receive`.
    pub fn open(&mut self, lane: Lane, receive: impl Fn(NodeId, Detached) + 'static) {
        self.0.insert(lane, Box::new(receive));
    }

    /// Passes a connection to the service that owns the lane. If that service is disabled on this
    /// node, the connection is closed.
    pub(super) fn hand_over(&self, lane: Lane, member: NodeId, channel: Channel) {
        if let (Some(receive), Ok(channel)) = (self.0.get(&lane), channel.detach()) {
            receive(member, channel);
        }
    }
}

/// Reads from a connection after it has been handed over to its service.
pub async fn listen_on_lane(
    channel: Channel,
    inbound: Rc<Inbound>,
    events: MemberEvents,
    silence: Duration,
) {
    let member = inbound.member();
    let ended = listen(&channel, inbound, &events, &Traffic::default(), silence).await;
    events.push(MemberEvent::Lost(member));
    if let Err(reason) = ended {
        tracing::warn!(%member, %reason, "closed a member's data connection");
    }
}
