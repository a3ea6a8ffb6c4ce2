//! Proposes a write again if it was lost on its way into the log, so that its client does not notice
//! a failover (KV-4).
//!
//! The server numbers each write that its client has not numbered, and the store applies a number
//! only once (`store::receivers`). To find lost writes, the server proposes a *probe*: after a leader
//! change, after a snapshot was installed, and while a write is late. Proposals reach the log in
//! order, so the writes that precede an applied probe and are still unanswered are proposed again.
//! A write that is merely slow is never repeated, so an overloaded leader gets no additional data.
//!
//! Correctness does not depend on that order. A probe also registers this process in the store.

use quorate_contracts::{RequestId, ServiceOutput, Time};

use super::requests::Pending;
use super::{Server, Step, TICK};
use crate::command::{Body, Command, Probe, WriteNumber};
use crate::store::Store;
use crate::{ReceiverId, Sequence};

/// The state with which this process numbers the writes that clients have not numbered.
#[derive(Debug)]
pub(super) struct Numbering {
    pub(super) id: ReceiverId,
    /// The number of the next write.
    pub(super) next: Sequence,
    last_probe: Option<RequestId>,
}

impl Numbering {
    pub(super) fn new(id: ReceiverId) -> Self {
        Self { id, next: Sequence(1), last_probe: None }
    }
}

impl Pending {
    /// Proposes the write again. `next_request` is the id of the server's next proposal.
    fn resubmit(&mut self, next_request: RequestId, step: &mut Step<'_>) {
        self.has_copies |= !self.refused;
        self.refused = false;
        self.submitted = Submitted { at: step.now, order: next_request };
        step.out.push(ServiceOutput::Propose(self.proposal.clone()));
    }
}

/// When a write was last proposed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Submitted {
    pub(super) at: Time,
    /// The write's position among this server's proposals. Probes with this id or a higher one were
    /// proposed after the write.
    pub(super) order: RequestId,
}

impl Server {
    /// Returns the number for a new write.
    pub(super) fn number_write(&mut self, step: &mut Step<'_>) -> WriteNumber {
        if self.numbering.last_probe.is_none() {
            self.probe(step);
        }
        let sequence = self.numbering.next;
        self.numbering.next.0 += 1;
        let oldest = self.pending.first_key_value();
        let unanswered = oldest.map_or(sequence, |(_, pending)| pending.sequence);
        WriteNumber { receiver: self.numbering.id, sequence, unanswered }
    }

    fn is_registered(&self, store: &Store) -> bool {
        store.receivers().id_of(self.config.node) == Some(self.numbering.id)
    }

    fn probe(&mut self, step: &mut Step<'_>) {
        let node = self.config.node;
        let replaces = step.store.receivers().id_of(node);
        let probe = Probe { node, receiver: self.numbering.id, replaces };
        let (id, proposal) = self.proposal(None, &Command::of_server(Body::Probe(probe)));
        self.numbering.last_probe = Some(id);
        step.out.push(ServiceOutput::Propose(proposal));
    }

    /// Handles an applied probe of this process. Unanswered writes that were proposed before the probe have
    /// been lost, and are proposed again.
    pub(super) fn probe_applied(&mut self, probe: RequestId, step: &mut Step<'_>) {
        if !self.is_registered(step.store) {
            // The probe named the wrong id to replace, so it did not register this process. Probe again
            // with the id that the store has.
            return self.probe(step);
        }
        for pending in self.pending.values_mut() {
            if pending.submitted.order <= probe {
                pending.resubmit(self.next_request, step);
            }
        }
    }

    /// Handles a write that had no effect, because it reached the log before this process was
    /// registered.
    pub(super) fn write_was_early(&mut self, id: RequestId, step: &mut Step<'_>) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        pending.refused = true;
        if self.numbering.last_probe < Some(pending.submitted.order) {
            self.probe(step);
        }
    }

    /// Handles a leader change or an installed snapshot. Any proposal may be lost, or may have been
    /// applied without notice.
    pub(super) fn propose_again(&mut self, step: &mut Step<'_>) {
        self.pending.values_mut().for_each(|pending| pending.leader_failed = true);
        if self.leader.is_none() {
            return;
        }
        if self.pending.values().any(|pending| !pending.tagged) {
            self.probe(step);
        }
        for pending in self.pending.values_mut() {
            if pending.refused || pending.tagged {
                pending.resubmit(self.next_request, step);
            }
        }
    }

    /// Resubmits refused proposals. If any other proposal has been unanswered for a tick, proposes a probe
    /// to find out whether it was lost.
    pub(super) fn propose_overdue(&mut self, step: &mut Step<'_>) {
        if self.leader.is_none() {
            return;
        }
        let now = step.now;
        if self.pending.values().any(|it| !it.refused && it.submitted.at + TICK <= now) {
            self.probe(step);
        }
        for pending in self.pending.values_mut().filter(|pending| pending.refused) {
            pending.resubmit(self.next_request, step);
        }
    }
}
