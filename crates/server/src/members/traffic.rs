//! Counters of the traffic with each member since startup.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_contracts::NodeId;
use serde::{Deserialize, Serialize};

/// The traffic with one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberTraffic {
    /// The member.
    pub id: u64,
    /// Bytes queued for the member.
    pub sent_bytes: u64,
    /// Bytes received from the member.
    pub received_bytes: u64,
    /// Messages dropped because there was no connection.
    pub lost: u64,
}

/// The counters, shared by the sending and receiving tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic(Rc<RefCell<BTreeMap<NodeId, MemberTraffic>>>);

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

    fn count(&self, member: NodeId, add: impl FnOnce(&mut MemberTraffic)) {
        let mut members = self.0.borrow_mut();
        let new = MemberTraffic { id: member.0, ..MemberTraffic::default() };
        add(members.entry(member).or_insert(new));
    }

    /// The counters of every member that has had traffic.
    pub(crate) fn counted(&self) -> Vec<MemberTraffic> {
        self.0.borrow().values().copied().collect()
    }
}
