//! Spreads reads over rounds of the event loop, and keeps unsent replies within their memory budget.
//!
//! A read first waits for a round that has not used up its work budget. Its cost is then computed. If its
//! reply does not fit in the memory that the unsent replies leave free, it waits for memory. Both queues
//! are FIFO. Waiting is safe, because it only makes the read see a newer state. A read of a single key with
//! a small value skips both queues.

use std::collections::VecDeque;
use std::time::Duration;

use prost::Message;
use quorate_contracts::Time;

use super::call::{CallId, Request, Response};
use super::round::{ROUND_WORK, Round};
use super::{Server, Step};
use crate::command::{Body, Caller};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::request_op::Request as Op;
use crate::messages::etcdserverpb::response_op::Response as OpResponse;
use crate::messages::mvccpb::KeyValue;
use crate::store::{Cost, RESPONSE_BYTES, Store, key_value_bytes};
use crate::{LeaseId, Refusal, Revision};

/// A reply of at most this size never waits for memory.
pub(super) const SMALL_REPLY_BYTES: u64 = 2 << 10;
/// How often to check whether memory has become free.
pub(super) const POLL: Duration = Duration::from_millis(2);
/// The memory of a lease id or a short key in a list.
const LISTED_BYTES: u64 = 64;

/// A read whose barrier has passed.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) call: CallId,
    pub(super) caller: Option<Caller>,
    pub(super) request: Request,
}

/// The queues of reads that are waiting for a later round or for memory.
#[derive(Debug, Default)]
pub(super) struct Reads {
    round: Round,
    for_time: VecDeque<Read>,
    /// The reads that are waiting for memory, each with the number of bytes that it needs.
    for_memory: VecDeque<(u64, Read)>,
    /// When `for_memory` last became non-empty or released a read. Its timeout counts from then.
    moved_at: Time,
    poll_at: Time,
}

impl Reads {
    pub(super) fn deadline(&self) -> Option<Time> {
        if self.for_time.is_empty() {
            (!self.for_memory.is_empty()).then_some(self.poll_at)
        } else {
            Some(self.round.resume_at())
        }
    }
}

impl Server {
    /// Answers a read, now or after it has waited.
    pub(super) fn schedule_read(&mut self, read: Read, step: &mut Step<'_>) {
        let Reads { round, for_time, for_memory, .. } = &self.reads;
        let is_one_key = matches!(&read.request, Request::Range(it) if it.range_end.is_empty());
        if is_one_key && for_memory.is_empty() && self.replies.room() > self.replies.limit() / 2 {
            self.serve_read(read, &[], step);
        } else if !is_one_key && (round.must_wait(step.now) || !for_time.is_empty()) {
            self.reads.for_time.push_back(read);
        } else {
            self.admit_read(read, false, step);
        }
    }

    fn admit_read(&mut self, read: Read, is_first_in_line: bool, step: &mut Step<'_>) {
        let mut cost = Cost::new(step.store, &self.config.limits);
        let checked = add_read(&mut cost, &read, step.store);
        let Cost { work, reply_bytes: bytes, path, .. } = cost;
        self.reads.round.add(step.now, work);
        if let Err(refusal) = checked {
            return step.answer(read.call, Err(refusal));
        }
        let is_next = is_first_in_line || self.reads.for_memory.is_empty();
        if bytes <= SMALL_REPLY_BYTES || (is_next && self.has_room_for(bytes)) {
            return self.serve_read(read, &path, step);
        }
        if self.reads.for_memory.is_empty() {
            self.reads.moved_at = step.now;
            self.reads.poll_at = step.now + POLL;
        }
        if is_first_in_line {
            self.reads.for_memory.push_front((bytes, read));
        } else {
            self.reads.for_memory.push_back((bytes, read));
        }
    }

    /// Whether there is memory for a reply. Any reply is admitted while at most an eighth of the budget is
    /// in use. Small replies always hold some memory, so a reply that needs the whole budget could
    /// otherwise starve.
    fn has_room_for(&self, bytes: u64) -> bool {
        bytes <= self.replies.room() || self.replies.used() <= self.replies.limit() / 8
    }

    /// Serves queued reads while there is time and memory. If the queue for memory has not advanced for a
    /// whole call timeout, all reads in it are refused.
    pub(super) fn resume_reads(&mut self, step: &mut Step<'_>) {
        self.reads.poll_at = step.now + POLL;
        while !self.reads.round.must_wait(step.now)
            && self.reads.for_memory.front().is_some_and(|(bytes, _)| self.has_room_for(*bytes))
            && let Some((_, read)) = self.reads.for_memory.pop_front()
        {
            self.reads.moved_at = step.now;
            self.admit_read(read, true, step);
        }
        if self.request_deadline(self.reads.moved_at) <= step.now {
            for (_, read) in std::mem::take(&mut self.reads.for_memory) {
                step.answer(read.call, Err(Refusal::RepliesFull));
            }
        }
        while !self.reads.round.must_wait(step.now)
            && let Some(read) = self.reads.for_time.pop_front()
        {
            self.admit_read(read, false, step);
        }
    }
}

fn add_read<'a>(cost: &mut Cost<'a>, read: &'a Read, store: &Store) -> Result<(), Refusal> {
    let caller = read.caller.as_ref();
    match &read.request {
        Request::Range(range) => store.may_range(caller, range).and_then(|()| cost.range(range)),
        Request::RangePiece { range, bytes_max, is_first } => {
            store.may_range(caller, range)?;
            cost.piece(range, *bytes_max, *is_first)
        }
        Request::RangeBytes(_, keys_max) => cost.add_work((*keys_max).min(ROUND_WORK)),
        Request::Txn(txn) => {
            cost.txn_permissions(caller, txn)?;
            store.may_txn(caller, txn)?;
            cost.txn(txn)
        }
        Request::Hash(_) => cost.hash(store.revision()),
        Request::HashKv(request) => {
            store.auth().check_admin(caller)?;
            let revision = Some(Revision(request.revision)).filter(|revision| revision.0 > 0);
            cost.hash(revision.unwrap_or(store.revision()))
        }
        Request::LeaseLeases(_) => add_list(cost, store.leases().len()),
        Request::LeaseTimeToLive(request) => {
            add_list(cost, store.lease_keys(LeaseId(request.id)).len())
        }
        Request::UserGet(_) | Request::UserList(_) | Request::RoleGet(_) | Request::RoleList(_) => {
            add_list(cost, (store.auth().encoded_bytes() / 16) as usize)
        }
        _ => Ok(()),
    }
}

/// Sets the cost of a listing that cannot be paginated. Such a listing is never refused as too large,
/// because a client needs it in order to delete the listed items.
fn add_list(cost: &mut Cost<'_>, items: usize) -> Result<(), Refusal> {
    cost.work = items as u64;
    cost.reply_bytes = items as u64 * LISTED_BYTES;
    Ok(())
}

/// Whether a write returns a range of keys.
pub(super) fn returns_many_keys(body: &Body) -> bool {
    fn of_delete(delete: &pb::DeleteRangeRequest) -> bool {
        delete.prev_kv && !delete.range_end.is_empty()
    }
    fn of_txn(txn: &pb::TxnRequest) -> bool {
        txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
            Some(Op::RequestRange(it)) => {
                !it.range_end.is_empty() && !it.count_only && it.limit != 1
            }
            Some(Op::RequestDeleteRange(delete)) => of_delete(delete),
            Some(Op::RequestTxn(nested)) => of_txn(nested),
            _ => false,
        })
    }
    match body {
        Body::DeleteRange(delete) => of_delete(delete),
        Body::Txn(txn) => of_txn(txn),
        _ => false,
    }
}

impl Response {
    /// Estimates the memory of a reply and its encoding.
    pub(super) fn memory_bytes(&self) -> u64 {
        let of_list = |encoded: usize| 4 * encoded as u64;
        match self {
            Self::Range(it) | Self::RangePiece(it, _) => of_keys(&it.kvs),
            Self::Put(it) => of_keys(it.prev_kv.as_slice()),
            Self::DeleteRange(it) => of_keys(&it.prev_kvs),
            Self::Txn(it) => of_txn(it),
            Self::LeaseTimeToLive(it) => of_list(it.encoded_len()),
            Self::LeaseLeases(it) => of_list(it.encoded_len()),
            Self::UserGet(it) => of_list(it.encoded_len()),
            Self::UserList(it) => of_list(it.encoded_len()),
            Self::RoleGet(it) => of_list(it.encoded_len()),
            Self::RoleList(it) => of_list(it.encoded_len()),
            _ => 0,
        }
    }
}

fn of_keys(kvs: &[KeyValue]) -> u64 {
    kvs.iter().map(|kv| key_value_bytes(kv.key.len() + kv.value.len())).sum()
}

fn of_txn(txn: &pb::TxnResponse) -> u64 {
    let of_op = |op: &pb::ResponseOp| match &op.response {
        Some(OpResponse::ResponseRange(it)) => of_keys(&it.kvs),
        Some(OpResponse::ResponsePut(it)) => of_keys(it.prev_kv.as_slice()),
        Some(OpResponse::ResponseDeleteRange(it)) => of_keys(&it.prev_kvs),
        Some(OpResponse::ResponseTxn(nested)) => of_txn(nested),
        None => 0,
    };
    txn.responses.iter().map(|op| RESPONSE_BYTES + of_op(op)).sum()
}
