//! The control thread's handle to a group that has its own thread. It adds what operators need to
//! `quorate_node::Proxy`: queries, the status, and the report of a stall.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Gate, GroupId, Malformed, NodeId, Time, When};
use quorate_node::{Event, Hosted, Proxy, Summary};
use quorate_roster::{Convergence, Roster};

use super::batch::Feedback;
use super::group::AdminCommand;
use super::thread::{Sender, ThreadInput};
use super::{Administered, Shared};
use crate::status::NodeStatus;
use crate::threads::supervision::restart_node;
use crate::traces::stamp;

/// At most this many commands are queued for a stalled group. Further ones are dropped, so their callers see
/// a failure.
const COMMANDS_MAX: usize = 256;
/// The node restarts if a group stalls for this long. A stalled group prevents compaction of the shared log,
/// and only a restart can end its thread.
const STALL_MAX: Duration = Duration::from_secs(600);
/// Staggers those restarts, so that nodes that stall at the same entry do not all restart at once.
const STALL_STAGGER: Duration = Duration::from_secs(30);

/// Adds the status of the part of a service that runs on the control thread.
pub(super) type LocalReport = Box<dyn Fn(&mut NodeStatus)>;

pub(super) struct ThreadProxy {
    proxy: Proxy<Sender>,
    node: NodeId,
    /// Holds the group's messages until the writes that they depend on are durable.
    gate: Gate<(NodeId, Bytes)>,
    /// The group's part of the status, as of its last report.
    report: NodeStatus,
    local_report: Option<LocalReport>,
    is_reporting: bool,
    /// The length of the current stall, as of the last check.
    stall: Option<Duration>,
    commands_in_stall: usize,
    /// The member that sent a malformed message, and the error. Its connection is closed when its next
    /// message arrives.
    malformed: Option<(NodeId, Malformed)>,
}

impl ThreadProxy {
    pub(super) fn new(
        id: GroupId,
        node: NodeId,
        summary: Summary,
        sender: Sender,
        report: NodeStatus,
        local_report: Option<LocalReport>,
    ) -> Self {
        let proxy = Proxy::new(id, node, summary, sender);
        Self {
            proxy,
            node,
            gate: Gate::default(),
            report,
            local_report,
            is_reporting: false,
            stall: None,
            commands_in_stall: 0,
            malformed: None,
        }
    }

    fn hosted(&self) -> &impl Hosted<Shared> {
        &self.proxy
    }

    fn watch_stall(&mut self, now: Time) {
        let group = self.id();
        let stall = self.proxy.stalled_since().map(|since| now.since(since));
        let limit = STALL_MAX + STALL_STAGGER * (self.node.0 % 16) as u32;
        match (std::mem::replace(&mut self.stall, stall), stall) {
            (None, Some(_)) => tracing::warn!(%group, "the group's thread has stalled"),
            (Some(after), None) => {
                self.commands_in_stall = 0;
                tracing::info!(%group, ?after, "the group's thread runs again");
            }
            (Some(before), Some(stall)) if before < limit && limit <= stall => {
                restart_node(
                    "a group's thread",
                    format!("group {group} has stalled for {stall:.0?}"),
                );
            }
            _ => {}
        }
    }
}

impl Hosted<Shared> for ThreadProxy {
    fn id(&self) -> GroupId {
        self.hosted().id()
    }

    fn deadline(&self) -> Option<Time> {
        self.hosted().deadline()
    }

    fn step(&mut self, now: Time, event: Event, shared: &mut Shared) {
        let group = self.id();
        let mut is_due = true;
        if let Event::Persisted(mark) = event {
            if self.report.spans.is_some() {
                self.proxy.queue().send(ThreadInput::DurableAt(mark, stamp()));
            }
            self.gate
                .open(mark, |_, (to, body)| shared.members.push_encoded(to, group, true, &body));
            // The gate has just sent the acknowledgements, so a follower need not be woken. It learns that
            // the write is durable along with its next input.
            is_due = !self.proxy.is_follower();
        }
        is_due |= self.proxy.queue().is_due;
        self.proxy.step(now, event, shared);
        self.proxy.queue().is_due = is_due;
        self.watch_stall(now);
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        shared: &mut Shared,
    ) -> Result<(), Malformed> {
        match self.malformed.take_if(|(member, _)| *member == from) {
            Some((_, reason)) => Err(reason),
            None => self.proxy.received(now, from, body, shared),
        }
    }

    fn flush(&mut self) {
        self.proxy.queue().flush();
    }

    fn convergence(&self, wanted: &Roster) -> Convergence {
        self.hosted().convergence(wanted)
    }

    fn has_converged(&self, wanted: &Roster) -> bool {
        self.hosted().has_converged(wanted)
    }

    fn is_led(&self) -> bool {
        self.hosted().is_led()
    }

    fn follow(&mut self, now: Time, wanted: &Roster, may_remove: bool, shared: &mut Shared) {
        self.proxy.follow(now, wanted, may_remove, shared);
    }

    fn is_waiting(&self) -> bool {
        self.hosted().is_waiting()
    }

    fn is_known_by(&self, now: Time, others: &[NodeId]) -> bool {
        self.hosted().is_known_by(now, others)
    }

    fn is_busy(&self) -> bool {
        self.hosted().is_busy()
    }
}

impl Administered for ThreadProxy {
    fn report(&self, status: &mut NodeStatus) {
        status.services.include(&self.report.services);
        status.spans = self.report.spans.or(status.spans);
        status.groups.extend(self.report.groups.iter().cloned().map(|mut group| {
            group.stalled_ms = self.stall.map(|it| it.as_millis() as u64);
            group
        }));
        self.local_report.iter().for_each(|report| report(status));
    }

    fn run_command(&mut self, _: Time, command: AdminCommand, _: &mut Shared) {
        self.commands_in_stall += usize::from(self.stall.is_some());
        if self.commands_in_stall <= COMMANDS_MAX {
            self.proxy.queue().send(ThreadInput::AdminCommand(command));
        }
    }

    fn begin_report(&mut self) {
        if !std::mem::replace(&mut self.is_reporting, true) {
            self.proxy.queue().send(ThreadInput::Report(self.node));
        }
    }

    fn is_reporting(&self) -> bool {
        self.is_reporting && self.stall.is_none()
    }

    fn handle_feedback(
        &mut self,
        Feedback { summary, report, malformed, held }: Feedback,
        shared: &Shared,
    ) {
        for (mark, to, body) in held {
            if let Some((to, body)) = self.gate.pass(When::Durable(mark), (to, body)) {
                shared.members.push_encoded(to, self.id(), true, &body);
            }
        }
        // The summary has changed, so deliver the deferred inputs. A replica that has lost its leader may be
        // waiting to learn that one of its writes is durable.
        self.proxy.queue().is_due |= summary.is_some();
        summary.into_iter().for_each(|summary| self.proxy.update(summary));
        if let Some(report) = report {
            self.report = *report;
            self.is_reporting = false;
        }
        self.malformed = malformed.or(self.malformed);
    }
}
