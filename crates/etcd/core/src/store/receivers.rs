//! The duplicate table for the writes of stock clients, which carry no sequence number (KV-4).
//!
//! The *receiver* is the server process that got a write from its client. It numbers the write, and
//! may propose it any number of times. The table has one row for each node: the id of its current
//! process, and the replies that this process may still wait for. A receiver that skips the entry
//! by installing a snapshot proposes the write again, and gets the cached reply.
//!
//! Invariant: an id that has been replaced is never registered again, so its late writes have no
//! effect. This holds because a probe names the id that it replaces, and a process cannot know the
//! id of its successor.
//!
//! The table is outside of the store's quota, so that a full store still deduplicates deletions.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::{Malformed, NodeId, WireReader, WireWriter};

use super::cached_reply::{Admission, CachedReply, Sums};
use super::mix;
use crate::command::{Body, Outcome, Probe, Reply, WriteNumber};
use crate::{ReceiverId, Refusal, Sequence};

// These limits decide the results of log entries, so they must never change.
/// How many replies are cached for one receiver.
const WINDOW: u64 = 1 << 16;
/// The maximum size of a reply that is cached in full.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// The limit on the total size of one receiver's replies that are cached in full.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// A receiver's size in a snapshot, excluding its replies.
const RECEIVER_BYTES: usize = 28;
/// After a burst of writes, a window does not shrink its capacity below a small multiple of this.
const SPARE_SLOTS: usize = 1024;

/// The registered receivers.
#[derive(Debug, Default)]
pub(crate) struct Receivers {
    by_id: BTreeMap<ReceiverId, Receiver>,
}

#[derive(Debug, Default)]
struct Receiver {
    node: NodeId,
    /// The start of the window. Earlier writes are never applied.
    first: Sequence,
    /// The replies to the writes from `first` on. A write that has not been applied has none.
    replies: VecDeque<Option<CachedReply>>,
    sums: Sums,
}

impl Receivers {
    /// The id that is registered for a node.
    pub(crate) fn id_of(&self, node: NodeId) -> Option<ReceiverId> {
        self.by_id.iter().find(|(_, receiver)| receiver.node == node).map(|(id, _)| *id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Registers the sender of a probe, if the probe names the id that is registered for its node.
    pub(super) fn register(&mut self, probe: &Probe) {
        let registered = self.id_of(probe.node);
        if registered == probe.replaces && registered != Some(probe.receiver) {
            self.by_id.retain(|_, receiver| receiver.node != probe.node);
            self.by_id.insert(probe.receiver, Receiver { node: probe.node, ..Receiver::default() });
        }
    }

    /// Checks whether a committed write is a duplicate.
    pub(super) fn admit(&mut self, number: &WriteNumber, body: &Body) -> Admission {
        let Some(receiver) = self.by_id.get_mut(&number.receiver) else {
            return Admission::Refused(Refusal::ClientUnknown);
        };
        let oldest_in_window = Sequence(number.sequence.0.saturating_sub(WINDOW - 1));
        receiver.forget_before(number.unanswered.max(oldest_in_window));
        let Some(slot) = receiver.slot(number.sequence) else {
            return Admission::Refused(Refusal::Timeout);
        };
        match receiver.replies.get(slot) {
            Some(Some(kept)) => Admission::Done(without_summary(kept.outcome(body))),
            _ => Admission::New,
        }
    }

    /// Records the outcome of a write that was admitted as new.
    pub(super) fn keep(&mut self, number: &WriteNumber, outcome: &Outcome) {
        let Some(receiver) = self.by_id.get_mut(&number.receiver) else { return };
        let Some(slot) = receiver.slot(number.sequence) else { return };
        let room = KEPT_BYTES_MAX.saturating_sub(receiver.sums.whole_bytes);
        let kept = CachedReply::new(outcome, REPLY_BYTES_MAX.min(room));
        receiver.sums.add(number.sequence, &kept);
        if receiver.replies.len() <= slot {
            receiver.replies.resize_with(slot + 1, || None);
        }
        receiver.replies[slot] = Some(kept);
    }

    /// The digest, which is 0 for an empty table.
    pub(super) fn digest(&self) -> u64 {
        let digests = self.by_id.iter().map(|(id, receiver)| {
            mix(id.0 ^ mix(receiver.node.0 ^ mix(receiver.first.0 ^ mix(receiver.sums.digest))))
        });
        digests.fold(0, u64::wrapping_add)
    }

    pub(super) fn encode(&self, out: &mut WireWriter) {
        out.u32(self.by_id.len() as u32);
        for (id, receiver) in &self.by_id {
            out.u64(id.0);
            out.u64(receiver.node.0);
            out.u64(receiver.first.0);
            out.u32(receiver.replies.len() as u32);
            for slot in &receiver.replies {
                out.bool(slot.is_some());
                slot.iter().for_each(|kept| kept.encode(out));
            }
        }
    }

    pub(super) fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut receivers = Self::default();
        for _ in 0..input.count(RECEIVER_BYTES)? {
            let id = ReceiverId(input.u64()?);
            let node = NodeId(input.u64()?);
            let first = Sequence(input.u64()?);
            let mut receiver = Receiver { node, first, ..Receiver::default() };
            for slot in 0..input.count(1)? as u64 {
                let kept = input.bool()?.then(|| CachedReply::decode(input)).transpose()?;
                if let Some(kept) = &kept {
                    receiver.sums.add(Sequence(first.0.wrapping_add(slot)), kept);
                }
                receiver.replies.push_back(kept);
            }
            receivers.by_id.insert(id, receiver);
        }
        Ok(receivers)
    }
}

impl Receiver {
    /// A write's position in `replies`, or `None` if it precedes the window.
    fn slot(&self, sequence: Sequence) -> Option<usize> {
        sequence.0.checked_sub(self.first.0).map(|slot| slot as usize)
    }

    fn forget_before(&mut self, sequence: Sequence) {
        while self.first < sequence
            && let Some(slot) = self.replies.pop_front()
        {
            if let Some(kept) = slot {
                self.sums.remove(self.first, &kept);
            }
            self.first.0 += 1;
        }
        self.first = self.first.max(sequence);
        if self.replies.capacity() > 4 * self.replies.len().max(SPARE_SLOTS) {
            self.replies.shrink_to(2 * self.replies.len().max(SPARE_SLOTS));
        }
    }
}

/// Replaces the summary of a large reply with an error, because a stock client would mistake the summary
/// for a complete reply without keys.
fn without_summary(outcome: Outcome) -> Outcome {
    match outcome.result {
        Ok(Reply::DoneBefore(_)) => Outcome { result: Err(Refusal::ReplyLost), ..outcome },
        _ => outcome,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;
    use crate::messages::etcdserverpb as pb;
    use crate::messages::mvccpb::KeyValue;

    /// One write that is never answered must not make the table grow.
    #[test]
    fn a_receivers_replies_are_bounded() {
        let mut receivers = Receivers::default();
        let receiver = ReceiverId(7);
        receivers.register(&Probe { node: NodeId(1), receiver, replaces: None });
        let number = |sequence| WriteNumber {
            receiver,
            sequence: Sequence(sequence),
            unanswered: Sequence(0),
        };
        let body = Body::Put(pb::PutRequest::default());
        let prev_kv = Some(KeyValue { value: vec![0; 100].into(), ..KeyValue::default() });
        let result = Ok(Reply::Put(pb::PutResponse { prev_kv, header: None }));
        let outcome = Outcome { revision: Revision(2), result };
        for sequence in 1..WINDOW + 100 {
            assert!(matches!(receivers.admit(&number(sequence), &body), Admission::New));
            receivers.keep(&number(sequence), &outcome);
        }
        let row = &receivers.by_id[&receiver];
        assert_eq!(row.replies.len() as u64, WINDOW);
        assert!(row.sums.whole_bytes <= KEPT_BYTES_MAX);
        for (sequence, is_cached) in [(0, false), (99, false), (100, true)] {
            match receivers.admit(&number(sequence), &body) {
                Admission::Done(_) => assert!(is_cached, "{sequence}"),
                Admission::Refused(_) => assert!(!is_cached, "{sequence}"),
                Admission::New => panic!("{sequence} would be applied"),
            }
        }
    }
}
