//! Confines a caller to what the cluster has granted its user. The store's own users and roles apply
//! in addition.
//!
//! Whoever can revoke or renew a lease controls the keys that are attached to it. So a user with
//! prefixes may use only leases whose id starts with that user's number. This needs no state, and
//! holds on a replica that lags.

use super::call::{Context, Request};
use crate::check::changes_alarms;
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::request_op::Request as Op;
use crate::{KeyRange, RangeEnd, Refusal};

/// What a user of the cluster may do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rights {
    /// The user's name.
    pub user: String,
    /// The user's number, which has 31 bits.
    pub number: u32,
    /// The prefixes of the keys that the user may use, or `None` for all keys. They are UTF-8, so
    /// their last byte is never 0xff.
    pub prefixes: Option<Vec<String>>,
    /// Whether the user may download snapshots.
    pub may_back_up: bool,
    /// Whether the user may change members and move leaders.
    pub may_change_members: bool,
}

/// The rights of a caller with prefixes.
#[derive(Clone, Copy)]
pub(super) struct Confined<'a> {
    prefixes: &'a [String],
    number: u32,
}

impl Context {
    pub(super) fn confined(&self) -> Option<Confined<'_>> {
        let rights = self.rights.as_ref()?;
        Some(Confined { prefixes: rights.prefixes.as_ref()?, number: rights.number })
    }

    /// Fails if the caller has prefixes, and `allows` refuses them.
    pub(super) fn check(&self, allows: impl FnOnce(Confined<'_>) -> bool) -> Result<(), Refusal> {
        if self.confined().is_none_or(allows) { Ok(()) } else { Err(Refusal::PermissionDenied) }
    }
}

fn covers(prefix: &[u8], range: KeyRange<'_>) -> bool {
    let Some((last, stem)) = prefix.split_last() else { return false };
    range.start.starts_with(prefix)
        && match range.end {
            RangeEnd::Single => true,
            RangeEnd::Before(end) => end.iter().le(stem.iter().chain([&last.saturating_add(1)])),
            RangeEnd::Unbounded => false,
        }
}

impl Confined<'_> {
    pub(super) fn has_keys(self, key: &[u8], range_end: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| covers(prefix.as_bytes(), KeyRange::of(key, range_end)))
    }

    pub(super) fn has_lease(self, id: i64) -> bool {
        id >> 32 == i64::from(self.number)
    }

    /// Turns a random id into one of the user's.
    pub(super) fn lease_id(self, random: i64) -> i64 {
        i64::from(self.number) << 32 | random & i64::from(u32::MAX)
    }

    fn may_put(self, put: &pb::PutRequest) -> bool {
        self.has_keys(&put.key, &[]) && (put.lease == 0 || self.has_lease(put.lease))
    }

    fn may_txn(self, txn: &pb::TxnRequest) -> bool {
        txn.compare.iter().all(|compare| self.has_keys(&compare.key, &compare.range_end))
            && txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
                Some(Op::RequestRange(range)) => self.has_keys(&range.key, &range.range_end),
                Some(Op::RequestPut(put)) => self.may_put(put),
                Some(Op::RequestDeleteRange(it)) => self.has_keys(&it.key, &it.range_end),
                Some(Op::RequestTxn(nested)) => self.may_txn(nested),
                None => true,
            })
    }

    /// Calls that are not listed concern all keys, such as compaction.
    pub(super) fn allows(self, request: &Request) -> bool {
        match request {
            Request::Range(range)
            | Request::RangePiece { range, .. }
            | Request::RangeBytes(range, _) => self.has_keys(&range.key, &range.range_end),
            Request::Put(put) => self.may_put(put),
            Request::DeleteRange(range) => self.has_keys(&range.key, &range.range_end),
            Request::Txn(txn) => self.may_txn(txn),
            Request::LeaseGrant(grant) => grant.id == 0 || self.has_lease(grant.id),
            Request::LeaseRevoke(lease) => self.has_lease(lease.id),
            Request::LeaseTimeToLive(lease) => self.has_lease(lease.id),
            Request::Alarm(alarm) => !changes_alarms(alarm),
            Request::AuthStatus(_)
            | Request::Authenticate(_)
            | Request::OpenClient(_)
            | Request::Known => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_covers_no_key_and_no_lease_of_a_neighbour() {
        let user = Confined { prefixes: &["/app/".into()], number: 7 };
        let range = |key: &'static str, end: &'static str| {
            let (key, range_end) = (key.into(), end.into());
            Request::Range(pb::RangeRequest { key, range_end, ..Default::default() })
        };
        let put = |key: &'static str, lease| pb::PutRequest {
            key: key.into(),
            lease,
            ..Default::default()
        };
        let txn = |op| pb::TxnRequest {
            failure: vec![pb::RequestOp { request: Some(op) }],
            ..Default::default()
        };
        let nested = |put| Request::Txn(txn(Op::RequestTxn(txn(Op::RequestPut(put)))));
        let compare = vec![pb::Compare { key: "/b".into(), ..Default::default() }];
        let (own, other) = (user.lease_id(i64::MAX), 8 << 32);
        for (request, expected) in [
            (range("/app/a", ""), true),
            (range("/app/", "/app0"), true),
            (range("/app/", "/app0\0"), false),
            (range("/app/", "\0"), false),
            (range("/app", "/app0"), false),
            (range("/apple", ""), false),
            (nested(put("/app/a", own)), true),
            (nested(put("/app/a", other)), false),
            (nested(put("/b", 0)), false),
            (Request::Txn(pb::TxnRequest { compare, ..Default::default() }), false),
            (Request::LeaseGrant(pb::LeaseGrantRequest { id: other, ttl: 5 }), false),
            (Request::LeaseRevoke(pb::LeaseRevokeRequest { id: own }), true),
            (Request::LeaseRevoke(pb::LeaseRevokeRequest { id: other }), false),
            (Request::LeaseLeases(Default::default()), false),
            (Request::Compact(Default::default()), false),
            (Request::HashKv(Default::default()), false),
            (Request::Admin, false),
        ] {
            assert_eq!(user.allows(&request), expected, "{request:?}");
        }
    }
}
