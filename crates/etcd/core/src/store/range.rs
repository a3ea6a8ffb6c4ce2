//! Range reads at one revision, with filters, sorting and limits.
//!
//! If a request has a limit but needs no filtering or sorting, the scan stops early and the count
//! is taken from the index. Filtering, or sorting by anything other than the key, requires a full
//! scan, because the API applies the limit last. The reported count is not affected by filters or
//! the limit.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::index::Order;
use super::mvcc::Mvcc;
use super::version::Version;
use super::versions::VersionId;
use crate::messages::etcdserverpb::RangeRequest;
use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::messages::etcdserverpb::{RangeResponse, ResponseHeader};
use crate::messages::mvccpb::KeyValue;
use crate::packed::{message_bytes, number_bytes, text_bytes};
use crate::{KeyRange, RangeEnd, Revision};

/// The limit on the number of bytes that one step of a long range scan reads from the archive.
const READ_COST_MAX: usize = 2 << 20;
/// The limit on the keys that one such step visits, including those that it skips.
const VISITS_MAX: usize = 64 << 10;
/// The limit on the keys in one piece. Small keys take many times their size in memory.
const PIECE_KEYS_MAX: usize = 16 << 10;

/// Reads a range. The response header always reports the revision `seen`, even if the request reads
/// an older revision.
pub(crate) fn range(mvcc: &Mvcc, request: &RangeRequest, seen: Revision) -> RangeResponse {
    let keys = KeyRange::of(&request.key, &request.range_end);
    let revision = readable_revision(request);
    let header = Some(ResponseHeader { revision: seen.0, ..Default::default() });
    if keys.end == RangeEnd::Single {
        return RangeResponse { header, ..one(mvcc, request, keys) };
    }
    let count = mvcc.count(keys, revision) as i64;
    if request.count_only {
        return RangeResponse { header, count, ..Default::default() };
    }
    let limit =
        usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let mut found = if needs_all(request) {
        let mut found = collect(mvcc, request, keys, usize::MAX);
        sort(mvcc, request, &mut found);
        found
    } else {
        collect(mvcc, request, keys, limit.saturating_add(1))
    };
    let more = found.len() > limit;
    found.truncate(limit);
    let kvs = found.into_iter().map(|id| key_value(mvcc, id, request.keys_only)).collect();
    RangeResponse { header, kvs, more, count }
}

/// The fast path for a single key, which needs only one lookup.
fn one(mvcc: &Mvcc, request: &RangeRequest, key: KeyRange<'_>) -> RangeResponse {
    let mut found = None;
    mvcc.walk(key, readable_revision(request), Order::Ascending, |id| {
        found = Some(id);
        ControlFlow::Break(())
    });
    let wanted = |id: &VersionId| !request.count_only && passes(mvcc, request, *id);
    let key_value = |id| mvcc.key_value_of(request.key.clone(), id, request.keys_only);
    let kvs = found.filter(wanted).map(key_value);
    let count = i64::from(found.is_some());
    RangeResponse { count, kvs: kvs.into_iter().collect(), ..Default::default() }
}

/// Whether a range can be read in consecutive pieces.
pub fn is_in_order(request: &RangeRequest) -> bool {
    !needs_all(request) && !request.count_only
}

/// Builds a request for the remainder of a range, starting at `next`.
pub fn rest_of(range: RangeRequest, next: &Bytes) -> RangeRequest {
    match order(&range) {
        Order::Ascending => RangeRequest { key: next.clone(), ..range },
        // The end is exclusive, so append a zero byte to get the key's immediate successor.
        Order::Descending => RangeRequest { range_end: [&next[..], &[0]].concat().into(), ..range },
    }
}

/// A piece of a range in key order.
pub(crate) struct Piece {
    /// The response for this piece. The first piece includes the key count of the whole range.
    pub(crate) response: RangeResponse,
    /// The key at which the next piece begins, if there is one.
    pub(crate) next: Option<Bytes>,
}

/// Reads a range until the result reaches `bytes_max` bytes. The result may be slightly larger than
/// this limit.
pub(crate) fn piece(
    mvcc: &Mvcc,
    request: &RangeRequest,
    seen: Revision,
    bytes_max: usize,
    is_first: bool,
) -> Piece {
    let keys = KeyRange::of(&request.key, &request.range_end);
    let revision = readable_revision(request);
    // Count the keys only for the first piece, because counting at an older revision may require a
    // full scan.
    let count = if is_first { mvcc.count(keys, revision) as i64 } else { 0 };
    let limit = if request.limit > 0 { request.limit } else { i64::MAX };
    let plan = plan_piece(mvcc, request, bytes_max);
    let kvs = plan.found.iter().map(|id| key_value(mvcc, *id, request.keys_only)).collect();
    let next = plan.next.map(|id| Bytes::copy_from_slice(mvcc.versions.key(id)));
    let header = Some(ResponseHeader { revision: seen.0, ..Default::default() });
    Piece { response: RangeResponse { header, kvs, more: count > limit, count }, next }
}

/// The versions in a piece, before any of them is read.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) found: Vec<VersionId>,
    /// The approximate size of their encoding.
    pub(super) bytes: usize,
    pub(super) read_cost: usize,
    pub(super) visited: usize,
    next: Option<VersionId>,
}

pub(super) fn plan_piece(mvcc: &Mvcc, request: &RangeRequest, bytes_max: usize) -> Plan {
    let keys = KeyRange::of(&request.key, &request.range_end);
    let versions = &mvcc.versions;
    let limit = if request.limit > 0 { request.limit } else { i64::MAX };
    let mut plan = Plan::default();
    mvcc.scan(keys, readable_revision(request), order(request), |newest, id| {
        if plan.found.len() as i64 >= limit {
            return ControlFlow::Break(());
        }
        let is_full = plan.bytes >= bytes_max || plan.found.len() >= PIECE_KEYS_MAX;
        if (is_full && id.is_some())
            || plan.read_cost >= READ_COST_MAX
            || plan.visited >= VISITS_MAX
        {
            plan.next = Some(newest);
            return ControlFlow::Break(());
        }
        plan.visited += 1;
        if let Some(id) = id {
            plan.read_cost += versions.read_cost(id);
            plan.bytes +=
                if request.keys_only { versions.key_bytes(id) } else { versions.size(id) };
            plan.found.push(id);
        }
        ControlFlow::Continue(())
    });
    plan
}

/// Byte and key counts for one chunk of a range scan.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Measured {
    /// The encoded size of the measured keys and values.
    pub(crate) bytes: u64,
    /// The number of keys.
    pub(crate) keys: u64,
    /// The first key that has not been measured, if any.
    pub(crate) next: Option<Bytes>,
}

/// Measures up to `keys_max` keys of a range.
pub(crate) fn measure(mvcc: &Mvcc, request: &RangeRequest, keys_max: u64) -> Measured {
    let range = KeyRange::of(&request.key, &request.range_end);
    let limit = u64::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(u64::MAX);
    let mut cost = 0;
    let mut visited = 0;
    let mut measured = Measured { bytes: 0, keys: 0, next: None };
    mvcc.scan(range, readable_revision(request), order(request), |newest, id| {
        if measured.keys >= limit {
            return ControlFlow::Break(());
        }
        if measured.keys >= keys_max || cost >= READ_COST_MAX || visited >= VISITS_MAX {
            measured.next = Some(Bytes::copy_from_slice(mvcc.versions.key(newest)));
            return ControlFlow::Break(());
        }
        visited += 1;
        let Some(id) = id else { return ControlFlow::Continue(()) };
        measured.bytes += entry_bytes(&mvcc.read(id).decode(), request.keys_only) as u64;
        measured.keys += 1;
        cost += mvcc.versions.read_cost(id);
        ControlFlow::Continue(())
    });
    measured
}

/// The encoded size of one entry in `RangeResponse.kvs`, including its tag and length.
fn entry_bytes(version: &Version<'_>, keys_only: bool) -> usize {
    let value = if keys_only { &[][..] } else { version.value };
    let revisions = [version.created.0 as u64, version.at.revision.0 as u64];
    let numbers = [version.version, version.lease.0 as u64];
    let numbers: usize = revisions.into_iter().chain(numbers).map(number_bytes).sum();
    message_bytes(text_bytes(version.key) + numbers + text_bytes(value))
}

/// The revision that a request asks for. `None` means the latest revision.
pub(crate) fn readable_revision(request: &RangeRequest) -> Option<Revision> {
    Some(Revision(request.revision)).filter(|revision| revision.0 > 0)
}

fn key_value(mvcc: &Mvcc, id: VersionId, keys_only: bool) -> KeyValue {
    mvcc.key_value_of(Bytes::copy_from_slice(mvcc.versions.key(id)), id, keys_only)
}

/// The scan direction for a request.
pub(super) fn order(request: &RangeRequest) -> Order {
    match (request.sort_target(), request.sort_order()) {
        (SortTarget::Key, SortOrder::Descend) => Order::Descending,
        _ => Order::Ascending,
    }
}

pub(super) fn needs_all(request: &RangeRequest) -> bool {
    request.sort_target() != SortTarget::Key || has_filters(request)
}

/// Whether a range request filters keys by their revisions.
pub fn has_filters(request: &RangeRequest) -> bool {
    [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ]
    .iter()
    .any(|bound| *bound != 0)
}

fn collect(mvcc: &Mvcc, request: &RangeRequest, keys: KeyRange<'_>, max: usize) -> Vec<VersionId> {
    let mut found = Vec::new();
    mvcc.walk(keys, readable_revision(request), order(request), |id| {
        if passes(mvcc, request, id) {
            found.push(id);
        }
        if found.len() < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    found
}

pub(super) fn passes(mvcc: &Mvcc, request: &RangeRequest, id: VersionId) -> bool {
    if !has_filters(request) {
        return true;
    }
    let encoded = mvcc.read(id);
    let version = encoded.decode();
    let within =
        |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    within(version.at.revision.0, request.min_mod_revision, request.max_mod_revision)
        && within(version.created.0, request.min_create_revision, request.max_create_revision)
}

fn sort(mvcc: &Mvcc, request: &RangeRequest, found: &mut [VersionId]) {
    if request.sort_target() == SortTarget::Key {
        return;
    }
    let key = |id: &VersionId| sort_key(request.sort_target(), &mvcc.read(*id).decode());
    match request.sort_order() {
        SortOrder::Descend => found.sort_by_cached_key(|id| Reverse(key(id))),
        // The default order is ascending.
        _ => found.sort_by_cached_key(key),
    }
}

fn sort_key(target: SortTarget, version: &Version<'_>) -> (i64, Box<[u8]>) {
    match target {
        SortTarget::Key => (0, version.key.into()),
        SortTarget::Version => (version.version as i64, Box::default()),
        SortTarget::Create => (version.created.0, Box::default()),
        SortTarget::Mod => (version.at.revision.0, Box::default()),
        SortTarget::Value => (0, version.value.into()),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_contracts::{LogIndex, StateMachine, WireWriter};

    use super::*;
    use crate::command::{Body, Command};
    use crate::messages::etcdserverpb::PutRequest;
    use crate::store::Store;

    fn store(keys: u64) -> Store {
        let mut store = Store::default();
        for at in 1..=2 * keys {
            let key = format!("k{:04}", at % keys).into();
            let value = vec![b'v'; (at % 300) as usize].into();
            let put = Body::Put(PutRequest { key, value, ..Default::default() });
            let mut command = WireWriter::default();
            Command::of_server(put).encode(&mut command);
            store.apply(LogIndex(at), &command.finish(), &mut Vec::new());
        }
        store
    }

    /// Reads a whole range in pieces and checks that their sizes match the measured size.
    fn in_pieces(store: &Store, request: &RangeRequest, bytes_max: usize) -> Vec<KeyValue> {
        let mut rest = request.clone();
        let mut kvs = Vec::new();
        loop {
            let is_first = kvs.is_empty();
            let Piece { response, next } = store.piece(&rest, bytes_max, is_first).unwrap();
            if is_first {
                assert_eq!(response.count, store.range(request).unwrap().count);
            }
            kvs.extend(response.kvs);
            let Some(next) = next else { return kvs };
            rest = rest_of(rest, &next);
            if request.limit > 0 {
                rest.limit = request.limit - kvs.len() as i64;
            }
        }
    }

    /// KV-1, KV-7: reading in pieces gives the same result as a single read, and the size of the
    /// result matches the measured size. The test covers old revisions, limits, keys-only reads and
    /// descending order.
    #[test]
    fn a_range_read_in_chunks_equals_a_single_read() {
        let store = store(200);
        let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let descending = RangeRequest { sort_order: SortOrder::Descend.into(), ..all.clone() };
        let requests = [
            all.clone(),
            RangeRequest { keys_only: true, ..all.clone() },
            RangeRequest { revision: 250, ..all.clone() },
            RangeRequest { limit: 77, ..all.clone() },
            RangeRequest { key: "none".into(), ..Default::default() },
            descending.clone(),
            RangeRequest { limit: 77, revision: 250, ..descending },
        ];
        for request in requests {
            let whole = store.range(&request).unwrap();
            for bytes_max in [1, 1_000, 1 << 20] {
                assert_eq!(in_pieces(&store, &request, bytes_max), whole.kvs, "{request:?}");
            }
            let only_kvs = RangeResponse { kvs: whole.kvs.clone(), ..Default::default() };
            let measured = store.measure(&request, u64::MAX).unwrap();
            assert_eq!(measured.bytes, only_kvs.encoded_len() as u64, "{request:?}");
            assert_eq!((measured.keys, measured.next), (whole.kvs.len() as u64, None));
        }
    }

    #[test]
    fn measuring_a_range_resumes_where_it_stopped() {
        let store = store(50);
        let mut request =
            RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let whole = store.measure(&request, u64::MAX).unwrap().bytes;
        let mut bytes = 0;
        loop {
            let measured = store.measure(&request, 7).unwrap();
            bytes += measured.bytes;
            match measured.next {
                Some(next) => request.key = next,
                None => break,
            }
        }
        assert_eq!(bytes, whole);
    }

    /// A scan of archived versions is split into short steps, even if the reply is small.
    #[test]
    fn archive_reads_are_bounded_per_range_step() {
        let mut mvcc = Mvcc::default();
        mvcc.versions.pages.archive = Some(std::sync::Arc::new(crate::store::EagerArchive));
        for (revision, sub) in [2, 3]
            .into_iter()
            .flat_map(|revision| (0..100_u32).map(move |sub| (Revision(revision), sub)))
        {
            let key = format!("k{sub}").into_bytes();
            mvcc.put(
                crate::store::Position { revision, sub },
                &key,
                &[0; 100_000],
                crate::LeaseId::NONE,
            );
            mvcc.current = revision;
        }
        for (revision, keys) in [(2, 20), (3, 100)] {
            let request = RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                revision,
                keys_only: true,
                ..Default::default()
            };
            assert_eq!(measure(&mvcc, &request, u64::MAX).keys, keys);
            assert_eq!(
                piece(&mvcc, &request, mvcc.current, usize::MAX, true).response.kvs.len() as u64,
                keys
            );
        }
    }
}
