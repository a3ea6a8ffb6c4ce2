//! Connects a node's groups (`quorate_node`) to the disk, the network and monitoring.

use quorate_contracts::{
    ClusterId, EntryId, Export, GroupId, LogIndex, NodeId, RaftService, Record, SnapshotInput,
    SnapshotOutput, Time, When, WireFormat, WriteMark,
};
use quorate_node::{ClientAdapter, Environment, Event, Group, Hosted, Probe};
use quorate_raft::digests::Alarm;
use quorate_raft::{ChangeOutcome, Outage, Raft, Replica, ReplicaMessage, TransferOutcome};
use quorate_storage::{SnapshotFile, Storage, StorageEvent};
use tokio::sync::oneshot;

use crate::catalog::query::PendingQuery;
use crate::disk::RealDisk;
use crate::groups::backups::Backups;
use crate::groups::batch::Feedback;
use crate::groups::idle;
use crate::groups::leader_history::LeaderHistory;
use crate::members;
use crate::os::Uptime;
use crate::status::{GroupStatus, NodeStatus, OutageStatus, log_alarm, log_outage};
use crate::traces::{Tracer, UnixNanos, stamp};

const NO_LOG: &str = "only a node with a log hosts Raft groups";

/// The resources shared by all groups of a node.
pub struct Shared {
    /// The log and the snapshots. A worker has none.
    pub(crate) storage: Option<Storage<RealDisk>>,
    /// The connections to the other members.
    pub members: members::Members,
    /// Tracks which members are reachable.
    pub known: members::KnownMembers,
    /// Storage events that the groups have yet to receive.
    pub(crate) storage_events: Vec<StorageEvent>,
    /// The clock that all groups of the node share.
    pub(crate) uptime: Uptime,
    /// Whether cluster time has been corrected since it was last announced to the groups.
    pub has_time_stepped: bool,
}

impl Shared {
    /// Creates the shared resources. On a worker, `storage` is `None`.
    pub fn new(
        storage: Option<Storage<RealDisk>>,
        members: members::Members,
        known: members::KnownMembers,
        uptime: Uptime,
    ) -> Self {
        let storage_events = Vec::new();
        Self { storage, members, known, storage_events, uptime, has_time_stepped: false }
    }
}

impl Environment for Shared {
    fn persist(&mut self, group: GroupId, mark: WriteMark, record: Record) {
        let storage = self.storage.as_mut().expect(NO_LOG);
        if group.has_urgent_writes() {
            storage.disk().make_next_urgent();
        }
        storage.persist(group, mark, record);
    }

    fn read_log(&mut self, group: GroupId, from: LogIndex, to: LogIndex, bytes_max: usize) {
        self.storage.as_mut().expect(NO_LOG).read_log(
            group,
            from,
            to,
            bytes_max,
            &mut self.storage_events,
        );
    }

    fn snapshot(&mut self, group: GroupId, work: SnapshotOutput) {
        self.storage.as_mut().expect(NO_LOG).snapshot(group, work, &mut self.storage_events);
    }

    /// Queues a message for a member. It is safe to lose the message, because Raft retransmits it.
    fn send<M: WireFormat>(
        &mut self,
        group: GroupId,
        _: When,
        to: NodeId,
        message: ReplicaMessage<M>,
    ) {
        self.members.push_of_replica(to, group, &message);
    }

    fn replied(&mut self, _: GroupId, _: When) {}
}

/// A command that an operator or the dashboard sends to a group.
pub enum AdminCommand {
    /// Answer a query about the group's state.
    Query(PendingQuery),
    /// Take a snapshot. Once it is durable, send the id of its last entry.
    TakeSnapshot(oneshot::Sender<EntryId>),
    /// Send a stream with a snapshot file, or `None` if a snapshot must be taken instead.
    Export(oneshot::Sender<Option<Export>>),
    /// Transfer leadership to a member, and send the outcome.
    Lead(NodeId, oneshot::Sender<TransferOutcome>),
}

/// Extends a hosted group with administrative operations.
pub trait Administered: Hosted<Shared> {
    /// Adds the group's status to the node's status.
    fn report(&self, status: &mut NodeStatus);

    /// Runs an operator's command. By default, it is dropped, which its caller sees as a failure.
    fn run_command(&mut self, _now: Time, _command: AdminCommand, _: &mut Shared) {}

    /// Asks a group on another thread for its current status.
    fn begin_report(&mut self) {}

    /// Whether the status that `begin_report` requested is still pending.
    fn is_reporting(&self) -> bool {
        false
    }

    /// Handles the state that the group's thread has reported.
    fn handle_feedback(&mut self, _feedback: Feedback, _: &Shared) {}
}

/// Extends a group's client adapter with monitoring queries.
pub trait Inspect<S: RaftService>: ClientAdapter<S> {
    /// Adds the status of the group and its service.
    fn report(&self, replica: &Replica<S>, status: &mut NodeStatus);

    /// Answers a dashboard query. The default implementation answers "not found".
    fn query(&mut self, _replica: &Replica<S>, _looking: PendingQuery) {}
}

const STRANDED: &str = "part of this node's log is damaged or lost, and no leader can send it again, because no majority with \
    undamaged data is up. The node answers no requests, and gives no vote that could lose acknowledged writes. Next: start the \
    other members; `quorate status` shows which of them lack data. If the disks of a majority are damaged for good, make a new \
    cluster from the newest backup (`quorate restore`)";

/// Observes a group on behalf of operators. It records the leader history, tracks pending backups
/// and leadership transfers, and traces writes.
#[derive(Default)]
pub(crate) struct GroupMonitor {
    cluster: ClusterId,
    id: GroupId,
    service: &'static str,
    backups: Backups,
    /// The outage that was last logged.
    outage: Option<Outage>,
    /// Whether the last check found that no member could repair this node's log.
    stranded: bool,
    /// The alarm about digests that was last logged.
    alarm: Alarm,
    /// Receives the outcome of the pending leadership transfer.
    transfer: Option<oneshot::Sender<TransferOutcome>>,
    leaders: LeaderHistory,
    /// Whether this node was the leader after the previous step.
    was_leader: bool,
    /// The new member that has not caught up yet. It is remembered so that the wait is logged only
    /// once, even though the leader retries many times a second.
    awaited: Option<NodeId>,
    /// The tracer and the start time of the current step, or `None` if tracing is off.
    tracer: Option<Box<(Tracer, UnixNanos)>>,
}

impl GroupMonitor {
    pub(crate) fn new(
        cluster: ClusterId,
        id: GroupId,
        service: &'static str,
        tracer: Option<Tracer>,
    ) -> Self {
        Self {
            cluster,
            id,
            service,
            tracer: tracer.map(|tracer| Box::new((tracer, 0))),
            ..Self::default()
        }
    }

    /// Records when the control thread learnt that a write is durable. The group learns it later.
    pub(super) fn durable_at(&mut self, mark: WriteMark, moment: UnixNanos) {
        if let Some(tracer) = &mut self.tracer {
            tracer.0.durable(mark, moment);
        }
    }

    /// Records the outcome of a membership change. Returns whether it should be logged.
    fn record_change(&mut self, outcome: &ChangeOutcome) -> bool {
        let awaited = match outcome {
            ChangeOutcome::NotCaughtUp { node, .. } => Some(*node),
            ChangeOutcome::Busy => return false,
            _ => None,
        };
        let before = std::mem::replace(&mut self.awaited, awaited);
        awaited.is_none() || awaited != before
    }

    /// Records the current leader, and logs changes of leadership.
    fn record_leader(&mut self, now: Time, raft: &Raft) {
        let known = self.leaders.count;
        self.leaders.note(now, raft);
        let was_leader = std::mem::replace(&mut self.was_leader, raft.is_leader());
        let group = self.id;
        let term = raft.term().0;
        // Skip idle groups, because a benchmark creates thousands of them and they would flood the
        // log.
        if group.0 >= idle::FIRST_GROUP {
            return;
        }
        if was_leader && !raft.is_leader() {
            tracing::info!(%group, term, "stepped down as leader");
        }
        if self.leaders.count > known
            && let Some(leader) = raft.leader()
        {
            if raft.is_leader() {
                tracing::info!(%group, term, "became leader");
            } else {
                tracing::info!(%group, term, %leader, "following a new leader");
            }
        }
    }

    /// Logs a message when no member is able to repair this node's Raft log, and another when a
    /// repair becomes possible.
    fn log_stranded<S: RaftService>(&mut self, replica: &Replica<S>) {
        self.stranded = !self.stranded;
        let group = self.id;
        if self.stranded
            && let Some(missing) = replica.raft().missing()
        {
            tracing::error!(%group, %missing, "{STRANDED}");
        } else {
            tracing::info!(%group, "a leader is sending the data that is missing here");
        }
    }
}

impl<S: RaftService, E> Probe<S, E> for GroupMonitor {
    fn requested(&mut self) {
        if let Some(tracer) = &mut self.tracer {
            tracer.0.received();
        }
    }

    fn stepping(&mut self) {
        if let Some(tracer) = &mut self.tracer {
            tracer.1 = stamp();
        }
    }

    fn persists(&mut self, _: &Replica<S>, mark: WriteMark, record: &Record, _: &mut E) {
        if let Some(tracer) = &mut self.tracer {
            tracer.0.logged(mark, record);
        }
    }

    fn made(&mut self, _: &Replica<S>, _: When, message: &ReplicaMessage<S::Message>, _: &mut E) {
        if let (Some(tracer), ReplicaMessage::Forward(proposals)) = (&mut self.tracer, message) {
            tracer.0.forwarded(proposals);
        }
    }

    fn durable(&mut self, mark: WriteMark, _: &mut E) {
        if let Some(tracer) = &mut self.tracer {
            tracer.0.durable(mark, stamp());
        }
    }

    fn snapshot(&mut self, input: &SnapshotInput) {
        self.backups.notify(input);
    }

    fn transferred(&mut self, outcome: TransferOutcome, _: &mut E) {
        if let Some(answer) = self.transfer.take() {
            let _ = answer.send(outcome);
        }
        tracing::info!(group = %self.id, ?outcome, "leadership transfer ended");
    }

    fn members_changed(&mut self, outcome: &ChangeOutcome, _: &mut E) {
        if !self.record_change(outcome) {
            return;
        }
        match self.awaited {
            Some(member) => {
                tracing::info!(group = %self.id, %member, "waiting for a new member to start and catch up")
            }
            None => tracing::info!(group = %self.id, ?outcome, "change of members ended"),
        }
    }

    fn stepped(&mut self, now: Time, replica: &Replica<S>, _: &mut E) {
        let raft = replica.raft();
        if let Some(tracer) = &mut self.tracer {
            tracer.0.reached(tracer.1, raft.commit(), replica.applied().index);
        }
        if std::mem::replace(&mut self.outage, replica.outage()) != self.outage {
            self.backups = Backups::default();
            log_outage(&self.id, replica);
        }
        self.record_leader(now, raft);
        if self.stranded != raft.is_stranded() {
            self.log_stranded(replica);
        }
        let findings = replica.findings();
        if std::mem::replace(&mut self.alarm, findings.alarm()) != findings.alarm() {
            log_alarm(&self.id, findings);
        }
    }

    fn flushed(&mut self) {
        if let Some(tracer) = &mut self.tracer {
            tracer.0.answered();
        }
    }
}

impl<S: RaftService, F: Inspect<S>> Administered for Group<S, F, GroupMonitor> {
    fn report(&self, status: &mut NodeStatus) {
        let own = status.groups.len();
        self.front().report(self.replica(), status);
        add_details(self, own, status);
    }

    fn run_command(&mut self, now: Time, command: AdminCommand, shared: &mut Shared) {
        run_admin_command(self, now, command, shared);
    }
}

/// Adds details of the log, the leaders and failures to the group status that an adapter has reported. The
/// adapter's entries begin at `status.groups[own]`.
pub(super) fn add_details<S: RaftService, F>(
    group: &Group<S, F, GroupMonitor>,
    own: usize,
    status: &mut NodeStatus,
) {
    let replica = group.replica();
    let monitor = group.probe();
    // An adapter omits a group that looks unused. A replica whose state was discarded looks unused too, but
    // its outage must be reported.
    if status.groups.len() == own && replica.outage().is_some() {
        status.groups.push(GroupStatus::new(monitor.service, &replica.status()));
    }
    if let Some(tracer) = &monitor.tracer {
        status.spans = Some(tracer.0.counts());
    }
    let leaders = &monitor.leaders;
    for group in &mut status.groups[own..] {
        group.add_log(monitor.id, leaders.seen, replica.raft(), &replica.status());
        group.service = monitor.service.to_owned();
        group.digests = replica.findings().into();
        group.outage = OutageStatus::of(replica);
        group.failures = replica.failures().count;
        group.failure = replica.failures().cause.clone();
        group.reigns = leaders.recent();
        group.leaders_seen = leaders.count;
    }
}

pub(super) fn run_admin_command<S: RaftService, F: Inspect<S>>(
    group: &mut Group<S, F, GroupMonitor>,
    now: Time,
    command: AdminCommand,
    environment: &mut impl Environment,
) {
    let event = match command {
        AdminCommand::Query(pending) => {
            group.inspect(now, environment, |front, it| front.query(it, pending));
            return;
        }
        AdminCommand::TakeSnapshot(_) | AdminCommand::Export(_)
            if group.replica().outage().is_some() =>
        {
            return;
        }
        AdminCommand::Export(answer) => {
            let GroupMonitor { cluster, id, .. } = *group.probe();
            let file = |(meta, content)| {
                Box::new(SnapshotFile::new(cluster, id, &meta, content)) as Export
            };
            _ = answer.send(group.replica().export().map(file));
            return;
        }
        AdminCommand::TakeSnapshot(taken) => {
            let applied = group.replica().applied().index;
            group.probe_mut().backups.wait(applied, taken);
            Event::TakeSnapshot
        }
        AdminCommand::Lead(_, answer) if group.probe().transfer.is_some() => {
            _ = answer.send(TransferOutcome::Busy);
            return;
        }
        AdminCommand::Lead(to, answer) => {
            group.probe_mut().transfer = Some(answer);
            Event::Transfer(Some(to))
        }
    };
    group.step(now, event, environment);
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Term;

    use super::*;

    /// The wait for an unreachable new member is logged only once, although the leader retries
    /// every 50 ms.
    #[test]
    fn a_new_member_that_fails_to_catch_up_is_reported_once() {
        let mut monitor = GroupMonitor::new(ClusterId(1), GroupId(1), "service", None);
        let behind = |node, last| ChangeOutcome::NotCaughtUp {
            node: NodeId(node),
            matched: LogIndex(0),
            last: EntryId { index: LogIndex(last), term: Term(1) },
        };
        let done = ChangeOutcome::Done { at: LogIndex(9) };
        let recent =
            [behind(4, 7), ChangeOutcome::Busy, behind(4, 8), behind(5, 8), done, behind(4, 9)]
                .map(|outcome| monitor.record_change(&outcome));
        assert_eq!(recent, [true, false, false, true, true, true]);
    }
}
