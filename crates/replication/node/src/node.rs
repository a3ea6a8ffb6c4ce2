//! Routes events to a node's groups, runs their timers and coordinates their membership changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, NodeId, Time};
use quorate_roster::{Convergence, GroupProgress, Roster};
use quorate_storage::StorageEvent;

use crate::deadlines::{Deadlines, Slot};
use crate::hosted::{Event, Hosted};
use crate::membership_tracker::{MembershipTracker, RosterComparison};

/// Hosts groups that share one log, one connection per member and one timer queue (RAFT-23). `G` is the driver's group
/// type, which implements [`Hosted`].
///
/// The driver must follow the rules of `contracts::Process`. It first delivers the pending inputs,
/// then calls [`wake_due`](Self::wake_due) until no expired timers remain, and finally writes the
/// log and sends messages.
pub struct Node<G: ?Sized> {
    groups: Vec<Box<G>>,
    slots: BTreeMap<GroupId, Slot>,
    deadlines: Deadlines,
    /// The groups that have received input since the last flush. A group may appear more than once.
    touched: Vec<Slot>,
    /// The number of entries in `touched` whose deadlines have been recorded.
    noted: usize,
    due: Vec<Slot>,
    tracker: MembershipTracker,
    /// The time of the next announcement, if any group is waiting to be bootstrapped.
    pub(crate) announce_at: Option<Time>,
}

impl<G: ?Sized> Node<G> {
    /// Creates a node with these groups and this roster.
    pub fn new<E>(groups: Vec<Box<G>>, tracker: MembershipTracker) -> Self
    where
        G: Hosted<E>,
    {
        let is_waiting = groups.iter().any(|group| group.is_waiting());
        Self {
            slots: groups.iter().enumerate().map(|(slot, group)| (group.id(), slot)).collect(),
            touched: (0..groups.len()).collect(),
            noted: 0,
            groups,
            deadlines: Deadlines::default(),
            due: Vec::new(),
            tracker,
            announce_at: is_waiting.then_some(Time::ZERO),
        }
    }

    /// The groups, in the order in which they were given.
    pub fn groups(&self) -> impl Iterator<Item = &G> {
        self.groups.iter().map(|group| &**group)
    }

    /// Looks up a group.
    pub fn group(&self, id: GroupId) -> Option<&G> {
        self.slots.get(&id).map(|slot| &*self.groups[*slot])
    }

    /// Returns a mutable reference to a group, so that the driver can pass it driver-specific
    /// input.
    pub fn group_mut(&mut self, id: GroupId) -> Option<&mut G> {
        let slot = *self.slots.get(&id)?;
        self.touch(slot);
        Some(&mut *self.groups[slot])
    }

    /// This node's roster, and its progress in applying that roster.
    pub fn tracker(&self) -> &MembershipTracker {
        &self.tracker
    }

    /// Delivers an event to a group. Events for unknown groups are ignored.
    pub fn step<E>(&mut self, now: Time, group: GroupId, event: Event, environment: &mut E)
    where
        G: Hosted<E>,
    {
        if let Some(slot) = self.slots.get(&group).copied() {
            self.step_slot(now, slot, event, environment);
        }
    }

    /// Delivers an event to every group.
    pub fn step_all<E>(&mut self, now: Time, event: impl Fn() -> Event, environment: &mut E)
    where
        G: Hosted<E>,
    {
        (0..self.groups.len()).for_each(|slot| self.step_slot(now, slot, event(), environment));
    }

    fn step_slot<E>(&mut self, now: Time, slot: Slot, event: Event, environment: &mut E)
    where
        G: Hosted<E>,
    {
        self.touch(slot);
        self.groups[slot].step(now, event, environment);
    }

    /// Delivers a member's message to a group. Messages for unknown groups are ignored.
    pub fn receive<E>(
        &mut self,
        now: Time,
        from: NodeId,
        group: GroupId,
        body: &Bytes,
        environment: &mut E,
    ) -> Result<(), Malformed>
    where
        G: Hosted<E>,
    {
        let Some(slot) = self.slots.get(&group).copied() else { return Ok(()) };
        self.touch(slot);
        self.groups[slot].received(now, from, body, environment)
    }

    /// Routes a storage event to the affected groups.
    pub fn route_storage_event<E>(&mut self, now: Time, event: StorageEvent, environment: &mut E)
    where
        G: Hosted<E>,
    {
        let (group, event) = match event {
            StorageEvent::Persisted { group, mark } => (group, Event::Persisted(mark)),
            StorageEvent::Read { group, from, entries } => (group, Event::Read { from, entries }),
            StorageEvent::Snapshot { group, result } => (group, Event::Snapshot(result)),
            StorageEvent::CompactionRequest { group, through, urgent_below } => {
                (group, Event::CompactionRequest { through, urgent_below })
            }
            StorageEvent::DiskSpace { room, .. } => {
                return self.step_all(now, || Event::DiskSpace(room), environment);
            }
            StorageEvent::Failed { reason } => {
                return self.step_all(now, || Event::DiskFailed(reason.clone()), environment);
            }
        };
        self.step(now, group, event, environment);
    }

    /// Returns the time at which the driver must next call this node. This is the earliest of the
    /// groups' timers, the next membership check and the next announcement. If that time has
    /// already passed, the driver must call the node immediately.
    pub fn deadline<E>(&mut self) -> Option<Time>
    where
        G: Hosted<E>,
    {
        self.note_deadlines();
        let others = [self.tracker.deadline(), self.announce_at];
        self.deadlines.next().into_iter().chain(others.into_iter().flatten()).min()
    }

    /// Wakes each group whose deadline has passed, and returns whether any group was woken. A group
    /// with batched work asks to be woken again immediately, so the driver must repeat the call
    /// until it returns false.
    pub fn wake_due<E>(&mut self, now: Time, environment: &mut E) -> bool
    where
        G: Hosted<E>,
    {
        self.note_deadlines();
        let mut due = std::mem::take(&mut self.due);
        self.deadlines.take_due(now, &mut due);
        let any = !due.is_empty();
        due.drain(..).for_each(|slot| self.step_slot(now, slot, Event::Wake, environment));
        self.due = due;
        any
    }

    /// Sends client replies at the end of a round.
    pub fn flush<E>(&mut self)
    where
        G: Hosted<E>,
    {
        self.note_deadlines();
        self.noted = 0;
        self.touched.drain(..).for_each(|slot| self.groups[slot].flush());
    }

    fn touch(&mut self, slot: Slot) {
        if self.touched[self.noted..].last() != Some(&slot) {
            self.touched.push(slot);
        }
    }

    fn note_deadlines<E>(&mut self)
    where
        G: Hosted<E>,
    {
        for slot in &self.touched[self.noted..] {
            self.deadlines.set(*slot, self.groups[*slot].deadline());
        }
        self.noted = self.touched.len();
    }

    /// Switches to the given roster, unless this node already has a newer one.
    pub fn take_roster(&mut self, now: Time, roster: Roster) -> RosterComparison {
        self.tracker.take(now, roster)
    }

    /// Takes the next step of the membership change in each group that this node leads. `roster`
    /// must be the newest roster. Members are removed from the system group last, because that
    /// group stores the roster.
    pub fn take_step<E>(&mut self, now: Time, roster: &Roster, environment: &mut E)
    where
        G: Hosted<E>,
    {
        let newest = self.tracker.roster();
        let mut others = self.groups.iter().filter(|group| group.id() != GroupId::SYSTEM);
        let others_have_converged = others.all(|group| group.has_converged(newest));
        for slot in 0..self.groups.len() {
            self.touch(slot);
            let group = &mut self.groups[slot];
            let may_remove = group.id() != GroupId::SYSTEM || others_have_converged;
            group.follow(now, roster, may_remove, environment);
        }
    }

    /// The slowest group's progress in applying the roster.
    pub fn convergence<E>(&self) -> Convergence
    where
        G: Hosted<E>,
    {
        let roster = self.tracker.roster();
        let groups = self.groups.iter().map(|group| match group.convergence(roster) {
            // A lagging replica may see an older membership that happens to match the roster.
            Convergence::Complete if !group.has_converged(roster) => Convergence::Settled,
            convergence => convergence,
        });
        groups.min().unwrap_or(Convergence::Complete)
    }

    /// Whether this node has caught up in every group, and each has committed the roster's members.
    /// A new voter may still be a learner there.
    pub fn has_converged<E>(&self) -> bool
    where
        G: Hosted<E>,
    {
        self.groups.iter().all(|group| group.has_converged(self.tracker.roster()))
    }

    /// How far the groups have applied the roster.
    pub fn progress<E>(&self) -> GroupProgress
    where
        G: Hosted<E>,
    {
        let version = self.tracker.roster().version;
        GroupProgress { version, stage: self.convergence(), has_converged: self.has_converged() }
    }

    /// Checks the groups' progress. Returns true if the caller must ask the system group to confirm
    /// that the roster is the newest. Pass the confirmed roster to [`take_step`](Self::take_step).
    pub fn follow<E>(&mut self, now: Time, environment: &mut E) -> bool
    where
        G: Hosted<E>,
    {
        let convergence = self.convergence();
        let is_led = self.groups.iter().any(|group| group.is_led());
        let due = self.tracker.reached(now, convergence, is_led);
        if due.notify_adapters {
            let roster = Arc::new(self.tracker.roster().clone());
            self.step_all(now, || Event::Members(roster.clone()), environment);
        }
        due.confirm
    }
}
