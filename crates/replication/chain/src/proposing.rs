//! Turns proposals into log entries. Replicas forward their proposals to the head, which decides
//! their order.

use bytes::Bytes;
use quorate_contracts::{
    ChainService, DiskSpace, Entry, EntryId, EntryKind, NodeId, Object, Output, Proposal, Refusal,
    RequestId, ServiceInput, Time,
};

use crate::dirty::Dirty;
use crate::{Body, Replica};

impl<S: ChainService> Replica<S> {
    pub(crate) fn propose(&mut self, now: Time, proposal: Proposal) {
        match self.refuses() {
            None => self.enqueue(proposal),
            Some(reason) => self.serve(now, ServiceInput::Refused { id: proposal.id(), reason }),
        }
    }

    /// Returns the reason why proposals must currently be refused, if there is one.
    fn refuses(&self) -> Option<Refusal> {
        let is_head = self.is_serving() && self.place.predecessor.is_none();
        match self.place.head {
            None => Some(Refusal::NoLeader),
            Some(_) if !is_head => None,
            Some(_) if self.leased_view.view.serving().count() < self.config.writes_min => {
                Some(Refusal::TooFewReplicas)
            }
            Some(_) if !self.files.is_usable() => Some(Refusal::Busy),
            Some(_) if self.room < DiskSpace::Enough => Some(Refusal::NoRoom),
            Some(_) if self.in_flight_bytes > self.config.in_flight_bytes_max => {
                Some(Refusal::Busy)
            }
            Some(_) => None,
        }
    }

    pub(crate) fn take_forwarded(
        &mut self,
        from: NodeId,
        proposals: Vec<Bytes>,
        out: &mut Vec<Output<Self>>,
    ) {
        let proposals = proposals.into_iter().filter_map(Proposal::from_data);
        let is_head = self.is_serving() && self.place.predecessor.is_none();
        match self.refuses().or((!is_head).then_some(Refusal::NoLeader)) {
            None => proposals.for_each(|proposal| self.enqueue(proposal)),
            Some(reason) => {
                let ids: Vec<RequestId> = proposals.map(|proposal| proposal.id()).collect();
                self.send(from, Body::NotTaken { ids, reason }, out);
            }
        }
    }

    /// Appends the batch to the log if this replica is the head. Otherwise, forwards the batch to
    /// the head.
    pub(crate) fn send_batch(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        if self.executes_first() {
            return self.execute_batch(now, out);
        }
        let batch = std::mem::take(&mut self.batch);
        match self.place.head {
            _ if batch.is_empty() => {}
            Some(head) if head == self.config.node => {
                let entries = self.order(now, batch);
                self.extend(now, entries, out);
            }
            Some(head) => {
                let batch = batch.into_iter().map(Proposal::into_data).collect();
                self.send(head, Body::Forward(batch), out);
            }
            // Drop the batch. The service has already been told that there is no head.
            None => {}
        }
    }

    /// Assigns a log index to each proposal, after letting the service finalize it.
    fn order(&self, now: Time, batch: Vec<Proposal>) -> Vec<Entry> {
        let term = self.epoch().as_term();
        let mut index = self.log.last().index;
        let mut newest =
            if index > self.applied.index { self.log.entry(index).map(proposal) } else { None };
        let ordered = batch.into_iter().map(|proposal| {
            let before = newest.as_ref().map(Proposal::command);
            let proposal = self.service.before_append(now, proposal, before, &self.machine);
            newest = Some(proposal.clone());
            index = index.next();
            Entry::new(EntryId::new(index, term), EntryKind::Command, proposal.into_data())
        });
        ordered.collect()
    }

    /// Appends entries. They are sent to the successor at the end of the step.
    pub(crate) fn extend(&mut self, now: Time, entries: Vec<Entry>, out: &mut Vec<Output<Self>>) {
        entries.iter().for_each(|entry| changes::<S>(entry, |object| self.dirty.add(object)));
        self.in_flight_bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        let (mark, record) = self.log.append(now, entries);
        out.push(Output::Persist { mark, record });
    }

    pub(crate) fn drop_batch(&mut self) {
        self.batch.clear();
    }

    /// Resets the counts of uncommitted writes after the log was replaced.
    pub(crate) fn forget_in_flight(&mut self) {
        self.dirty = Dirty::default();
        self.in_flight_bytes = 0;
        self.executions.held.clear();
    }
}

pub(crate) fn proposal(entry: &Entry) -> Proposal {
    Proposal::from_data(entry.data.clone())
        .unwrap_or_else(|| panic!("entry {} is shorter than a proposal's header", entry.id))
}

pub(crate) fn changes<S: ChainService>(entry: &Entry, changed: impl FnMut(Option<Object>)) {
    S::changes(proposal(entry).command(), changed);
}
