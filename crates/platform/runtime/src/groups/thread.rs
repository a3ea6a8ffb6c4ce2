//! The thread of one group: its Raft, its state machine, its service and its clients' connections.

use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use quorate_contracts::{NodeId, RaftService, Time, WriteMark};
use quorate_node::{Delivery, DeliveryQueue, Event, Group, Hosted, Summary};

use super::batch::Batch;
use super::group::{AdminCommand, GroupMonitor, add_details, run_admin_command};
use super::{Administered, GroupWaker, Inspect};
use crate::os::{Uptime, unix_ms};
use crate::status::NodeStatus;
use crate::threads::event_loop::{
    EventLoop, LoadEstimate, LoopDriver, Mailbox, Next, WAKES_MAX, spawn_thread,
};
use crate::traces::UnixNanos;

/// The longest timer of a group's thread. The control thread wakes each group every second anyway.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// How often a shutdown checks whether all client requests have been answered.
const SHUTDOWN_STEP: Duration = Duration::from_millis(5);

pub(super) enum ThreadInput {
    Delivery(Delivery),
    AdminCommand(AdminCommand),
    /// Asks for the group's part of the status of the node with this id.
    Report(NodeId),
    /// Tells a traced group when a write became durable.
    DurableAt(WriteMark, UnixNanos),
    End,
}

/// The control thread's end of a group's queue. Dropping it ends the thread.
pub(super) struct Sender {
    thread_inputs: Mailbox<ThreadInput>,
    /// The inputs that the control thread has queued in this round. They are delivered together, with one
    /// wake-up.
    pending: Vec<ThreadInput>,
    /// Whether any pending input is urgent enough to wake the group's thread.
    pub(super) is_due: bool,
    handled: Arc<AtomicU64>,
}

impl Sender {
    pub(super) fn send(&mut self, thread_input: ThreadInput) {
        self.pending.push(thread_input);
        self.is_due = true;
    }

    pub(super) fn flush(&mut self) {
        if std::mem::take(&mut self.is_due) && !self.pending.is_empty() {
            self.thread_inputs.append(&mut self.pending);
        }
    }
}

impl DeliveryQueue for Sender {
    fn post(&mut self, delivery: Delivery) {
        self.send(ThreadInput::Delivery(delivery));
    }

    fn handled(&self) -> u64 {
        self.handled.load(Relaxed)
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.thread_inputs.push(ThreadInput::End);
    }
}

struct GroupDriver<S: RaftService, F> {
    group: Group<S, F, GroupMonitor>,
    thread_inputs: Mailbox<ThreadInput>,
    handled: Arc<AtomicU64>,
    group_waker: GroupWaker,
    control: Mailbox<Box<Batch>>,
    summary: Summary,
    uptime: Uptime,
    now: Time,
    load_estimate: LoadEstimate,
    is_stopping: bool,
}

/// Starts a thread that creates a group, and runs it until the [`Sender`] is dropped. Also returns the
/// group's first summary and report.
pub(super) fn start<S: RaftService + 'static, F: Inspect<S> + 'static>(
    name: &'static str,
    group_waker: GroupWaker,
    control: Mailbox<Box<Batch>>,
    uptime: Uptime,
    create: impl FnOnce() -> Group<S, F, GroupMonitor> + Send + 'static,
) -> io::Result<(Sender, Summary, NodeStatus)> {
    let thread_inputs = Mailbox::new(group_waker.waker());
    let handled = Arc::<AtomicU64>::default();
    let sender = Sender {
        thread_inputs: thread_inputs.clone(),
        pending: Vec::new(),
        is_due: false,
        handled: handled.clone(),
    };
    let (describe, described) = mpsc::sync_channel(1);
    let span = tracing::Span::current();
    spawn_thread(name, async move || {
        let _in_node = span.entered();
        let mut driver = GroupDriver {
            group: create(),
            thread_inputs,
            handled,
            group_waker,
            control,
            summary: Summary::default(),
            uptime,
            now: Time::ZERO,
            load_estimate: LoadEstimate::default(),
            is_stopping: false,
        };
        _ = describe.send(driver.describe());
        // Wait for the node's first round, which delivers the time of day. Timers must not start before then,
        // because the group cannot send messages yet.
        driver.thread_inputs.wait_for_first().await;
        EventLoop::new(driver.group_waker.waker()).run(&mut driver).await;
    })?;
    let failed = |_| io::Error::other(format!("the {name} failed while it started"));
    let (summary, report) = described.recv().map_err(failed)?;
    Ok((sender, summary, report))
}

impl<S: RaftService, F: Inspect<S>> LoopDriver for GroupDriver<S, F> {
    type End = ();

    fn deadline(&mut self) -> Instant {
        let latest = self.now + if self.is_stopping { SHUTDOWN_STEP } else { SLEEP_MAX };
        self.uptime.instant(self.due_at().map_or(latest, |at| at.min(latest)))
    }

    fn is_busy(&mut self) -> bool {
        self.load_estimate.is_large()
    }

    fn has_background_work(&mut self) -> bool {
        self.group.replica().is_catching_up()
    }

    fn round(&mut self) -> Next<()> {
        let thread_inputs = self.thread_inputs.take();
        let is_woken = self.group_waker.take();
        let mut batch = Batch::new(Hosted::<Batch>::id(&self.group));
        self.now = self.uptime.read();
        for thread_input in thread_inputs {
            match thread_input {
                ThreadInput::Delivery(delivery) => self.deliver(delivery, &mut batch),
                ThreadInput::AdminCommand(command) => {
                    run_admin_command(&mut self.group, self.now, command, &mut batch)
                }
                ThreadInput::Report(node) => {
                    batch.feedback.report = Some(self.report(node, &mut batch))
                }
                ThreadInput::DurableAt(mark, moment) => {
                    self.group.probe_mut().durable_at(mark, moment)
                }
                ThreadInput::End => return Next::End(()),
            }
        }
        if is_woken {
            self.group.step(self.now, Event::Requests, &mut batch);
        }
        for _ in 0..WAKES_MAX {
            if self.due_at().is_none_or(|at| self.now < at) {
                break;
            }
            self.group.step(self.now, Event::Wake, &mut batch);
        }
        self.finish(batch);
        Next::Wait
    }
}

impl<S: RaftService, F: Inspect<S>> GroupDriver<S, F> {
    fn describe(&mut self) -> (Summary, NodeStatus) {
        let id = self.group.replica().raft().node();
        let mut report = NodeStatus { id, ..NodeStatus::default() };
        self.group.report(&mut report);
        self.group.summarize(&mut self.summary);
        (self.summary.clone(), report)
    }

    fn due_at(&self) -> Option<Time> {
        Hosted::<Batch>::deadline(&self.group)
    }

    fn deliver(&mut self, mut delivery: Delivery, batch: &mut Batch) {
        match &mut delivery {
            // The group extrapolates Unix time from `now`, so both clocks must be read at the same moment.
            Delivery::Event(Event::Second { unix_ms: reported_ms, .. }) => {
                self.now = self.uptime.read();
                *reported_ms = unix_ms().cast_signed();
            }
            Delivery::Event(Event::Drain) => self.is_stopping = true,
            _ => {}
        }
        if let Err(malformed) = self.group.deliver(self.now, delivery, batch) {
            batch.feedback.malformed = Some(malformed);
        }
        self.handled.fetch_add(1, Relaxed);
    }

    fn report(&mut self, node: NodeId, batch: &mut Batch) -> Box<NodeStatus> {
        let mut status = Box::new(NodeStatus { id: node, ..NodeStatus::default() });
        self.group.inspect(self.now, batch, |front, replica| front.report(replica, &mut status));
        add_details(&self.group, 0, &mut status);
        status
    }

    fn finish(&mut self, mut batch: Batch) {
        self.load_estimate.count(batch.replies);
        if !batch.is_urgent() {
            Hosted::<Batch>::flush(&mut self.group);
        }
        if self.group.summarize(&mut self.summary) {
            batch.feedback.summary = Some(self.summary.clone());
        }
        let is_urgent = batch.is_urgent();
        if !batch.is_empty() {
            self.control.push(Box::new(batch));
        }
        if is_urgent {
            Hosted::<Batch>::flush(&mut self.group);
        }
    }
}
