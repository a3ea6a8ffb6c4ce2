//! Transactions. Every write runs as a transaction.
//!
//! All comparisons are evaluated first, including those of nested transactions. The selected
//! operations are then validated before anything is written, so a rejected transaction has no
//! effect.

use std::ops::ControlFlow;
use std::slice::Iter;

use bytes::Bytes;
use quorate_contracts::Progress;

use super::index::Order;
use super::lease::Leases;
use super::mvcc::Mvcc;
use super::range::{range, readable_revision};
use super::version::{Position, Version};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::messages::etcdserverpb::request_op::Request;
use crate::messages::etcdserverpb::response_op::Response;
use crate::{KeyRange, LeaseId, Refusal, Revision};

/// Records whether the comparisons succeeded, first for a transaction and then for each transaction
/// nested in its chosen branch.
pub(crate) type Path = Vec<bool>;

/// A transaction that writes.
pub(super) struct Transaction<'a> {
    mvcc: &'a mut Mvcc,
    leases: &'a mut Leases,
    /// The revision assigned to the transaction's writes.
    revision: Revision,
    /// The number of writes so far.
    written: u32,
    /// The number of keys that may be deleted before the transaction pauses.
    deletions_left: usize,
}

impl<'a> Transaction<'a> {
    pub(super) fn begin(mvcc: &'a mut Mvcc, leases: &'a mut Leases) -> Self {
        Self::resume(mvcc, leases, 0)
    }

    /// Continues a transaction that has paused after a number of writes.
    pub(super) fn resume(mvcc: &'a mut Mvcc, leases: &'a mut Leases, written: u32) -> Self {
        let revision = mvcc.current.next();
        Self { mvcc, leases, revision, written, deletions_left: usize::MAX }
    }

    pub(super) fn pause_after(&mut self, deletions: usize) {
        self.deletions_left = deletions;
    }

    pub(super) fn written(&self) -> u32 {
        self.written
    }

    /// Advances the store's revision if the transaction wrote anything.
    pub(super) fn commit(self) {
        self.mvcc.current = self.seen();
    }

    /// The revision that is visible inside the transaction.
    fn seen(&self) -> Revision {
        if self.written > 0 { self.revision } else { self.mvcc.current }
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision: self.seen().0, ..Default::default() })
    }

    /// Chooses a transaction's branches unless `path` has them, and checks their operations.
    pub(super) fn prepare(&self, txn: &pb::TxnRequest, mut path: Path) -> Result<Path, Refusal> {
        if path.is_empty() {
            choose(self.mvcc, txn, &mut path);
        }
        self.check(txn, &mut path.iter())?;
        Ok(path)
    }

    /// Performs the operations whose responses `reply` lacks.
    pub(super) fn txn(
        &mut self,
        txn: &pb::TxnRequest,
        path: &Path,
        reply: &mut pb::TxnResponse,
    ) -> Progress {
        self.perform(txn, &mut path.iter(), reply)
    }

    pub(super) fn put(&mut self, put: &pb::PutRequest) -> Result<pb::PutResponse, Refusal> {
        self.check_put(put)?;
        Ok(self.perform_put(put))
    }

    /// Deletes the keys that remain in a range. The reply gets its header once it is complete.
    pub(super) fn delete_range(
        &mut self,
        request: &pb::DeleteRangeRequest,
        reply: &mut pb::DeleteRangeResponse,
    ) -> Progress {
        if reply.header.is_some() {
            return Progress::Done;
        }
        let keys = KeyRange::of(&request.key, &request.range_end);
        let mut found = Vec::new();
        let mut progress = Progress::Done;
        self.mvcc.walk(keys, None, Order::Ascending, |id| {
            if found.len() == self.deletions_left {
                progress = Progress::More;
                return ControlFlow::Break(());
            }
            found.push(id);
            ControlFlow::Continue(())
        });
        if request.prev_kv {
            reply.prev_kvs.extend(found.iter().map(|id| self.mvcc.key_value(*id)));
        }
        let keys = found.iter().map(|id| Bytes::copy_from_slice(self.mvcc.get(*id).key));
        keys.collect::<Vec<_>>().iter().for_each(|key| self.delete(key));
        self.deletions_left -= found.len();
        reply.deleted += found.len() as i64;
        if progress == Progress::Done {
            reply.header = self.header();
        }
        progress
    }

    /// Deletes an existing key.
    pub(super) fn delete(&mut self, key: &[u8]) {
        let lease = self.mvcc.newest(key).map_or(LeaseId::NONE, |id| self.mvcc.get(id).lease);
        self.leases.move_key(key, lease, LeaseId::NONE);
        let at = self.next_position();
        self.mvcc.delete(at, key);
    }

    fn next_position(&mut self) -> Position {
        self.written += 1;
        Position { revision: self.revision, sub: self.written - 1 }
    }

    fn check(&self, txn: &pb::TxnRequest, path: &mut Iter<'_, bool>) -> Result<(), Refusal> {
        let (_, branch) = branch(txn, path);
        for op in branch {
            match &op.request {
                Some(Request::RequestRange(range)) => {
                    self.mvcc.check_readable(readable_revision(range))?
                }
                Some(Request::RequestPut(put)) => self.check_put(put)?,
                Some(Request::RequestTxn(nested)) => self.check(nested, path)?,
                Some(Request::RequestDeleteRange(_)) | None => {}
            }
        }
        Ok(())
    }

    fn check_put(&self, put: &pb::PutRequest) -> Result<(), Refusal> {
        let lease = LeaseId(put.lease);
        if lease != LeaseId::NONE && self.leases.get(lease).is_none() {
            return Err(Refusal::LeaseNotFound);
        }
        if (put.ignore_value || put.ignore_lease) && self.mvcc.newest(&put.key).is_none() {
            return Err(Refusal::KeyNotFound);
        }
        Ok(())
    }

    fn perform(
        &mut self,
        txn: &pb::TxnRequest,
        path: &mut Iter<'_, bool>,
        reply: &mut pb::TxnResponse,
    ) -> Progress {
        let (succeeded, branch) = branch(txn, path);
        reply.succeeded = succeeded;
        reply.responses.reserve_exact(branch.len() - reply.responses.len());
        for (at, op) in branch.iter().enumerate() {
            if at == reply.responses.len() {
                reply.responses.push(pb::ResponseOp { response: self.begin_op(op) });
            }
            let progress = match (&op.request, &mut reply.responses[at].response) {
                (
                    Some(Request::RequestDeleteRange(request)),
                    Some(Response::ResponseDeleteRange(reply)),
                ) => self.delete_range(request, reply),
                (Some(Request::RequestTxn(nested)), Some(Response::ResponseTxn(reply))) => {
                    self.perform(nested, path, reply)
                }
                _ => Progress::Done,
            };
            if progress == Progress::More {
                return progress;
            }
        }
        reply.header = reply.header.or(self.header());
        Progress::Done
    }

    /// Performs a read or a put. Operations that can pause get an empty response.
    fn begin_op(&mut self, op: &pb::RequestOp) -> Option<Response> {
        Some(match op.request.as_ref()? {
            Request::RequestRange(request) => {
                Response::ResponseRange(range(self.mvcc, request, self.seen()))
            }
            Request::RequestPut(put) => Response::ResponsePut(self.perform_put(put)),
            Request::RequestDeleteRange(_) => Response::ResponseDeleteRange(Default::default()),
            Request::RequestTxn(_) => Response::ResponseTxn(Default::default()),
        })
    }

    fn perform_put(&mut self, put: &pb::PutRequest) -> pb::PutResponse {
        let uses_old = put.prev_kv || put.ignore_value || put.ignore_lease;
        let before = if uses_old { self.mvcc.newest(&put.key) } else { None };
        let prev_kv = if put.prev_kv { before.map(|id| self.mvcc.key_value(id)) } else { None };
        let old = before.map(|id| self.mvcc.get(id));
        let old_value =
            if put.ignore_value { old.map(|old| Bytes::copy_from_slice(old.value)) } else { None };
        let value = old_value.as_ref().unwrap_or(&put.value);
        let lease = match put.ignore_lease {
            true => old.map_or(LeaseId::NONE, |old| old.lease),
            false => LeaseId(put.lease),
        };
        let at = self.next_position();
        let old_lease = self.mvcc.put(at, &put.key, value, lease);
        self.leases.move_key(&put.key, old_lease, lease);
        pb::PutResponse { header: self.header(), prev_kv }
    }
}

/// Runs the chosen branches of a read-only transaction.
pub(super) fn read_chosen(
    mvcc: &Mvcc,
    txn: &pb::TxnRequest,
    path: &mut Iter<'_, bool>,
) -> Result<pb::TxnResponse, Refusal> {
    let (succeeded, branch) = branch(txn, path);
    let responses = branch.iter().map(|op| read_op(mvcc, op, path)).collect::<Result<_, _>>()?;
    let header = Some(pb::ResponseHeader { revision: mvcc.current.0, ..Default::default() });
    Ok(pb::TxnResponse { header, succeeded, responses })
}

fn read_op(
    mvcc: &Mvcc,
    op: &pb::RequestOp,
    path: &mut Iter<'_, bool>,
) -> Result<pb::ResponseOp, Refusal> {
    let response = match &op.request {
        Some(Request::RequestRange(request)) => {
            mvcc.check_readable(readable_revision(request))?;
            Some(Response::ResponseRange(range(mvcc, request, mvcc.current)))
        }
        Some(Request::RequestTxn(nested)) => {
            Some(Response::ResponseTxn(read_chosen(mvcc, nested, path)?))
        }
        _ => None,
    };
    Ok(pb::ResponseOp { response })
}

/// Whether both branches of a transaction are read-only.
pub(crate) fn is_read_only(txn: &pb::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
        _ => false,
    })
}

/// Whether all reads in a transaction are serializable, which means that they may return stale
/// data.
pub(crate) fn is_serializable(txn: &pb::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
        Some(Request::RequestRange(range)) => range.serializable,
        Some(Request::RequestTxn(nested)) => is_serializable(nested),
        _ => false,
    })
}

/// Chooses the branch of a transaction and of each transaction nested in that branch. All
/// comparisons see the state from before the transaction.
fn choose(mvcc: &Mvcc, txn: &pb::TxnRequest, path: &mut Path) {
    let succeeded = txn.compare.iter().all(|compare| holds(mvcc, compare));
    path.push(succeeded);
    for op in if succeeded { &txn.success } else { &txn.failure } {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            choose(mvcc, nested, path);
        }
    }
}

fn branch<'t>(txn: &'t pb::TxnRequest, path: &mut Iter<'_, bool>) -> (bool, &'t [pb::RequestOp]) {
    let succeeded = *path.next().expect("every comparison was decided");
    (succeeded, if succeeded { &txn.success } else { &txn.failure })
}

/// Whether a comparison is true for every key in its range. If a key does not exist, its numeric
/// fields are treated as zero and any comparison of its value fails.
pub(super) fn holds(mvcc: &Mvcc, compare: &pb::Compare) -> bool {
    let keys = KeyRange::of(&compare.key, &compare.range_end);
    let mut all = true;
    let mut any = false;
    mvcc.walk(keys, None, Order::Ascending, |id| {
        any = true;
        all = satisfies(compare, &mvcc.read(id).decode());
        if all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    if any { all } else { compare.target() != CompareTarget::Value && satisfies(compare, &MISSING) }
}

const MISSING: Version<'static> = Version {
    key: &[],
    value: &[],
    at: Position { revision: Revision(0), sub: 0 },
    created: Revision(0),
    version: 0,
    lease: LeaseId::NONE,
};

fn satisfies(compare: &pb::Compare, version: &Version<'_>) -> bool {
    let number = |found: i64| found.cmp(&wanted_number(compare));
    let ordering = match compare.target() {
        CompareTarget::Value => version.value.cmp(wanted_value(compare)),
        CompareTarget::Version => number(version.version as i64),
        CompareTarget::Create => number(version.created.0),
        CompareTarget::Mod => number(version.at.revision.0),
        CompareTarget::Lease => number(version.lease.0),
    };
    match compare.result() {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
    }
}

/// Returns the comparison's numeric operand, or 0 if the operand's type does not match the target.
fn wanted_number(compare: &pb::Compare) -> i64 {
    match (compare.target(), &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(n)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(n)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(n)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(n))) => *n,
        _ => 0,
    }
}

fn wanted_value(compare: &pb::Compare) -> &[u8] {
    match &compare.target_union {
        Some(TargetUnion::Value(value)) => value,
        _ => &[],
    }
}
