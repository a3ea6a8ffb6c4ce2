//! Links of limited speed. Each connection keeps its messages in order, and the connections to one
//! server share its link equally.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_node::Router;

/// The speed at which each server receives.
#[derive(Clone, Copy, Debug)]
pub struct Bandwidth {
    /// The speed.
    pub bytes_per_second: u64,
    /// Whether all groups share one connection, as they do with a member of an older build.
    pub has_one_connection: bool,
}

/// A connection to a server: its sender, and its group unless it is the control connection.
type Connection = (NodeId, Option<GroupId>);

/// The link on which one server receives.
#[derive(Default)]
pub(crate) struct Downlink {
    routers: BTreeMap<NodeId, Router<GroupId>>,
    /// When the last message on each busy connection arrives.
    busy_until: BTreeMap<Connection, Time>,
}

impl Downlink {
    /// Queues a message, and returns its total queueing and transmission time. `ordered` is the message's
    /// group, or `None` if the message may overtake others.
    pub(crate) fn transmit(
        &mut self,
        bandwidth: Bandwidth,
        now: Time,
        (from, ordered): Connection,
        bytes: usize,
    ) -> Duration {
        let router = self.routers.entry(from).or_default();
        let own = if bandwidth.has_one_connection { None } else { ordered };
        let own = own.and_then(|group| router.route(now, group, bytes, || group).copied());
        self.busy_until.retain(|_, until| *until > now);
        let begins = *self.busy_until.entry((from, own)).or_insert(now);
        let shared_bytes = (bytes * self.busy_until.len()) as u64;
        let ends = begins
            + Duration::from_nanos(shared_bytes * 1_000_000_000 / bandwidth.bytes_per_second);
        self.busy_until.insert((from, own), ends);
        ends.since(now)
    }
}
