//! Lets many replicas share their node's lease, and tracks the liveness of each.
//!
//! The leader knows only nodes. A [`LeaseRequest`] counts for the whole node, and a node is silent only if
//! none of its replicas asks. Each replica therefore has its own [`Holder`](crate::Holder), and all their
//! requests pass through one [`SharedLease`], which runs where no replica can stall it. A replica gets the
//! grants of its own requests and the leader's announcements, each with only its own view. So its work does
//! not grow with the number of replicas on the node.
//!
//! - The node acknowledges a change only after each replica has adopted it, has ended, or has let
//!   its lease expire.
//! - If a replica stalls or ends while others keep the node's lease alive, the node removes it from
//!   its view, because the other members would never find it silent.
//! - The node removes a replica that has ended at once, and acknowledges that removal itself.
//! - While a replica is busy, the node sends lease requests on its behalf. That keeps the node from falling
//!   silent, and gives the replica no lease.

use std::collections::BTreeMap;

use quorate_contracts::{LogIndex, NodeId, Time};

use crate::{
    Change, LeaseRequest, LeaseTerms, Member, Nonce, Role, View, ViewServerRequest, ViewUpdate,
};

/// The nonce of the node's own requests. No holder uses it, so their grants extend no replica's lease.
const OWN_NONCE: Nonce = Nonce(u64::MAX);

/// The component of a node that mediates between its replicas and its view server.
#[derive(Debug)]
pub struct SharedLease {
    node: NodeId,
    terms: LeaseTerms,
    /// The replicas that have asked for a lease or have ended, by the name of their view.
    replicas: BTreeMap<String, Liveness>,
    views: BTreeMap<String, View>,
    as_of: LogIndex,
    /// The id of the holder that sent each replica's latest request.
    holders: BTreeMap<String, u64>,
    /// The members that are not silent, and since when.
    present_since: BTreeMap<NodeId, Time>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Liveness {
    /// The latest update that the replica has adopted.
    seen: LogIndex,
    /// The time by which any lease that the replica has asked for has expired.
    until: Time,
    /// The time until which the replica has kept the node from falling silent.
    present_until: Time,
    has_ended: bool,
}

impl Liveness {
    fn may_hold_lease(&self, now: Time) -> bool {
        !self.has_ended && now < self.until
    }

    fn is_alive(&self, now: Time) -> bool {
        !self.has_ended && now < self.present_until
    }
}

impl SharedLease {
    /// Creates the lease of a node that has no replicas yet.
    pub fn new(node: NodeId, terms: LeaseTerms) -> Self {
        Self {
            node,
            terms,
            replicas: BTreeMap::new(),
            views: BTreeMap::new(),
            as_of: LogIndex::ZERO,
            holders: BTreeMap::new(),
            present_since: BTreeMap::new(),
        }
    }

    /// Takes a request from the replica of the view `name`, and returns the request for the view
    /// server. A node must run at most one replica of a view at a time.
    pub fn forward(
        &mut self,
        now: Time,
        name: &str,
        mut request: ViewServerRequest,
    ) -> ViewServerRequest {
        if let ViewServerRequest::Ask(ask) = &mut request {
            self.holders.insert(name.into(), ask.nonce.holder());
            let until = now + self.terms.wait();
            let replica =
                Liveness { seen: ask.seen, until, present_until: until, has_ended: false };
            self.replicas.insert(name.into(), replica);
            ask.seen = self.seen_by_all(now, ask.seen);
        }
        request
    }

    /// Lowers `seen` to the latest index that every replica with a lease has adopted.
    fn seen_by_all(&self, now: Time, seen: LogIndex) -> LogIndex {
        // A replica without a lease can be left out, because its next lease comes with views that
        // are at least as new as those acknowledged here.
        let holders = self.replicas.values().filter(|replica| replica.may_hold_lease(now));
        holders.map(|replica| replica.seen).fold(seen, LogIndex::min)
    }

    fn own_ask(&self, now: Time) -> ViewServerRequest {
        ViewServerRequest::Ask(LeaseRequest {
            nonce: OWN_NONCE,
            seen: self.seen_by_all(now, self.as_of),
        })
    }

    /// Records that a replica is working, but cannot ask for a lease. Call this several times per
    /// lease while that lasts. Returns the request for the view server.
    pub fn busy(&mut self, now: Time, name: &str) -> ViewServerRequest {
        self.replicas.entry(name.into()).or_default().present_until = now + self.terms.wait();
        self.own_ask(now)
    }

    /// Records that a replica serves no more reads, because its thread or process has exited.
    /// Returns requests for the view server.
    pub fn ended(&mut self, now: Time, name: &str) -> Vec<ViewServerRequest> {
        self.replicas.entry(name.into()).or_default().has_ended = true;
        self.removals(now)
    }

    /// Forgets an ended replica of a view that has been removed.
    pub fn forget(&mut self, name: &str) {
        self.replicas.remove(name);
        self.holders.remove(name);
    }

    /// Returns the part of an update that the replica of the view `name` must get, if any.
    pub fn part_for(&self, name: &str, update: &ViewUpdate) -> Option<ViewUpdate> {
        let holder = *self.holders.get(name)?;
        if update.granted.is_some_and(|nonce| nonce.holder() != holder) {
            return None;
        }
        let views = update.views.as_ref().map(|views| {
            views.get(name).map(|view| (name.to_owned(), view.clone())).into_iter().collect()
        });
        let silent = update.silent.clone();
        let disconnected = update.disconnected.clone();
        Some(ViewUpdate { views, silent, disconnected, ..*update })
    }

    /// Takes note of an update. The caller then passes each replica [its part](Self::part_for).
    /// Returns requests for the view server.
    pub fn receive(&mut self, now: Time, update: &ViewUpdate) -> Vec<ViewServerRequest> {
        if update.as_of < self.as_of {
            return Vec::new();
        }
        let is_new = update.as_of > self.as_of;
        match &update.views {
            Some(views) => (self.as_of, self.views) = (update.as_of, views.clone()),
            // The grant was meant for an earlier run of this node.
            None if is_new => return Vec::new(),
            None => {}
        }
        let members = self.views.values().flat_map(|view| &view.members).map(|it| it.node);
        let since = |node| (node, self.present_since.get(&node).copied().unwrap_or(now));
        self.present_since = members.filter(|it| !update.silent.contains(it)).map(since).collect();
        let mut requests = self.removals(now);
        if is_new && self.is_awaited() {
            requests.push(self.own_ask(now));
        }
        requests
    }

    /// Whether a view waits for this node to acknowledge the removal of a replica that has ended. The node
    /// sends a request of its own only then: each request keeps it from falling silent, and the other members
    /// remove an ended replica only once its node is silent.
    fn is_awaited(&self) -> bool {
        let has_ended = |name: &String| self.replicas.get(name).is_some_and(|it| it.has_ended);
        let mut views = self.views.iter();
        views.any(|(name, view)| view.leaving.contains_key(&self.node) && has_ended(name))
    }

    fn removals(&self, now: Time) -> Vec<ViewServerRequest> {
        // A silent node may have missed updates, so it leaves the decision to the other members.
        let is_present = self.replicas.values().any(|replica| replica.is_alive(now));
        let is_gone = |it: &Liveness| !it.is_alive(now) && (is_present || now < it.present_until);
        let gone = self.replicas.iter().filter(|(_, replica)| is_gone(replica));
        let changes = gone.filter_map(|(name, replica)| self.removal(now, name, replica));
        changes.map(ViewServerRequest::Change).collect()
    }

    /// Returns the change that removes a replica, if another member can take over. Until the replica's long
    /// lease would have expired, two such members must remain, so that stopping all nodes does not leave the
    /// data on one disk.
    fn removal(&self, now: Time, name: &str, replica: &Liveness) -> Option<Change> {
        let view = self.views.get(name)?;
        let mut members = view.members.clone();
        members.retain(|member| member.node != self.node);
        let remaining = members.iter().filter(|member| self.can_take_over(now, member)).count();
        let needed = if now < replica.present_until { 2 } else { 1 };
        let is_due = members.len() < view.members.len() && remaining >= needed;
        is_due.then(|| Change { name: name.into(), from: view.epoch, members })
    }

    /// Whether a member is serving, and its node has held a lease for long enough to remove that
    /// member if it had stalled, ended or lost its data.
    fn can_take_over(&self, now: Time, member: &Member) -> bool {
        let since = self.present_since.get(&member.node);
        member.role == Role::Serving && since.is_some_and(|at| *at + 2 * self.terms.wait() <= now)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Incarnation;

    use super::*;
    use crate::Epoch;

    /// Returns the index that the node acknowledges when a replica asks.
    fn ask(lease: &mut SharedLease, at_ms: u64, name: &str, seen: u64) -> u64 {
        let ask = ViewServerRequest::Ask(LeaseRequest { nonce: Nonce(1), seen: LogIndex(seen) });
        match lease.forward(Time::from_millis(at_ms), name, ask) {
            ViewServerRequest::Ask(ask) => ask.seen.0,
            other => panic!("{other:?}"),
        }
    }

    /// An update in which n1 to n3 serve the view `a`.
    fn update(silent: &[u64]) -> ViewUpdate {
        let member =
            |node| Member { node: NodeId(node), incarnation: Incarnation(1), role: Role::Serving };
        let view =
            View { epoch: Epoch(1), members: [1, 2, 3].map(member).into(), ..View::default() };
        let silent = silent.iter().copied().map(NodeId).collect();
        let views = Some([("a".into(), view)].into());
        ViewUpdate { views, silent, ..ViewUpdate::default() }
    }

    /// Node n1, where the replica `a` last asked at 5 s.
    fn node() -> SharedLease {
        let mut lease = SharedLease::new(NodeId(1), LeaseTerms::default());
        lease.receive(Time::ZERO, &update(&[]));
        ask(&mut lease, 5_000, "a", 3);
        lease
    }

    /// Whether the node removes `a` when `b` renews its lease.
    fn removes(lease: &mut SharedLease, at_ms: u64, silent: &[u64]) -> bool {
        ask(lease, at_ms, "b", 3);
        !lease.receive(Time::from_millis(at_ms), &update(silent)).is_empty()
    }

    #[test]
    fn a_change_is_acknowledged_once_each_replica_has_seen_it_has_ended_or_has_no_lease() {
        let mut seeing = node();
        let mut ending = node();
        let mut stalling = node();
        assert_eq!(ask(&mut seeing, 5_100, "b", 7), 3);
        assert_eq!(ask(&mut seeing, 5_100, "a", 8), 7);
        ending.ended(Time::from_millis(5_100), "a");
        assert_eq!(ask(&mut ending, 5_100, "b", 7), 7);
        assert_eq!(ask(&mut stalling, 6_000, "b", 7), 3);
        assert_eq!(ask(&mut stalling, 6_010, "b", 7), 7);
    }

    #[test]
    fn a_replica_gets_its_own_grants_and_all_announcements_with_only_its_view() {
        let mut lease = node();
        ask(&mut lease, 5_000, "b", 3);
        let views = |name, granted| {
            let part = lease.part_for(name, &ViewUpdate { granted, ..update(&[]) });
            part.map(|it| it.views.unwrap().len())
        };
        assert_eq!([views("a", None), views("b", None)], [Some(1), Some(0)]);
        assert_eq!([views("a", Some(Nonce(2))), views("a", Some(Nonce(1 << 32)))], [Some(1), None]);
        assert_eq!(views("not running", None), None);
    }

    #[test]
    fn a_single_replica_that_has_stalled_is_left_to_the_other_members() {
        let mut lease = node();
        assert_eq!(lease.receive(Time::from_millis(9_000), &update(&[])), []);
        assert_eq!(lease.ended(Time::from_millis(9_000), "a"), []);
    }

    fn own_ask(seen: u64) -> ViewServerRequest {
        ViewServerRequest::Ask(LeaseRequest { nonce: OWN_NONCE, seen: LogIndex(seen) })
    }

    /// The update after entry 7 has removed n1.
    fn removal() -> ViewUpdate {
        let mut update = ViewUpdate { as_of: LogIndex(7), ..update(&[]) };
        for view in update.views.as_mut().unwrap().values_mut() {
            view.members.remove(0);
            view.leaving.insert(NodeId(1), LogIndex(7));
        }
        update
    }

    #[test]
    fn the_node_removes_its_only_replica_when_it_ends_and_acknowledges_that_once() {
        let mut lease = node();
        let now = Time::from_millis(5_100);
        assert!(matches!(lease.ended(now, "a")[..], [ViewServerRequest::Change(_)]));
        assert_eq!(lease.receive(now, &removal()), [own_ask(7)]);
        assert_eq!(lease.receive(now, &removal()), []);
    }

    #[test]
    fn a_node_that_cannot_remove_its_ended_replica_falls_silent() {
        let mut lease = node();
        let now = Time::from_millis(5_100);
        lease.receive(now, &update(&[3]));
        assert_eq!(lease.ended(now, "a"), []);
        assert_eq!(lease.receive(now, &ViewUpdate { as_of: LogIndex(7), ..update(&[3]) }), []);
    }

    #[test]
    fn the_node_acknowledges_for_a_busy_replica_only_after_its_own_lease_has_expired() {
        let mut lease = node();
        lease.receive(Time::from_millis(5_100), &removal());
        assert_eq!(lease.busy(Time::from_millis(6_000), "a"), own_ask(3));
        assert_eq!(lease.busy(Time::from_millis(6_010), "a"), own_ask(7));
    }

    #[test]
    fn a_busy_replica_stays_until_it_ends() {
        let mut lease = node();
        lease.busy(Time::from_millis(9_000), "a");
        assert!(!removes(&mut lease, 9_100, &[]));
        assert_eq!(lease.ended(Time::from_millis(9_200), "a").len(), 1);
    }

    #[test]
    fn a_stalled_replica_is_removed_only_if_another_member_has_long_been_present() {
        let mut lease = node();
        assert!(!removes(&mut lease, 5_900, &[]));
        assert!(removes(&mut lease, 6_100, &[2]));
        assert!(!removes(&mut lease, 6_400, &[2, 3]));
        assert!(!removes(&mut lease, 6_700, &[3]));
        assert!(removes(&mut lease, 8_800, &[3]));
    }

    #[test]
    fn an_ended_replica_is_removed_at_once_if_two_members_remain() {
        let mut lease = node();
        ask(&mut lease, 5_000, "b", 3);
        assert_eq!(lease.ended(Time::from_millis(5_100), "a").len(), 1);
        assert!(!removes(&mut lease, 5_200, &[3]));
        assert!(removes(&mut lease, 6_100, &[3]));
    }
}
