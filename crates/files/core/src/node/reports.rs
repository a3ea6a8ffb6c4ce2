//! Sends heartbeats to all masters, and decides which of their orders to follow.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Time};
use quorate_namespace::ChunkId;

use super::context::Context;
use super::store::Store;
use crate::heartbeat::{Fence, Heartbeat, Orders};
use crate::message::Head;

const CHANGES_MAX: usize = 4096;

/// The changes that one master has not acknowledged yet.
#[derive(Default)]
struct Session {
    id: u64,
    acknowledged: u64,
    /// For each changed replica, the range of consecutive heartbeats that reported its current
    /// state.
    pending: BTreeMap<ChunkId, Option<(u64, u64)>>,
}

impl Session {
    fn add(&mut self, store: &Store) {
        if self.id != 0 {
            self.pending.extend(store.changed.iter().map(|chunk| (*chunk, None)));
        }
    }

    fn heartbeat(&mut self, common: &Heartbeat, store: &Store) -> Heartbeat {
        let sequence = common.sequence;
        // If a master has been unreachable for a long time, start a new session. A full report is
        // then shorter than the backlog of deletions.
        if self.pending.len() > store.replicas.len() + 4 * CHANGES_MAX {
            *self = Self { acknowledged: sequence, ..Self::default() };
        }
        let changes = self.pending.iter_mut().take(CHANGES_MAX).map(|(chunk, carried)| {
            let run = carried.filter(|(_, last)| last + 1 == sequence);
            *carried = Some((run.map_or(sequence, |(first, _)| first), sequence));
            (*chunk, store.holding(*chunk))
        });
        let changes = changes.collect();
        let complete = self.pending.len() <= CHANGES_MAX;
        Heartbeat { session: self.id, changes, complete, ..common.clone() }
    }

    fn acknowledge(&mut self, orders: &Orders, store: &mut Store) {
        self.acknowledged = orders.sequence;
        store.has_changes |= self.id != orders.session || self.pending.len() > CHANGES_MAX;
        if std::mem::replace(&mut self.id, orders.session) != orders.session {
            self.pending = store.replicas.keys().map(|chunk| (*chunk, None)).collect();
        }
        let has_arrived = |(first, last)| (first..=last).contains(&orders.sequence);
        self.pending.retain(|_, carried| !carried.is_some_and(has_arrived));
    }
}

#[derive(Default)]
pub(super) struct Reports {
    boot: u64,
    sequence: u64,
    sent: Option<Time>,
    obeyed: Fence,
    masters: BTreeMap<NodeId, Session>,
}

impl Reports {
    pub(super) fn new(boot: u64) -> Self {
        Self { boot, ..Self::default() }
    }

    pub(super) fn set_masters(&mut self, masters: &[NodeId]) {
        let keep = |node: &NodeId| (*node, self.masters.remove(node).unwrap_or_default());
        self.masters = masters.iter().map(keep).collect();
        self.sent = None;
    }

    pub(super) fn is_master(&self, node: NodeId) -> bool {
        self.masters.contains_key(&node)
    }

    pub(super) fn take_changes(&mut self, store: &mut Store) {
        self.masters.values_mut().for_each(|session| session.add(store));
        store.changed = Vec::new();
    }

    pub(super) fn deadline(&self, cx: &Context, store: &Store) -> Option<Time> {
        let interval = cx.config.heartbeat / if store.has_changes { 50 } else { 1 };
        store.is_ready().then(|| self.sent.map_or(Time::ZERO, |sent| sent + interval))
    }

    pub(super) fn send(
        &mut self,
        cx: &mut Context,
        store: &mut Store,
        leases: Vec<ChunkId>,
        copying: Vec<ChunkId>,
    ) {
        self.take_changes(store);
        self.sequence += 1;
        self.sent = Some(cx.now);
        store.has_changes = false;
        let Self { boot, sequence, obeyed, .. } = *self;
        let rack = cx.config.rack.clone();
        let disks = store.health(cx);
        let common = Heartbeat {
            boot,
            sequence,
            obeyed,
            rack,
            disks,
            leases,
            copying,
            ..Heartbeat::default()
        };
        for (master, session) in &mut self.masters {
            cx.send_head(*master, Head::Heartbeat { heartbeat: session.heartbeat(&common, store) });
        }
    }

    /// Handles a master's answer, and returns whether to follow its instructions.
    pub(super) fn accept(&mut self, from: NodeId, orders: &Orders, store: &mut Store) -> bool {
        let is_new =
            |it: &&mut Session| orders.boot == self.boot && orders.sequence > it.acknowledged;
        let Some(session) = self.masters.get_mut(&from).filter(is_new) else { return false };
        session.acknowledge(orders, store);
        let obeys = orders.fence > self.obeyed;
        self.obeyed = self.obeyed.max(orders.fence);
        obeys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// GFS-11: two leaders must not each delete a different surplus replica.
    #[test]
    fn only_the_newest_leader_is_obeyed() {
        let mut reports = Reports::new(7);
        let mut store = Store::new(0);
        reports.set_masters(&[NodeId(1), NodeId(2)]);
        for (what, master, boot, sequence, term, obeys) in [
            ("the leader", 1, 7, 1, 1, true),
            ("a repeated message", 1, 7, 1, 1, false),
            ("orders from before a restart", 1, 6, 9, 1, false),
            ("a new leader", 2, 7, 2, 2, true),
            ("the deposed leader", 1, 7, 3, 1, false),
        ] {
            let fence = Fence { term, serial: sequence };
            let orders = Orders { boot, sequence, fence, ..Orders::default() };
            assert_eq!(reports.accept(NodeId(master), &orders, &mut store), obeys, "{what}");
        }
    }
}
