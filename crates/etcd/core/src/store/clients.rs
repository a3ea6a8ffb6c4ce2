//! The duplicate table, which ensures that a call with a sequence number takes effect exactly once
//! (KV-4).
//!
//! A client first registers its id with the cluster. Each client has a window of sequence numbers
//! that starts at its first unacknowledged call. The replies to calls in this window are cached on
//! every replica and included in snapshots. For a large reply, only the revision and the outcome
//! are cached (`short`). The client has already acknowledged all calls before the window. Calls
//! with an unregistered id are rejected. The leader expires idle clients, and an expired id cannot
//! be registered again.
//!
//! The number of clients, the window size, the size of each reply and the total cache size are all
//! bounded.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::{LogIndex, Malformed, Progress, WireReader, WireWriter};

use super::cached_reply::{Admission, CachedReply, REPLY_BYTES, Sums};
use super::sliced::{Entry, SlicedMap};
use super::{cost, mix};
use crate::command::{Body, Outcome, Tag};
use crate::{ClientId, Refusal, Sequence};

/// The maximum number of in-flight calls per client.
pub const WINDOW: u64 = 256;
/// The maximum number of registered clients.
const CLIENTS_MAX: usize = 100_000;
/// The maximum size of a reply that is cached in full.
const REPLY_BYTES_MAX: usize = 1024;
/// The limit on the total size of the replies that are cached in full.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// How many expired ids to remember, so that a delayed request cannot register such an id again.
const EXPIRED_MAX: usize = 10_000;
/// A client's size in a snapshot, excluding its replies.
const CLIENT_BYTES: usize = 36;

/// The duplicate table.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    open: SlicedMap<ClientId, Client>,
    expired: VecDeque<ClientId>,
    /// Totals for the replies of all clients.
    replies: Sums,
    /// The digest of the clients, excluding their replies.
    digest: u64,
}

#[derive(Debug, Default)]
struct Client {
    unacknowledged: Sequence,
    replies: BTreeMap<Sequence, CachedReply>,
    last_used: LogIndex,
}

impl Clients {
    /// Registers a client id. Does nothing if the id is already registered.
    pub(super) fn open(&mut self, at: LogIndex, id: ClientId) -> Result<(), Refusal> {
        if self.open.get(id).is_some() {
            return Ok(());
        }
        if self.expired.contains(&id) {
            return Err(Refusal::ClientExpired);
        }
        if self.open.len() >= CLIENTS_MAX {
            return Err(Refusal::TooManyClients);
        }
        let client = Client { unacknowledged: Sequence(1), last_used: at, ..Client::default() };
        self.digest = self.digest.wrapping_add(client.digest(id));
        self.open.insert(id, client);
        Ok(())
    }

    /// Checks whether a committed call is a duplicate.
    pub(super) fn admit(&mut self, at: LogIndex, tag: &Tag, body: &Body) -> Admission {
        let Some(client) = self.open.get_mut(tag.client) else {
            return Admission::Refused(Refusal::ClientUnknown);
        };
        self.digest = self.digest.wrapping_sub(client.digest(tag.client));
        client.last_used = at;
        client.acknowledge(tag.unacknowledged.min(tag.sequence), &mut self.replies);
        self.digest = self.digest.wrapping_add(client.digest(tag.client));
        client.admit(tag.sequence, body)
    }

    /// The cached outcome of a call, if any.
    pub(crate) fn done(&self, tag: &Tag, body: &Body) -> Option<Outcome> {
        let kept = self.open.get(tag.client)?.replies.get(&tag.sequence)?;
        Some(kept.outcome(body))
    }

    /// Records the outcome of a new call.
    pub(super) fn keep(&mut self, tag: &Tag, outcome: &Outcome) {
        let Some(client) = self.open.get_mut(tag.client) else { return };
        let room = KEPT_BYTES_MAX.saturating_sub(self.replies.whole_bytes);
        let kept = CachedReply::new(outcome, REPLY_BYTES_MAX.min(room));
        self.replies.add(tag.sequence, &kept);
        client.replies.insert(tag.sequence, kept);
    }

    /// Expires a client unless it has made a call since `last_used`.
    pub(super) fn expire(&mut self, id: ClientId, last_used: LogIndex) -> bool {
        if self.open.get(id).is_none_or(|client| client.last_used != last_used) {
            return false;
        }
        if let Some(client) = self.open.remove(id) {
            self.digest = self.digest.wrapping_sub(client.digest(id));
            for (sequence, kept) in &client.replies {
                self.replies.remove(*sequence, kept);
            }
        }
        self.expired.push_back(id);
        if self.expired.len() > EXPIRED_MAX {
            self.expired.pop_front();
        }
        true
    }

    /// Returns the log index of a client's last call, if the client is registered.
    pub(crate) fn last_used(&self, id: ClientId) -> Option<LogIndex> {
        self.open.get(id).map(|client| client.last_used)
    }

    /// The ids of all registered clients.
    pub(crate) fn ids(&self) -> impl ExactSizeIterator<Item = ClientId> {
        self.open.iter().map(|(id, _)| id)
    }

    /// Estimates the table's memory. Summaries count as empty, because old snapshots lack them.
    pub(super) fn memory_bytes(&self) -> u64 {
        let Sums { count, whole_bytes, .. } = self.replies;
        let replies = count as u64 * cost::CACHED_REPLY_BYTES + whole_bytes as u64;
        self.open.len() as u64 * cost::CLIENT_BYTES + replies
    }

    pub(super) fn digest(&self) -> u64 {
        let expired = mix(self.expired.len() as u64);
        self.digest.wrapping_add(self.replies.digest).wrapping_add(expired)
    }

    /// Starts a snapshot. Writes the section header and returns the encoded size of the clients.
    pub(super) fn begin_snapshot(&mut self, head: &mut WireWriter) -> usize {
        head.u32(self.expired.len() as u32);
        self.expired.iter().for_each(|id| head.raw(&id.0.to_be_bytes()));
        head.u32(self.open.len() as u32);
        self.open.begin_snapshot();
        self.open.len() * CLIENT_BYTES + self.replies.written_bytes
    }

    pub(super) fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.open.snapshot_slice(bytes, out)
    }

    pub(super) fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut clients = Self::default();
        for _ in 0..input.count(16)? {
            clients.expired.push_back(ClientId(u128::from_be_bytes(input.array()?)));
        }
        for _ in 0..input.count(CLIENT_BYTES)? {
            let id = ClientId(u128::from_be_bytes(input.array()?));
            let mut client = Client {
                unacknowledged: Sequence(input.u64()?),
                last_used: LogIndex(input.u64()?),
                ..Client::default()
            };
            clients.digest = clients.digest.wrapping_add(client.digest(id));
            for _ in 0..input.count(REPLY_BYTES)? {
                let sequence = Sequence(input.u64()?);
                let kept = CachedReply::decode(input)?;
                clients.replies.add(sequence, &kept);
                client.replies.insert(sequence, kept);
            }
            clients.open.insert(id, client);
        }
        Ok(clients)
    }
}

impl Entry<ClientId> for Client {
    fn write(&self, id: ClientId, out: &mut WireWriter) {
        out.raw(&id.0.to_be_bytes());
        out.u64(self.unacknowledged.0);
        out.u64(self.last_used.0);
        out.u32(self.replies.len() as u32);
        for (sequence, kept) in &self.replies {
            out.u64(sequence.0);
            kept.encode(out);
        }
    }
}

impl Client {
    /// Drops the cached replies to calls before `unacknowledged`, because the client has received
    /// them.
    fn acknowledge(&mut self, unacknowledged: Sequence, sums: &mut Sums) {
        self.unacknowledged = self.unacknowledged.max(unacknowledged);
        while let Some(first) = self.replies.first_entry() {
            if *first.key() >= self.unacknowledged {
                break;
            }
            let (sequence, kept) = first.remove_entry();
            sums.remove(sequence, &kept);
        }
    }

    fn admit(&self, sequence: Sequence, body: &Body) -> Admission {
        if sequence < self.unacknowledged {
            return Admission::Refused(Refusal::Acknowledged);
        }
        if sequence.0 - self.unacknowledged.0 >= WINDOW {
            return Admission::Refused(Refusal::BeyondWindow);
        }
        match self.replies.get(&sequence) {
            Some(kept) => Admission::Done(kept.outcome(body)),
            None => Admission::New,
        }
    }

    fn digest(&self, id: ClientId) -> u64 {
        mix(id.0 as u64 ^ mix(self.unacknowledged.0 ^ mix(self.last_used.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;
    use crate::command::Reply;
    use crate::messages::etcdserverpb as pb;
    use crate::messages::mvccpb::KeyValue;

    fn tag(client: u128, sequence: u64) -> Tag {
        Tag { client: ClientId(client), sequence: Sequence(sequence), unacknowledged: Sequence(1) }
    }

    fn again(clients: &mut Clients, tag: &Tag, body: &Body) -> Result<Reply, Refusal> {
        match clients.admit(LogIndex(9), tag, body) {
            Admission::Done(outcome) => outcome.result,
            Admission::New => panic!("{tag:?} was done"),
            Admission::Refused(refusal) => panic!("{refusal}"),
        }
    }

    /// KV-4: even when the cache is full, a retry returns the call's outcome, such as the granted lease id.
    #[test]
    fn a_full_reply_cache_still_keeps_the_outcome_of_each_call() {
        let mut clients = Clients::default();
        let is_short = |clients: &Clients, tag: &Tag| {
            let client = clients.open.get(tag.client).expect("it is open");
            client.replies[&tag.sequence].is_short
        };
        let mut tags = (0_u64..).map(|at| tag(u128::from(at / WINDOW), 1 + at % WINDOW));
        // Fill the cache with large replies, then with small ones.
        for bytes in [900, 0] {
            let prev_kv = Some(KeyValue { value: vec![b'x'; bytes].into(), ..KeyValue::default() });
            let put = Ok(Reply::Put(pb::PutResponse { prev_kv, header: None }));
            let put = Outcome { revision: Revision(2), result: put };
            let full = tags.find(|tag| {
                clients.open(LogIndex(1), tag.client).expect("there is room");
                clients.keep(tag, &put);
                is_short(&clients, tag)
            });
            assert!(full.is_some());
        }
        let granted =
            Reply::LeaseGrant(pb::LeaseGrantResponse { id: 77, ttl: 9, ..Default::default() });
        clients.open(LogIndex(1), ClientId(u128::MAX)).expect("there is room");
        let tag = tag(u128::MAX, 1);
        clients.keep(&tag, &Outcome { revision: Revision(3), result: Ok(granted.clone()) });
        assert!(is_short(&clients, &tag), "the table is not full");
        let body = Body::LeaseGrant(pb::LeaseGrantRequest { ttl: 9, id: 0 });
        assert_eq!(again(&mut clients, &tag, &body), Ok(granted));
    }

    /// KV-6: a table written by the previous release can still be loaded, although it has no
    /// summaries. Where possible, a reply is reconstructed from the retried request.
    #[test]
    fn a_client_table_in_the_older_format_is_still_readable() {
        let mut out = WireWriter::default();
        out.u32(0); // no expired clients
        out.u32(1);
        out.raw(&5_u128.to_be_bytes());
        out.u64(1);
        out.u64(4);
        out.u32(1);
        out.u64(1);
        out.u64(7);
        out.bool(false);
        out.bytes(&[]);
        let bytes = out.finish();
        let mut clients = Clients::decode(&mut WireReader::from_slice(&bytes)).expect("a table");
        let put = |prev_kv| Body::Put(pb::PutRequest { prev_kv, ..Default::default() });
        let done = Ok(Reply::Put(pb::PutResponse::default()));
        assert_eq!(again(&mut clients, &tag(5, 1), &put(false)), done);
        assert_eq!(again(&mut clients, &tag(5, 1), &put(true)), Err(Refusal::DoneBefore));
        let mut out = WireWriter::default();
        let left = clients.begin_snapshot(&mut out);
        let mut written = Vec::new();
        assert_eq!(clients.snapshot_slice(1_000, &mut written), Progress::Done);
        assert_eq!(left, written.len());
        assert_eq!(out.len() + left, bytes.len(), "and written as it was");
    }
}
