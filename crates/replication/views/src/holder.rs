//! The lease holder of one replica. The replicas of a node share its lease through a
//! [`SharedLease`](crate::SharedLease).
//!
//! The replica must adopt each update before the holder renews the lease. This is required because
//! a [`LeaseRequest`] tells the leader that the replica has adopted the updated views.
//! Run the holder on the thread that serves requests, so that the lease is not renewed if that
//! thread stalls.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{LogIndex, NodeId, Time};

use crate::{LeaseRequest, LeaseTerms, Nonce, View, ViewUpdate};

/// The maximum number of outstanding lease requests. With short leases, that covers about three seconds of
/// requests.
const ASKED_MAX: usize = 64;

/// A node's copy of the views, and the lease that allows it to act on them.
#[derive(Debug)]
pub struct Holder {
    terms: LeaseTerms,
    next: Nonce,
    /// When each of the most recent lease requests was sent.
    asked: BTreeMap<Nonce, Time>,
    last_asked_at: Time,
    ask_at: Time,
    until: Time,
    present_until: Time,
    views: BTreeMap<String, View>,
    /// The newest update, without its views.
    update: ViewUpdate,
}

impl Holder {
    /// Creates a holder without a lease. `first` is the first nonce to use, and its upper 32 bits
    /// must be random.
    pub fn new(terms: LeaseTerms, first: Nonce) -> Self {
        Self {
            terms,
            next: first,
            asked: BTreeMap::new(),
            last_asked_at: Time::ZERO,
            ask_at: Time::ZERO,
            until: Time::ZERO,
            present_until: Time::ZERO,
            views: BTreeMap::new(),
            update: ViewUpdate::default(),
        }
    }

    /// When to call [`wake`](Self::wake) next.
    pub fn deadline(&self) -> Time {
        self.ask_at
    }

    /// When the lease expires. To serve a read, read the state first and then check that this time
    /// has not passed.
    pub fn until(&self) -> Time {
        self.until
    }

    /// The leader does not count this node as silent before this time. A short lease expires earlier, which
    /// does not indicate a fault.
    pub fn present_until(&self) -> Time {
        self.present_until
    }

    /// All views, by name.
    pub fn views(&self) -> &BTreeMap<String, View> {
        &self.views
    }

    /// See [`ViewUpdate::disconnected`].
    pub fn disconnected(&self) -> &BTreeSet<NodeId> {
        &self.update.disconnected
    }

    /// See [`ViewUpdate::silent`].
    pub fn silent(&self) -> &BTreeSet<NodeId> {
        &self.update.silent
    }

    /// Requests an update as soon as possible. Call this after seeing a newer epoch.
    pub fn ask_soon(&mut self) {
        self.ask_at = Time::ZERO;
    }

    /// Call this whenever a client's request needs the lease. A short lease is then renewed once half
    /// of it has passed. Without such calls, it lapses between the regular requests.
    pub fn keep_lease(&mut self) {
        if self.update.is_short {
            self.ask_at = self.ask_at.min(self.last_asked_at + self.terms.short().length / 2);
        }
    }

    /// Returns a lease request to send to the leader, if one is due.
    pub fn wake(&mut self, now: Time) -> Option<LeaseRequest> {
        if now < self.ask_at {
            return None;
        }
        self.last_asked_at = now;
        self.ask_at = now + self.terms.renewal();
        let nonce = self.next;
        self.next = Nonce(nonce.0.wrapping_add(1));
        self.asked.insert(nonce, now);
        if self.asked.len() > ASKED_MAX {
            self.asked.pop_first();
        }
        Some(LeaseRequest { nonce, seen: self.update.as_of })
    }

    /// Applies an update from the leader, unless a newer one has already arrived. If a view has
    /// changed, the holder acknowledges the change promptly, so that the leader does not have to
    /// wait for this node's lease to expire.
    pub fn receive(&mut self, mut update: ViewUpdate) {
        assert!(
            update.views.is_some() || update.as_of <= self.update.as_of || !self.awaits(&update),
            "Settled views: a grant as of {} omits views that its holder lacks",
            update.as_of
        );
        // Measure the lease from the time of the request, because the reply may have been delayed.
        if let Some(asked_at) = update.granted.and_then(|nonce| self.asked.remove(&nonce)) {
            let terms = if update.is_short { self.terms.short() } else { self.terms };
            self.until = self.until.max(asked_at + terms.length);
            self.present_until = self.present_until.max(asked_at + self.terms.length);
        }
        // Ignore updates until the first lease is granted. An update that was sent before this node
        // restarted can be older than the views that the node had already acted on. Only a reply to
        // one of this holder's requests is guaranteed to be recent enough.
        let never_granted = self.until == Time::ZERO;
        if never_granted || update.as_of < self.update.as_of {
            return;
        }
        if update.as_of > self.update.as_of {
            let Some(views) = update.views.take() else { return };
            self.check_epochs(&views, update.as_of);
            self.views = views;
            self.ask_soon();
        }
        self.update = ViewUpdate { views: None, ..update };
    }

    /// Whether an update answers one of this holder's requests.
    fn awaits(&self, update: &ViewUpdate) -> bool {
        update.granted.is_some_and(|nonce| self.asked.contains_key(&nonce))
    }

    /// Asserts that no view's epoch decreases. A node that returned to an older view could serve in a role
    /// that it has given up. A view may disappear, because that gives the node no role.
    fn check_epochs(&self, views: &BTreeMap<String, View>, as_of: LogIndex) {
        for (name, View { epoch: old, .. }) in &self.views {
            let new = views.get(name).map(|view| view.epoch);
            assert!(
                new.is_none_or(|new| new >= *old),
                "Ordered views: {name} has reached {old}, and update {as_of} has {new:?}"
            );
        }
    }

    /// The latest log index reflected in the local views.
    pub fn as_of(&self) -> LogIndex {
        self.update.as_of
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Epoch;

    const TERMS: LeaseTerms = LeaseTerms { length: Duration::from_millis(900), drift_ppm: 0 };

    fn update(granted: Option<Nonce>, as_of: u64) -> ViewUpdate {
        let views = Some(BTreeMap::new());
        ViewUpdate { granted, as_of: LogIndex(as_of), views, ..ViewUpdate::default() }
    }

    #[test]
    fn a_short_lease_is_renewed_early_only_while_it_is_needed() {
        let mut holder = Holder::new(TERMS, Nonce(0));
        holder.wake(Time::from_millis(100));
        holder.receive(ViewUpdate { is_short: true, ..update(Some(Nonce(0)), 0) });
        assert_eq!(holder.until(), Time::from_millis(190));
        assert_eq!(holder.present_until(), Time::from_millis(1_000));
        assert_eq!(holder.deadline(), Time::from_millis(400));
        holder.keep_lease();
        assert_eq!(holder.deadline(), Time::from_millis(145));
    }

    /// The holder considers its lease expired before the leader does, no matter how late the reply
    /// arrives.
    #[test]
    fn a_lease_starts_at_the_time_of_its_request() {
        let mut holder = Holder::new(TERMS, Nonce(70));
        let ask = holder.wake(Time::from_millis(100)).expect("it holds nothing");
        assert_eq!((ask.seen, holder.wake(Time::from_millis(399))), (LogIndex(0), None));
        let again = holder.wake(Time::from_millis(400)).expect("a third of the lease is over");
        holder.receive(update(Some(again.nonce), 0));
        assert_eq!(holder.until(), Time::from_millis(1_300));
        holder.receive(update(Some(ask.nonce), 0));
        holder.receive(update(Some(Nonce(7)), 0));
        assert_eq!(holder.until(), Time::from_millis(1_300), "late, and for another life");
    }

    #[test]
    fn updates_from_before_a_restart_are_ignored() {
        let mut holder = Holder::new(TERMS, Nonce(70));
        let ask = holder.wake(Time::from_millis(100)).expect("it holds nothing");
        holder.receive(update(None, 5));
        holder.receive(update(Some(Nonce(7)), 6));
        assert_eq!(holder.as_of(), LogIndex(0));
        holder.receive(update(Some(ask.nonce), 7));
        assert_eq!(holder.as_of(), LogIndex(7));
    }

    #[test]
    fn a_view_change_is_acknowledged_at_once_and_older_updates_are_ignored() {
        let mut holder = Holder::new(TERMS, Nonce(0));
        holder.wake(Time::from_millis(100));
        holder.receive(update(Some(Nonce(0)), 0));
        holder.receive(update(None, 5));
        let ask = holder.wake(Time::from_millis(101)).expect("there was news");
        assert_eq!(ask.seen, LogIndex(5));
        holder.receive(update(Some(ask.nonce), 4));
        assert_eq!((holder.as_of(), holder.until()), (LogIndex(5), Time::from_millis(1_001)));
        assert_eq!(holder.wake(Time::from_millis(102)), None);
    }

    #[test]
    #[should_panic(expected = "Ordered views: chain has reached e2, and update 6 has Some(e1)")]
    fn a_newer_update_with_an_older_epoch_panics() {
        let mut holder = Holder::new(TERMS, Nonce(0));
        holder.wake(Time::from_millis(100));
        for (as_of, epoch) in [(5, 2), (6, 1)] {
            let views = Some(
                [("chain".to_owned(), View { epoch: Epoch(epoch), ..View::default() })].into(),
            );
            holder.receive(ViewUpdate { views, ..update(Some(Nonce(0)), as_of) });
        }
    }
}
