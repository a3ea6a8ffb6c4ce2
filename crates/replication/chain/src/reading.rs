//! Serves reads at any replica. An object with no uncommitted writes is clean and can be read
//! immediately. Reading a dirty object first requires a version query to the tail, unless the
//! client allows stale reads.
//!
//! Reading a clean object locally is safe for two reasons. First, a write commits only when every
//! member has it. Second, while this replica's lease is valid, nothing can commit in a view that
//! excludes the replica. The local log therefore contains every committed write, and any write that
//! has not been applied yet marks its object as dirty.
//!
//! A read must see the writes that had committed when it arrived, so the lease must cover only that moment. A
//! lease that has already expired when its grant arrives still covers the reads that were waiting for it.
//!
//! A head that executes first (see `executing`) does not keep the committed version of a dirty object. Under
//! its lease it has every committed write, so it lets the read see the newer version, and the service holds
//! the reply until that version has committed.

use std::time::Duration;

use quorate_contracts::{
    ChainService, LogIndex, NodeId, Output, ReadOptions, RequestId, ServiceInput, Time,
};

use crate::{Body, Replica};

/// The tail drops further version queries while this many wait for its lease.
const HELD_QUERIES_MAX: usize = 1_024;

/// A pending read.
#[derive(Debug)]
struct Waiting {
    id: RequestId,
    options: ReadOptions,
    since: Time,
    /// When the read's timeout started.
    waits_since: Time,
    /// The number of the first version query that was sent after this read had arrived.
    asked: Option<u64>,
    /// Whether the read needs a first or a repeated version query, in case it must ask the tail.
    is_query_due: bool,
    /// The commit index that the tail reported. The read waits until this replica has applied that
    /// index.
    at: Option<LogIndex>,
}

/// Another replica's version query, which waits for the tail's lease.
#[derive(Debug)]
struct HeldQuery {
    from: NodeId,
    number: u64,
    since: Time,
}

/// The reads of one replica.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: Vec<Waiting>,
    held_queries: Vec<HeldQuery>,
    /// The number of version queries sent so far.
    pub(crate) queries: u64,
    /// The latest time at which the local state was known to include every committed write.
    fresh_at: Option<Time>,
}

impl Reads {
    pub(crate) fn add(&mut self, now: Time, id: RequestId, options: ReadOptions) {
        self.waiting.push(Waiting {
            id,
            options,
            since: now,
            waits_since: now,
            asked: None,
            is_query_due: true,
            at: None,
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Records the tail's reply to a version query. The reply also answers all earlier queries.
    pub(crate) fn version(&mut self, number: u64, commit: LogIndex) {
        let covered = |read: &&mut Waiting| read.asked.is_some_and(|asked| asked <= number);
        let open = self.waiting.iter_mut().filter(|read| read.at.is_none());
        open.filter(covered).for_each(|read| read.at = Some(commit));
    }

    pub(crate) fn restart_timers(&mut self, now: Time) {
        self.waiting.iter_mut().for_each(|read| read.waits_since = now);
    }

    fn ask_again(&mut self) {
        self.waiting.iter_mut().for_each(|read| read.is_query_due = true);
    }

    /// Drops the other replicas' held queries, and schedules this replica's queries to be resent, because
    /// queries from an earlier view are never answered.
    pub(crate) fn begin_epoch(&mut self) {
        self.held_queries.clear();
        self.ask_again();
    }

    /// Schedules unanswered version queries to be resent, and returns the reads that have timed
    /// out.
    pub(crate) fn tick(&mut self, now: Time, timeout: Duration) -> Vec<RequestId> {
        self.ask_again();
        let late = self.waiting.extract_if(.., |read| now.since(read.waits_since) >= timeout);
        late.map(|read| read.id).collect()
    }
}

impl<S: ChainService> Replica<S> {
    /// Advances `fresh_at`. If the state had all committed writes after the last step, it remained
    /// up to date for as long as the lease was valid.
    pub(crate) fn advance_fresh_at(&mut self, now: Time) {
        let is_complete = self.has_applied_all_commits() || self.dirty.is_clean(None);
        if self.is_serving() && self.files.is_usable() && is_complete {
            self.reads.fresh_at =
                self.reads.fresh_at.max(Some(now.min(self.leased_view.lease_until)));
        }
    }

    /// Whether this replica is the tail and has committed all inherited entries.
    fn is_answering_tail(&self) -> bool {
        self.is_tail() && self.knows_commits
    }

    fn has_applied_all_commits(&self) -> bool {
        self.is_answering_tail() && self.applied.index >= self.commit
    }

    /// Whether the machine has an uncommitted change to the object that a read wants.
    fn sees_uncommitted(&self, read: &Waiting) -> bool {
        self.executed != self.applied && !self.dirty.is_clean(read.options.object)
    }

    fn may_answer(&self, now: Time, read: &Waiting) -> bool {
        let ReadOptions { object, staleness_max } = read.options;
        let is_fresh_enough = match self.reads.fresh_at {
            _ if staleness_max == Duration::ZERO => false,
            _ if staleness_max == Duration::MAX => true,
            fresh_at => fresh_at.is_some_and(|at| now.since(at) <= staleness_max),
        };
        let is_strong = self.is_serving() && self.has_lease(read.since);
        if self.sees_uncommitted(read) {
            return is_strong && self.executed.index == self.log.last().index;
        }
        is_fresh_enough
            || read.at.is_some_and(|at| self.applied.index >= at)
            || (is_strong && (self.has_applied_all_commits() || self.dirty.is_clean(object)))
    }

    /// Answers the reads that are ready, and sends the tail a version query for the remaining ones.
    pub(crate) fn answer_reads(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if self.reads.is_empty() || !self.files.is_usable() {
            return;
        }
        self.needs_lease |= self.is_serving();
        let waiting = std::mem::take(&mut self.reads.waiting);
        let (ready, waiting): (Vec<_>, Vec<_>) =
            waiting.into_iter().partition(|read| self.may_answer(now, read));
        self.reads.waiting = waiting;
        self.ask_version(now, out);
        for read in ready {
            // The tail replied after the read arrived, so the state includes every write that had
            // committed by the read's arrival time.
            let known_at = read.at.filter(|at| self.applied.index >= *at).map(|_| read.since);
            self.reads.fresh_at = self.reads.fresh_at.max(known_at);
            if self.sees_uncommitted(&read) {
                self.service.reads_uncommitted(read.id);
            }
            self.serve(now, ServiceInput::ReadReady { id: read.id });
        }
    }

    /// Sends a single version query on behalf of all reads that still need one.
    fn ask_version(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let tail = self.place.tail.filter(|tail| self.is_serving() && *tail != self.config.node);
        // A read of a clean object lacks only the lease, which is being renewed.
        let needs_query = |read: &Waiting| {
            let awaits_renewal =
                self.has_recent_grant(now) && self.dirty.is_clean(read.options.object);
            read.is_query_due && read.at.is_none() && !awaits_renewal
        };
        let (Some(tail), true) = (tail, self.reads.waiting.iter().any(needs_query)) else { return };
        self.reads.queries += 1;
        let number = self.reads.queries;
        for read in &mut self.reads.waiting {
            read.asked.get_or_insert(number);
            read.is_query_due = false;
        }
        self.send(tail, Body::AskVersion { number }, out);
    }

    /// Queues a version query, if this tail knows the chain's commit index. It is answered at the end of the
    /// step, unless it must wait for a lease.
    pub(crate) fn take_version_query(&mut self, now: Time, from: NodeId, number: u64) {
        if self.is_answering_tail() && self.reads.held_queries.len() < HELD_QUERIES_MAX {
            self.reads.held_queries.push(HeldQuery { from, number, since: now });
        }
    }

    /// Answers the version queries that arrived before the end of the current lease.
    pub(crate) fn answer_version_queries(&mut self, out: &mut Vec<Output<Self>>) {
        if self.reads.held_queries.is_empty() {
            return;
        }
        self.needs_lease = true;
        let mut held = std::mem::take(&mut self.reads.held_queries);
        for query in held.extract_if(.., |query| self.has_lease(query.since)) {
            if self.is_answering_tail() {
                let body = Body::Version { number: query.number, commit: self.commit };
                self.send(query.from, body, out);
            }
        }
        self.reads.held_queries = held;
    }
}
