//! A Raft server: its state, its entry point `step`, and the rules for all servers (Figure 2).
//!
//! Role-specific handlers are in `follower`, `candidate` and `leader`. `durability` decides when a response may be
//! sent.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    DiskSpace, EntryId, EntryKind, HardState, Incarnation, Input, LogIndex, NodeId, Output,
    Process, Random, Record, Recovered, Refusal, RequestId, SnapshotMeta, Term, Time, When,
    WireFormat, WriteMark,
};

use crate::bootstrap::Announcements;
use crate::candidate::Candidate;
use crate::durability::Durability;
use crate::follower::Incoming;
use crate::leader::Leader;
use crate::log::Log;
use crate::log_repair::LogRepair;
use crate::membership::Memberships;
use crate::progress::FollowerView;
use crate::quarantine::Quarantine;
use crate::read_index::Reads;
use crate::watermarks::Watermarks;
use crate::{Body, ChangeOutcome, Config, Members, Membership, Message, Timing, TransferOutcome};

/// Once entries have been applied and replicated to all followers, they may occupy at most
/// `1 / SHARE_OF_SETTLED` of `Limits::memory_bytes`.
const SHARE_OF_SETTLED: usize = 16;

/// A server's role and role-specific state.
#[derive(Debug)]
pub(crate) enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Requests votes or pre-votes.
    Candidate(Candidate),
    /// Acts as the leader for the current term.
    Leader(Box<Leader>),
}

/// A server's role, as shown in its status.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Requests pre-votes.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Acts as the leader for the current term.
    Leader,
    /// Receives the log but does not vote.
    Learner,
}

/// A single server in a Raft group. It performs no disk or network I/O and reads no clock.
#[derive(Debug)]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) random: Random,
    pub(crate) hard_state: HardState,
    /// The candidate that this server voted for in this term, if the vote was cast since startup.
    /// Unlike `voted_for`, this includes the incarnation, so that another server with the same id
    /// cannot get the same vote.
    pub(crate) vote_since_start: Option<(NodeId, Incarnation)>,
    pub(crate) log: Log,
    pub(crate) memberships: Memberships,
    pub(crate) durability: Durability,
    /// The damaged and lost parts of the log.
    pub(crate) log_repair: LogRepair,
    /// Set while a majority contradicts this server's state.
    pub(crate) quarantine: Option<Quarantine>,
    /// Set while the state is rebuilt after a panic. The server then takes no proposals.
    pub(crate) lacks_state: bool,
    /// The index that a snapshot from the leader must cover to end a failure, and when to ask again.
    pub(crate) wanted_snapshot: Option<(LogIndex, Time)>,
    /// The write that has rewritten old entries at the end of the shared log (see `parking`). Until it is
    /// durable, they cannot be read from the disk.
    pub(crate) rewritten: WriteMark,
    pub(crate) role: Role,
    /// The leader of this term, if it is known.
    pub(crate) leader: Option<NodeId>,
    /// When this server last heard from a leader.
    pub(crate) leader_heard_at: Time,
    /// The last leader that this server heard from. Unlike `leader`, it is kept when that server is
    /// presumed dead.
    pub(crate) last_leader: Option<NodeId>,
    /// The last commit index received from the leader.
    pub(crate) leader_commit: LogIndex,
    /// Highest index known to be committed (`commitIndex`).
    pub(crate) commit: LogIndex,
    /// The election deadline. `None` before the first step.
    pub(crate) election_at: Option<Time>,
    /// The number of campaigns since this server last had a leader.
    pub(crate) campaigns: u32,
    /// The newest finished snapshot.
    pub(crate) snapshot: Option<SnapshotMeta>,
    /// A snapshot being received.
    pub(crate) incoming: Option<Incoming>,
    /// Whether a write of a local snapshot is in progress.
    pub(crate) snapshot_file_busy: bool,
    /// Whether entries are kept after a snapshot covers them, until storage asks for their space.
    pub(crate) keeps_log: bool,
    /// The storage layer has asked this group to release the entries up to this index, because they
    /// prevent old segments from being freed. They are removed as soon as a snapshot covers them,
    /// even if they would normally be kept as trailing entries.
    pub(crate) compaction_requested: LogIndex,
    /// The entries up to this index must be released even if a follower is catching up from them.
    pub(crate) compaction_urgent: LogIndex,
    /// Whether this follower is hibernating. If so, its election timer is stopped until the leader
    /// resumes heartbeats or disconnects.
    pub(crate) sleeping: bool,
    /// When each of the other servers last announced that it is waiting for this group to be
    /// bootstrapped.
    pub(crate) announced: Announcements,
    /// The disk space available for the log.
    pub(crate) room: DiskSpace,
    /// Pending reads from local clients.
    pub(crate) reads: Reads,
    /// Replies to emit at the end of the step.
    pub(crate) answers: Vec<Reply>,
    /// Whether the disk has failed. All further input is then ignored.
    pub(crate) failed: bool,
}

/// A request to the Raft core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Append a command to the log. There is no reply, and the request is ignored unless this
    /// server is the leader. The caller must check [`Raft::proposal_refusal`] first, because only
    /// the caller knows which commands are allowed when the disk is nearly full.
    Propose(Bytes),
    /// Get the read index for a linearizable read (RAFT-21). Answered with `ReadReady` or `ReadRefused`.
    Read(RequestId),
    /// Transfer leadership to the given voter, or to the most up-to-date one (RAFT-7). Answered with `Transfer`.
    Transfer(Option<NodeId>),
    /// Change the members (RAFT-22). Answered with `Members`.
    ChangeMembers(Members),
    /// Tell the given servers that this server is waiting for the group to be bootstrapped. There
    /// is no reply.
    Announce(Vec<NodeId>),
    /// Bootstrap the group with these members, unless it has already started. There is no reply.
    Bootstrap(Membership),
}

/// A reply from the Raft core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// These reads can be served once the entry at `index` has been applied.
    ReadReady {
        /// The reads.
        ids: Vec<RequestId>,
        /// The read index. It is no lower than the commit index at the time the reads arrived.
        index: LogIndex,
    },
    /// No read index could be obtained for these reads.
    ReadRefused {
        /// The reads.
        ids: Vec<RequestId>,
        /// The reason for the refusal.
        reason: Refusal,
    },
    /// The result of a leadership transfer.
    Transfer(TransferOutcome),
    /// The result of a membership change.
    Members(ChangeOutcome),
}

pub(crate) type Outputs = Vec<Output<Raft>>;

impl Process for Raft {
    type Message = Message;
    type Request = Request;
    type Reply = Reply;
    type Record = Record;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        if self.failed {
            return None;
        }
        let role = match (&self.role, self.election_at) {
            (Role::Leader(leader), _)
                if leader.change_is_due(self.config.node, &self.memberships, self.commit) =>
            {
                Some((Time::ZERO, "a change of members"))
            }
            (Role::Leader(leader), _) => leader.deadline(self.commit),
            (_, None) => Some((Time::ZERO, "start")),
            (_, Some(at)) if self.sleeping || !self.is_electable() => {
                let seeks = self.seeks_leader().then_some((at, "look for the leader"));
                [self.repair_deadline(), seeks].into_iter().flatten().min()
            }
            (Role::Follower, Some(at)) => Some((at, "election timeout")),
            (Role::Candidate(_), Some(at)) => Some((at, "campaign again")),
        };
        [role, self.reads_deadline()].into_iter().flatten().min()
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Outputs) {
        if self.failed {
            return;
        }
        let before = Watermarks::of(self);
        match input {
            Input::Wake => self.wake(now, out),
            Input::WallClock { .. } => {}
            Input::Received { from, message } => self.receive(now, from, message, out),
            Input::MemberLost { member } => self.handle_member_lost(now, member, out),
            Input::Requested(request) => self.handle_request(now, request, out),
            Input::Persisted { mark } => {
                self.durability.record_durable(mark);
                self.handle_persisted(now, out);
            }
            Input::Read { from, entries } => {
                self.lead(|leader, cx| leader.handle_entries_read(cx, from, &entries, out));
            }
            Input::Snapshot(event) => self.handle_snapshot(now, event, out),
            Input::DiskSpace(room) => self.set_room(now, room, out),
            Input::CompactionRequest { through, is_urgent } => {
                self.handle_compaction_request(now, through, is_urgent, out)
            }
            Input::DiskFailed { .. } => self.failed = true,
        }
        before.check_step(self);
        self.flush_hard_state(out);
        let answers = self.answers.drain(..);
        out.extend(answers.map(|reply| Output::Reply { when: When::Now, reply }));
    }
}

impl Raft {
    /// Creates a server from recovered state. `seed` determines its random choices.
    pub fn new(config: Config, recovered: Recovered, seed: u64) -> Self {
        let mut initial = Membership::of_voters(config.voters.iter().copied());
        initial.learners.extend(&config.learners);
        let mut memberships = Memberships::new(initial);
        let log_repair = LogRepair::new(&recovered);
        let snapshot = recovered.snapshot.map(|(meta, _)| meta);
        if let Some(meta) = &snapshot {
            memberships.restore(LogIndex::ZERO, decode_membership(meta));
        }
        for (index, data) in &recovered.memberships {
            memberships.append(*index, data);
        }
        let commit = snapshot.as_ref().map_or(LogIndex::ZERO, |meta| meta.last.index);
        let Recovered { base, last, term_starts, tail, .. } = recovered;
        let mut random = Random::new(seed);
        Self {
            config,
            reads: Reads::new(random.next_u64()),
            random,
            hard_state: recovered.hard_state,
            vote_since_start: None,
            log: Log::new(base, last, term_starts, tail),
            memberships,
            durability: Durability::new(
                recovered.mark,
                log_repair.whole_up_to(last.index),
                last.index,
            ),
            log_repair,
            quarantine: None,
            lacks_state: false,
            wanted_snapshot: None,
            rewritten: WriteMark(0),
            role: Role::Follower,
            leader: None,
            leader_heard_at: Time::ZERO,
            last_leader: None,
            leader_commit: LogIndex::ZERO,
            commit,
            election_at: None,
            campaigns: 0,
            snapshot,
            incoming: None,
            snapshot_file_busy: false,
            keeps_log: false,
            compaction_requested: LogIndex::ZERO,
            compaction_urgent: LogIndex::ZERO,
            sleeping: false,
            announced: Announcements::default(),
            room: DiskSpace::Enough,
            answers: Vec::new(),
            failed: false,
        }
    }

    /// This server's id.
    pub fn node(&self) -> NodeId {
        self.config.node
    }

    /// The latest term that this server has seen (`currentTerm`).
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// The current term and vote.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The current role.
    pub fn role(&self) -> RoleName {
        match &self.role {
            Role::Leader(_) => RoleName::Leader,
            Role::Candidate(candidate) if candidate.pre_vote => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Follower if !self.is_voter() => RoleName::Learner,
            Role::Follower => RoleName::Follower,
        }
    }

    /// Whether this server is the leader.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The leader of this term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Highest index known to be committed.
    pub fn commit(&self) -> LogIndex {
        self.commit
    }

    /// The leader's last known commit index, which may be ahead of the local log.
    pub fn leader_commit(&self) -> LogIndex {
        self.leader_commit.max(self.commit)
    }

    /// The last entry of the log.
    pub fn last(&self) -> EntryId {
        self.log.last()
    }

    /// The log begins after this entry.
    pub fn base(&self) -> EntryId {
        self.log.base()
    }

    /// The term of the entry at `index`, if known.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The entry at `index`, if it is in memory.
    pub fn entry(&self, index: LogIndex) -> Option<&quorate_contracts::Entry> {
        self.log.in_memory(index)
    }

    /// Evicts entries up to and including `applied` from memory, unless a follower still needs
    /// them. This brings memory use back down after a burst. The most recent of those entries stay
    /// cached.
    pub(crate) fn forget_applied(&mut self, applied: LogIndex) {
        let replicated = self.as_leader().and_then(Leader::known_to_all);
        let up_to = replicated.map_or(applied, |known| known.min(applied));
        let keep = self.config.limits.memory_bytes / SHARE_OF_SETTLED;
        self.log.shed(keep, up_to.min(self.durability.index()));
    }

    /// The current membership.
    pub fn membership(&self) -> &Membership {
        self.memberships.current()
    }

    /// Whether the current membership is committed and not joint.
    pub fn has_settled_membership(&self) -> bool {
        let (since, membership) = self.memberships.newest();
        since <= self.commit && !membership.is_joint()
    }

    /// The membership to record in a snapshot that ends at `index`. The log must still cover `index`.
    pub fn membership_at(&self, index: LogIndex) -> &Membership {
        self.memberships.at(index)
    }

    /// The last entry that the newest finished snapshot covers.
    pub fn snapshot_index(&self) -> Option<LogIndex> {
        self.snapshot.as_ref().map(|meta| meta.last.index)
    }

    /// The highest index that is durable on this server.
    pub fn durable_index(&self) -> LogIndex {
        self.durability.index()
    }

    /// The highest index known to be durable on each follower (`matchIndex`). Empty unless this
    /// server is the leader.
    pub fn matched(&self) -> BTreeMap<NodeId, LogIndex> {
        self.as_leader().map(Leader::matched).unwrap_or_default()
    }

    /// The last entry that every voter has on its disk, if this server is the leader.
    pub fn durable_on_all_voters(&self) -> Option<LogIndex> {
        let matched = self.as_leader()?.matched();
        let durable = |node: NodeId| match node == self.config.node {
            true => self.durable_index(),
            false => matched.get(&node).copied().unwrap_or_default(),
        };
        let members = self.membership();
        members.everyone().into_iter().filter(|it| members.is_voter(*it)).map(durable).min()
    }

    /// The replication progress of each follower. Empty unless this server is the leader.
    pub fn followers(&self) -> Vec<FollowerView> {
        self.as_leader().map(Leader::followers).unwrap_or_default()
    }

    /// The first entry of each term in the log, oldest first.
    pub fn term_starts(&self) -> impl ExactSizeIterator<Item = EntryId> {
        self.log.term_starts().iter().copied()
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.is_voter_in(self.membership())
    }

    /// Whether `members` lists this server as a voter, with a matching id and incarnation.
    pub(crate) fn is_voter_in(&self, members: &Membership) -> bool {
        members.incarnation_of(self.config.node) == Some(self.config.incarnation)
    }

    fn handle_request(&mut self, now: Time, request: Request, out: &mut Outputs) {
        match request {
            Request::Propose(command) => {
                self.lead(|leader, cx| leader.append_own(cx, EntryKind::Command, command));
            }
            Request::Read(id) => self.read(now, id),
            Request::Transfer(to) => self.transfer(now, to),
            Request::ChangeMembers(wanted) => self.request_change(now, wanted),
            Request::Announce(to) => self.announce(to, out),
            Request::Bootstrap(members) => self.bootstrap(now, members),
        }
    }

    fn wake(&mut self, now: Time, out: &mut Outputs) {
        self.ask_for_reads(now, out);
        match (&self.role, self.election_at) {
            (Role::Leader(_), _) => self.wake_as_leader(now, out),
            (_, None) => self.start(now),
            (_, Some(_)) if self.sleeping || !self.is_electable() => {
                self.check_stranded(now);
                self.seek_leader(now, out);
            }
            (_, Some(at)) if at <= now => self.handle_election_timeout(now, out),
            _ => {}
        }
    }

    /// Schedules the first election early, so that a cluster does not wait for a full election
    /// timeout at startup. If the cluster already has a leader, the pre-vote fails harmlessly.
    pub(crate) fn start(&mut self, now: Time) {
        if self.config.lease.is_some() {
            // Act as if a leader had just been heard from, because this server may have granted a
            // lease before it restarted.
            self.leader_heard_at = now;
        }
        self.postpone_stranded(now);
        let wait = self.config.timing.stagger + self.draw_stagger();
        self.election_at = Some(self.not_before_lease(now) + wait);
    }

    /// Applies the rules for all servers (Figure 2): checks the term, then handles the message.
    fn receive(&mut self, now: Time, from: NodeId, message: Message, out: &mut Outputs) {
        self.lead(|leader, cx| leader.record_message_activity(cx, from, &message.body));
        self.wake_on_campaign(now, from, &message.body, out);
        if message.term > self.term() && !self.adopt_later_term(now, from, &message) {
            return;
        }
        if message.term < self.term() {
            if message.body.is_request() {
                let when = self.gate_on_term(out);
                self.send(out, when, from, Body::Stale);
            }
            return;
        }
        if !message.body.is_request() {
            if self.is_another_incarnation(from, message.incarnation) {
                return;
            }
            self.lead(|leader, cx| leader.record_incarnation(cx, now, from, message.incarnation));
        }
        self.dispatch(now, from, message, out);
    }

    /// Whether a response to this candidate or leader comes from a different incarnation than the
    /// voter in the current membership. Such a response must not count, because its sender has no
    /// record of that voter's vote or log.
    fn is_another_incarnation(&self, from: NodeId, incarnation: Incarnation) -> bool {
        let counts_votes = !matches!(self.role, Role::Follower);
        counts_votes
            && self.membership().incarnation_of(from).is_some_and(|voter| voter != incarnation)
    }

    /// Becomes a follower when a message carries a later term (section 5.1), except in the three
    /// cases below. Returns whether the message should be processed.
    fn adopt_later_term(&mut self, now: Time, from: NodeId, message: &Message) -> bool {
        match &message.body {
            // Pre-vote requests and granted pre-votes do not change the term.
            Body::RequestVote { pre_vote: true, .. }
            | Body::Vote { pre_vote: true, granted: true } => {}
            // Ignore the request, so that a server that has merely lost contact with a live leader
            // cannot force that leader to step down (thesis, 6.4.1).
            Body::RequestVote { transfer: false, .. } if self.refuses_vote_for(now, from) => {
                return false;
            }
            _ => self.become_follower(now, message.term, None),
        }
        true
    }

    fn dispatch(&mut self, now: Time, from: NodeId, message: Message, out: &mut Outputs) {
        match message.body {
            Body::RequestVote { pre_vote: true, last, .. } => {
                self.handle_pre_vote_request(now, from, message.term, last, out);
            }
            Body::RequestVote { last, transfer, .. } => {
                self.handle_vote_request(now, from, message.incarnation, last, transfer, out);
            }
            Body::Vote { pre_vote, granted } => {
                self.handle_vote(now, from, message.term, pre_vote, granted, out);
            }
            Body::AppendEntries { prev, entries, commit, round } => {
                self.append_entries(now, from, prev, entries, commit, round, out);
            }
            Body::Reverted { last, round } => self.handle_reverted(now, from, last, round, out),
            Body::InstallSnapshot { meta, offset, bytes, done, round } => {
                self.install_snapshot(now, from, meta, offset, bytes, done, round, out);
            }
            Body::TimeoutNow => self.campaign_for_transfer(now, out),
            Body::Awake => self.handle_announcement(now, from),
            Body::Stale => {}
            Body::ReadRequest { attempt } => {
                let incarnation = message.incarnation;
                self.lead(|leader, cx| {
                    leader.handle_read_request(cx, from, incarnation, attempt, out)
                });
            }
            Body::ReadAnswer { attempt, index } => {
                self.answers.extend(self.reads.complete(attempt, index));
            }
            Body::Hibernate { last, round } => self.hibernate(now, from, last, round, out),
            Body::Accepted { .. }
            | Body::Full { .. }
            | Body::Rejected { .. }
            | Body::Damaged { .. }
            | Body::SnapshotProgress { .. }
            | Body::Hibernating { .. } => {
                self.lead(|leader, cx| leader.receive(cx, now, from, &message.body, out));
            }
        }
    }

    /// Becomes a follower, advancing to `term` if it is later. Drops all leader and candidate state.
    pub(crate) fn become_follower(&mut self, now: Time, term: Term, leader: Option<NodeId>) {
        if term > self.term() {
            self.hard_state = HardState { term, voted_for: None };
            self.vote_since_start = None;
            self.durability.mark_hard_state_dirty();
            self.leader = None;
            if std::mem::take(&mut self.sleeping) {
                self.reset_election(now);
            }
        }
        if !matches!(self.role, Role::Follower) {
            self.lead(|leader, cx| leader.report_unfinished(cx));
            self.role = Role::Follower;
            self.reset_election(now);
        }
        if leader.is_some() {
            self.leader = leader;
        }
    }

    /// Restarts the election timer with a random timeout (section 5.2).
    pub(crate) fn reset_election(&mut self, now: Time) {
        let Timing { election_min, election_max, .. } = self.config.timing;
        self.election_at = Some(now + self.draw(election_min, election_max));
    }

    pub(crate) fn send(&self, out: &mut Outputs, when: When, to: NodeId, body: Body) {
        let message = Message { term: self.term(), incarnation: self.config.incarnation, body };
        out.push(Output::Send { when, to, message });
    }

    /// Handles a closed connection. If it was the connection to the leader, this server campaigns
    /// after a short delay, which differs for each voter. If the other servers can still reach the
    /// leader, the pre-vote fails and the leader is not disturbed.
    fn handle_member_lost(&mut self, now: Time, member: NodeId, out: &mut Outputs) {
        if let Role::Leader(leader) = &mut self.role {
            leader.handle_member_lost(member);
        } else if self.leader == Some(member) {
            if !self.is_electable() {
                // Wake the leader explicitly, because this server will not campaign and a
                // hibernating leader may not notice the broken connection.
                self.wake_leader(now, out);
            }
            self.leader = None;
            self.campaigns = 0;
            self.sleeping = false;
            let wait = self.draw_stagger();
            self.election_at = Some(self.not_before_lease(now) + wait);
        }
    }

    /// Picks a delay that is different for each voter, so that the voters do not campaign at the
    /// same time.
    fn draw_stagger(&mut self) -> Duration {
        let before = self.membership().voters.range(..self.config.node).count();
        let stagger = self.config.timing.stagger;
        stagger * before as u32 + self.draw(Duration::ZERO, stagger / 2)
    }

    pub(crate) fn draw(&mut self, low: Duration, high: Duration) -> Duration {
        let nanos = self.random.between(low.as_nanos() as u64, high.as_nanos() as u64);
        Duration::from_nanos(nanos)
    }
}

/// Decodes a snapshot's membership. The data passed its checksum, so a failure is a bug.
pub(crate) fn decode_membership(meta: &SnapshotMeta) -> Membership {
    Membership::from_bytes(&meta.membership)
        .unwrap_or_else(|error| panic!("membership of snapshot {}: {error}", meta.last))
}
