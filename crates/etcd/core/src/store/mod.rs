//! The multi-version store as a replicated state machine (KV-1, KV-4).
//!
//! | file | what it keeps |
//! | --- | --- |
//! | `version`, `versions` | compact storage of key versions, with incremental snapshots |
//! | `archive` | old versions that were moved out of memory |
//! | `index`, `leaf`, `separator` | each key's latest version, and range counts |
//! | `mvcc` | history and compaction |
//! | `bulk_deletions` | finds a watch's keys in a large deletion without a scan |
//! | `range` | reads |
//! | `txn` | writes and transactions |
//! | `unfinished` | commands that run in slices |
//! | `cost` | what a request will cost, and the store's memory |
//! | `lease` | leases and their keys |
//! | `auth`, `permits` | users, roles and permission checks |
//! | `clients`, `receivers` | the duplicate tables for writes that clients number, and that servers number |
//! | `cached_reply`, `reply_summary` | the replies in a duplicate table, and summaries of large ones |
//! | `snapshot`, `sliced` | the snapshot format, and maps with incremental snapshots |
//! | `load` | imports and restores into a running store |
//! | `pages` | exports from a running store |
//! | `prefixes` | the size of each application's keys |
//! | `builder` | a store built from imported data |
//!
//! The store has no clock, so the leader proposes a command whenever a lease or client expires. The
//! store applies such a command only if it comes from the leader that took over most recently
//! ([`Body::TakeOverExpiry`]). Otherwise, a delayed command from an old leader could expire a lease that the
//! new leader has just renewed.

mod archive;
mod auth;
mod builder;
mod bulk_deletions;
mod cached_reply;
mod clients;
mod cost;
mod index;
mod leaf;
mod lease;
mod load;
mod mvcc;
mod pages;
mod permits;
mod prefixes;
mod range;
mod receivers;
mod reply_summary;
mod separator;
mod sliced;
mod snapshot;
mod txn;
mod unfinished;
mod version;
mod versions;

use std::collections::BTreeSet;
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, LogIndex, Progress, Snapshottable, StateMachine, Term, token_after_loss,
};

pub use archive::{Archive, EagerArchive, Page};
pub use auth::{Access, Auth, ROOT};
pub(crate) use builder::StoreBuilder;
pub use clients::WINDOW;
pub(crate) use cost::{Cost, RESPONSE_BYTES, WRITE_BYTES, key_value_bytes};
pub use lease::{LEASE_TTL_MAX, LEASE_TTL_MIN};
pub use load::{ITEM_OVERHEAD_BYTES, encode_item, sharing_lease};
pub(crate) use mvcc::Mvcc;
use prefixes::Counting;
pub use prefixes::outermost;
use range::{Measured, Piece, measure, piece, range, readable_revision};
pub use range::{has_filters, is_in_order, rest_of};
pub(crate) use snapshot::VersionReader;
pub(crate) use txn::{is_read_only, is_serializable};
pub(crate) use version::{Position, Version, decode as decode_version};
pub(crate) use versions::VersionId;

use crate::command::{AuthChange, Body, Caller, Command, Event, Outcome, Reply, Tag};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::AlarmType as Alarm;
use crate::messages::etcdserverpb::alarm_request::AlarmAction;
use crate::{KeyRange, LeaseId, Limits, Refusal, Revision};
use cached_reply::Admission;
use clients::Clients;
use lease::{Lease, Leases};
use receivers::Receivers;
use txn::{Path, Transaction};
use unfinished::{Performed, Unfinished, Work};

/// The number of compacted versions to free each time a command is applied.
const GARBAGE_PER_COMMAND: usize = 256;
/// The number of versions that one garbage collection command frees. Freeing them takes a few
/// milliseconds.
const GARBAGE_PER_COLLECTION: usize = 8192;

/// The replicated state: keys, leases, users and clients.
#[derive(Debug, Default)]
pub struct Store {
    mvcc: Mvcc,
    leases: Leases,
    auth: Auth,
    clients: Clients,
    receivers: Receivers,
    alarms: BTreeSet<(u64, Alarm)>,
    load: quorate_contracts::load::State,
    /// The term of the leader that is responsible for expiring leases and clients.
    expiry_term: Term,
    /// The snapshot sections that precede the leases and the clients. They are encoded when the snapshot starts.
    head: [Bytes; 2],
    /// The reader for a restore in progress.
    restoring: Option<VersionReader>,
    /// The work that the last command took, in keys.
    last_work: u64,
    /// The command that is partly applied, and the digest from before it.
    unfinished: Option<(Box<Unfinished>, u64)>,
    /// The number of keys in a slice, unless it is the default.
    slice_keys: Option<usize>,
}

impl Store {
    /// Creates an empty store that moves superseded versions to `archive`.
    pub fn with_archive(archive: Arc<dyn Archive>) -> Self {
        let mut store = Self::default();
        store.mvcc.versions.pages.archive = Some(archive);
        store
    }

    /// Sets how many keys a command deletes in one step. Tests use this to pause small commands.
    #[must_use]
    pub fn with_slices_of(self, keys: usize) -> Self {
        Self { slice_keys: Some(keys.max(1)), ..self }
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        self.mvcc.current
    }

    /// The oldest readable revision, or -1 before the first compaction.
    pub fn compacted(&self) -> Revision {
        self.mvcc.compacted
    }

    /// Users and roles.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Returns the active alarms as (member id, alarm) pairs.
    pub fn alarms(&self) -> impl Iterator<Item = (u64, Alarm)> {
        self.alarms.iter().copied()
    }

    /// The size of all stored keys and values in bytes, including overhead.
    pub fn bytes(&self) -> u64 {
        self.mvcc.versions.bytes()
    }

    /// The number of live keys.
    pub fn keys(&self) -> u64 {
        self.mvcc.count(KeyRange::ALL, None)
    }

    /// Reads a range from the local state.
    pub fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, Refusal> {
        self.mvcc.check_readable(readable_revision(request))?;
        Ok(range(&self.mvcc, request, self.mvcc.current))
    }

    /// Reads about `bytes_max` bytes of a range in key order, and returns the key at which to
    /// continue. The first piece includes the total key count.
    pub(crate) fn piece(
        &self,
        request: &pb::RangeRequest,
        bytes_max: usize,
        is_first: bool,
    ) -> Result<Piece, Refusal> {
        self.mvcc.check_readable(readable_revision(request))?;
        Ok(piece(&self.mvcc, request, self.mvcc.current, bytes_max, is_first))
    }

    /// Measures the encoded size of a range by scanning it in key order.
    pub(crate) fn measure(
        &self,
        request: &pb::RangeRequest,
        keys_max: u64,
    ) -> Result<Measured, Refusal> {
        self.mvcc.check_readable(readable_revision(request))?;
        Ok(measure(&self.mvcc, request, keys_max))
    }

    /// Hashes the data that is readable at a revision (HashKV). All members compute the same hash.
    pub fn hash(&self, revision: Revision) -> Result<u64, Refusal> {
        self.mvcc.check_readable(Some(revision))?;
        Ok(self.mvcc.hash(revision))
    }

    /// All leases with their granted TTLs in seconds.
    pub fn leases(&self) -> impl ExactSizeIterator<Item = (LeaseId, i64)> {
        self.leases.iter().map(|(id, lease)| (id, lease.ttl))
    }

    /// The keys attached to a lease.
    pub fn lease_keys(&self, id: LeaseId) -> impl ExactSizeIterator<Item = &[u8]> {
        static NONE: BTreeSet<bytes::Bytes> = BTreeSet::new();
        self.leases.get(id).map_or(&NONE, |lease| &lease.keys).iter().map(|key| &key[..])
    }

    /// Runs a read-only transaction.
    pub(crate) fn read_txn(
        &self,
        txn: &pb::TxnRequest,
        path: &[bool],
    ) -> Result<pb::TxnResponse, Refusal> {
        txn::read_chosen(&self.mvcc, txn, &mut path.iter())
    }

    pub(crate) fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.leases.get(id)
    }

    pub(crate) fn mvcc(&self) -> &Mvcc {
        &self.mvcc
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.clients
    }

    pub(crate) fn receivers(&self) -> &Receivers {
        &self.receivers
    }

    pub(crate) fn last_work(&self) -> u64 {
        self.last_work
    }

    pub(crate) fn expiry_term(&self) -> Term {
        self.expiry_term
    }

    /// Prepares a restored backup for use in a new cluster. The stored term is reset, because the
    /// new cluster counts terms from the beginning and its leaders could not otherwise expire
    /// leases. Clients must register their ids again.
    pub fn reset_for_new_cluster(&mut self) {
        self.expiry_term = Term::default();
        self.clients = Clients::default();
        self.receivers = Receivers::default();
    }

    /// Moves beyond the revisions that clients may have seen before writes were lost, and by at
    /// least `count_min`. All earlier revisions count as compacted, so watchers list again. If
    /// `count_min` is 0, nothing changes.
    pub fn jump_revision(&mut self, unix_ms: u64, count_min: u64) {
        if count_min > 0 {
            let last = self.revision().0;
            self.skip_revisions(token_after_loss(last, unix_ms).abs_diff(last).max(count_min));
        }
    }

    /// Skips revisions, and compacts all earlier ones. A count of 0 changes nothing.
    fn skip_revisions(&mut self, count: u64) {
        if count > 0 {
            self.mvcc.current = Revision(self.mvcc.current.0.saturating_add_unsigned(count));
            self.mvcc.compact(self.mvcc.current).expect("the revision is new");
        }
    }
}

impl StateMachine for Store {
    type Outcome = Outcome;
    type Event = Event;

    fn apply(&mut self, at: LogIndex, command: &[u8], events: &mut Vec<Event>) -> Outcome {
        let command = Bytes::copy_from_slice(command);
        loop {
            if let Some(outcome) = self.apply_slice(at, &command, events) {
                return outcome;
            }
        }
    }

    fn apply_slice(
        &mut self,
        at: LogIndex,
        command: &Bytes,
        events: &mut Vec<Event>,
    ) -> Option<Outcome> {
        let before = self.mvcc.current;
        let history = self.mvcc.history_len();
        self.last_work = 0;
        let outcome = match self.unfinished.take() {
            Some((unfinished, digest)) => {
                let Unfinished { command, work } = *unfinished;
                let performed = self.resume(&command.body, work, events);
                self.conclude(command, Ok(performed), digest)?
            }
            None => self.begin(at, command, events)?,
        };
        let written = self.mvcc.history_len();
        self.mvcc.collect_garbage(GARBAGE_PER_COMMAND);
        let memory_bytes = self.memory_bytes();
        self.mvcc.versions.defragment(memory_bytes);
        let versions = written.abs_diff(history) + written - self.mvcc.history_len();
        self.last_work = self.last_work.max(versions as u64 * cost::WRITE_WORK);
        if self.mvcc.current > before {
            events.push(Event::Written);
        }
        Some(outcome)
    }

    fn digest(&self) -> u64 {
        if let Some((_, digest)) = self.unfinished {
            return digest;
        }
        let Mvcc { versions, floor, current, compacted, .. } = &self.mvcc;
        let numbers =
            [current.0, compacted.0, floor.revision.0, floor.sub.into(), self.expiry_term.0 as i64];
        let alarms = self.alarms.iter().map(|(member, alarm)| mix(member ^ (*alarm as u64) << 60));
        let parts = [
            versions.digest(),
            self.leases.digest(),
            self.auth.digest(),
            self.clients.digest(),
            self.receivers.digest(),
            self.load.digest(),
            self.mvcc.prefixes.digest(),
        ];
        let numbers = numbers.into_iter().fold(0, |hash, number| mix(hash ^ number as u64));
        parts.into_iter().chain(alarms).fold(numbers, u64::wrapping_add)
    }
}

impl Snapshottable for Store {
    fn blank(&self) -> Self {
        let archive = self.mvcc.versions.pages.archive.clone();
        Self {
            slice_keys: self.slice_keys,
            ..archive.map_or_else(Self::default, Self::with_archive)
        }
    }

    fn begin_snapshot(&mut self) {
        self.begin_snapshotting();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.next_slice(bytes, out)
    }

    fn cancel_snapshot(&mut self) {
        self.mvcc.versions.cancel_snapshot();
    }

    /// Restores the next slice of a snapshot. After the last slice, the whole index and history are
    /// rebuilt in one step.
    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        self.restore_next(reader, bytes)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.bytes() + 16 * self.leases.iter().len() as u64 + 64 * self.clients.ids().len() as u64
    }
}

impl Store {
    /// Decodes and admits a command, and does the first slice of its work.
    fn begin(&mut self, at: LogIndex, entry: &Bytes, events: &mut Vec<Event>) -> Option<Outcome> {
        let (limits, _) = Limits::split(entry);
        let command = Command::decode_shared(entry)
            .unwrap_or_else(|error| panic!("entry {at} is no command of ours: {error}"));
        let caller = command.caller.as_ref();
        let body = &command.body;
        let digest = if matches!(body, Body::Put(_)) { 0 } else { self.digest() };
        // Refuse access to the keys of an unfinished import. This refusal is not cached, so that a retry
        // can succeed after the import.
        if self.fence().is_some() && self.check_permitted(caller, body) == Err(Refusal::Importing) {
            return Some(self.with_revision(Err(Refusal::Importing)));
        }
        if let Body::Load(step) = body {
            self.apply_load(step, &limits.unwrap_or_default(), events);
            return Some(self.with_revision(Ok(Reply::Done)));
        }
        if let Some(tag) = &command.tag {
            if let Some(outcome) = self.deduplicate(at, tag, body, limits.as_ref()) {
                return Some(outcome);
            }
            events.push(Event::ClientUsed(tag.client));
        }
        if let Some(number) = &command.number {
            match self.receivers.admit(number, body) {
                Admission::New => {}
                Admission::Done(outcome) => return Some(outcome),
                Admission::Refused(refusal) => return Some(self.with_revision(Err(refusal))),
            }
        }
        let admitted = self.admit(caller, body, limits.as_ref());
        let performed = admitted.and_then(|path| self.perform(at, caller, body, path, events));
        self.conclude(command, performed, digest)
    }

    /// Caches the outcome of a complete command, or keeps an incomplete one for the next slice.
    fn conclude(
        &mut self,
        command: Command,
        performed: Result<Performed, Refusal>,
        digest_before: u64,
    ) -> Option<Outcome> {
        let outcome = self.with_revision(match performed {
            Ok(Performed::Partly(work)) => {
                self.unfinished = Some((Box::new(Unfinished { command, work }), digest_before));
                return None;
            }
            Ok(Performed::Done(reply)) => Ok(reply),
            Err(refusal) => Err(refusal),
        });
        if let Some(tag) = &command.tag {
            self.clients.keep(tag, &outcome);
        }
        if let Some(number) = &command.number {
            self.receivers.keep(number, &outcome);
        }
        Some(outcome)
    }

    /// Returns the outcome of a call with a sequence number, if the call must not be executed.
    fn deduplicate(
        &mut self,
        at: LogIndex,
        tag: &Tag,
        body: &Body,
        limits: Option<&Limits>,
    ) -> Option<Outcome> {
        // A client's oldest call is always admitted, because it replaces the client's cached replies.
        if tag.sequence > tag.unacknowledged
            && limits.is_some_and(|it| self.client_memory_bytes() > it.client_memory_bytes())
            && self.clients.done(tag, body).is_none()
        {
            return Some(self.with_revision(Err(Refusal::CachedRepliesFull)));
        }
        match self.clients.admit(at, tag, body) {
            Admission::New => None,
            Admission::Done(outcome) => Some(outcome),
            Admission::Refused(refusal) => Some(self.with_revision(Err(refusal))),
        }
    }

    /// Checks the caller's permissions, the alarms and the limits. Returns the branches of a
    /// transaction, if the check has chosen them.
    fn admit(
        &mut self,
        caller: Option<&Caller>,
        body: &Body,
        limits: Option<&Limits>,
    ) -> Result<Path, Refusal> {
        let allowed = || self.check_permitted(caller, body).and_then(|()| self.check_alarms(body));
        let Some(limits) = limits else { return allowed().map(|()| Path::new()) };
        let mut cost = Cost::new(self, limits);
        let checked = cost.permissions(caller, body).and_then(|()| allowed());
        let checked = checked.and_then(|()| cost.command(body));
        let Cost { work, path, .. } = cost;
        self.last_work = work;
        checked.map(|()| path)
    }

    fn with_revision(&self, result: Result<Reply, Refusal>) -> Outcome {
        Outcome { revision: self.mvcc.current, result }
    }

    fn perform(
        &mut self,
        at: LogIndex,
        caller: Option<&Caller>,
        body: &Body,
        path: Path,
        events: &mut Vec<Event>,
    ) -> Result<Performed, Refusal> {
        let write = |reply, path| Work::Write { reply, path, written: 0 };
        let end_lease = |lease, keys| Work::EndLease { lease, keys, written: 0 };
        let work = match body {
            Body::DeleteRange(_) => write(Reply::DeleteRange(Default::default()), Vec::new()),
            Body::Txn(txn) => {
                let path =
                    Transaction::begin(&mut self.mvcc, &mut self.leases).prepare(txn, path)?;
                write(Reply::Txn(Default::default()), path)
            }
            Body::LeaseRevoke(request) => {
                end_lease(LeaseId(request.id), self.leases.revoke(LeaseId(request.id))?)
            }
            // The lease may already have been revoked. Commands from deposed leaders are ignored.
            Body::ExpireLease { lease, expiry_term }
                if *expiry_term == self.expiry_term && !self.is_lease_fenced(*lease) =>
            {
                let Ok(keys) = self.leases.revoke(*lease) else {
                    return Ok(Performed::Done(Reply::Done));
                };
                end_lease(*lease, keys)
            }
            Body::FinishCompaction if !self.mvcc.has_garbage() => {
                Work::FinishCompaction { visited: 0 }
            }
            Body::CountPrefixes(names) => Work::Count(Counting::new(names, &self.mvcc.prefixes)),
            body => return self.perform_at_once(at, caller, body, events).map(Performed::Done),
        };
        Ok(self.resume(body, work, events))
    }

    fn perform_at_once(
        &mut self,
        at: LogIndex,
        caller: Option<&Caller>,
        body: &Body,
        events: &mut Vec<Event>,
    ) -> Result<Reply, Refusal> {
        match body {
            Body::Put(put) => {
                let mut transaction = Transaction::begin(&mut self.mvcc, &mut self.leases);
                let reply = transaction.put(put)?;
                transaction.commit();
                Ok(Reply::Put(reply))
            }
            Body::Compact(request) => self.compact(Revision(request.revision), events),
            Body::SkipRevisions(count) => {
                self.skip_revisions(*count);
                events.push(Event::Compacted(self.compacted()));
                Ok(Reply::Done)
            }
            Body::JumpRevision { unix_ms, count_min } => {
                self.jump_revision(*unix_ms, *count_min);
                events.push(Event::Compacted(self.compacted()));
                Ok(Reply::Done)
            }
            Body::LeaseGrant(request) => self.grant(request, events),
            Body::Alarm(request) => Ok(Reply::Alarm(self.alarm(request))),
            Body::Auth(change) => {
                self.auth.change(caller, change)?;
                self.last_work = self.auth_work();
                events.extend(token_revocation(change));
                Ok(Reply::Done)
            }
            Body::OpenClient(client) => {
                self.clients.open(at, *client)?;
                events.push(Event::ClientUsed(*client));
                Ok(Reply::Done)
            }
            Body::Probe(probe) => {
                self.receivers.register(probe);
                events.push(Event::Probed(probe.receiver));
                Ok(Reply::Done)
            }
            Body::IssueToken { user, token } => {
                self.auth.password_hash(user)?;
                events.push(Event::TokenIssued { token: token.clone(), user: user.clone() });
                Ok(Reply::Done)
            }
            body => {
                self.apply_leader_command(body, events);
                Ok(Reply::Done)
            }
        }
    }

    /// Applies a leader's takeover or expiry command. Commands from deposed leaders are ignored.
    fn apply_leader_command(&mut self, body: &Body, events: &mut Vec<Event>) {
        match body {
            Body::TakeOverExpiry(term) if *term > self.expiry_term => {
                self.expiry_term = *term;
                events.push(Event::TakeOverExpiry(*term));
            }
            Body::ExpireClient { client, last_used, expiry_term }
                if *expiry_term == self.expiry_term && self.clients.expire(*client, *last_used) =>
            {
                events.push(Event::ClientEnded(*client));
            }
            Body::CollectGarbage => self.mvcc.collect_garbage(GARBAGE_PER_COLLECTION),
            _ => {}
        }
    }

    fn compact(&mut self, revision: Revision, events: &mut Vec<Event>) -> Result<Reply, Refusal> {
        self.mvcc.compact(revision)?;
        events.push(Event::Compacted(revision));
        Ok(Reply::Done)
    }

    fn grant(
        &mut self,
        request: &pb::LeaseGrantRequest,
        events: &mut Vec<Event>,
    ) -> Result<Reply, Refusal> {
        let ttl = self.leases.grant(LeaseId(request.id), request.ttl)?;
        events.push(Event::LeaseGranted(LeaseId(request.id)));
        Ok(Reply::LeaseGrant(pb::LeaseGrantResponse { id: request.id, ttl, ..Default::default() }))
    }

    fn alarm(&mut self, request: &pb::AlarmRequest) -> pb::AlarmResponse {
        let alarm = (request.member_id, request.alarm());
        let reported = match request.action() {
            AlarmAction::Activate => {
                self.alarms.insert(alarm);
                vec![alarm]
            }
            AlarmAction::Deactivate => self.alarms.take(&alarm).into_iter().collect(),
            AlarmAction::Get => {
                let wanted = |(_, kind): &(u64, Alarm)| alarm.1 == Alarm::None || *kind == alarm.1;
                self.alarms.iter().copied().filter(wanted).collect()
            }
        };
        let member =
            |(member_id, alarm): (u64, Alarm)| pb::AlarmMember { member_id, alarm: alarm.into() };
        pb::AlarmResponse { header: None, alarms: reported.into_iter().map(member).collect() }
    }

    /// Rejects a command if an active alarm forbids it. Commands that free space are still allowed
    /// while the space alarm is active.
    fn check_alarms(&self, body: &Body) -> Result<(), Refusal> {
        let raised = |kind| self.alarms.iter().any(|(_, alarm)| *alarm == kind);
        let is_request = matches!(
            body,
            Body::Put(_)
                | Body::DeleteRange(_)
                | Body::Txn(_)
                | Body::Compact(_)
                | Body::LeaseGrant(_)
                | Body::LeaseRevoke(_)
        );
        if is_request && raised(Alarm::Corrupt) {
            return Err(Refusal::Corrupt);
        }
        if needs_space(body) && raised(Alarm::Nospace) { Err(Refusal::NoSpace) } else { Ok(()) }
    }
}

/// Returns an event if the change revokes tokens, as deleting a user or changing a password does.
/// As in etcd, changes to roles leave tokens valid.
fn token_revocation(change: &AuthChange) -> Option<Event> {
    let of = match change {
        AuthChange::UserDelete(request) => Some(request.name.clone()),
        AuthChange::UserChangePassword(request) => Some(request.name.clone()),
        AuthChange::Disable(_) => None,
        _ => return None,
    };
    Some(Event::TokensVoid { of })
}

/// Whether a request adds data.
pub(crate) fn needs_space(body: &Body) -> bool {
    match body {
        Body::Put(_) | Body::LeaseGrant(_) => true,
        Body::Txn(txn) => txn_needs_space(txn),
        _ => false,
    }
}

fn txn_needs_space(txn: &pb::TxnRequest) -> bool {
    use pb::request_op::Request;
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => txn_needs_space(nested),
        _ => false,
    })
}

/// The splitmix64 finalizer (Steele, Lea and Flood, 2014), in which every input bit affects every output bit.
pub(crate) fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
