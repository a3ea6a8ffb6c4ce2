//! Restricts a caller to the grants of its cluster user. The checks of etcd's own users and roles apply in
//! addition.
//!
//! A user who can revoke or renew a lease controls the keys that are attached to it. A user who is
//! restricted to prefixes may therefore use only leases whose id has that user's number in its upper 32
//! bits. This check needs no state, so it is also correct on a lagging replica. A prefix can be revoked, so
//! the user must also still have access to every key that is attached to the lease.
//!
//! Changes to the store's users and raising an alarm can lock everyone out, so they need the grant
//! `admin`. That grant counts as the store's root user.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;

use super::barrier::{Waiting, Work};
use super::call::{CallId, Context, Request};
use super::{Server, Step};
use crate::check::changes_alarms;
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::alarm_request::AlarmAction;
use crate::messages::etcdserverpb::request_op::Request as Op;
use crate::store::Store;
use crate::{KeyRange, LeaseId, RangeEnd, Refusal, prefix_end};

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
    /// The prefixes of further keys that the user may only read. An empty one stands for all keys.
    pub readable: Vec<String>,
    /// Whether the user may download snapshots.
    pub may_back_up: bool,
    /// Whether the user may change members and move leaders.
    pub may_change_members: bool,
    /// Whether the user may do everything.
    pub is_admin: bool,
}

impl Request {
    /// Whether a user of the cluster needs the grant `admin` for this request.
    pub fn needs_admin(&self) -> bool {
        match self {
            Self::AuthChange(_) => true,
            Self::Alarm(alarm) => alarm.action() == AlarmAction::Activate && changes_alarms(alarm),
            _ => false,
        }
    }

    /// The lease whose keys the request deletes or lists.
    fn reaches_keys_of(&self) -> Option<LeaseId> {
        match self {
            Self::LeaseRevoke(request) => Some(LeaseId(request.id)),
            Self::LeaseTimeToLive(request) if request.keys => Some(LeaseId(request.id)),
            _ => None,
        }
    }
}

/// The rights of a caller that is restricted to prefixes.
#[derive(Clone, Copy)]
pub(super) struct Confined<'a> {
    prefixes: &'a [String],
    readable: &'a [String],
    number: u32,
}

impl Rights {
    pub(super) fn confined(&self) -> Option<Confined<'_>> {
        Some(Confined {
            prefixes: self.prefixes.as_ref()?,
            readable: &self.readable,
            number: self.number,
        })
    }
}

impl Context {
    pub(super) fn confined(&self) -> Option<Confined<'_>> {
        self.rights.as_ref()?.confined()
    }

    pub(super) fn is_admin(&self) -> bool {
        self.rights.as_ref().is_some_and(|rights| rights.is_admin)
    }

    /// Fails if the caller's grants do not cover the request.
    pub(super) fn check_request(&self, request: &Request, store: &Store) -> Result<(), Refusal> {
        if self.rights.is_some() && request.needs_admin() && !self.is_admin() {
            return Err(Refusal::PermissionDenied);
        }
        self.check(|user| {
            user.allows(request)
                && request.reaches_keys_of().is_none_or(|id| user.has_leased_keys(id, store))
        })
    }

    /// Whether checking the request's permissions reads the store. If so, the check must wait for a read
    /// barrier.
    pub(super) fn needs_barrier_for(&self, request: &Request) -> bool {
        self.confined().is_some() && request.reaches_keys_of().is_some()
    }

    /// Fails if the caller is restricted to prefixes and `allows` returns false for its rights.
    pub(super) fn check(&self, allows: impl FnOnce(Confined<'_>) -> bool) -> Result<(), Refusal> {
        if self.confined().is_none_or(allows) { Ok(()) } else { Err(Refusal::PermissionDenied) }
    }
}

impl Server {
    /// Defers a call until a read barrier has completed, so that its permission check sees every key that
    /// was attached to the lease before the call.
    pub(super) fn check_after_barrier(
        &mut self,
        call: CallId,
        context: &Context,
        request: Request,
        step: &Step<'_>,
    ) {
        let work =
            Work::Call { call, context: Box::new(context.clone()), request: Box::new(request) };
        self.barriers.wait(Waiting { until: self.request_deadline(step.now), work });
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

    pub(super) fn may_read(self, key: &[u8], range_end: &[u8]) -> bool {
        let is_within = |prefix: &String| {
            prefix.is_empty() || covers(prefix.as_bytes(), KeyRange::of(key, range_end))
        };
        self.has_keys(key, range_end) || self.readable.iter().any(is_within)
    }

    pub(super) fn has_lease(self, id: i64) -> bool {
        id >> 32 == i64::from(self.number)
    }

    /// Whether the user's prefixes cover every key that is attached to a lease.
    pub(super) fn has_leased_keys(self, id: LeaseId, store: &Store) -> bool {
        store.lease(id).is_none_or(|lease| self.has_all(&lease.keys))
    }

    /// Whether the user's prefixes cover all of these keys. It checks only one key under each prefix and
    /// skips the rest, because a lease can have very many keys.
    fn has_all(self, keys: &BTreeSet<Bytes>) -> bool {
        let mut next = keys.first();
        while let Some(key) = next {
            let covers_key = |prefix: &&String| covers(prefix.as_bytes(), KeyRange::of(key, &[]));
            let Some(prefix) = self.prefixes.iter().find(covers_key) else { return false };
            let end = prefix_end(prefix.as_bytes());
            next = keys.range::<[u8], _>((Bound::Included(&end[..]), Bound::Unbounded)).next();
        }
        true
    }

    /// Builds a lease id for this user: the user's number, followed by 32 random bits.
    pub(super) fn lease_id(self, random: i64) -> i64 {
        i64::from(self.number) << 32 | random & i64::from(u32::MAX)
    }

    fn may_put(self, put: &pb::PutRequest) -> bool {
        self.has_keys(&put.key, &[]) && (put.lease == 0 || self.has_lease(put.lease))
    }

    fn may_txn(self, txn: &pb::TxnRequest) -> bool {
        txn.compare.iter().all(|compare| self.may_read(&compare.key, &compare.range_end))
            && txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
                Some(Op::RequestRange(range)) => self.may_read(&range.key, &range.range_end),
                Some(Op::RequestPut(put)) => self.may_put(put),
                Some(Op::RequestDeleteRange(it)) => self.has_keys(&it.key, &it.range_end),
                Some(Op::RequestTxn(nested)) => self.may_txn(nested),
                None => true,
            })
    }

    /// Whether the user's prefixes cover a request. Requests that are not listed here, such as compaction,
    /// affect all keys.
    pub(super) fn allows(self, request: &Request) -> bool {
        match request {
            Request::Range(range)
            | Request::RangePiece { range, .. }
            | Request::RangeBytes(range, _) => self.may_read(&range.key, &range.range_end),
            Request::Put(put) => self.may_put(put),
            Request::DeleteRange(range) => self.has_keys(&range.key, &range.range_end),
            Request::Txn(txn) => self.may_txn(txn),
            Request::LeaseGrant(grant) => {
                !self.prefixes.is_empty() && (grant.id == 0 || self.has_lease(grant.id))
            }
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
        let user =
            Confined { prefixes: &["/app/".into()], readable: &["/seen/".into()], number: 7 };
        let range = |key: &'static str, end: &'static str| {
            let key = key.into();
            let range_end = end.into();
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
        let own = user.lease_id(i64::MAX);
        let other = 8 << 32;
        for (request, expected) in [
            (range("/app/a", ""), true),
            (range("/app/", "/app0"), true),
            (range("/app/", "/app0\0"), false),
            (range("/app/", "\0"), false),
            (range("/app", "/app0"), false),
            (range("/apple", ""), false),
            (range("/seen/", "/seen0"), true),
            (nested(put("/seen/a", 0)), false),
            (
                Request::DeleteRange(pb::DeleteRangeRequest {
                    key: "/seen/a".into(),
                    ..Default::default()
                }),
                false,
            ),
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
