//! A process that combines a chain replica with its state machine and service.
//!
//! Invariants: each entry changes the machine exactly once, in log order. The service is notified of
//! an entry only after it has committed. Only a head changes its machine earlier (`executing`).

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{
    ChainService, DiskSpace, Entry, EntryId, Input, LogIndex, NodeId, Output, Process, Proposal,
    Record, Recovered, Refusal, ServiceInput, ServiceOutput, StateMachine, Time, When,
};
use quorate_raft::digests::Comparison;
use quorate_views::{Epoch, View};

use crate::copy_stream::CopyStream;
use crate::dirty::Dirty;
use crate::executing::Executions;
use crate::link::{AckedPosition, Successor};
use crate::log::Log;
use crate::pacing::Pacing;
use crate::plan::{Answer, DiskLag};
use crate::proposing::{changes, proposal};
use crate::reading::Reads;
use crate::reason::CopyCause;
use crate::rejoining::Joins;
use crate::replication::Predecessor;
use crate::restoring::Recovery;
use crate::slow_links::SlowLinks;
use crate::snapshots::Files;
use crate::view_change::{Place, ReplicaState};
use crate::{Assignment, Body, ChainReply, ChainRequest, Config, LeasedView, Message, Status};

/// A replica.
pub struct Replica<S: ChainService> {
    pub(crate) config: Config,
    pub(crate) machine: S::Machine,
    pub(crate) service: S,
    pub(crate) leased_view: LeasedView,
    pub(crate) assignment: Option<Assignment>,
    pub(crate) replica_state: ReplicaState,
    pub(crate) place: Place,
    pub(crate) log: Log,
    pub(crate) dirty: Dirty,
    /// The highest index known to be committed.
    pub(crate) commit: LogIndex,
    /// The last entry of which the service has been notified.
    pub(crate) applied: EntryId,
    /// The last entry in the machine's state. It is ahead of `applied` only on a head or a former
    /// head.
    pub(crate) executed: EntryId,
    pub(crate) executions: Executions<S::Machine>,
    /// The highest index that this replica may report as synced. See `busy`.
    pub(crate) reported_max: LogIndex,
    pub(crate) reports_intact: bool,
    /// Whether recovery has discarded the end of the log. See `restoring`.
    pub(crate) has_torn_tail: bool,
    /// An operator's latest order to restart the chain from this replica.
    pub(crate) recovery: Option<Recovery>,
    pub(crate) slow_links: SlowLinks,
    /// The predecessor's progress.
    pub(crate) predecessor: Predecessor,
    /// The successor's progress.
    pub(crate) successor: Option<Successor>,
    /// The last log index at the time this view was adopted. The previous tail may have committed
    /// entries up to this index.
    pub(crate) inherited: LogIndex,
    /// Whether this tail has committed all entries up to `inherited`. Only then is its commit index
    /// authoritative.
    pub(crate) knows_commits: bool,
    /// Whether a read or a commit has used the lease or waited for it, since `LeasedReplica` last cleared
    /// this flag.
    pub(crate) needs_lease: bool,
    /// When this tail began to wait for a lease, and the index that all replicas had synced by then.
    pub(crate) awaits_lease: Option<(Time, LogIndex)>,
    /// The replies to roll calls in this epoch.
    pub(crate) roll: BTreeMap<NodeId, Answer>,
    /// When this replica got its first view.
    pub(crate) first_view_at: Time,
    pub(crate) disk_lag: Option<DiskLag>,
    pub(crate) reads: Reads,
    pub(crate) digests: Comparison,
    pub(crate) files: Files<S::Machine>,
    pub(crate) copy_stream: CopyStream,
    pub(crate) pacing: Pacing,
    pub(crate) joins: Joins,
    pub(crate) room: DiskSpace,
    pub(crate) disk_failed: bool,
    /// See [`Status::ahead`].
    is_ahead: bool,
    /// The total size of the entries that have not been applied yet.
    pub(crate) in_flight_bytes: usize,
    /// Proposals that will be appended to the log or forwarded to the head at the next wake-up.
    pub(crate) batch: Vec<Proposal>,
    tick_at: Option<Time>,
    pub(crate) propose_at: Time,
    service_out: Vec<ServiceOutput<S>>,
}

impl<S: ChainService> Process for Replica<S> {
    type Message = Message<S::Message>;
    type Request = ChainRequest<S::Request>;
    type Reply = ChainReply<S::Reply>;
    type Record = Record;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let batch = self.batch_deadline().map(|at| (at, "batched work"));
        if self.files.is_loading() || self.has_entries_to_apply() {
            return Some((Time::ZERO, "batched work"));
        }
        let service = if self.files.is_usable() { self.service.deadline() } else { None };
        let tick = self.tick_at.map(|at| (at, "something is not answered"));
        let gap = self.predecessor.ask_at.map(|at| (at, "entries are missing"));
        let digests = self.digests.deadline().map(|at| (at, "compare digests"));
        let pace = self.pacing.holds_until.map(|at| (at, "writes wait for a snapshot"));
        [batch, service, tick, gap, digests, pace].into_iter().flatten().min()
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>) {
        self.apply_committed(now);
        self.advance_fresh_at(now);
        let known_commit = self.commit;
        match input {
            Input::Wake => self.wake(now, out),
            Input::WallClock { unix_ms } => self.serve(now, ServiceInput::WallClock { unix_ms }),
            Input::Received { from, message } => self.receive(now, from, message, out),
            Input::Requested(ChainRequest::Client(request)) => {
                self.serve(now, ServiceInput::Requested(request));
            }
            Input::Requested(ChainRequest::ViewChanged(leased_view)) => {
                self.handle_view(now, leased_view, out)
            }
            Input::Requested(ChainRequest::Busy(member)) => self.member_is_busy(now, member),
            Input::Requested(ChainRequest::Arriving { sender, bytes_per_second }) => {
                self.message_is_arriving(now, sender, bytes_per_second, out);
            }
            Input::Requested(ChainRequest::ReportIntact) => self.reports_intact = true,
            Input::Requested(ChainRequest::Recover(recovery)) => self.recovery = Some(recovery),
            Input::Requested(ChainRequest::WritesMin(count)) => self.config.set_writes_min(count),
            Input::Requested(ChainRequest::Assign(assignment)) => self.assignment = assignment,
            Input::Persisted { mark } => self.persisted(mark, out),
            Input::Snapshot(event) => self.handle_snapshot(now, event, out),
            Input::DiskSpace(room) => self.room = room,
            Input::CompactionRequest { .. } => self.files.want(),
            Input::DiskFailed { .. } => self.disk_failed = true,
            Input::Read { entries, .. } => self.take_read(entries, out),
            // One lost connection does not prove a failure. Failure detection is left to the configuration
            // service.
            Input::MemberLost { .. } => {}
        }
        self.finish_step(now, known_commit, out);
        self.check_positions();
    }
}

impl<S: ChainService> Replica<S> {
    /// Creates a replica. `machine` must be empty.
    pub fn new(config: Config, recovered: Recovered, machine: S::Machine, service: S) -> Self {
        let files = Files::recover(recovered.snapshot.as_ref().map(|(meta, _)| meta.last));
        let log = Log::recover(recovered);
        let applied = files.newest().unwrap_or_default();
        let mut dirty = Dirty::default();
        let entries = log.after(applied.index, usize::MAX);
        entries.iter().for_each(|entry| changes::<S>(entry, |object| dirty.add(object)));
        Self {
            config,
            machine,
            service,
            leased_view: LeasedView::default(),
            assignment: None,
            replica_state: ReplicaState::restarted(),
            place: Place::default(),
            log,
            dirty,
            commit: applied.index,
            applied,
            executed: applied,
            executions: Executions::default(),
            reported_max: LogIndex(u64::MAX),
            reports_intact: false,
            has_torn_tail: false,
            recovery: None,
            slow_links: SlowLinks::default(),
            predecessor: Predecessor::default(),
            successor: None,
            inherited: LogIndex::ZERO,
            knows_commits: false,
            needs_lease: false,
            awaits_lease: None,
            roll: BTreeMap::new(),
            first_view_at: Time::ZERO,
            disk_lag: None,
            reads: Reads::default(),
            digests: Comparison::new(config.node),
            files,
            copy_stream: CopyStream::default(),
            pacing: Pacing::default(),
            joins: Joins::default(),
            room: DiskSpace::default(),
            disk_failed: false,
            is_ahead: false,
            in_flight_bytes: entries.iter().map(|entry| entry.data.len()).sum(),
            batch: Vec::new(),
            tick_at: None,
            propose_at: Time::ZERO,
            service_out: Vec::new(),
        }
    }

    /// The local state machine.
    pub fn machine(&self) -> &S::Machine {
        &self.machine
    }

    pub(crate) fn machine_mut(&mut self) -> &mut S::Machine {
        &mut self.machine
    }

    /// The service that handles client requests for the state machine.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// The current view.
    pub fn view(&self) -> &View {
        &self.leased_view.view
    }

    /// The id of an entry in memory.
    pub fn entry_at(&self, index: LogIndex) -> Option<EntryId> {
        self.log.id_at(index)
    }

    /// The replica's observable state.
    pub fn status(&self) -> Status {
        let serving = self.is_serving();
        Status {
            epoch: self.epoch(),
            serving,
            head: serving && self.place.predecessor.is_none(),
            tail: self.is_tail(),
            successor: self.place.successor.map(|(node, _)| node),
            last: self.log.last(),
            applied: self.applied,
            snapshot: self.files.newest(),
            present_until: self.leased_view.present_until,
            version_queries: self.reads.queries,
            ahead: self.is_ahead,
        }
    }

    /// The last entry that is synced to this replica's disk.
    pub fn durable(&self) -> LogIndex {
        self.log.durable()
    }

    /// Whether the next step begins by applying committed entries. The driver should send the
    /// pending messages first.
    pub fn has_entries_to_apply(&self) -> bool {
        self.files.is_usable()
            && self.applied.index < self.commit
            && (self.executed != self.applied || !self.service.is_reading())
    }

    /// See [`ChainRequest::ReportIntact`].
    pub fn reports_intact(&self) -> bool {
        self.reports_intact
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.leased_view.view.epoch
    }

    /// Whether a lease covers this time. The time may be in the past: a grant comes with the current view, so
    /// it also proves that the replica had not been removed before it asked.
    pub(crate) fn has_lease(&self, at: Time) -> bool {
        at < self.leased_view.lease_until
    }

    /// Whether the replica has lately heard from the configuration service.
    pub(crate) fn has_recent_grant(&self, now: Time) -> bool {
        now < self.leased_view.present_until
    }

    pub(crate) fn serve(&mut self, now: Time, input: ServiceInput<'_, S>) {
        self.service.step(now, input, &self.machine, &mut self.service_out);
    }

    pub(crate) fn send(&self, to: NodeId, body: Body<S::Message>, out: &mut Vec<Output<Self>>) {
        let message = Message { epoch: self.epoch(), body };
        out.push(Output::Send { when: When::Now, to, message });
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.load_more(now, out);
        if self.files.is_usable() && self.service.deadline().is_some_and(|(at, _)| at <= now) {
            self.serve(now, ServiceInput::Wake);
            self.handle_outputs(now, out);
        }
        self.send_batch(now, out);
        if self.predecessor.ask_at.is_some_and(|at| at <= now) {
            self.predecessor.ask_at = Some(now + self.config.retry_interval);
            self.acknowledge(true, out);
        }
        if self.tick_at.is_some_and(|at| at <= now) {
            self.tick_at = None;
            self.tick(now, out);
        }
    }

    fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message<S::Message>,
        out: &mut Vec<Output<Self>>,
    ) {
        match message.body {
            Body::Service(message) => self.serve(now, ServiceInput::Received { from, message }),
            Body::Digest(message) => self.receive_digest_message(now, from, message, out),
            _ if message.epoch > self.epoch() => out.push(now_reply(ChainReply::AskView)),
            // The sender will get the new view from the configuration service.
            _ if message.epoch < self.epoch() => {}
            body => self.handle_message(now, from, body, out),
        }
    }

    /// Handles a message from the current epoch.
    fn handle_message(
        &mut self,
        now: Time,
        from: NodeId,
        body: Body<S::Message>,
        out: &mut Vec<Output<Self>>,
    ) {
        self.successor.iter_mut().filter(|link| link.to == from).for_each(|link| link.heard(now));
        match body {
            Body::Append { prev, entries, synced, commit } => {
                if self.place.predecessor == Some(from) {
                    self.append(now, prev, entries, synced, commit, out);
                }
            }
            // Answer probes during a state transfer. Otherwise the tail would remove this newcomer
            // as unresponsive while it loads a large snapshot.
            Body::Probe if matches!(self.replica_state, ReplicaState::Copying(_)) => {
                self.send(from, self.presence(), out);
            }
            Body::Probe if self.place.predecessor == Some(from) => self.acknowledge(true, out),
            Body::Ack { last, synced, commit, resend } => {
                self.acknowledged(now, from, AckedPosition { last, synced }, commit, resend, out);
            }
            Body::AskVersion { number } => self.take_version_query(now, from, number),
            Body::Version { number, commit } => self.reads.version(number, commit),
            Body::Forward(proposals) => self.take_forwarded(from, proposals, out),
            Body::NotTaken { ids, reason } => {
                ids.into_iter()
                    .for_each(|id| self.serve(now, ServiceInput::Refused { id, reason }));
            }
            Body::RollCall => self.answer_roll_call(now, from, out),
            Body::Present { serving, last } => {
                self.roll.insert(from, Answer { serving, is_intact: false, last, at: now });
            }
            Body::Intact { last } => {
                self.roll.insert(from, Answer { serving: false, is_intact: true, last, at: now });
            }
            Body::WantCopy { at_least, copy, offset } => {
                self.give_copy(now, from, at_least, CopyCause::Asked, (copy, offset), out);
            }
            Body::WantEntries { log, executed, offline } => {
                self.give_entries(now, from, &log, executed, offline, out);
            }
            Body::Resume { last, commit } => self.resume(now, last, commit, out),
            Body::Piece { copy, offset, bytes, last } => {
                self.take_piece(copy, offset, bytes, last, out);
            }
            Body::CopyAgain { last } => self.copy_again(now, last),
            Body::Behind => self.is_ahead |= matches!(self.replica_state, ReplicaState::Copying(_)),
            Body::Receiving { sender, bytes_per_second } => {
                self.member_is_receiving(now, from, sender, bytes_per_second, out);
            }
            Body::Echo { is_reply, padding } => self.take_echo(now, from, is_reply, padding, out),
            Body::Probe | Body::Service(_) | Body::Digest(_) => {}
        }
    }

    /// Finishes a step by committing entries, applying them and answering reads until no work
    /// remains.
    ///
    /// If the commit index has passed `known_commit` and no read is waiting, a replica below the
    /// head leaves the new entries to the next step. Its acknowledgement then goes out first, so
    /// that all replicas apply the entries in parallel.
    fn finish_step(&mut self, now: Time, known_commit: LogIndex, out: &mut Vec<Output<Self>>) {
        self.keep_pace(now);
        loop {
            self.handle_outputs(now, out);
            self.limit_backlog();
            let commit = self.commit;
            self.commit_at_tail(now);
            if self.commit > commit {
                self.acknowledge(false, out);
            }
            self.answer_version_queries(out);
            if self.commit > known_commit
                && self.place.predecessor.is_some()
                && self.reads.is_empty()
            {
                break;
            }
            self.apply_committed(now);
            self.answer_reads(now, out);
            if self.service_out.is_empty() {
                break;
            }
        }
        self.send_down(out);
        self.compare_digests(now, out);
        self.propose_view(now, out);
        self.maintain_files(now, out);
        if self.tick_at.is_none() && self.waits_for_something() {
            self.tick_at = Some(now + self.config.retry_interval);
        }
    }

    /// Asserts how the applied, committed and executed entries relate after each step.
    fn check_positions(&self) {
        let applied = self.applied.index;
        let executed = self.executed.index;
        let commit = self.commit;
        assert!(applied <= commit, "entry {applied} is applied, and only {commit} is committed");
        let held = self.executions.held.len() as u64;
        assert_eq!(
            applied.0 + held,
            executed.0,
            "each entry that is executed ahead has an outcome"
        );
    }

    /// Applies the entries that are known to be committed.
    pub(crate) fn apply_committed(&mut self, now: Time) {
        while self.has_entries_to_apply() {
            let next = self.applied.index.next();
            let entry = self.log.entry(next).cloned();
            let entry = entry.unwrap_or_else(|| panic!("entry {next} is committed and not here"));
            self.apply(now, &entry);
        }
    }

    fn apply(&mut self, now: Time, entry: &Entry) {
        assert_eq!(entry.id.index, self.applied.index.next(), "entries are applied in order");
        self.applied = entry.id;
        changes::<S>(entry, |object| self.dirty.remove(object));
        self.in_flight_bytes -= entry.data.len();
        let proposal = proposal(entry);
        let (outcome, events) = self.executions.held.pop_front().unwrap_or_else(|| {
            let mut events = Vec::new();
            self.executed = entry.id;
            let outcome = self.machine.apply(entry.id.index, proposal.command(), &mut events);
            self.digests.executed(entry.id, &self.machine);
            (outcome, events)
        });
        let id = (proposal.origin() == self.config.node).then(|| proposal.id());
        self.serve(now, ServiceInput::Applied { at: entry.id, id, outcome, events: &events });
    }

    /// Handles the service's outputs until none remain.
    fn handle_outputs(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        while !self.service_out.is_empty() {
            for output in std::mem::take(&mut self.service_out) {
                match output {
                    ServiceOutput::Propose(proposal) => self.propose(now, proposal),
                    ServiceOutput::ReadBarrier { id } => {
                        self.reads.add(now, id, self.service.read_options(id));
                    }
                    ServiceOutput::Reply(reply) => out.push(now_reply(ChainReply::Client(reply))),
                    ServiceOutput::Send { to, message } if to == self.config.node => {
                        self.serve(now, ServiceInput::Received { from: to, message });
                    }
                    ServiceOutput::Send { to, message } => {
                        self.send(to, Body::Service(message), out);
                    }
                }
            }
        }
    }

    /// Notifies the service of the current head and members. Earlier proposals may have been lost,
    /// so the service retries those that it can deduplicate.
    pub(crate) fn announce_head(&mut self, now: Time) {
        if !self.files.is_usable() {
            return;
        }
        let leader = self.place.head;
        let term = self.epoch().as_term();
        self.serve(now, ServiceInput::Leader { leader, term });
        let members = |role| {
            let members = self.leased_view.view.members.iter().filter(move |m| m.role == role);
            members.map(|member| member.node).collect::<BTreeSet<_>>().into_iter().collect()
        };
        let voters = members(quorate_views::Role::Serving);
        let learners = members(quorate_views::Role::Joining);
        let since = self.applied.index;
        self.serve(now, ServiceInput::Members { since, voters, learners });
    }

    /// Resends unanswered messages, and refuses reads that have timed out.
    fn tick(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.probe(now, out);
        self.check_disk_lag(now);
        self.poll_members(now, out);
        self.want_copy(out);
        if self.service.is_reading() {
            self.reads.restart_timers(now);
        }
        for id in self.reads.tick(now, self.config.read_timeout) {
            self.serve(now, ServiceInput::ReadRefused { id, reason: Refusal::NoLeader });
        }
    }

    fn waits_for_something(&self) -> bool {
        let has_view = self.epoch() > Epoch(0);
        let is_settled = if self.is_serving() {
            let LeasedView { silent, disconnected, .. } = &self.leased_view;
            silent.is_empty() && disconnected.is_empty() && self.is_placed()
        } else {
            !self.config.joins && self.place.head.is_none()
        };
        let in_flight = self.commit < self.log.last().index || self.log.waits_since().is_some();
        let greets = self.successor.as_ref().is_some_and(|link| link.joins || link.acked.is_none());
        !self.reads.is_empty() || (has_view && (!is_settled || in_flight || greets))
    }
}

pub(crate) fn now_reply<S: ChainService>(reply: ChainReply<S::Reply>) -> Output<Replica<S>> {
    Output::Reply { when: When::Now, reply }
}
