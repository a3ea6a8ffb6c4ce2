//! Counts the traffic exchanged with each member since startup.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use serde::{Deserialize, Serialize};

/// The traffic exchanged with one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberTraffic {
    /// The member.
    pub id: NodeId,
    /// Bytes queued for the member.
    pub sent_bytes: u64,
    /// Bytes received from the member.
    pub received_bytes: u64,
    /// Messages dropped because there was no connection.
    pub lost: u64,
}

/// The counters, shared by the sending and receiving tasks.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    counters: Rc<RefCell<BTreeMap<NodeId, MemberTraffic>>>,
    /// Each member's last keepalive timestamp, and the local time at which it arrived.
    timestamps: Rc<RefCell<BTreeMap<NodeId, (Time, Time)>>>,
    pub(super) held_back: Rc<Cell<Duration>>,
}

impl Traffic {
    pub(super) fn sent(&self, to: NodeId, bytes: usize) {
        self.count(to, |member| member.sent_bytes += bytes as u64);
    }

    pub(super) fn received(&self, from: NodeId, bytes: usize) {
        self.count(from, |member| member.received_bytes += bytes as u64);
    }

    pub(super) fn lost(&self, to: NodeId) {
        self.count(to, |member| member.lost += 1);
    }

    pub(super) fn record_timestamp(&self, from: NodeId, timestamp: Time, now: Time) {
        self.timestamps.borrow_mut().insert(from, (timestamp, now));
    }

    /// Returns the timestamp to echo in the next keepalive to a member.
    pub(super) fn take_echo(&self, to: NodeId, now: Time) -> Option<Time> {
        let (timestamp, arrived) = self.timestamps.borrow_mut().remove(&to)?;
        Some(timestamp + now.since(arrived))
    }

    fn count(&self, member: NodeId, add: impl FnOnce(&mut MemberTraffic)) {
        let mut members = self.counters.borrow_mut();
        let new = MemberTraffic { id: member, ..MemberTraffic::default() };
        add(members.entry(member).or_insert(new));
    }

    /// Returns the counters for every member that this node has exchanged traffic with.
    pub(crate) fn counted(&self) -> Vec<MemberTraffic> {
        self.counters.borrow().values().copied().collect()
    }
}
