//! A replica combines Raft, a state machine and a client-facing service into one process. Both the production driver
//! and the simulator run it.
//!
//! ```text
//!   clients ─▶ Service ──propose──▶ here: leader? ──yes──▶ Raft ──committed──▶ StateMachine
//!                 ▲                      └──no──▶ Forward to the leader                │
//!                 └──────────────── outcome and events, entry by entry ◀───────────────┘
//! ```
//!
//! Invariants: entries are applied in order and exactly once. The service is notified of each entry before the next is
//! applied. Nothing is applied while a snapshot is loading.
//!
//! The `snapshot_create` module creates local snapshots. Retries are left to the service, which knows which
//! commands are safe to propose twice.

use crate::digests::Comparison;
use bytes::Bytes;
use quorate_contracts::{
    Entry, EntryId, EntryKind, Input, LogIndex, NodeId, Output, PROPOSAL_HEADER_BYTES, Process,
    Proposal, RaftService, Record, Recovered, Refusal, RequestId, ServiceInput, ServiceOutput,
    SnapshotInput, SnapshotOutput, StateMachine, Term, Time, When,
};

use crate::checkpoints::Checkpoints;
use crate::containment::{Failures, Recovery};
use crate::disk_full::LeaderFull;
use crate::loading::Loading;
use crate::long_entry::LongEntry;
use crate::parking::Parking;
use crate::snapshot_create::SnapshotProgress;
use crate::{
    Config, Raft, ReplicaMessage, ReplicaReply, ReplicaRequest, Reply, Request, Skips, Status,
};

/// One member of a group: Raft, the state machine and the service.
pub struct Replica<S: RaftService> {
    pub(crate) raft: Raft,
    pub(crate) machine: S::Machine,
    pub(crate) service: S,
    /// The last entry applied.
    pub(crate) applied: EntryId,
    /// The last index of the snapshot from which the state was loaded.
    pub(crate) loaded: LogIndex,
    /// The progress of loading a snapshot. No entries are applied until loading has finished.
    pub(crate) loading: Loading<S::Machine>,
    /// The entry after `applied`, if it is partly applied.
    pub(crate) long_entry: Option<LongEntry<S>>,
    /// Whether committed entries are being read from disk.
    pub(crate) reading: bool,
    /// Whether the last step used up its budget before it had applied all committed entries.
    more_to_apply: bool,
    /// When to resume work that spans several steps.
    pub(crate) resume_work_at: Time,
    /// Proposals to forward to the leader on the next wake-up.
    forward: Vec<Bytes>,
    /// Set while the leader refuses proposals for lack of disk space.
    pub(crate) leader_full: Option<LeaderFull>,
    /// The reads that are waiting for their read index to be applied.
    reads: Vec<(LogIndex, Vec<RequestId>)>,
    /// The leader and term last reported to the service.
    pub(crate) announced_leader: (Option<NodeId>, Term),
    /// The index of the membership last reported to the service.
    pub(crate) announced_members: Option<LogIndex>,
    serving: bool,
    pub(crate) snapshot_progress: SnapshotProgress,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) digests: Comparison,
    /// Set from a panic until the service resumes.
    pub(crate) recovery: Option<Recovery>,
    pub(crate) failures: Failures,
    pub(crate) parking: Parking,
    pub(crate) skips: Skips,
    /// The last wall-clock time, and when it was received.
    pub(crate) wall_clock: Option<(i64, Time)>,
    /// The requests that wait for the end of an outage.
    pub(crate) withheld: Vec<S::Request>,
    /// The number of those requests that `screen_withheld` has already kept.
    pub(crate) screened: usize,
    pub(crate) raft_out: Vec<Output<Raft>>,
    service_out: Vec<ServiceOutput<S>>,
    /// A reusable buffer that collects new service outputs while earlier ones are processed.
    spare: Vec<ServiceOutput<S>>,
    pub(crate) events: Vec<<S::Machine as StateMachine>::Event>,
}

impl<S: RaftService> Process for Replica<S> {
    type Message = ReplicaMessage<S::Message>;
    type Request = ReplicaRequest<S::Request>;
    type Reply = ReplicaReply<S::Reply>;
    type Record = Record;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        if self.has_batched_work() {
            return Some((Time::ZERO, "batched work"));
        }
        let service = if self.is_usable() { self.service.deadline() } else { None };
        let question = self.leader_full.map(|full| (full.ask_at, "probe the leader's disk space"));
        let rest =
            self.has_more_to_do().then_some((self.resume_work_at, "resume applying or loading"));
        let slice = self.long_entry.as_ref().map(|it| (it.resume_at, "apply the next slice"));
        let failures = if self.parking.is_quiet() { None } else { self.failures_deadline() };
        let sync = self.snapshot_progress.deadline().map(|at| (at, "poll a checkpoint"));
        let export = self.checkpoints.deadline().map(|at| (at, "export a checkpoint"));
        let digests = self.digests_deadline();
        [self.raft.deadline(), service, question, rest, slice, digests, failures, sync, export]
            .into_iter()
            .flatten()
            .min()
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>) {
        match input {
            Input::Wake => self.wake(now, out),
            Input::WallClock { unix_ms } => {
                self.wall_clock = Some((unix_ms, now));
                self.maintain_disk_state(now);
                self.serve(now, ServiceInput::WallClock { unix_ms });
            }
            Input::Received { from, message } => self.receive(now, from, message, out),
            Input::MemberLost { member } => self.raft_step(now, Input::MemberLost { member }),
            Input::Requested(ReplicaRequest::Client(request)) => {
                self.serve(now, ServiceInput::Requested(request));
            }
            Input::Requested(ReplicaRequest::TakeSnapshot) => self.snapshot_progress.want(),
            Input::Requested(ReplicaRequest::Transfer(to)) => {
                self.raft_step(now, Input::Requested(Request::Transfer(to)));
            }
            Input::Requested(ReplicaRequest::ChangeMembers(wanted)) => {
                self.raft_step(now, Input::Requested(Request::ChangeMembers(wanted)));
            }
            Input::Requested(ReplicaRequest::Announce(to)) => {
                self.raft_step(now, Input::Requested(Request::Announce(to)));
            }
            Input::Requested(ReplicaRequest::Bootstrap(members)) => {
                self.announced_members = None;
                self.raft_step(now, Input::Requested(Request::Bootstrap(members)));
            }
            Input::Requested(ReplicaRequest::CompareDigests(interval)) => {
                self.digests.start(now, interval);
            }
            Input::Requested(ReplicaRequest::Skip(skips)) => self.set_skips(now, skips),
            Input::Requested(ReplicaRequest::Fail(cause)) => self.fail(now, None, Box::new(cause)),
            Input::Persisted { mark } => self.raft_step(now, Input::Persisted { mark }),
            Input::Read { from, entries } => self.handle_entries_read(now, from, entries),
            Input::Snapshot(event) => self.handle_snapshot(now, event, out),
            Input::DiskSpace(room) => self.set_room(now, room),
            Input::CompactionRequest { through, is_urgent } => {
                self.raft_step(now, Input::CompactionRequest { through, is_urgent })
            }
            Input::DiskFailed { reason } => self.raft_step(now, Input::DiskFailed { reason }),
        }
        self.finish_step(now, out);
    }
}

impl<S: RaftService> Replica<S> {
    /// Creates a replica from recovered state. `machine` must be empty, because its state is
    /// rebuilt from the snapshot and the log. `seed` determines Raft's random choices.
    pub fn new(
        config: Config,
        recovered: Recovered,
        machine: S::Machine,
        service: S,
        seed: u64,
    ) -> Self {
        let loading = if recovered.snapshot.is_some() { Loading::Wanted } else { Loading::No };
        let snapshot_bytes = recovered.snapshot.as_ref().map_or(0, |(_, bytes)| *bytes);
        Self {
            snapshot_progress: SnapshotProgress::new(snapshot_bytes),
            checkpoints: Checkpoints::default(),
            digests: Comparison::new(config.node),
            recovery: None,
            failures: Failures::default(),
            parking: Parking::default(),
            skips: Skips::new(),
            wall_clock: None,
            withheld: Vec::new(),
            screened: 0,
            raft: Raft::new(config, recovered, seed),
            machine,
            service,
            applied: EntryId::ZERO,
            loaded: LogIndex::ZERO,
            loading,
            long_entry: None,
            reading: false,
            more_to_apply: false,
            resume_work_at: Time::ZERO,
            forward: Vec::new(),
            leader_full: None,
            reads: Vec::new(),
            announced_leader: (None, Term(0)),
            announced_members: None,
            serving: false,
            raft_out: Vec::new(),
            service_out: Vec::new(),
            spare: Vec::new(),
            events: Vec::new(),
        }
    }

    /// The local state machine.
    pub fn machine(&self) -> &S::Machine {
        &self.machine
    }

    /// The client-facing service.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// The underlying Raft server.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The last entry applied.
    pub fn applied(&self) -> EntryId {
        self.applied
    }

    /// Whether the replica has caught up since startup and can serve clients.
    pub fn is_serving(&self) -> bool {
        self.serving && !self.raft.is_quarantined() && self.recovery.is_none()
    }

    /// The replica's current status.
    pub fn status(&self) -> Status {
        Status {
            role: self.raft.role(),
            term: self.raft.term(),
            leader: self.raft.leader(),
            commit: self.raft.commit(),
            applied: self.applied.index,
            last: self.raft.last(),
            base: self.raft.base(),
            durable: self.raft.durable_index(),
            membership: self.raft.membership().clone(),
            serving: self.is_serving(),
            asleep: self.raft.is_hibernating(),
            missing: self.raft.missing(),
            stranded: self.raft.is_stranded(),
        }
    }

    /// Whether the state machine holds exactly the entries up to `applied`, as far as is known.
    pub(crate) fn is_between_entries(&self) -> bool {
        !self.loading.is_on() && !self.raft.is_quarantined() && self.long_entry.is_none()
    }

    /// Whether the service may read the state machine.
    fn is_usable(&self) -> bool {
        self.is_between_entries() && self.recovery.is_none()
    }

    /// Whether the next entry may be applied.
    fn may_apply(&self) -> bool {
        let next = self.applied.index.next();
        self.is_between_entries() && self.recovery.as_ref().is_none_or(|it| it.may_apply(next))
    }

    /// The time until which the next entry should wait.
    fn postpones_applying(&mut self, now: Time) -> Option<Time> {
        if self.is_blocked_by_disk() {
            return Some(now + self.raft.config.timing.heartbeat);
        }
        self.service.postpones_applying(now).or_else(|| self.waits_for_snapshot(now))
    }

    /// Whether at least one entry has been applied, and the state can be saved.
    pub(crate) fn has_state(&self) -> bool {
        self.is_between_entries() && self.applied != EntryId::ZERO
    }

    fn failures_deadline(&self) -> Option<(Time, &'static str)> {
        let at = self.parking.deadline().into_iter().chain(self.replay_deadline()).min()?;
        Some((at, "a replica has failed"))
    }

    /// Drops the pending work of a service that has been discarded.
    pub(crate) fn forget_service(&mut self) {
        self.forward.clear();
        self.reads.clear();
        self.service_out.clear();
        self.events.clear();
        self.loaded = LogIndex::ZERO;
    }

    fn has_batched_work(&self) -> bool {
        !self.forward.is_empty()
            || !self.raft_out.is_empty()
            || matches!(self.loading, Loading::Wanted)
            || (!self.loading.is_on() && self.snapshot_progress.has_work())
    }

    /// Whether more steps are needed to finish loading a snapshot or applying entries.
    fn has_more_to_do(&self) -> bool {
        self.more_to_apply || self.loading.is_reading()
    }

    /// Whether this follower is loading a snapshot or replaying its log after startup. No client is
    /// waiting for this work to finish.
    pub fn is_catching_up(&self) -> bool {
        let is_behind = self.loading.is_reading() || (self.more_to_apply && !self.serving);
        is_behind && self.raft.leader().is_some_and(|leader| leader != self.raft.node())
    }

    pub(crate) fn raft_step(&mut self, now: Time, input: Input<Raft>) {
        self.raft.step(now, input, &mut self.raft_out);
    }

    pub(crate) fn serve(&mut self, now: Time, input: ServiceInput<'_, S>) {
        let input = match &mut self.long_entry {
            _ if self.recovery.is_some() => self.withhold(input),
            Some(long_entry) => return long_entry.defer(now, input),
            None if self.raft.is_quarantined() => self.withhold(input),
            None => Some(input),
        };
        if let Some(input) = input {
            self.contain(now, None, |it| {
                it.service.step(now, input, &it.machine, &mut it.service_out)
            });
        }
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.load(now, out);
        // Wake the service first, so that its proposals join this batch.
        if self.service.deadline().is_some_and(|(at, _)| at <= now) {
            self.serve(now, ServiceInput::Wake);
            self.execute(now, out);
        }
        self.ask_for_room(now, out);
        self.send_forward(now, out);
        self.raft_step(now, Input::Wake);
        self.export_chunk(now);
        self.poll_checkpoint(now, out);
        self.write_snapshot_slice(now, out);
    }

    fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        message: ReplicaMessage<S::Message>,
        out: &mut Vec<Output<Self>>,
    ) {
        match message {
            ReplicaMessage::Raft(message) => {
                self.raft_step(now, Input::Received { from, message });
            }
            ReplicaMessage::Forward(proposals) => self.take_forwarded(now, from, proposals, out),
            ReplicaMessage::NotTaken { ids, reason } => {
                let reason = self.handle_refusal(now, from, reason);
                for id in ids {
                    self.serve(now, ServiceInput::Refused { id, reason });
                }
            }
            ReplicaMessage::Service(message) => {
                self.serve(now, ServiceInput::Received { from, message });
            }
            ReplicaMessage::Digest(message) => self.digests.receive(now, from, message, &self.raft),
            ReplicaMessage::Condition(condition) => self.handle_condition(now, from, condition),
            ReplicaMessage::Rebuild { since, at_least } => {
                self.handle_rebuild_request(now, from, since, at_least);
            }
        }
    }

    /// Appends forwarded proposals, or tells the sender that they were refused.
    fn take_forwarded(
        &mut self,
        now: Time,
        from: NodeId,
        proposals: Vec<Bytes>,
        out: &mut Vec<Output<Self>>,
    ) {
        let proposals = proposals.into_iter().filter_map(Proposal::from_data);
        let Some(reason) = self.proposal_refusal() else {
            return proposals.for_each(|proposal| self.append(now, proposal));
        };
        let refused = self.take_vital(now, reason, proposals.collect());
        let ids = refused.iter().map(Proposal::id).collect();
        let message = ReplicaMessage::NotTaken { ids, reason };
        out.push(Output::Send { when: When::Now, to: from, message });
    }

    /// Lets the service modify a proposal, and then appends it to the leader's log.
    pub(crate) fn append(&mut self, now: Time, proposal: Proposal) {
        let proposal = self.contain(now, None, |it| {
            let has_state = it.recovery.is_none();
            has_state
                .then(|| it.service.before_append(now, proposal, it.newest_command(), &it.machine))
        });
        let Some(Some(proposal)) = proposal else { return };
        self.raft_step(now, Input::Requested(Request::Propose(proposal.into_data())));
    }

    /// The reason why this server refuses proposals, if it does. The service checks each one against the
    /// state and the preceding command, and a server can be elected before it has read those from disk.
    pub(crate) fn proposal_refusal(&self) -> Option<Refusal> {
        let refusal = self.raft.proposal_refusal();
        let is_on_disk = |index| self.raft.entry(index).is_none();
        let is_behind = refusal != Some(Refusal::NoLeader)
            && (self.loading.is_on() || self.newest_command_index().is_some_and(is_on_disk));
        // Services retry after this refusal, whereas `Busy` reaches clients as an error.
        if is_behind { Some(Refusal::Transferring) } else { refusal }
    }

    /// The newest unapplied entry that is a command, or may be one because it is not in memory.
    fn newest_command_index(&self) -> Option<LogIndex> {
        let unapplied = self.applied.index.next().0..=self.raft.last().index.0;
        unapplied
            .map(LogIndex)
            .rfind(|index| self.raft.entry(*index).is_none_or(|it| it.kind == EntryKind::Command))
    }

    /// Returns the newest command in the log, or `None` if it has already been applied.
    fn newest_command(&self) -> Option<&[u8]> {
        self.raft.entry(self.newest_command_index()?)?.data.get(PROPOSAL_HEADER_BYTES..)
    }

    /// Processes the outputs of the last step, along with any further outputs that result from
    /// them.
    fn finish_step(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.pass_on_raft(now, out);
        self.announce_leader(now);
        self.apply_committed(now, out);
        if !self.parking.is_quiet() {
            self.handle_failures(now, out);
        }
        self.announce_members(now);
        self.serve_reads(now);
        self.execute(now, out);
        // Process the outputs again, because Raft may have answered the service's requests
        // immediately.
        self.pass_on_raft(now, out);
        self.execute(now, out);
        self.compare_digests(now, out);
        self.maybe_take_snapshot(now, out);
    }

    #[cold]
    fn handle_failures(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.recover(now);
        self.announce_leader(now);
        self.apply_committed(now, out);
        self.recover(now);
        self.announce_leader(now);
        self.advance_parking(now, out);
    }

    /// Passes Raft's outputs to the driver, in order.
    fn pass_on_raft(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if self.raft_out.is_empty() {
            return;
        }
        let mut outputs = std::mem::take(&mut self.raft_out);
        for output in outputs.drain(..) {
            out.push(match output {
                Output::Persist { mark, record } => Output::Persist { mark, record },
                Output::Send { when, to, message } => {
                    Output::Send { when, to, message: ReplicaMessage::Raft(message) }
                }
                Output::ReadLog { from, to, bytes_max } => Output::ReadLog { from, to, bytes_max },
                Output::Snapshot(SnapshotOutput::Load) => {
                    self.loading = Loading::Requested;
                    Output::Snapshot(SnapshotOutput::Load)
                }
                Output::Snapshot(SnapshotOutput::Read { offset, to, .. })
                    if !self.may_send_snapshot_file() =>
                {
                    self.request_export(now, to, offset);
                    continue;
                }
                Output::Snapshot(work) => Output::Snapshot(work),
                Output::Reply { reply, .. } => {
                    self.handle_raft_reply(now, reply, out);
                    continue;
                }
            });
        }
        // Put the buffer back for reuse. This overwrites no outputs, because notifying the service
        // never calls into Raft.
        self.raft_out = outputs;
    }

    fn handle_raft_reply(&mut self, now: Time, reply: Reply, out: &mut Vec<Output<Self>>) {
        match reply {
            Reply::ReadReady { ids, index } => self.reads.push((index, ids)),
            Reply::ReadRefused { ids, reason } => {
                for id in ids {
                    self.serve(now, ServiceInput::ReadRefused { id, reason });
                }
            }
            Reply::Transfer(outcome) => {
                let reply = ReplicaReply::Transfer(outcome);
                out.push(Output::Reply { when: When::Now, reply });
            }
            Reply::Members(outcome) => {
                let reply = ReplicaReply::Members(outcome);
                out.push(Output::Reply { when: When::Now, reply });
            }
        }
    }

    /// Tells the service which reads can now be served because their read index has been applied.
    fn serve_reads(&mut self, now: Time) {
        if self.reads.is_empty() || !self.is_usable() {
            return;
        }
        let applied = self.applied.index;
        let ready = self.reads.extract_if(.., |(index, _)| *index <= applied);
        for id in ready.flat_map(|(_, ids)| ids).collect::<Vec<_>>() {
            self.serve(now, ServiceInput::ReadReady { id });
        }
    }

    pub(crate) fn announce_leader(&mut self, now: Time) {
        let current = (self.raft.leader(), self.raft.term());
        if current != self.announced_leader {
            // Drop the queued proposals, because they would overtake those already sent to the old
            // leader. The service proposes all of them again when it is notified of the change
            // below.
            self.forward.clear();
            self.leader_full = None;
            if self.long_entry.is_none() {
                self.announced_leader = current;
                let (leader, term) = current;
                self.serve(now, ServiceInput::Leader { leader, term });
            } else {
                self.announced_leader = (None, Term(0));
            }
        }
    }

    /// Reports the applied membership to the service. Joint memberships are skipped.
    fn announce_members(&mut self, now: Time) {
        let since = self.raft.memberships.since(self.applied.index);
        let is_between_entries = !self.loading.is_on() && self.long_entry.is_none();
        if !is_between_entries || self.announced_members == Some(since) {
            return;
        }
        self.announced_members = Some(since);
        let members = self.raft.memberships.at(self.applied.index);
        if !members.is_joint() {
            let voters = members.voters.iter().copied().collect();
            let learners = members.learners.iter().copied().collect();
            self.serve(now, ServiceInput::Members { since, voters, learners });
        }
    }

    /// Applies committed entries, up to the budget for one step.
    fn apply_committed(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        self.more_to_apply = false;
        if let Some(due) = self.long_entry.as_ref().filter(|it| it.resume_at <= now) {
            self.apply(now, &due.entry.clone());
            self.execute(now, out);
        }
        let mut budget = self.raft.config.limits.apply_bytes;
        while self.applied.index < self.raft.commit() && self.may_apply() {
            let postponed = self.postpones_applying(now);
            if budget == 0 || postponed.is_some() {
                self.more_to_apply = true;
                self.resume_work_at = postponed.unwrap_or(now.next());
                break;
            }
            let next = self.applied.index.next();
            let Some(entry) = self.raft.entry(next).cloned() else {
                self.read_committed(next, self.raft.commit(), out);
                break;
            };
            budget = budget.saturating_sub(crate::log::cost(&entry));
            self.apply(now, &entry);
            self.execute(now, out);
        }
        self.raft.forget_applied(self.applied.index);
        self.serving |= !self.loading.is_on() && self.is_up_to_date();
    }

    /// Whether this replica has applied an entry of the current term and reached the leader's last
    /// known commit index. If so, its state includes everything that was committed before it
    /// started.
    pub fn is_up_to_date(&self) -> bool {
        self.raft.leader().is_some()
            && self.recovery.is_none()
            && self.applied.term == self.raft.term()
            && self.applied.index >= self.raft.leader_commit()
    }

    fn apply(&mut self, now: Time, entry: &Entry) {
        assert_eq!(entry.id.index, self.applied.index.next(), "entries are applied in order");
        if entry.kind != EntryKind::Command {
            return self.mark_applied(now, entry);
        }
        if let Some(skip) = self.skips.get(&entry.id)
            && self.long_entry.is_none()
        {
            return self.skip(now, entry, *skip);
        }
        let proposal = Proposal::from_data(entry.data.clone())
            .unwrap_or_else(|| panic!("entry {} is shorter than a proposal's header", entry.id));
        let own = proposal.origin() == self.raft.node();
        let id = own.then(|| proposal.id());
        let mut events = std::mem::take(&mut self.events);
        let at = entry.id;
        let command = proposal.into_command();
        let applied = self
            .contain(now, Some(at), |it| it.machine.apply_slice(at.index, &command, &mut events));
        let Some(outcome) = applied else { return };
        let Some(outcome) = outcome else {
            self.events = events;
            self.long_entry.get_or_insert_with(|| LongEntry::new(entry.clone())).resume_at =
                now + self.raft.config.limits.slice_pause;
            return;
        };
        let long_entry = self.long_entry.take();
        self.mark_applied(now, entry);
        self.serve(now, ServiceInput::Applied { at: entry.id, id, outcome, events: &events });
        events.clear();
        self.events = events;
        if let Some(long_entry) = long_entry {
            self.serve_deferred(now, long_entry);
        }
    }

    pub(crate) fn mark_applied(&mut self, now: Time, entry: &Entry) {
        self.applied = entry.id;
        self.snapshot_progress.count_applied(crate::log::cost(entry) as u64);
        if self.recovery.is_none() {
            self.contain(now, None, |it| it.digests.executed(entry.id, &it.machine));
        }
    }

    /// Asks the disk for entries that are not in memory, for example after a restart.
    pub(crate) fn read_committed(
        &mut self,
        from: LogIndex,
        to: LogIndex,
        out: &mut Vec<Output<Self>>,
    ) {
        if !self.reading {
            self.reading = true;
            let bytes_max = self.raft.config.limits.apply_bytes;
            out.push(Output::ReadLog { from, to, bytes_max });
        }
    }

    fn handle_entries_read(&mut self, now: Time, from: LogIndex, entries: Vec<Entry>) {
        if self.reading && self.gather(from, &entries) {
            self.reading = false;
        } else if self.reading && from == self.applied.index.next() {
            self.reading = false;
            // The disk may return entries that have since been replaced. Apply only those that are still in the log.
            let current = |entry: &&Entry| {
                let EntryId { index, term } = entry.id;
                index <= self.raft.commit() && self.raft.term_at(index) == Some(term)
            };
            let count = entries.iter().take_while(current).count();
            for entry in &entries[..count] {
                if self.may_apply() && self.postpones_applying(now).is_none() {
                    self.apply(now, entry);
                }
            }
        }
        self.raft_step(now, Input::Read { from, entries });
    }

    /// Processes the service's outputs until none remain.
    fn execute(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        while !self.service_out.is_empty() {
            let mut outputs =
                std::mem::replace(&mut self.service_out, std::mem::take(&mut self.spare));
            for output in outputs.drain(..) {
                match output {
                    ServiceOutput::Propose(proposal) => self.propose(now, proposal),
                    ServiceOutput::ReadBarrier { id } => {
                        self.raft_step(now, Input::Requested(Request::Read(id)));
                    }
                    ServiceOutput::Reply(reply) => {
                        let reply = ReplicaReply::Client(reply);
                        out.push(Output::Reply { when: When::Now, reply });
                    }
                    ServiceOutput::Send { to, message } if to == self.raft.node() => {
                        self.serve(now, ServiceInput::Received { from: to, message });
                    }
                    ServiceOutput::Send { to, message } => {
                        let message = ReplicaMessage::Service(message);
                        out.push(Output::Send { when: When::Now, to, message });
                    }
                }
            }
            self.spare = outputs;
        }
    }

    fn propose(&mut self, now: Time, proposal: Proposal) {
        match (self.refuses(proposal.command()), self.raft.leader()) {
            (None, _) => self.append(now, proposal),
            (Some(Refusal::NoLeader), Some(leader)) if leader != self.raft.node() => {
                self.forward.push(proposal.into_data());
            }
            (Some(reason), _) => {
                self.serve(now, ServiceInput::Refused { id: proposal.id(), reason });
            }
        }
    }

    /// Forwards the queued proposals to the leader in one packet. They are split into messages that
    /// respect the size limit for appends. If there is no leader, the proposals are dropped, and
    /// the service retries them when it learns of the leader change.
    fn send_forward(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let proposals = std::mem::take(&mut self.forward);
        let leader = self.raft.leader().filter(|leader| *leader != self.raft.node());
        if let (Some(to), false) = (leader, proposals.is_empty()) {
            self.raft.wake_follower(now);
            for part in in_parts(proposals, self.raft.config.limits.append_bytes) {
                let message = ReplicaMessage::Forward(part);
                out.push(Output::Send { when: When::Now, to, message });
            }
        }
    }

    fn handle_snapshot(&mut self, now: Time, event: SnapshotInput, out: &mut Vec<Output<Self>>) {
        if let SnapshotInput::Loaded { meta, reader } = event {
            return self.begin_reading(now, meta, reader);
        }
        if matches!(event, SnapshotInput::Finished { .. }) && self.loading.is_reading() {
            // Restart loading, because the new snapshot replaces the file that is being read.
            self.loading = Loading::Wanted;
        }
        self.handle_own_snapshot(now, &event, out);
        self.raft_step(now, Input::Snapshot(event));
    }
}

/// Splits proposals into batches of at most `bytes_max` bytes, preserving their order. An oversized
/// proposal gets its own batch.
fn in_parts(proposals: Vec<Bytes>, bytes_max: usize) -> Vec<Vec<Bytes>> {
    let mut parts = Vec::<Vec<Bytes>>::new();
    let mut bytes = 0;
    for data in proposals {
        bytes += data.len();
        match parts.last_mut() {
            Some(part) if bytes <= bytes_max => part.push(data),
            _ => {
                bytes = data.len();
                parts.push(vec![data]);
            }
        }
    }
    parts
}
