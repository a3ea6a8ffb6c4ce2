//! Incremental snapshots. Counters, alarms, receivers, users and roles are encoded when a snapshot starts.
//! There can be many leases, clients and versions, so these are encoded in slices. Every slice
//! reflects the state at the start of the snapshot (`sliced`, `versions`).
//!
//! ```text
//! version 4 | head length 4
//! head:  revision 8 | compacted 8 | floor 8 + 4 | expiry term 8 | alarms | leases | receivers | load | prefixes | users and roles | clients
//! versions: (key length 4 | data length 4 | data) ... | 0 (4)
//! ```
//!
//! Receivers begin with version 2, the load and the prefixes with version 3. A store writes the
//! lowest version that holds its state.
//!
//! The index, the history and each lease's keys are rebuilt from the versions.

use std::io::Read;

use bytes::Bytes;
use quorate_contracts::{BadSnapshot, Items, Malformed, Progress, Term, WireReader, WireWriter};

use super::auth::Auth;
use super::clients::Clients;
use super::lease::LEASE_BYTES;
use super::mvcc::Mvcc;
use super::prefixes::Prefixes;
use super::receivers::Receivers;
use super::version::Position;
use super::{Alarm, Store};
use crate::{LeaseId, Revision};

const VERSION_WITHOUT_RECEIVERS: u32 = 1;
const VERSION_WITHOUT_LOADS: u32 = 2;
const VERSION: u32 = 3;
const UNREADABLE: BadSnapshot = BadSnapshot::Malformed("a version of a key that cannot be read");

impl Store {
    /// Rebuilds the state that is derived from the versions.
    pub(super) fn rebuild(&mut self) {
        self.mvcc.rebuild();
        let leases = &mut self.leases;
        self.mvcc.leased(|lease, key| leases.move_key(key, LeaseId::NONE, lease));
    }

    pub(super) fn begin_snapshotting(&mut self) {
        let mut before_leases = encode_numbers(self);
        let lease_bytes = self.leases.begin_snapshot(&mut before_leases);
        let mut before_clients = WireWriter::default();
        let mut version = VERSION_WITHOUT_RECEIVERS;
        let has_loads = self.load.is_used() || self.has_prefixes();
        if has_loads || !self.receivers.is_empty() {
            version = VERSION_WITHOUT_LOADS;
            self.receivers.encode(&mut before_clients);
        }
        if has_loads {
            version = VERSION;
            before_clients.put(&self.load);
            before_clients.put(&self.mvcc.prefixes.names().cloned().collect::<Vec<_>>());
        }
        self.auth.encode(&mut before_clients);
        let client_bytes = self.clients.begin_snapshot(&mut before_clients);
        let bytes = before_leases.len() + lease_bytes + before_clients.len() + client_bytes;
        let mut first = WireWriter::default();
        first.u32(version);
        first.u32(bytes as u32);
        first.raw(&before_leases.finish());
        self.head = [first.finish(), before_clients.finish()];
        self.mvcc.versions.begin_snapshot();
    }

    pub(super) fn next_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let end = out.len() + bytes;
        if self.next_of_head(end, out) == Progress::More {
            return Progress::More;
        }
        let progress = self.mvcc.versions.snapshot_slice(room(end, out), |data, key_bytes| {
            out.extend_from_slice(&key_bytes.to_be_bytes());
            out.extend_from_slice(&(data.len() as u32).to_be_bytes());
            out.extend_from_slice(data);
        });
        if progress == Progress::Done {
            out.extend_from_slice(&0_u32.to_be_bytes());
        }
        progress
    }

    /// Continues writing the sections that precede the versions, until `out` is about `end` bytes
    /// long. Sections that are already complete are skipped.
    fn next_of_head(&mut self, end: usize, out: &mut Vec<u8>) -> Progress {
        let [before_leases, before_clients] = &mut self.head;
        let is_done = write_part(before_leases, room(end, out), out) == Progress::Done
            && self.leases.snapshot_slice(room(end, out), out) == Progress::Done
            && write_part(before_clients, room(end, out), out) == Progress::Done
            && self.clients.snapshot_slice(room(end, out), out) == Progress::Done;
        if is_done { Progress::Done } else { Progress::More }
    }
}

/// The number of bytes left before `out` reaches `end`.
fn room(end: usize, out: &[u8]) -> usize {
    end.saturating_sub(out.len())
}

fn write_part(part: &mut Bytes, bytes: usize, out: &mut Vec<u8>) -> Progress {
    out.extend_from_slice(&part.split_to(bytes.min(part.len())));
    if part.is_empty() { Progress::Done } else { Progress::More }
}

fn encode_numbers(store: &Store) -> WireWriter {
    let mut out = WireWriter::default();
    let Mvcc { current, compacted, floor, .. } = &store.mvcc;
    out.u64(current.0 as u64);
    out.u64(compacted.0 as u64);
    out.u64(floor.revision.0 as u64);
    out.u32(floor.sub);
    out.u64(store.expiry_term.0);
    out.u32(store.alarms.len() as u32);
    for (member, alarm) in &store.alarms {
        out.u64(*member);
        out.u32(*alarm as u32);
    }
    out
}

/// A key's length together with an encoded version, in the format of the `versions` module.
type EncodedVersion = (u32, Box<[u8]>);

/// Reads a snapshot's versions sequentially.
#[derive(Debug)]
pub(crate) struct VersionReader {
    items: Items,
}

impl VersionReader {
    /// Reads the snapshot's head and returns a store that contains everything except the keys.
    pub(crate) fn begin(reader: &mut dyn Read) -> Result<(Store, Self), BadSnapshot> {
        let mut items = Items::default();
        let found = items.next(reader, |input| input.u32())?;
        if !(VERSION_WITHOUT_RECEIVERS..=VERSION).contains(&found) {
            return Err(BadSnapshot::Version { found, known: VERSION });
        }
        let store = items.next(reader, |input| decode_head(found, input))?;
        Ok((store, Self { items }))
    }

    /// Returns the next version, or `None` at the end.
    pub(crate) fn next(
        &mut self,
        reader: &mut dyn Read,
    ) -> Result<Option<EncodedVersion>, BadSnapshot> {
        self.items.next(reader, |input| {
            let key_bytes = input.u32()?;
            Ok(if key_bytes == 0 { None } else { Some((key_bytes, input.bytes()?.into())) })
        })
    }
}

impl Store {
    pub(super) fn restore_next(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let mut versions = match self.restoring.take() {
            Some(versions) => versions,
            None => {
                let (mut store, versions) = VersionReader::begin(reader)?;
                store.mvcc.versions.pages.archive = self.mvcc.versions.pages.archive.take();
                store.slice_keys = self.slice_keys;
                *self = store;
                versions
            }
        };
        let end = versions.items.taken().saturating_add(bytes);
        while versions.items.taken() < end {
            let Some((key_bytes, data)) = versions.next(reader)? else {
                self.rebuild();
                return Ok(Progress::Done);
            };
            if !self.mvcc.restore(data, key_bytes) {
                return Err(UNREADABLE);
            }
        }
        self.restoring = Some(versions);
        Ok(Progress::More)
    }
}

fn decode_head(version: u32, input: &mut WireReader<'_>) -> Result<Store, Malformed> {
    // Ignore the length, because the sections are self-delimiting. In some stored snapshots it is too
    // large, because it includes a reply of an expired client.
    let _length = input.u32()?;
    let mut store = Store::default();
    store.mvcc.current = Revision(input.u64()? as i64);
    store.mvcc.compacted = Revision(input.u64()? as i64);
    store.mvcc.floor = Position { revision: Revision(input.u64()? as i64), sub: input.u32()? };
    store.expiry_term = Term(input.u64()?);
    for _ in 0..input.count(12)? {
        let member = input.u64()?;
        let alarm =
            Alarm::try_from(input.u32()? as i32).map_err(|_| Malformed("an unknown alarm"))?;
        store.alarms.insert((member, alarm));
    }
    for _ in 0..input.count(LEASE_BYTES)? {
        store.leases.restore(LeaseId(input.u64()? as i64), input.u64()? as i64);
    }
    if version >= VERSION_WITHOUT_LOADS {
        store.receivers = Receivers::decode(input)?;
    }
    if version == VERSION {
        store.load = input.get()?;
        store.mvcc.prefixes = Prefixes::new(input.get()?);
    }
    store.auth = Auth::decode(input)?;
    store.clients = Clients::decode(input)?;
    Ok(store)
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{LogIndex, Snapshottable, StateMachine};

    use super::*;
    use crate::command::{Outcome, Reply, Tag};
    use crate::{ClientId, Sequence};

    /// Builds a store with `count` leases and `count` clients. Each client has made one call.
    fn store(count: u64) -> Store {
        let mut store = Store::default();
        for at in 1..=count {
            store.leases.grant(LeaseId(at as i64), 60).expect("it is new");
            let client = ClientId(at.into());
            store.clients.open(LogIndex(4), client).expect("it is new");
            let tag = Tag { client, sequence: Sequence(1), unacknowledged: Sequence(1) };
            let outcome = Outcome { revision: Revision(7), result: Ok(Reply::Done) };
            store.clients.keep(&tag, &outcome);
        }
        store
    }

    fn snapshot(store: &mut Store) -> Vec<u8> {
        store.begin_snapshot();
        let mut bytes = Vec::new();
        while store.snapshot_slice(10, &mut bytes) == Progress::More {}
        bytes
    }

    #[test]
    fn an_expired_client_leaves_no_trace_of_its_replies() {
        let after_expiry = |sequence| {
            let mut store = store(1);
            let tag = Tag { client: ClientId(1), sequence, unacknowledged: sequence };
            store.clients.keep(&tag, &Outcome { revision: Revision(7), result: Ok(Reply::Done) });
            assert!(store.clients.expire(tag.client, LogIndex(4)));
            (snapshot(&mut store), store.digest(), store.clients.memory_bytes())
        };
        assert_eq!(after_expiry(Sequence(u64::MAX)), after_expiry(Sequence(2)));
    }

    /// With 5,000 leases and clients, the head is too large for a single read.
    #[test]
    fn a_snapshot_that_overstates_the_length_of_its_head_is_restored() {
        for count in [1, 5_000] {
            let mut store = store(count);
            let mut bytes = snapshot(&mut store);
            let too_large = bytes.len() as u32 + 22;
            bytes[4..8].copy_from_slice(&too_large.to_be_bytes());
            let restored = Store::restore(&mut &bytes[..]).expect("a snapshot can be read");
            assert_eq!(restored.digest(), store.digest());
        }
    }

    /// RAFT-19: the cost of starting a snapshot does not depend on the number of leases and clients.
    #[test]
    fn the_cost_of_beginning_a_snapshot_is_independent_of_store_size() {
        let made = |count| {
            let mut store = store(count);
            store.begin_snapshot();
            store.head.iter().map(Bytes::len).sum::<usize>()
        };
        assert_eq!(made(10), made(20_000));
    }

    /// KV-6: the format is byte-compatible with the previous release.
    #[test]
    fn the_snapshot_format_is_stable() {
        let mut store = store(1);
        let mut head = encode_numbers(&store);
        head.u32(1); // leases
        head.u64(1);
        head.u64(60);
        head.bool(false); // auth: disabled, unchanged, no users or roles
        head.u64(1);
        head.u32(0);
        head.u32(0);
        head.u32(0); // expired clients
        head.u32(1); // open clients
        head.raw(&1_u128.to_be_bytes());
        head.u64(1);
        head.u64(4);
        head.u32(1); // replies
        head.u64(1);
        head.u64(7);
        head.bool(true);
        head.bytes(&[1]);
        let mut expected = WireWriter::default();
        expected.u32(1);
        expected.bytes(&head.finish());
        expected.u32(0); // no versions
        let expected = expected.finish();
        assert_eq!(snapshot(&mut store), expected);
        let restored = Store::restore(&mut &expected[..]).expect("a snapshot can be read");
        assert_eq!(restored.digest(), store.digest());
    }
}
