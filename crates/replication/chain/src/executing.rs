//! Executes proposals at the head before they are logged, for a service that asks for it. An entry is then
//! logged only if the head has executed it without crashing, and it can carry the effects of a script instead
//! of the script itself.
//!
//! The head's machine is ahead of the commit point. These rules keep that invisible:
//!
//! - Outcomes and events are held until their entry has committed.
//! - The service is told when a read would see an uncommitted change (`reading`).
//! - A snapshot begins only while the machine holds exactly the committed entries. The head stops
//!   executing until such a moment comes, which takes one commit.
//! - A new head executes nothing until it has applied the log that it inherited.

use std::collections::VecDeque;

use quorate_contracts::{
    ChainService, Entry, EntryId, EntryKind, Execution, ExecutionTurn, Output, Proposal,
    StateMachine, Time,
};

use crate::Replica;

/// The head's executions whose results have not been delivered to the service yet.
pub(crate) struct Executions<M: StateMachine> {
    /// The outcome and the events of each entry after `applied` and up to `executed`.
    pub(crate) held: VecDeque<(M::Outcome, Vec<M::Event>)>,
    paused: Option<Paused<M>>,
}

/// A paused execution, which has already changed part of the machine.
struct Paused<M: StateMachine> {
    proposal: Proposal,
    events: Vec<M::Event>,
    resume_at: Time,
}

impl<M: StateMachine> Default for Executions<M> {
    fn default() -> Self {
        Self { held: VecDeque::new(), paused: None }
    }
}

impl<S: ChainService> Replica<S> {
    /// Whether the machine holds exactly the entries up to `applied`.
    pub(crate) fn is_state_committed(&self) -> bool {
        self.executed == self.applied && self.executions.paused.is_none()
    }

    /// Whether the machine is in the middle of an entry.
    pub(crate) fn is_executing(&self) -> bool {
        self.executions.paused.is_some()
    }

    /// Whether a snapshot or a copy is waiting for the machine to hold only committed entries.
    pub(crate) fn wants_committed_state(&self) -> bool {
        self.is_snapshot_due() || self.is_copy_due()
    }

    pub(crate) fn executes_first(&self) -> bool {
        self.place.head == Some(self.config.node) && self.service.executes_first()
    }

    fn may_begin_execution(&self) -> bool {
        self.files.is_usable()
            && self.executed.index == self.log.last().index
            && self.executions.paused.is_none()
            && !self.service.is_reading()
            && self.pacing.holds_until.is_none()
            && (self.is_state_committed() || !self.wants_committed_state())
    }

    /// When the batch of proposals can next be worked on.
    pub(crate) fn batch_deadline(&self) -> Option<Time> {
        if let Some(paused) = &self.executions.paused {
            return Some(paused.resume_at);
        }
        let is_due =
            !self.batch.is_empty() && (!self.executes_first() || self.may_begin_execution());
        is_due.then_some(Time::ZERO)
    }

    /// Adds a proposal to the batch. While the head cannot execute, duplicates are dropped, so that retries
    /// do not fill up the batch.
    pub(crate) fn enqueue(&mut self, proposal: Proposal) {
        let is_same = |it: &Proposal| (it.origin(), it.id()) == (proposal.origin(), proposal.id());
        let waits = self.executes_first() && !self.may_begin_execution();
        if !waits || !self.batch.iter().any(is_same) {
            self.batch.push(proposal);
        }
    }

    /// Executes proposals until one pauses, and logs the entries.
    pub(crate) fn execute_batch(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let mut entries = Vec::new();
        if let Some(paused) = self.executions.paused.take_if(|it| it.resume_at <= now) {
            entries.extend(self.execute_proposal(now, paused.proposal, paused.events, false));
        } else if self.may_begin_execution() {
            let mut batch = std::mem::take(&mut self.batch).into_iter();
            while self.executions.paused.is_none()
                && let Some(proposal) = batch.next()
            {
                entries.extend(self.execute_proposal(now, proposal, Vec::new(), false));
            }
            self.batch = batch.collect();
        }
        if !entries.is_empty() {
            self.extend(now, entries, out);
        }
    }

    /// Ends a paused execution before this replica stops being the head. No other replica gets the entry, but
    /// it is still logged, because the log must match the machine's state.
    pub(crate) fn end_execution(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if let Some(Paused { proposal, events, .. }) = self.executions.paused.take()
            && let Some(entry) = self.execute_proposal(now, proposal, events, true)
        {
            self.extend(now, vec![entry], out);
        }
    }

    fn execute_proposal(
        &mut self,
        now: Time,
        proposal: Proposal,
        mut events: Vec<<S::Machine as StateMachine>::Event>,
        is_last: bool,
    ) -> Option<Entry> {
        assert!(!self.is_executing(), "the head executes one proposal at a time");
        let id = EntryId::new(self.executed.index.next(), self.epoch().as_term());
        let turn = ExecutionTurn { proposal: &proposal, at: id.index, is_last };
        match self.service.execute(now, turn, &mut self.machine, &mut events) {
            Execution::Done { entry, outcome } => {
                self.executed = id;
                self.digests.executed(id, &self.machine);
                self.executions.held.push_back((outcome, events));
                return Some(Entry::new(id, EntryKind::Command, entry.into_data()));
            }
            Execution::Dropped => {}
            Execution::Paused(resume_at) => {
                assert!(!is_last, "the last turn of an execution cannot pause");
                self.executions.paused = Some(Paused { proposal, events, resume_at });
            }
        }
        None
    }
}
