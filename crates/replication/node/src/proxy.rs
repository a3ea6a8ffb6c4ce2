//! Represents a group that runs on another thread. The node never waits for that thread: it posts the group's
//! inputs, and answers questions about the group from its last [`Summary`].
//!
//! The connections between members stay alive while one group is stuck, so the failure detector cannot see
//! that. The proxy notices that the posted inputs are not handled, and tells the followers of a stalled
//! leader to elect another.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, NodeId, Term, Time, When};
use quorate_raft::{Announcements, Condition, ReplicaMessage};
use quorate_roster::{Convergence, GroupMembers, Roster, convergence};

use crate::{Environment, Event, Hosted};

/// How often the proxy checks that its posts have been handled.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A group is stalled after this many checks without progress. A pause of the whole process counts only once.
const CHECKS_MAX: u32 = 2;
/// Members' messages for a stalled group are dropped beyond this size. Raft tolerates their loss.
const BACKLOG_BYTES_MAX: usize = 16 << 20;
/// The memory of a posted message, apart from its body.
const POST_BYTES: usize = 128;

/// An input that is queued for a group's thread.
pub enum Delivery {
    /// See [`Hosted::step`].
    Event(Event),
    /// See [`Hosted::received`].
    Message(NodeId, Bytes),
    /// See [`Hosted::follow`].
    Follow(Box<Follow>),
}

/// A request to take the next step of a membership change.
pub struct Follow {
    pub(crate) wanted: Roster,
    pub(crate) may_remove: bool,
    /// The group's summary when the step was posted. The step is dropped if the term or the members have
    /// changed since, because the roster may then be stale too.
    pub(crate) seen: Summary,
}

/// The queue to a group's thread.
pub trait DeliveryQueue {
    /// Adds a delivery. This must not block.
    fn post(&mut self, delivery: Delivery);

    /// The number of deliveries that the group has handled.
    fn handled(&self) -> u64;
}

/// The state of a group that its node needs, published by the group's thread.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    pub(crate) members: GroupMembers,
    pub(crate) term: Term,
    /// The other members' announcements, while the group waits for its bootstrap.
    pub(crate) waiting: Option<Announcements>,
    pub(crate) is_settled: bool,
    pub(crate) is_caught_up: bool,
    pub(crate) is_led: bool,
    pub(crate) leads: bool,
    pub(crate) is_busy: bool,
    /// The number of `HandOver` and `Drain` events that it has handled.
    pub(crate) shutdown_steps: u32,
}

/// Tracks the group's progress while posted inputs are waiting.
struct Watch {
    handled: u64,
    since: Time,
    checks: u32,
    check_at: Time,
}

/// A group on another thread, as its node sees it.
pub struct Proxy<P> {
    id: GroupId,
    node: NodeId,
    post: P,
    posted: u64,
    summary: Summary,
    watch: Option<Watch>,
    /// The size of the messages that were posted during the stall.
    backlog_bytes: usize,
    /// Whether [`Event::Bootstrap`] has been posted. From then on, changes of the members must wait
    /// for the group, even if its summary is older.
    is_bootstrapped: bool,
    shutdown_steps: u32,
}

impl<P: DeliveryQueue> Proxy<P> {
    /// Creates the proxy of a new group on `node`.
    pub fn new(id: GroupId, node: NodeId, summary: Summary, post: P) -> Self {
        Self {
            id,
            node,
            post,
            posted: 0,
            summary,
            watch: None,
            backlog_bytes: 0,
            is_bootstrapped: false,
            shutdown_steps: 0,
        }
    }

    /// The queue to the group.
    pub fn queue(&mut self) -> &mut P {
        &mut self.post
    }

    /// Stores the group's newest summary.
    pub fn update(&mut self, summary: Summary) {
        self.summary = summary;
    }

    /// Whether the group follows another node, as of its last summary.
    pub fn is_follower(&self) -> bool {
        self.summary.is_led && !self.summary.leads
    }

    /// If the group is stalled, the time at which it was last seen to make progress.
    pub fn stalled_since(&self) -> Option<Time> {
        let watch = self.watch.as_ref().filter(|it| it.checks >= CHECKS_MAX)?;
        (self.post.handled() == watch.handled).then_some(watch.since)
    }

    fn post(&mut self, now: Time, delivery: Delivery) {
        if self.watch.is_none() {
            self.watch_from(now);
        }
        self.post.post(delivery);
        self.posted += 1;
    }

    fn watch_from(&mut self, now: Time) {
        let watch = Watch {
            handled: self.post.handled(),
            since: now,
            checks: 0,
            check_at: now + CHECK_EVERY,
        };
        self.watch = Some(watch);
        self.backlog_bytes = 0;
    }

    fn check(&mut self, now: Time, environment: &mut impl Environment) {
        let Some(watch) = self.watch.as_mut().filter(|it| it.check_at <= now) else { return };
        match self.post.handled() {
            handled if handled == self.posted => return self.watch = None,
            handled if handled > watch.handled => return self.watch_from(now),
            _ => {
                watch.checks += 1;
                watch.check_at = now + CHECK_EVERY;
            }
        }
        // Tell the followers to elect another leader. One that already has another leader ignores this.
        if watch.checks >= CHECKS_MAX && self.summary.leads {
            let GroupMembers { voters, learners } = &self.summary.members;
            for to in voters.union(learners).filter(|it| **it != self.node) {
                let message = ReplicaMessage::<Infallible>::Condition(Condition::Stalled);
                environment.send(self.id, When::Now, *to, message);
            }
        }
    }
}

impl<P: DeliveryQueue, E: Environment> Hosted<E> for Proxy<P> {
    fn id(&self) -> GroupId {
        self.id
    }

    fn deadline(&self) -> Option<Time> {
        self.watch.as_ref().map(|watch| watch.check_at)
    }

    fn step(&mut self, now: Time, event: Event, environment: &mut E) {
        match event {
            Event::Wake => return self.check(now, environment),
            Event::Second { .. } | Event::Announce(_) if self.stalled_since().is_some() => return,
            Event::HandOver | Event::Drain => self.shutdown_steps += 1,
            Event::Bootstrap(_) => self.is_bootstrapped = true,
            _ => {}
        }
        self.post(now, Delivery::Event(event));
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        _: &mut E,
    ) -> Result<(), Malformed> {
        if self.stalled_since().is_none() {
            self.post(now, Delivery::Message(from, body.clone()));
        } else if self.backlog_bytes < BACKLOG_BYTES_MAX {
            self.backlog_bytes += POST_BYTES + body.len();
            // Copy the body, so that it does not keep the connection's whole buffer alive.
            self.post(now, Delivery::Message(from, Bytes::copy_from_slice(body)));
        }
        Ok(())
    }

    fn convergence(&self, wanted: &Roster) -> Convergence {
        match &self.summary {
            _ if Hosted::<E>::is_waiting(self) => Convergence::Complete,
            Summary { members, waiting: None, is_settled: true, .. } => {
                convergence(members, wanted)
            }
            _ => Convergence::Unsettled,
        }
    }

    fn has_converged(&self, wanted: &Roster) -> bool {
        (self.summary.is_caught_up || Hosted::<E>::is_waiting(self))
            && self.stalled_since().is_none()
            && Hosted::<E>::convergence(self, wanted) > Convergence::Unsettled
    }

    fn is_waiting(&self) -> bool {
        self.summary.waiting.is_some() && !self.is_bootstrapped
    }

    fn is_known_by(&self, now: Time, others: &[NodeId]) -> bool {
        self.summary.waiting.as_ref().is_some_and(|announced| announced.include(now, others))
    }

    fn is_led(&self) -> bool {
        self.summary.is_led
    }

    fn follow(&mut self, now: Time, wanted: &Roster, may_remove: bool, _: &mut E) {
        if self.summary.leads && self.stalled_since().is_none() {
            let follow = Follow { wanted: wanted.clone(), may_remove, seen: self.summary.clone() };
            self.post(now, Delivery::Follow(Box::new(follow)));
        }
    }

    fn is_busy(&self) -> bool {
        let is_pending = self.summary.shutdown_steps < self.shutdown_steps;
        (is_pending || self.summary.is_busy) && self.stalled_since().is_none()
    }
}
