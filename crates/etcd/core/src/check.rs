//! Validates requests before they are proposed (KV-9). The checks run in the same order as in etcd, because clients see
//! only the first error.

use std::collections::{BTreeMap, BTreeSet};

use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::alarm_request::AlarmAction;
use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::messages::etcdserverpb::request_op::Request;
use crate::{KeyRange, RangeEnd, Refusal};

/// The maximum number of operations or comparisons in a transaction.
pub const TXN_OPS_MAX: usize = 128;

type Checked = Result<(), Refusal>;

/// Checks that a range request has a key and valid sort options.
pub fn range(request: &pb::RangeRequest) -> Checked {
    if request.key.is_empty() {
        return Err(Refusal::EmptyKey);
    }
    let known = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    if known { Ok(()) } else { Err(Refusal::InvalidSortOption) }
}

/// Checks that a put has a key. A put that sets `ignore_value` must not supply a value, and one
/// that sets `ignore_lease` must not supply a lease.
pub fn put(request: &pb::PutRequest) -> Checked {
    if request.key.is_empty() {
        Err(Refusal::EmptyKey)
    } else if request.ignore_value && !request.value.is_empty() {
        Err(Refusal::ValueProvided)
    } else if request.ignore_lease && request.lease != 0 {
        Err(Refusal::LeaseProvided)
    } else {
        Ok(())
    }
}

/// Checks that a delete has a key.
pub fn delete_range(request: &pb::DeleteRangeRequest) -> Checked {
    if request.key.is_empty() { Err(Refusal::EmptyKey) } else { Ok(()) }
}

/// Checks that a permission covers a key or a non-empty range.
pub fn grant(request: &pb::AuthRoleGrantPermissionRequest) -> Checked {
    let Some(permission) = &request.perm else { return Err(Refusal::PermissionNotGiven) };
    let range = KeyRange::of(&permission.key, &permission.range_end);
    let is_empty = matches!(range.end, RangeEnd::Before(end) if end <= range.start);
    if range.start.is_empty() || is_empty { Err(Refusal::InvalidAuthManagement) } else { Ok(()) }
}

/// Whether a request can raise or clear an alarm. As in etcd, a request to activate the `NONE`
/// alarm is treated as a read.
pub fn changes_alarms(request: &pb::AlarmRequest) -> bool {
    match request.action() {
        AlarmAction::Get => false,
        AlarmAction::Activate => request.alarm() != pb::AlarmType::None,
        AlarmAction::Deactivate => true,
    }
}

/// Validates a transaction's size and operations, and checks that no key is written twice.
pub fn txn(request: &pb::TxnRequest) -> Checked {
    txn_shape(request, TXN_OPS_MAX)?;
    written(&request.success)?;
    written(&request.failure)?;
    Ok(())
}

fn txn_shape(request: &pb::TxnRequest, ops_max: usize) -> Checked {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    if ops > ops_max {
        return Err(Refusal::TooManyOps);
    }
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Refusal::EmptyKey);
    }
    // A nested transaction may use only the part of the operation limit that its parent leaves
    // unused.
    request.success.iter().chain(&request.failure).try_for_each(|op| self::op(op, ops_max - ops))
}

fn op(op: &pb::RequestOp, ops_max: usize) -> Checked {
    match &op.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete_range(request),
        Some(Request::RequestTxn(request)) => txn_shape(request, ops_max),
        None => Err(Refusal::KeyNotFound),
    }
}

/// The write set of a list of operations.
#[derive(Default)]
struct Written<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

impl<'a> Written<'a> {
    fn put(&mut self, key: &'a [u8]) -> Checked {
        let deleted = self.deletes.contains(key);
        if self.puts.insert(key) && !deleted { Ok(()) } else { Err(Refusal::DuplicateKey) }
    }
}

/// The deleted keys and ranges, indexed for lookup. Nested transactions can hold a hundred thousand
/// puts and as many deletes, so comparing every put with every delete would be too slow.
#[derive(Default)]
struct Deletes<'a> {
    keys: BTreeSet<&'a [u8]>,
    /// Maps each range's start to its end. Overlapping and adjacent ranges are merged.
    ranges: BTreeMap<&'a [u8], RangeEnd<'a>>,
}

impl<'a> Deletes<'a> {
    fn contains(&self, key: &'a [u8]) -> bool {
        let before = self.ranges.range::<&[u8], _>(..=key).next_back();
        let in_range =
            before.is_some_and(|(start, end)| KeyRange { start, end: *end }.contains(key));
        in_range || self.keys.contains(key)
    }

    fn add(&mut self, range: KeyRange<'a>) {
        let KeyRange { mut start, mut end } = range;
        match end {
            RangeEnd::Single => drop(self.keys.insert(start)),
            RangeEnd::Before(end) if end <= start => {}
            _ => {
                let before = self.ranges.range::<&[u8], _>(..start).next_back();
                if let Some((first, _)) = before.filter(|(_, end)| reaches(**end, start)) {
                    start = *first;
                }
                while let Some((met, its_end)) = self.first_touching(start, end) {
                    self.ranges.remove(met);
                    end = end.max(its_end);
                }
                self.ranges.insert(start, end);
            }
        }
    }

    /// Returns the first stored range that starts inside the given range or exactly at its end.
    fn first_touching(
        &self,
        start: &'a [u8],
        end: RangeEnd<'a>,
    ) -> Option<(&'a [u8], RangeEnd<'a>)> {
        let (next, its_end) = self.ranges.range::<&[u8], _>(start..).next()?;
        reaches(end, next).then_some((*next, *its_end))
    }

    fn add_all(&mut self, others: Self) {
        self.keys.extend(others.keys);
        others.ranges.into_iter().for_each(|(start, end)| self.add(KeyRange { start, end }));
    }
}

/// Whether a range that ends at `end` contains `key` or ends exactly at `key`. The key must not be
/// less than the start of the range.
fn reaches(end: RangeEnd<'_>, key: &[u8]) -> bool {
    match end {
        RangeEnd::Single => false,
        RangeEnd::Before(end) => end >= key,
        RangeEnd::Unbounded => true,
    }
}

/// Computes the write set, including nested transactions. Fails if a key is put twice, or both put
/// and deleted. The two branches of a nested transaction may put the same key, since only one of
/// them is executed.
fn written(ops: &[pb::RequestOp]) -> Result<Written<'_>, Refusal> {
    let mut all = Written::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(request)) = &op.request {
            all.deletes.add(KeyRange::of(&request.key, &request.range_end));
        }
    }
    for op in ops {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            let success = written(&nested.success)?;
            let failure = written(&nested.failure)?;
            let either: BTreeSet<&[u8]> = success.puts.union(&failure.puts).copied().collect();
            either.into_iter().try_for_each(|key| all.put(key))?;
            all.deletes.add_all(success.deletes);
            all.deletes.add_all(failure.deletes);
        }
    }
    for op in ops {
        if let Some(Request::RequestPut(request)) = &op.request {
            all.put(&request.key)?;
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-9: merging ranges does not change which keys they cover.
    #[test]
    fn merged_delete_ranges_contain_exactly_the_keys_of_their_parts() {
        let all =
            [("d", "f"), ("a", "b"), ("f", "g"), ("k", ""), ("c", "e"), ("z", "y"), ("x", "\0")];
        let ranges = all.map(|(key, end)| KeyRange::of(key.as_bytes(), end.as_bytes()));
        let keys: Vec<[u8; 1]> = (b'a'..=b'z').map(|key| [key]).collect();
        let mut deletes = Deletes::default();
        for (at, range) in ranges.iter().enumerate() {
            deletes.add(*range);
            for key in &keys {
                let held = ranges[..=at].iter().any(|range| range.contains(key));
                assert_eq!(deletes.contains(key), held, "{at} {key:?}");
            }
        }
        assert_eq!(deletes.ranges.len(), 3, "{:?}", deletes.ranges);
    }

    /// Builds nested transactions with forty operations per level. `make` generates the innermost operations.
    fn many(make: &mut dyn FnMut() -> Request, levels: usize) -> Request {
        if levels == 0 {
            return make();
        }
        let op = |request| pb::RequestOp { request: Some(request) };
        let success = (0..40).map(|_| op(many(make, levels - 1))).collect();
        Request::RequestTxn(pb::TxnRequest { success, ..Default::default() })
    }

    /// KV-9: even the largest transaction is validated quickly. Comparing its keys pairwise would stall the server.
    #[test]
    fn a_huge_txn_of_disjoint_puts_and_deletes_passes_the_check() {
        let mut number = 0_u32;
        let mut key = || {
            number += 1;
            bytes::Bytes::copy_from_slice(&number.to_be_bytes())
        };
        let mut delete = || {
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key: key(), ..Default::default() })
        };
        let deletes = many(&mut delete, 3);
        let mut put = || Request::RequestPut(pb::PutRequest { key: key(), ..Default::default() });
        let puts = many(&mut put, 3);
        let success = [deletes, puts].map(|request| pb::RequestOp { request: Some(request) });
        let txn = pb::TxnRequest { success: success.into(), ..Default::default() };
        assert_eq!(super::txn(&txn), Ok(()));
    }
}
