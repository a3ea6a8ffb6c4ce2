//! Coverage counters for interesting situations. They show which cases a run actually tested, such
//! as the one in Figure 8 of the Raft paper.
//!
//! Situations are detected by observing servers, messages and disks, without instrumenting the protocol.

use std::collections::BTreeMap;

use quorate_contracts::{EntryId, LogIndex, NodeId, RaftService, Term};
use quorate_raft::{Body, Raft, ReplicaMessage, RoleName};

macro_rules! situations {
    ($($(#[$doc:meta])* $name:ident: $text:literal,)*) => {
        /// A situation that a run may reach.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum CoveragePoint {
            $($(#[$doc])* $name,)*
        }

        impl CoveragePoint {
            /// All situations.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// A description of the situation.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

situations! {
    /// A term had two candidates and no leader (section 5.2).
    SplitVote: "a split vote ended its term without a leader",
    /// A deposed leader still believed that it was the leader.
    TwoLeaders: "two servers led different terms at once",
    /// CheckQuorum (thesis, 6.2).
    LeaderWithoutMajority: "a leader stepped down because it lost its quorum",
    /// A candidate was paused when its votes arrived.
    LateElection: "a server won an election of an outdated term",
    /// Figure 8: an entry from an earlier term is stored on a majority but is not committed.
    Figure8: "figure 8: an older entry on a majority, not committed",
    /// A leader applied the commit rule that prevents the data loss shown in Figure 8.
    InheritedCommitted: "entries of an earlier term were committed with a leader's own",
    /// Section 5.3.
    EntryReplaced: "uncommitted entries were replaced",
    /// RAFT-10.
    ConflictOfSeveralTerms: "a conflict of several terms",
    /// Thesis, 10.2.1.
    CommittedBeforeOwnDisk: "a leader committed before its own disk had the entry",
    /// Thesis, 9.6.
    PreVoteDenied: "a pre-vote was denied",
    /// Thesis, 3.10.
    TransferAsked: "a leader began a leadership transfer",
    /// RAFT-7.
    TransferDone: "a leadership transfer succeeded",
    /// RAFT-7.
    TransferTimedOut: "a leadership transfer timed out",
    /// RAFT-7, RAFT-21.
    ReadDuringTransfer: "a read was answered during a transfer",
    /// RAFT-21.
    ReadElsewhere: "a follower asked the leader for a read index",
    /// RAFT-13: a follower needed entries that had been evicted from memory.
    EntriesFromDisk: "entries were read back from the disk",
    /// RAFT-18.
    SnapshotFinished: "a snapshot was taken or received",
    /// RAFT-20.
    SnapshotInPieces: "a snapshot was sent in several pieces",
    /// RAFT-20.
    SnapshotInstalled: "a received snapshot replaced a log",
    /// RAFT-20.
    StaleSnapshot: "a stale snapshot arrived",
    /// RAFT-17.
    StartedFromSnapshot: "a server started from a snapshot",
    /// RAFT-15: a crash lost some or all of an in-flight write.
    UnsyncedLost: "unsynced writes were lost in a crash",
    /// RAFT-15: an in-flight write survived a crash without being acknowledged.
    UnsyncedKept: "an unsynced write survived a crash",
    /// The network duplicated a message.
    Doubled: "a message arrived twice",
    /// An event targeted a server that had crashed.
    ToTheDead: "a message arrived for a server that was down",
    /// A paused server resumed and received its queued events.
    Resumed: "a paused server resumed with queued events",
    /// RAFT-22.
    MembersChanged: "a membership change completed",
    /// RAFT-22.
    JointMembership: "two majorities had to agree (joint consensus)",
    /// RAFT-22.
    Learner: "a learner received the log",
    /// RAFT-22.
    LeaderOutside: "a leader was not part of the newest membership",
    /// RAFT-22.
    LeaderRemoved: "a removed leader stepped down",
    /// RAFT-20, RAFT-22.
    SnapshotDuringChange: "a snapshot was finished during a membership change",
    /// RAFT-23.
    Slept: "an idle group hibernated",
    /// RAFT-23.
    Woke: "a hibernating group woke up",
    /// RAFT-23.
    FellSilent: "a silent member was detected as failed",
    /// RAFT-15. Requires the real storage.
    DiskFailed: "a disk failed, and its server stopped",
    /// Requires the real storage.
    DiskFull: "a disk had no space for the log",
    /// RAFT-16. Requires the real storage.
    LogRotted: "a bit of a log was flipped",
    /// RAFT-16. Requires the real storage.
    SnapshotLost: "a snapshot was lost",
    /// RAFT-16. Requires the real storage.
    SegmentLost: "a segment of a log was lost",
    /// RAFT-16, RAFT-22. Requires the real storage.
    HarmedDuringChange: "a disk was damaged during a membership change",
    /// RAFT-16. Requires the real storage.
    StartedDamaged: "a server started with damaged entries",
    /// RAFT-16. Requires the real storage.
    StartedWithLoss: "a server started that may have lost acknowledged entries",
    /// RAFT-16. Requires the real storage.
    RefusedToStart: "a server refused to start because its damage cannot be repaired",
    /// RAFT-16.
    Mended: "a server repaired its damage from other replicas",
}

/// How often each situation was reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Coverage {
    counts: Vec<u64>,
    /// The operations and faults that a scenario counts itself.
    pub(crate) named: BTreeMap<&'static str, Counter>,
    /// The number of candidates in each recent term without a leader.
    candidates: BTreeMap<Term, u32>,
    /// The target of the most recent leadership transfer during which the leader stepped down.
    transfer_target: Option<NodeId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Counter {
    pub(crate) count: u64,
    pub(crate) is_required: bool,
}

impl Default for Coverage {
    fn default() -> Self {
        let counts = vec![0; CoveragePoint::ALL.len()];
        Self { counts, named: BTreeMap::new(), candidates: BTreeMap::new(), transfer_target: None }
    }
}

/// The parts of a server's state that the coverage counters need. They are captured after each
/// step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CoverageState {
    role: Option<RoleName>,
    term: Term,
    commit: LogIndex,
    base: EntryId,
    asleep: bool,
    whole: bool,
    joint: bool,
}

impl CoverageState {
    pub(crate) fn of(raft: &Raft) -> Self {
        Self {
            role: Some(raft.role()),
            term: raft.term(),
            commit: raft.commit(),
            base: raft.base(),
            asleep: raft.is_hibernating(),
            whole: raft.is_whole(),
            joint: !raft.membership().outgoing.is_empty(),
        }
    }

    pub(crate) fn term(&self) -> Term {
        self.term
    }

    pub(crate) fn leads(&self) -> bool {
        self.role == Some(RoleName::Leader)
    }

    /// Whether the server was in joint consensus.
    pub(crate) fn is_joint(&self) -> bool {
        self.joint
    }

    /// Whether the server has just become the leader of its term.
    pub(crate) fn has_become_leader(&self, before: &Self) -> bool {
        self.leads() && !(before.leads() && before.term == self.term)
    }
}

impl Coverage {
    /// Counts one occurrence of a situation.
    pub fn reach(&mut self, situation: CoveragePoint) {
        self.counts[situation as usize] += 1;
    }

    /// How often a situation was reached.
    pub fn count(&self, situation: CoveragePoint) -> u64 {
        self.counts[situation as usize]
    }

    /// The situations that were never reached.
    pub fn never(&self) -> impl Iterator<Item = CoveragePoint> {
        CoveragePoint::ALL.iter().copied().filter(|situation| self.count(*situation) == 0)
    }

    /// The operations and faults that the scenario has [counted](crate::Cluster::count) or required.
    pub fn named_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.named.iter().map(|(name, counter)| (*name, counter.count))
    }

    /// Whether the scenario [requires](crate::Cluster::require_counts) any operation or fault.
    pub fn has_requirements(&self) -> bool {
        self.named.values().any(|counter| counter.is_required)
    }

    /// The required operations and faults that never occurred in a sum of so many `seeds`. Fewer than 100 seeds may
    /// miss some by chance, so nothing is required of them.
    pub fn missing(&self, seeds: u64) -> Vec<&'static str> {
        if seeds < 100 {
            return Vec::new();
        }
        let missing = self.named.iter().filter(|(_, it)| it.is_required && it.count == 0);
        missing.map(|(name, _)| *name).collect()
    }

    /// Adds the counts from another run.
    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count += more;
        }
        for (name, more) in &other.named {
            let counter = self.named.entry(name).or_default();
            counter.count += more.count;
            counter.is_required |= more.is_required;
        }
    }

    /// Updates the counters when a message arrives at a running server.
    pub(crate) fn arrives<S: RaftService>(
        &mut self,
        at: &Raft,
        message: &ReplicaMessage<S::Message>,
    ) {
        let ReplicaMessage::Raft(message) = message else { return };
        match &message.body {
            Body::Vote { pre_vote: true, granted: false } => {
                self.reach(CoveragePoint::PreVoteDenied)
            }
            Body::TimeoutNow => self.reach(CoveragePoint::TransferAsked),
            Body::ReadRequest { .. } => self.reach(CoveragePoint::ReadElsewhere),
            Body::InstallSnapshot { meta, offset, .. } => {
                if meta.last.index <= at.commit() {
                    self.reach(CoveragePoint::StaleSnapshot);
                }
                if *offset > 0 {
                    self.reach(CoveragePoint::SnapshotInPieces);
                }
            }
            _ => {}
        }
    }

    /// Updates the counters after a server has taken a step.
    pub(crate) fn stepped(&mut self, before: &CoverageState, now: &CoverageState, raft: &Raft) {
        if now.role != before.role || now.term != before.term {
            self.role_changed(before, now, raft);
        }
        if now.leads() && now.commit < raft.last().index {
            self.leads(raft);
        }
        if now.leads() && now.commit > before.commit {
            self.committed(before, raft);
        }
        if now.base != before.base && now.base.index > before.commit {
            self.reach(CoveragePoint::SnapshotInstalled);
        }
        if now.leads() && now.asleep != before.asleep {
            self.reach(if before.asleep { CoveragePoint::Woke } else { CoveragePoint::Slept });
        }
        if now.whole && !before.whole {
            self.reach(CoveragePoint::Mended);
        }
        self.membership(now, raft);
    }

    fn role_changed(&mut self, before: &CoverageState, now: &CoverageState, raft: &Raft) {
        let term = now.term;
        if before.leads() && !now.leads() && term == before.term {
            let voters = &raft.membership().voters;
            let removed = raft.has_settled_membership() && !voters.contains(&raft.node());
            self.reach(if removed {
                CoveragePoint::LeaderRemoved
            } else {
                CoveragePoint::LeaderWithoutMajority
            });
        }
        if now.leads() {
            self.candidates.remove(&term);
        }
        if now.role == Some(RoleName::Candidate) && term > before.term {
            let earlier = self.candidates.range(..term).filter(|(_, count)| **count > 1).count();
            if earlier > 0 {
                self.reach(CoveragePoint::SplitVote);
            }
            self.candidates = self.candidates.split_off(&term);
            *self.candidates.entry(term).or_default() += 1;
        }
    }

    fn leads(&mut self, raft: &Raft) {
        let first = raft.commit().next();
        if raft.term_at(first).is_none_or(|term| term == raft.term()) {
            return;
        }
        let matched = raft.matched();
        let own = raft.durable_index();
        let reached = |n| matched.get(&n).copied().unwrap_or(own);
        if raft.membership().quorum_value(reached) >= first {
            self.reach(CoveragePoint::Figure8);
        }
    }

    fn committed(&mut self, before: &CoverageState, raft: &Raft) {
        if raft.term_at(before.commit.next()).is_some_and(|term| term < raft.term()) {
            self.reach(CoveragePoint::InheritedCommitted);
        }
        if raft.commit() > raft.durable_index() {
            self.reach(CoveragePoint::CommittedBeforeOwnDisk);
        }
    }

    fn membership(&mut self, now: &CoverageState, raft: &Raft) {
        let membership = raft.membership();
        if !membership.outgoing.is_empty() {
            self.reach(CoveragePoint::JointMembership);
        }
        if now.role == Some(RoleName::Learner) {
            self.reach(CoveragePoint::Learner);
        }
        if now.leads() && !membership.voters.contains(&raft.node()) {
            self.reach(CoveragePoint::LeaderOutside);
        }
    }

    /// Updates the counters after a log truncation. `first` and `last` are the terms of the first
    /// and last removed entries.
    pub(crate) fn removed(&mut self, first: Term, last: Term) {
        self.reach(CoveragePoint::EntryReplaced);
        if first != last {
            self.reach(CoveragePoint::ConflictOfSeveralTerms);
        }
    }

    /// Records that a leader stepped down during a transfer. This alone does not prove that the
    /// transfer succeeded, because the leader may have lost its majority.
    pub(crate) fn stepped_down_for(&mut self, transfer_target: NodeId, leads: bool) {
        if leads {
            self.reach(CoveragePoint::TransferDone);
        }
        self.transfer_target = if leads { None } else { Some(transfer_target) };
    }

    /// Updates the counters after an election. `others` holds the terms of any other servers that
    /// still act as leader.
    pub(crate) fn elected(&mut self, node: NodeId, term: Term, others: impl Iterator<Item = Term>) {
        if self.transfer_target.take() == Some(node) {
            self.reach(CoveragePoint::TransferDone);
        }
        for other in others {
            self.reach(CoveragePoint::TwoLeaders);
            if other > term {
                self.reach(CoveragePoint::LateElection);
            }
        }
    }
}
