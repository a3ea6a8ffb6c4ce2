//! Reads at any replica: a clean object at once, a dirty one after the tail has said what is committed; older states for those who take
//! them.
//!
//! Why a clean read is right: a write commits only once every replica of the view has it, and a view without this replica commits nothing
//! before its lease has ended. So under a lease everything that is committed is in its log, and what is not known to be committed is dirty.

use std::time::Duration;

use quorate_contracts::{
    LogIndex, NodeId, Output, ReadOptions, RequestId, Service, ServiceInput, Time,
};

use crate::{Body, Replica};

/// A read that is not answered.
#[derive(Debug)]
struct Waiting {
    id: RequestId,
    options: ReadOptions,
    since: Time,
    /// The version query that covers it.
    asked: Option<u64>,
    /// The tail's answer: it is answered once so much is applied.
    at: Option<LogIndex>,
}

/// The reads of one replica.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: Vec<Waiting>,
    /// Version queries so far.
    pub(crate) queries: u64,
    /// The state holds everything that was committed then; none if that was never known.
    fresh_at: Option<Time>,
}

impl Reads {
    pub(crate) fn add(&mut self, now: Time, id: RequestId, options: ReadOptions) {
        self.waiting.push(Waiting { id, options, since: now, asked: None, at: None });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The tail has committed so much. Questions that came before this one are answered too.
    pub(crate) fn version(&mut self, number: u64, commit: LogIndex) {
        let covered = |read: &&mut Waiting| read.asked.is_some_and(|asked| asked <= number);
        let open = self.waiting.iter_mut().filter(|read| read.at.is_none());
        open.filter(covered).for_each(|read| read.at = Some(commit));
    }

    pub(crate) fn ask_again(&mut self) {
        self.waiting.iter_mut().for_each(|read| read.asked = None);
    }

    /// Lost questions are asked again; reads that waited too long are given up.
    pub(crate) fn tick(&mut self, now: Time, patience: Duration) -> Vec<RequestId> {
        self.ask_again();
        let late = self.waiting.extract_if(.., |read| now.since(read.since) >= patience);
        late.map(|read| read.id).collect()
    }
}

impl<S: Service> Replica<S> {
    /// Since the last step nothing has changed but the time: if the state was complete, it was so until now, or until the lease ended.
    pub(crate) fn freshen(&mut self, now: Time) {
        let is_complete = self.is_answering_tail() || self.dirty.is_clean(None);
        if self.is_serving() && self.files.is_usable() && is_complete {
            self.reads.fresh_at = self.reads.fresh_at.max(Some(now.min(self.outlook.lease_until)));
        }
    }

    /// A tail whose state is everything that is committed, and nothing else.
    fn is_answering_tail(&self) -> bool {
        self.is_tail() && self.knows_commits
    }

    fn may_answer(&self, now: Time, read: &Waiting) -> bool {
        let ReadOptions { object, staleness_max } = read.options;
        let is_fresh_enough = match self.reads.fresh_at {
            _ if staleness_max == Duration::ZERO => false,
            _ if staleness_max == Duration::MAX => true,
            fresh_at => fresh_at.is_some_and(|at| now.since(at) <= staleness_max),
        };
        let is_strong = self.is_serving() && self.has_lease(now);
        is_fresh_enough
            || read.at.is_some_and(|at| self.applied.index >= at)
            || (is_strong && (self.is_answering_tail() || self.dirty.is_clean(object)))
    }

    /// Answers what can be answered, and asks the tail about the rest.
    pub(crate) fn answer_reads(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if self.reads.is_empty() || !self.files.is_usable() {
            return;
        }
        let waiting = std::mem::take(&mut self.reads.waiting);
        let (ready, waiting): (Vec<_>, Vec<_>) =
            waiting.into_iter().partition(|read| self.may_answer(now, read));
        self.reads.waiting = waiting;
        self.ask_version(out);
        for read in ready {
            // The tail's answer is younger than the question.
            let known_at = read.at.map(|_| read.since);
            self.reads.fresh_at = self.reads.fresh_at.max(known_at);
            self.serve(now, ServiceInput::ReadReady { id: read.id });
        }
    }

    /// One question for all reads that arrived before it.
    fn ask_version(&mut self, out: &mut Vec<Output<Self>>) {
        let tail = self.place.tail.filter(|tail| self.is_serving() && *tail != self.config.node);
        let is_new = |read: &Waiting| read.asked.is_none() && read.at.is_none();
        let (Some(tail), true) = (tail, self.reads.waiting.iter().any(is_new)) else { return };
        self.reads.queries += 1;
        let number = self.reads.queries;
        for read in self.reads.waiting.iter_mut().filter(|read| is_new(read)) {
            read.asked = Some(number);
        }
        self.send(tail, Body::AskVersion { number }, out);
    }

    /// Somebody has a dirty object. Only a tail that knows everything that is committed answers.
    pub(crate) fn tell_version(
        &self,
        now: Time,
        to: NodeId,
        number: u64,
        out: &mut Vec<Output<Self>>,
    ) {
        if self.is_answering_tail() && self.has_lease(now) {
            self.send(to, Body::Version { number, commit: self.commit }, out);
        }
    }
}
