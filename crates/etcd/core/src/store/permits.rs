//! Checks permissions for every key that a request reads or writes. For a transaction, this includes both
//! branches and all nested transactions. Access to the keys of an unfinished import is always refused.

use super::Store;
use super::auth::Access::{self, Read, Write};
use crate::command::{Body, Caller};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::request_op::Request;
use crate::{KeyRange, LeaseId, Refusal};

type Permitted = Result<(), Refusal>;

impl Store {
    /// Checks that the caller may run a command. Changes to users and roles are checked separately.
    pub(super) fn check_permitted(&self, caller: Option<&Caller>, body: &Body) -> Permitted {
        if !self.auth.is_enabled() && self.fence().is_none() {
            return Ok(());
        }
        match body {
            Body::Put(put) => self.may_put(caller, put),
            Body::DeleteRange(request) => self.may_delete(caller, request),
            Body::Txn(txn) => self.may_txn(caller, txn),
            Body::LeaseRevoke(request) => self.may_write_leased(caller, LeaseId(request.id)),
            Body::Alarm(_) => self.auth.check_admin(caller),
            _ => Ok(()),
        }
    }

    #[inline]
    fn may_use(&self, caller: Option<&Caller>, keys: KeyRange<'_>, access: Access) -> Permitted {
        self.auth.check(caller, keys, access)?;
        if self.is_fenced(keys) { Err(Refusal::Importing) } else { Ok(()) }
    }

    /// Whether a caller may read a range.
    pub(crate) fn may_range(
        &self,
        caller: Option<&Caller>,
        request: &pb::RangeRequest,
    ) -> Permitted {
        self.may_use(caller, KeyRange::of(&request.key, &request.range_end), Read)
    }

    /// Checks that the caller may run a transaction.
    pub(crate) fn may_txn(&self, caller: Option<&Caller>, txn: &pb::TxnRequest) -> Permitted {
        for compare in &txn.compare {
            self.may_use(caller, KeyRange::of(&compare.key, &compare.range_end), Read)?;
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match &op.request {
            Some(Request::RequestRange(request)) => self.may_range(caller, request),
            Some(Request::RequestPut(put)) => self.may_put(caller, put),
            Some(Request::RequestDeleteRange(request)) => self.may_delete(caller, request),
            Some(Request::RequestTxn(nested)) => self.may_txn(caller, nested),
            None => Ok(()),
        })
    }

    fn may_put(&self, caller: Option<&Caller>, put: &pb::PutRequest) -> Permitted {
        let key = KeyRange::of(&put.key, &[]);
        self.may_use(caller, key, Write)?;
        if put.prev_kv {
            self.may_use(caller, key, Read)?;
        }
        // Attaching a key to a lease requires write access to all keys that are already attached to
        // that lease.
        self.may_write_leased(caller, LeaseId(put.lease))
    }

    fn may_delete(&self, caller: Option<&Caller>, request: &pb::DeleteRangeRequest) -> Permitted {
        let keys = KeyRange::of(&request.key, &request.range_end);
        self.may_use(caller, keys, Write)?;
        if request.prev_kv { self.may_use(caller, keys, Read) } else { Ok(()) }
    }

    /// Checks that the caller may renew or revoke a lease.
    pub(crate) fn may_write_leased(&self, caller: Option<&Caller>, lease: LeaseId) -> Permitted {
        self.may_leased(caller, lease, Write)
    }

    /// Whether a caller may see which keys are attached to a lease.
    pub(crate) fn may_read_leased(&self, caller: Option<&Caller>, lease: LeaseId) -> Permitted {
        self.may_leased(caller, lease, Read)
    }

    fn may_leased(&self, caller: Option<&Caller>, lease: LeaseId, access: Access) -> Permitted {
        if self.is_lease_fenced(lease) {
            return Err(Refusal::Importing);
        }
        if self.auth.check_admin(caller).is_ok() {
            return Ok(()); // skip checking each key, because there may be many
        }
        let keys = self.leases.get(lease).into_iter().flat_map(|lease| &lease.keys);
        keys.into_iter().try_for_each(|key| self.may_use(caller, KeyRange::of(key, &[]), access))
    }
}
