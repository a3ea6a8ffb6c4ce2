//! One replica's part in comparing digests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{EntryId, LogIndex, NodeId, PendingDigest, StateMachine, Time};

use crate::digests::schedule::Schedule;
use crate::digests::{DigestMessage, Report};

/// The pause between two slices of a digest. It leaves most of the thread's time for client requests.
const SLICE_PAUSE: Duration = Duration::from_millis(2);

/// A group, as one of its replicas sees it.
pub trait ReplicaSet {
    /// The replica that begins comparisons, if one is known.
    fn coordinator(&self) -> Option<NodeId>;
    /// All replicas, including those that do not count towards a majority.
    fn replicas(&self) -> BTreeSet<NodeId>;
    /// Whether these replicas are a majority.
    fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool;
    /// The last index of this replica's log.
    fn last_index(&self) -> LogIndex;
    /// The highest index known to be committed.
    fn commit_index(&self) -> LogIndex;
}

/// The results of the comparisons since this replica started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Findings {
    /// The last index at which this replica's digest was compared with another.
    pub compared: Option<LogIndex>,
    /// The replicas whose state differs from this one's. The alarm is on while there are any.
    pub differing: BTreeSet<NodeId>,
    /// The last index at which a digest differed.
    pub last_difference: Option<LogIndex>,
    /// The number of indexes at which a digest differed.
    pub differences: u64,
    /// Set from the moment that a majority contradicts this replica until its state is replaced.
    pub contradiction: Option<Contradiction>,
}

/// A summary of the [`Findings`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Alarm {
    /// No replica is known to differ from this one.
    #[default]
    Off,
    /// Another replica's state differs.
    Differs,
    /// A majority contradicts this replica.
    Contradicted,
}

/// The finding that a majority has a different state than this replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Contradiction {
    /// The index of the comparison.
    pub index: LogIndex,
    /// The majority.
    pub by: BTreeSet<NodeId>,
}

/// This replica's newest digest.
enum LocalDigest {
    None,
    Computing {
        at: EntryId,
        pending: PendingDigest,
        began: Option<Time>,
        slice_at: Time,
    },
    /// The digest has not been reported yet, because its entry may be uncommitted.
    Computed(Report),
    Reported(Report),
}

/// The messages to send, each with its receiver.
type Outbox = Vec<(NodeId, DigestMessage)>;

/// Takes a replica's digests, and compares them with those of the other replicas.
pub struct Comparison {
    node: NodeId,
    /// Without a schedule, this replica only answers the others.
    schedule: Option<Schedule>,
    /// The last entry in the state machine.
    executed: EntryId,
    /// The last entry after which the state needed no further comparison.
    settled: EntryId,
    /// Whether a comparison is needed even if the state has not changed.
    is_wanted: bool,
    /// The index at which to take the next digest.
    target: Option<LogIndex>,
    own: LocalDigest,
    /// The newest report of each other replica.
    reports: BTreeMap<NodeId, Report>,
    /// The last index at which this replica was part of a majority.
    confirmed: Option<LogIndex>,
    findings: Findings,
}

impl Comparison {
    /// Creates the comparison of a replica whose state machine is empty.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            schedule: None,
            executed: EntryId::ZERO,
            settled: EntryId::ZERO,
            is_wanted: false,
            target: None,
            own: LocalDigest::None,
            reports: BTreeMap::new(),
            confirmed: None,
            findings: Findings::default(),
        }
    }

    /// Compares a changing state once per `interval` from now on. Every replica must understand
    /// the messages.
    pub fn start(&mut self, now: Time, interval: Duration) {
        self.schedule.get_or_insert_with(|| Schedule::new(now, interval));
    }

    /// The results of the comparisons.
    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Whether this replica's digest has matched a majority's, at `index` or later.
    pub fn is_confirmed(&self, index: LogIndex) -> bool {
        self.confirmed >= Some(index)
    }

    /// Whether the newest digests of this replica and of `node` are equal, at `index` or later.
    pub fn agrees_with(&self, node: NodeId, index: LogIndex) -> bool {
        let LocalDigest::Reported(own) = &self.own else { return false };
        own.at.index >= index && self.reports.get(&node) == Some(own)
    }

    /// Asks for a comparison as soon as one may begin.
    pub fn want(&mut self) {
        self.is_wanted = true;
        self.schedule.iter_mut().for_each(Schedule::expedite);
    }

    /// When [`advance`](Self::advance) must be called, even if nothing else happens.
    pub fn deadline(&self) -> Option<Time> {
        if let LocalDigest::Computing { slice_at, .. } = self.own {
            return Some(slice_at);
        }
        let is_needed = self.is_wanted || self.settled != self.executed;
        let schedule = self.schedule.as_ref()?;
        (is_needed && self.findings.contradiction.is_none()).then_some(schedule.due_at)
    }

    /// Must be called after each entry, while `machine` holds exactly the entries up to `at`.
    #[inline]
    pub fn executed<M: StateMachine>(&mut self, at: EntryId, machine: &M) {
        self.executed = at;
        if self.target.take_if(|index| *index <= at.index) == Some(at.index) {
            let pending = machine.begin_digest();
            self.own = LocalDigest::Computing { at, pending, began: None, slice_at: Time::ZERO };
        }
    }

    /// Must be called when the state machine has been replaced by one that ends with `at`.
    pub fn restored(&mut self, now: Time, at: EntryId) {
        self.executed = at;
        self.settled = EntryId::ZERO;
        self.own = LocalDigest::None;
        self.confirmed = None;
        self.findings.contradiction = None;
        self.schedule.iter_mut().for_each(|schedule| schedule.soon(now));
    }

    /// Handles another replica's message. [`advance`](Self::advance) must follow.
    pub fn receive(
        &mut self,
        now: Time,
        from: NodeId,
        message: DigestMessage,
        group: &impl ReplicaSet,
    ) {
        match message {
            DigestMessage::Wanted if group.coordinator() == Some(self.node) => self.want(),
            DigestMessage::Wanted => {}
            DigestMessage::Take { index } => {
                if self.take_at(index) {
                    self.schedule.iter_mut().for_each(|schedule| schedule.joined(now));
                }
            }
            DigestMessage::Report(report) => {
                self.reports.insert(from, report);
                self.judge(group);
            }
        }
    }

    /// Does the work that is due, and returns the messages to send. Must be called at the end of
    /// every step. `state` is the machine and its last entry, or `None` while the machine is in the
    /// middle of an entry or is being replaced.
    #[inline]
    pub fn advance<M: StateMachine>(
        &mut self,
        now: Time,
        state: Option<(EntryId, &M)>,
        group: &impl ReplicaSet,
    ) -> Outbox {
        let mut out = Outbox::new();
        self.executed = state.map_or(self.executed, |(at, _)| at);
        if !matches!(self.own, LocalDigest::Computing { .. })
            && self.deadline().is_some_and(|at| at <= now)
        {
            self.begin(now, group, &mut out);
        }
        if let Some((at, machine)) = state {
            self.executed(at, machine);
        }
        self.compute_slice(now, M::DIGEST_VERSION);
        if let LocalDigest::Computed(report) = self.own
            && report.at.index <= group.commit_index()
        {
            self.report(report, group, &mut out);
        }
        out
    }

    /// Begins a comparison, or asks the coordinator to.
    fn begin(&mut self, now: Time, group: &impl ReplicaSet, out: &mut Outbox) {
        let Some(schedule) = &mut self.schedule else { return };
        match group.coordinator() {
            None => schedule.soon(now),
            Some(coordinator) if coordinator != self.node => {
                schedule.asked(now);
                out.push((coordinator, DigestMessage::Wanted));
            }
            Some(_) => {
                schedule.begun(now, !self.findings.differing.is_empty());
                let index = group.last_index();
                self.broadcast(DigestMessage::Take { index }, group, out);
                if out.is_empty() {
                    self.settled = self.executed;
                    self.is_wanted = false;
                    self.findings.differing.clear();
                } else {
                    self.take_at(index);
                }
            }
        }
    }

    /// Arranges for a report about `index`, and returns whether that is still possible.
    fn take_at(&mut self, index: LogIndex) -> bool {
        match self.own {
            LocalDigest::Computing { at, .. } => return at.index == index,
            LocalDigest::Computed(own) | LocalDigest::Reported(own) if own.at.index == index => {
                self.own = LocalDigest::Computed(own);
            }
            _ if index < self.executed.index || self.findings.contradiction.is_some() => {
                return false;
            }
            _ => self.target = Some(index),
        }
        self.is_wanted = false;
        true
    }

    fn compute_slice(&mut self, now: Time, version: u32) {
        let LocalDigest::Computing { at, pending, began, slice_at } = &mut self.own else { return };
        if now < *slice_at {
            return;
        }
        let took = now.since(*began.get_or_insert(now));
        *slice_at = now + SLICE_PAUSE;
        if let Some(digest) = pending() {
            self.own = LocalDigest::Computed(Report { at: *at, version, digest });
            self.schedule.iter_mut().for_each(|schedule| schedule.computed(now, took));
        }
    }

    fn report(&mut self, report: Report, group: &impl ReplicaSet, out: &mut Outbox) {
        self.own = LocalDigest::Reported(report);
        self.broadcast(DigestMessage::Report(report), group, out);
        let replicas = group.replicas();
        self.reports.retain(|node, _| replicas.contains(node));
        self.findings.differing.retain(|node| replicas.contains(node));
        self.judge(group);
    }

    fn broadcast(&self, message: DigestMessage, group: &impl ReplicaSet, out: &mut Outbox) {
        let others = group.replicas().into_iter().filter(|node| *node != self.node);
        out.extend(others.map(|node| (node, message)));
    }

    /// Compares this replica's newest digest with the reports about the same entry.
    fn judge(&mut self, group: &impl ReplicaSet) {
        let LocalDigest::Reported(own) = self.own else { return };
        let mut answered = BTreeSet::from([self.node]);
        let mut by_digest = BTreeMap::from([(own.digest, answered.clone())]);
        for (node, report) in &self.reports {
            if report.at == own.at {
                answered.insert(*node);
                self.findings.differing.remove(node);
            }
            if report.is_comparable(&own) {
                by_digest.entry(report.digest).or_default().insert(*node);
                self.findings.record(*node, own.at.index, report.digest == own.digest);
            }
        }
        match by_digest.into_iter().find(|(_, nodes)| group.is_majority(nodes)) {
            Some((digest, _)) if digest == own.digest => self.confirmed = Some(own.at.index),
            Some((_, by)) if by.len() > 1 => {
                self.findings.contradiction = Some(Contradiction { index: own.at.index, by });
                self.target = None;
            }
            _ => {}
        }
        let is_settled = self.findings.differing.is_empty() && group.is_majority(&answered);
        self.settled = if is_settled { own.at } else { EntryId::ZERO };
    }
}

impl Findings {
    /// The state of the alarm.
    pub fn alarm(&self) -> Alarm {
        match (&self.contradiction, self.differing.is_empty()) {
            (Some(_), _) => Alarm::Contradicted,
            (None, false) => Alarm::Differs,
            (None, true) => Alarm::Off,
        }
    }

    fn record(&mut self, node: NodeId, index: LogIndex, is_equal: bool) {
        self.compared = Some(index);
        if !is_equal {
            self.differing.insert(node);
            self.differences += u64::from(self.last_difference.replace(index) != Some(index));
        }
    }
}
