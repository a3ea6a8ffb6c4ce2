//! Computes what a request will cost before it runs, and refuses it if that exceeds its [`Limits`].
//!
//! The computation stops at the limit, so it is bounded too. Work is counted in keys: examining one
//! takes about 100 ns.
//!
//! **The numbers in this file decide the results of log entries, so they must never change.** They
//! depend only on the replicated state, and not on which versions a replica has archived.

use std::ops::ControlFlow;

use prost::Message;

use super::Store;
use super::index::Order;
use super::range::{needs_all, order, passes, plan_piece, readable_revision};
use super::txn::{Path, holds};
use super::versions::VersionId;
use crate::command::{AuthChange, Body, Caller};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::alarm_request::AlarmAction;
use crate::messages::etcdserverpb::range_request::SortTarget;
use crate::messages::etcdserverpb::request_op::Request;
use crate::{KeyRange, LeaseId, Limits, RangeEnd, Refusal, Revision};

/// The work of writing or deleting a key.
pub(super) const WRITE_WORK: u64 = 4;
/// The extra work of reading a superseded version, which may be on disk.
const OLD_VERSION_WORK: u64 = 8;
/// Copying this many bytes is as much work as examining a key.
const BYTES_PER_WORK: u64 = 1024;
/// A change to users or roles encodes all of them again. Encoding this many bytes is as much work as
/// examining a key.
const AUTH_BYTES_PER_WORK: u64 = 32;
/// After this many puts in a transaction, the cost of each further put includes the value that it replaces.
const FEW_PUTS: usize = 16;
const ALARMS_MAX: usize = 256;

/// The overhead that each write counts against the quota in addition to its keys and values, as in etcd.
pub(crate) const WRITE_BYTES: u64 = 256;
/// The memory of a version besides its data: its slot, its allocation, the index and the history.
const VERSION_BYTES: u64 = 68;
/// The memory of the list of a key's older versions.
const CHAIN_BYTES: u64 = 72;
/// The memory that deleting a key takes, besides a copy of the key.
const DELETION_BYTES: u64 = VERSION_BYTES + CHAIN_BYTES + 8;
/// The memory of a lease, its timers and its list of keys.
const LEASE_BYTES: u64 = 384;
/// The memory of a key in a lease's list, besides a copy of the key.
pub(super) const LEASED_KEY_BYTES: u64 = 80;
/// Users and roles take about this many times their encoded size in memory.
const AUTH_EXPANSION: u64 = 10;
/// The memory of a client in the duplicate table, and of each reply besides its data.
pub(super) const CLIENT_BYTES: u64 = 800;
pub(super) const CACHED_REPLY_BYTES: u64 = 160;
/// The memory of one operation's response in a transaction.
pub(crate) const RESPONSE_BYTES: u64 = 256;
/// The memory for sorting one key.
const SORT_BYTES: u64 = 40;

/// The memory that a key and a value of this total size take in a reply, first as a message and
/// then in its encoding.
pub(crate) fn key_value_bytes(bytes: usize) -> u64 {
    176 + 2 * bytes as u64
}

type Checked = Result<(), Refusal>;

impl Store {
    /// Estimates the memory of keys, values, leases, users and roles. This includes a reserve for the
    /// tombstones of all live keys, which stay until the next compaction, so that a deletion always fits.
    /// Superseded values are left out, because they move to the archive.
    pub fn memory_bytes(&self) -> u64 {
        let versions = &self.mvcc.versions;
        let kept = versions.latest_bytes()
            + versions.count() * VERSION_BYTES
            + versions.chains() * CHAIN_BYTES;
        let leases = self.leases.iter().len() as u64 * LEASE_BYTES + self.leases.key_bytes();
        kept + self.deletion_bytes() + leases + self.auth.encoded_bytes() * AUTH_EXPANSION
    }

    /// The memory of the compacted versions that a snapshot in progress keeps.
    pub fn snapshot_memory_bytes(&self) -> u64 {
        self.mvcc.versions.snapshot_memory_bytes()
    }

    /// The part of [`memory_bytes`](Self::memory_bytes) that is reserved for deletions.
    pub fn deletion_bytes(&self) -> u64 {
        self.mvcc.live.keys * DELETION_BYTES + self.mvcc.live.key_bytes
    }

    /// The revision at which to compact in order to free space. Returns `None` unless the store is nearly
    /// full and its history takes more than 1/32 of a limit.
    pub(crate) fn compaction_for_room(&self, limits: &Limits) -> Option<Revision> {
        if !self.exceeds(80, limits, 0, 0) || self.mvcc.has_garbage() {
            return None;
        }
        let history = self.mvcc.versions.history(self.mvcc.live.keys);
        let helps = history.bytes > limits.quota_bytes / 32
            || history.versions * VERSION_BYTES > limits.data_memory_bytes / 32;
        let is_urgent = self.exceeds(88, limits, 0, 0);
        let revision = if is_urgent { self.revision() } else { self.mvcc.first_quarter_end() };
        if helps && revision > self.compacted() { Some(revision) } else { None }
    }

    /// Estimates the memory of the duplicate table.
    pub fn client_memory_bytes(&self) -> u64 {
        self.clients.memory_bytes()
    }

    /// The work of encoding all users and roles.
    pub(super) fn auth_work(&self) -> u64 {
        self.auth.encoded_bytes() / AUTH_BYTES_PER_WORK
    }
}

/// The cost of a request, as far as it has been computed.
pub(crate) struct Cost<'a> {
    store: &'a Store,
    limits: &'a Limits,
    /// The work, in keys.
    pub(crate) work: u64,
    /// The memory of the reply.
    pub(crate) reply_bytes: u64,
    /// The branches that a transaction takes, so that it need not compare again.
    pub(crate) path: Path,
    added_bytes: u64,
    added_memory_bytes: u64,
    /// The keys that the transaction has put so far, with their sizes. Its later operations see them.
    puts: Vec<(&'a [u8], usize)>,
}

impl<'a> Cost<'a> {
    pub(crate) fn new(store: &'a Store, limits: &'a Limits) -> Self {
        let (work, reply_bytes, path, added_bytes, added_memory_bytes, puts) = Default::default();
        Self { store, limits, work, reply_bytes, path, added_bytes, added_memory_bytes, puts }
    }

    pub(crate) fn add_work(&mut self, work: u64) -> Checked {
        self.work = self.work.saturating_add(work);
        if self.work > self.limits.request_keys_max { Err(Refusal::TooManyKeys) } else { Ok(()) }
    }

    pub(crate) fn add_reply(&mut self, bytes: u64) -> Checked {
        self.reply_bytes += bytes;
        let fits = self.reply_bytes <= self.limits.reply_memory_bytes;
        if fits { Ok(()) } else { Err(Refusal::ReplyTooLarge) }
    }

    /// Adds the work of checking a caller's permissions for a command.
    pub(super) fn permissions(&mut self, caller: Option<&Caller>, body: &Body) -> Checked {
        match body {
            Body::Put(put) => self.checks(caller, |cost| 1 + cost.leased_keys(put.lease)),
            Body::Txn(txn) => self.txn_permissions(caller, txn),
            _ => Ok(()),
        }
    }

    pub(crate) fn txn_permissions(
        &mut self,
        caller: Option<&Caller>,
        txn: &pb::TxnRequest,
    ) -> Checked {
        self.checks(caller, |cost| cost.checks_in(txn))
    }

    fn checks(&mut self, caller: Option<&Caller>, count: impl FnOnce(&Self) -> u64) -> Checked {
        match self.store.auth.check_work(caller) {
            0 => Ok(()),
            each => self.add_work(each.saturating_mul(count(self))),
        }
    }

    fn checks_in(&self, txn: &pb::TxnRequest) -> u64 {
        let of_op = |op: &pb::RequestOp| match &op.request {
            Some(Request::RequestPut(put)) => 1 + self.leased_keys(put.lease),
            Some(Request::RequestTxn(nested)) => self.checks_in(nested),
            _ => 1,
        };
        txn.compare.len() as u64 + txn.success.iter().chain(&txn.failure).map(of_op).sum::<u64>()
    }

    fn leased_keys(&self, lease: i64) -> u64 {
        self.store.lease_keys(LeaseId(lease)).len() as u64
    }

    /// Adds a command, and checks that the store has room for what it adds.
    pub(super) fn command(&mut self, body: &'a Body) -> Checked {
        let store = self.store;
        match body {
            Body::Put(put) => drop(self.put(put)?),
            Body::DeleteRange(request) if self.limits.allows_any_deletion && !request.prev_kv => {}
            Body::DeleteRange(request) => self.delete(request)?,
            Body::Txn(txn) => self.txn(txn)?,
            Body::LeaseGrant(_) if store.leases().len() as u64 >= self.limits.request_keys_max => {
                return Err(Refusal::TooManyLeases);
            }
            Body::LeaseGrant(_) => {
                self.added_bytes = 64;
                self.added_memory_bytes = LEASE_BYTES;
            }
            Body::Auth(change) => self.auth_change(change)?,
            Body::Alarm(request)
                if request.action() == AlarmAction::Activate
                    && store.alarms.len() >= ALARMS_MAX =>
            {
                return Err(Refusal::TooManyAlarms);
            }
            // Leave a quarter of the table for the replies of the clients that are registered.
            Body::OpenClient(client)
                if store.client_memory_bytes() > self.limits.client_memory_bytes() / 4 * 3
                    && store.clients.last_used(*client).is_none() =>
            {
                return Err(Refusal::ClientsFull);
            }
            _ => {}
        }
        self.check_share(body).and_then(|()| self.check_room())
    }

    /// Reserves the last tenth of the store for the smaller tenants (see `prefixes`). Once the store is 90%
    /// full, puts to a large tenant's keys are refused.
    fn check_share(&self, body: &Body) -> Checked {
        let Self { store, limits, added_bytes, added_memory_bytes, puts, .. } = self;
        if !store.has_prefixes() || !store.exceeds(90, limits, *added_bytes, *added_memory_bytes) {
            return Ok(());
        }
        let put = if let Body::Put(put) = body { Some(&put.key[..]) } else { None };
        let mut keys = puts.iter().map(|(key, _)| *key).chain(put);
        if keys.any(|key| store.is_in_large_tenant(key)) { Err(Refusal::ShareFull) } else { Ok(()) }
    }

    fn check_room(&self) -> Checked {
        let store = self.store;
        let limits = self.limits;
        let is_over_quota = self.added_bytes > 0
            && store.bytes() + self.added_bytes + WRITE_BYTES > limits.quota_bytes;
        let is_over_memory = self.added_memory_bytes > 0
            && store.memory_bytes() + self.added_memory_bytes > limits.data_memory_bytes;
        if is_over_quota || is_over_memory { Err(Refusal::NoSpace) } else { Ok(()) }
    }

    fn auth_change(&mut self, change: &AuthChange) -> Checked {
        let bytes = match change {
            AuthChange::UserAdd(request) => request.encoded_len(),
            AuthChange::UserGrantRole(request) => request.encoded_len(),
            AuthChange::RoleAdd(request) => request.encoded_len(),
            AuthChange::RoleGrantPermission(request) => request.encoded_len(),
            _ => return Ok(()),
        };
        self.added_memory_bytes = (bytes as u64 + 12) * AUTH_EXPANSION;
        self.add_work(self.store.auth_work()).map_err(|_| Refusal::TooManyUsers)
    }

    /// Adds the branches that a transaction will take.
    pub(crate) fn txn(&mut self, txn: &'a pb::TxnRequest) -> Checked {
        txn.compare.iter().try_for_each(|compare| self.compare(compare))?;
        let succeeded = txn.compare.iter().all(|compare| holds(&self.store.mvcc, compare));
        self.path.push(succeeded);
        for op in if succeeded { &txn.success } else { &txn.failure } {
            self.add_reply(RESPONSE_BYTES)?;
            match &op.request {
                Some(Request::RequestRange(request)) => self.range(request)?,
                Some(Request::RequestPut(put)) => {
                    let bytes = self.put(put)?;
                    self.puts.push((&put.key, bytes));
                }
                Some(Request::RequestDeleteRange(request)) => self.delete(request)?,
                Some(Request::RequestTxn(nested)) => self.txn(nested)?,
                None => {}
            }
        }
        Ok(())
    }

    fn compare(&mut self, compare: &pb::Compare) -> Checked {
        let keys = KeyRange::of(&compare.key, &compare.range_end);
        let each = 1 + compare.encoded_len() as u64 / BYTES_PER_WORK;
        let count =
            if keys.end == RangeEnd::Single { 0 } else { self.store.mvcc.count(keys, None) };
        self.add_work(each * (1 + count))
    }

    /// Adds a put, and returns the size of its key and value.
    fn put(&mut self, put: &pb::PutRequest) -> Result<usize, Refusal> {
        let mvcc = &self.store.mvcc;
        let uses_old = put.prev_kv || put.ignore_value || self.puts.len() >= FEW_PUTS;
        let old = if uses_old { mvcc.newest(&put.key) } else { None };
        let old = old.map_or(0, |id| mvcc.versions.size(id));
        let bytes = put.key.len() + if put.ignore_value { old } else { put.value.len() };
        self.add_work(WRITE_WORK + (bytes + old) as u64 / BYTES_PER_WORK)?;
        if put.prev_kv {
            self.add_reply(key_value_bytes(old))?;
        }
        self.added_bytes += bytes as u64 + 48;
        self.added_memory_bytes += (bytes + put.key.len()) as u64 + VERSION_BYTES + DELETION_BYTES;
        // A lease's keys are deleted in one step that cannot be refused, so their number is limited.
        if let Some(lease) = self.store.lease(LeaseId(put.lease)) {
            let keys = (lease.keys.len() + self.puts.len()) as u64;
            if keys >= self.limits.request_keys_max / WRITE_WORK && !lease.keys.contains(&put.key) {
                return Err(Refusal::LeaseTooLarge);
            }
        }
        Ok(bytes)
    }

    fn delete(&mut self, request: &pb::DeleteRangeRequest) -> Checked {
        let keys = KeyRange::of(&request.key, &request.range_end);
        let versions = &self.store.mvcc.versions;
        let add = |cost: &mut Self, bytes: usize| {
            cost.add_work(WRITE_WORK + bytes as u64 / BYTES_PER_WORK)?;
            if request.prev_kv { cost.add_reply(key_value_bytes(bytes)) } else { Ok(()) }
        };
        self.own_puts(keys, add)?;
        self.scan(keys, None, Order::Ascending, |cost, _, id| {
            add(cost, id.map_or(0, |id| versions.size(id))).map(|()| true)
        })
    }

    /// Adds the keys in a range that earlier operations of the transaction have put.
    fn own_puts(
        &mut self,
        keys: KeyRange<'_>,
        add: impl Fn(&mut Self, usize) -> Checked,
    ) -> Checked {
        self.add_work(self.puts.len() as u64 / 8)?;
        (0..self.puts.len()).try_for_each(|at| match self.puts[at] {
            (key, bytes) if keys.contains(key) => add(self, bytes),
            _ => Ok(()),
        })
    }

    /// Adds a range that is read all at once.
    pub(crate) fn range(&mut self, request: &pb::RangeRequest) -> Checked {
        let keys = KeyRange::of(&request.key, &request.range_end);
        let revision = readable_revision(request);
        // Such a request fails without reading anything.
        if self.store.mvcc.check_readable(revision).is_err() {
            return Ok(());
        }
        self.count(keys, revision)?;
        if request.count_only {
            return Ok(());
        }
        self.own_puts(keys, |cost, bytes| {
            cost.add_work(1 + bytes as u64 / BYTES_PER_WORK)?;
            cost.add_reply(key_value_bytes(bytes))
        })?;
        let limit = if request.limit > 0 { request.limit as u64 } else { u64::MAX };
        let mut found = 0;
        let mut sum = 0;
        let mut largest = 0;
        self.scan(keys, revision, order(request), |cost, newest, id| {
            if let Some(bytes) = cost.read(request, newest, id)? {
                found += 1;
                sum += bytes;
                largest = largest.max(bytes);
            }
            let is_too_large = found <= limit && sum > cost.limits.reply_memory_bytes;
            Ok(!is_too_large && (found < limit || needs_all(request)))
        })?;
        // The keys in the reply are known only after sorting, so use an upper bound for their size.
        self.add_reply(sum.min(largest.saturating_mul(limit)))
    }

    /// Adds the work for one key of a range. Returns its memory if it may be part of the reply.
    fn read(
        &mut self,
        request: &pb::RangeRequest,
        newest: VersionId,
        id: Option<VersionId>,
    ) -> Result<Option<u64>, Refusal> {
        let mvcc = &self.store.mvcc;
        let Some(id) = id else { return self.add_work(1).map(|()| None) };
        let size = mvcc.versions.size(id);
        let returned = if request.keys_only { mvcc.versions.key_bytes(id) } else { size };
        let work = match id == newest {
            true if needs_all(request) => 2,
            true => 1 + returned as u64 / BYTES_PER_WORK,
            false => OLD_VERSION_WORK + size as u64 / BYTES_PER_WORK,
        };
        self.add_work(work)?;
        if !passes(mvcc, request, id) {
            return Ok(None);
        }
        match request.sort_target() {
            SortTarget::Key => {}
            SortTarget::Value => self.add_reply(SORT_BYTES + size as u64)?,
            _ => self.add_reply(SORT_BYTES)?,
        }
        Ok(Some(key_value_bytes(returned)))
    }

    /// Adds one piece of a range. A piece is always small enough.
    pub(crate) fn piece(
        &mut self,
        request: &pb::RangeRequest,
        bytes_max: usize,
        is_first: bool,
    ) -> Checked {
        self.store.mvcc.check_readable(readable_revision(request))?;
        if is_first {
            self.count(KeyRange::of(&request.key, &request.range_end), readable_revision(request))?;
        }
        let plan = plan_piece(&self.store.mvcc, request, bytes_max);
        self.work += (plan.visited + plan.read_cost / 1024) as u64;
        self.work += plan.bytes as u64 / BYTES_PER_WORK;
        self.reply_bytes += plan.found.len() as u64 * key_value_bytes(0) + 2 * plan.bytes as u64;
        Ok(())
    }

    /// Adds the work of counting the keys in a range, as `Mvcc::count` does it.
    fn count(&mut self, keys: KeyRange<'_>, revision: Option<Revision>) -> Checked {
        self.add_work(WRITE_WORK)?;
        let mvcc = &self.store.mvcc;
        let Some(revision) = revision else { return Ok(()) };
        if keys.end == RangeEnd::Single {
            return Ok(());
        }
        let changes = (mvcc.written_since(revision.next()).len() + self.puts.len()) as u64;
        if changes <= mvcc.count(keys, None) {
            return self.add_work(changes);
        }
        self.add_work(self.puts.len() as u64)?;
        self.scan(keys, Some(revision), Order::Ascending, |cost, _, _| {
            cost.add_work(1).map(|()| true)
        })
    }

    /// Adds the work of hashing the store at a revision.
    pub(crate) fn hash(&mut self, revision: Revision) -> Checked {
        self.store.mvcc.check_readable(Some(revision))?;
        self.add_work(self.store.mvcc.versions_to_hash(revision) as u64)
    }

    /// Scans a range until `visit` fails or returns false.
    fn scan(
        &mut self,
        keys: KeyRange<'_>,
        revision: Option<Revision>,
        order: Order,
        mut visit: impl FnMut(&mut Self, VersionId, Option<VersionId>) -> Result<bool, Refusal>,
    ) -> Checked {
        let store = self.store;
        let mut result = Ok(true);
        store.mvcc.scan(keys, revision, order, |newest, id| {
            result = visit(self, newest, id);
            if result == Ok(true) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        result.map(drop)
    }
}
