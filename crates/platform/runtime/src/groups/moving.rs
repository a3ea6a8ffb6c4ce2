//! Moves a service's group to a thread of its own when the service is first used. Until then it only
//! votes, which the control thread does at almost no cost.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{EntryKind, GroupId, Malformed, NodeId, RaftService, StateMachine, Time};
use quorate_node::{Event, Group, Hosted, Summary};
use quorate_raft::Replica;
use quorate_roster::{Convergence, Roster};
use tokio::sync::oneshot;

use super::batch::Feedback;
use super::group::{AdminCommand, GroupMonitor};
use super::thread_proxy::ThreadProxy;
use super::{Administered, GroupWaker, Inspect, Shared, thread};
use crate::status::NodeStatus;
use crate::threads::event_loop::spawn_thread;

/// The pause after a thread could not be started.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Makes an adapter again, on the group's own thread.
pub type Arrival<F> = Box<dyn FnOnce() -> F + Send>;

/// The client adapter of a group that gets its own thread.
pub trait Movable<S: RaftService>: Inspect<S> + Sized + 'static {
    /// Whether the service writes to its log although nobody uses it. Otherwise the first command
    /// moves the group, before it is applied.
    const LOGS_WHILE_UNUSED: bool = false;

    /// Whether clients have stored anything. This is asked often, until it is true.
    fn is_used(&self, replica: &Replica<S>) -> bool;

    /// Leaves the control thread. The service continues with its requests in progress.
    fn depart(self) -> Arrival<Self>;
}

/// A service whose replica can change threads.
pub trait SendService:
    RaftService<
        Machine: Send + StateMachine<Event: Send>,
        Message: Send,
        Request: Send,
        Reply: Send,
    > + Send
    + 'static
{
}

impl<S> SendService for S where
    S: RaftService<
            Machine: Send + StateMachine<Event: Send>,
            Message: Send,
            Request: Send,
            Reply: Send,
        > + Send
        + 'static
{
}

/// A group that is still on the control thread, with the type of its service erased.
pub(super) trait OnControlThread: Administered {
    fn wants_thread(&self, group_waker: &GroupWaker) -> bool;

    /// Starts the thread. Gives the group back if that fails.
    fn depart(
        self: Box<Self>,
        moving: &Moving,
        shared: &Shared,
    ) -> Result<ThreadProxy, Box<dyn OnControlThread>>;
}

impl<S: SendService, F: Movable<S>> OnControlThread for Group<S, F, GroupMonitor> {
    fn wants_thread(&self, group_waker: &GroupWaker) -> bool {
        let replica = self.replica();
        let last = replica.raft().entry(replica.raft().last().index);
        let has_command =
            !F::LOGS_WHILE_UNUSED && last.is_some_and(|it| it.kind == EntryKind::Command);
        (group_waker.needs_thread()
            || has_command
            || replica.outage().is_some()
            || self.front().is_used(replica))
            && replica.can_move()
            && !Hosted::<Shared>::is_waiting(self)
    }

    fn depart(
        mut self: Box<Self>,
        moving: &Moving,
        shared: &Shared,
    ) -> Result<ThreadProxy, Box<dyn OnControlThread>> {
        let (sender, receiver) = thread::channel(&moving.group_waker);
        let (hand_over, arriving) = oneshot::channel::<Group<S, Arrival<F>, GroupMonitor>>();
        let uptime = shared.uptime;
        let span = tracing::Span::current();
        let started = spawn_thread(moving.thread_name, async move || {
            let _in_node = span.entered();
            let Ok(group) = arriving.await else { return };
            thread::run(group.map_front(|arrive| arrive()), receiver, uptime).await;
        });
        if let Err(error) = started {
            tracing::error!(%error, "cannot start the thread of the {}", moving.thread_name);
            return Err(self);
        }
        Hosted::<Shared>::flush(&mut *self);
        let node = self.replica().raft().node();
        let mut summary = Summary::default();
        let mut report = NodeStatus { id: node, ..NodeStatus::default() };
        self.summarize(&mut summary);
        self.report(&mut report);
        let thread_proxy =
            ThreadProxy::new(moving.id, node, summary, moving.may_report, sender, report);
        _ = hand_over.send(self.map_front(F::depart));
        moving.group_waker.follow_group();
        Ok(thread_proxy)
    }
}

/// Adds the status of the part of a service that stays on the control thread.
pub(super) type LocalReport = Box<dyn Fn(&mut NodeStatus)>;

enum Place {
    Here(Box<dyn OnControlThread>),
    Leaving,
    Away(Box<ThreadProxy>),
}

/// A service's group, wherever it runs.
pub(super) struct Moving {
    id: GroupId,
    thread_name: &'static str,
    group_waker: GroupWaker,
    place: Place,
    may_report: bool,
    retry_at: Time,
    pub(super) local_report: Option<LocalReport>,
}

impl Moving {
    pub(super) fn new(
        service: &str,
        group_waker: GroupWaker,
        group: Box<dyn OnControlThread>,
    ) -> Self {
        let id = group.id();
        let thread_name = format!("{service} group").leak();
        Self {
            id,
            thread_name,
            group_waker,
            place: Place::Here(group),
            may_report: false,
            retry_at: Time::ZERO,
            local_report: None,
        }
    }

    fn get(&self) -> &dyn Administered {
        match &self.place {
            Place::Here(group) => &**group,
            Place::Away(thread_proxy) => &**thread_proxy,
            Place::Leaving => unreachable!("the move is one step"),
        }
    }

    fn get_mut(&mut self) -> &mut dyn Administered {
        match &mut self.place {
            Place::Here(group) => &mut **group,
            Place::Away(thread_proxy) => &mut **thread_proxy,
            Place::Leaving => unreachable!("the move is one step"),
        }
    }

    fn move_if_used(&mut self, now: Time, shared: &Shared) {
        let is_due = |group: &dyn OnControlThread| {
            self.retry_at <= now && group.wants_thread(&self.group_waker)
        };
        if matches!(&self.place, Place::Here(group) if is_due(&**group))
            && let Place::Here(group) = std::mem::replace(&mut self.place, Place::Leaving)
        {
            self.retry_at = now + RETRY_AFTER;
            self.place =
                group.depart(self, shared).map_or_else(Place::Here, |it| Place::Away(it.into()));
        }
    }
}

impl Hosted<Shared> for Moving {
    fn id(&self) -> GroupId {
        self.id
    }

    fn deadline(&self) -> Option<Time> {
        self.get().deadline()
    }

    fn step(&mut self, now: Time, event: Event, shared: &mut Shared) {
        self.move_if_used(now, shared);
        match event {
            Event::ReportFailures => self.may_report = true,
            Event::Requests if !self.group_waker.has_thread() => _ = self.group_waker.take(),
            _ => {}
        }
        self.get_mut().step(now, event, shared);
        self.move_if_used(now, shared);
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        shared: &mut Shared,
    ) -> Result<(), Malformed> {
        self.move_if_used(now, shared);
        self.get_mut().received(now, from, body, shared)
    }

    fn flush(&mut self) {
        self.get_mut().flush();
    }

    fn convergence(&self, wanted: &Roster) -> Convergence {
        self.get().convergence(wanted)
    }

    fn has_converged(&self, wanted: &Roster) -> bool {
        self.get().has_converged(wanted)
    }

    fn is_led(&self) -> bool {
        self.get().is_led()
    }

    fn follow(&mut self, now: Time, wanted: &Roster, may_part: bool, shared: &mut Shared) {
        self.get_mut().follow(now, wanted, may_part, shared);
    }

    fn is_waiting(&self) -> bool {
        self.get().is_waiting()
    }

    fn is_known_by(&self, now: Time, others: &[NodeId]) -> bool {
        self.get().is_known_by(now, others)
    }

    fn is_busy(&self) -> bool {
        self.get().is_busy()
    }
}

impl Administered for Moving {
    fn report(&self, status: &mut NodeStatus) {
        self.get().report(status);
        self.local_report.iter().for_each(|report| report(status));
    }

    fn run_command(&mut self, now: Time, command: AdminCommand, shared: &mut Shared) {
        self.get_mut().run_command(now, command, shared);
    }

    fn begin_report(&mut self) {
        self.get_mut().begin_report();
    }

    fn is_reporting(&self) -> bool {
        self.get().is_reporting()
    }

    fn handle_feedback(&mut self, feedback: Feedback, shared: &Shared) {
        self.get_mut().handle_feedback(feedback, shared);
    }
}
