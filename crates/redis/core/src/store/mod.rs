//! The replicated state: the keyspace, each node's session, the table of tagged commands, and the
//! replies to the clients of gateways.
//!
//! Invariant: a session's batches are applied in sequence, and each is applied at most once. A node
//! can therefore safely resend its pending batches whenever it suspects that one was lost.
//!
//! ```text
//! snapshot   version 4 | length 4 | sessions and tags | the keyspace's snapshot
//! ```
//!
//! Version 2 has the receipts after the tags. It is written only while there are any. Version 3 has
//! the stages after the receipts, and is likewise written only while there are any. Version 4 has the
//! [`Handover`] after the stages, if the shard has taken part in one.

mod execution;
mod handover;
mod receipts;
mod stages;

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, LogIndex, Malformed, NodeId, PendingDigest, Progress, Snapshottable, StateMachine,
    WireReader, WireWriter,
};
use quorate_keyspace::{Event, Keyspace};

use crate::entry::{Addresses, Batch, Entry, SessionId, Stamp};
use crate::tags::Tags;
pub(crate) use execution::{Ending, Execution, ExecutionHooks, Gap, Intercepted, Results};
pub(crate) use handover::Fill;
use handover::Handover;
pub use handover::{FillPosition, Phase, Transition};
use receipts::Receipts;
pub(crate) use receipts::{Claim, RelayStep};
pub(crate) use stages::Place;
use stages::Stages;

const SNAPSHOT_VERSION: u32 = 4;
const WITHOUT_HANDOVER: u32 = 3;
const WITHOUT_STAGES: u32 = 2;
const WITHOUT_RECEIPTS: u32 = 1;
/// The maximum number of expired keys deleted by one log entry. The limit keeps expiry from
/// delaying other work.
const EXPIRED_KEYS_MAX: usize = 2_000;

/// The state machine.
#[derive(Default)]
pub struct Store {
    keyspace: Keyspace,
    sessions: BTreeMap<NodeId, Session>,
    tags: Tags,
    receipts: Receipts,
    stages: Stages,
    handover: Handover,
    /// The version and the encoded tables of the snapshot in progress. They are kept until the
    /// snapshot's first slice is written.
    unwritten_tables: Option<(u32, Bytes)>,
    has_restored_tables: bool,
    /// Whether a batch of version 1 has been applied since the last snapshot began.
    has_old_batches: bool,
    /// Whether the last entry had version 2.
    has_switched: bool,
}

/// A node's newest session. It is kept after it closes, because the compare-and-set that opens the
/// next session needs its id.
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) is_open: bool,
    pub(crate) addresses: Addresses,
    next_batch: u64,
}

/// The outcome of an entry.
pub enum Applied {
    /// A batch ran.
    Batch(Results),
    /// A batch was skipped because it was a duplicate, an earlier batch was missing, or its session
    /// was closed.
    Skipped,
    /// A session may have opened or closed, or the dialect may have changed.
    Session,
    /// Keys may have expired.
    Expiry,
    /// The shard's phase has changed.
    Transition(Transition),
}

impl Store {
    /// The keyspace.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Mutable access to the keyspace, for importing data into a store that is not replicated yet.
    pub fn keyspace_mut(&mut self) -> &mut Keyspace {
        &mut self.keyspace
    }

    pub(crate) fn sessions(&self) -> &BTreeMap<NodeId, Session> {
        &self.sessions
    }

    /// Whether any client of a gateway has used the log, and may still be connected.
    pub(crate) fn has_relayed_clients(&self) -> bool {
        !self.receipts.is_empty()
    }

    pub(crate) fn newest_session(&self, node: NodeId) -> SessionId {
        self.sessions.get(&node).map(|session| session.id).unwrap_or_default()
    }

    fn open_session_mut(&mut self, node: NodeId, id: SessionId) -> Option<&mut Session> {
        self.sessions.get_mut(&node).filter(|session| session.id == id && session.is_open)
    }

    /// Counts a batch as applied. Returns false, and changes nothing, unless it is the next one of
    /// an open session. A frozen shard admits none, so their nodes keep proposing them.
    pub(crate) fn admit(&mut self, batch: &Batch<'_>) -> bool {
        if self.phase() == Phase::Frozen {
            return false;
        }
        let session = self.open_session_mut(batch.node, batch.session);
        let next = session.filter(|session| session.next_batch == batch.number);
        next.map(|session| session.next_batch += 1).is_some()
    }

    /// Adopts the values that the head chose for the next entry.
    pub(crate) fn prepare(&mut self, stamp: Stamp) {
        self.keyspace.reseed(stamp.seed);
        self.has_switched = stamp.bounds.is_some();
        self.keyspace.set_bounds(stamp.bounds.unwrap_or_default());
    }

    fn try_apply(&mut self, entry: &[u8], events: &mut Vec<Event>) -> Result<Applied, Malformed> {
        let (stamp, entry) = Entry::decode(entry)?;
        self.prepare(stamp);
        Ok(match entry {
            Entry::Open { node, session: id, replaces, addresses } => {
                if self.newest_session(node) == replaces {
                    self.keyspace.forget_node(node.0);
                    self.stages.clear(node);
                    self.receipts.leave_all(node, stamp.now_ms);
                    self.sessions
                        .insert(node, Session { id, is_open: true, addresses, next_batch: 0 });
                }
                Applied::Session
            }
            Entry::Close { node, session } => {
                if let Some(session) = self.open_session_mut(node, session) {
                    session.is_open = false;
                    self.stages.clear(node);
                    self.receipts.leave_all(node, stamp.now_ms);
                    self.keyspace.forget_node(node.0);
                }
                Applied::Session
            }
            Entry::Transition(transition) if self.change_phase(transition) => {
                Applied::Transition(transition)
            }
            Entry::Transition(_) => Applied::Skipped,
            Entry::Expire if self.phase() == Phase::Filling => Applied::Expiry,
            Entry::Expire => {
                self.keyspace.expire(stamp.now_ms, EXPIRED_KEYS_MAX, events);
                Applied::Expiry
            }
            Entry::Upgrade(dialect) => {
                self.keyspace.upgrade_to(dialect);
                Applied::Session
            }
            Entry::SetPolicy { version, policy } => {
                self.keyspace.set_policy(version, policy);
                Applied::Session
            }
            Entry::Batch(batch) if self.admit(&batch) => {
                self.has_old_batches |= !self.has_switched;
                Applied::Batch(Execution::new(stamp, &batch).replay(self, &batch, events)?)
            }
            Entry::Batch(_) => Applied::Skipped,
        })
    }

    fn snapshot_version(&self) -> u32 {
        match (self.stages.is_empty(), self.has_relayed_clients()) {
            _ if self.handover != Handover::default() => SNAPSHOT_VERSION,
            (false, _) => WITHOUT_HANDOVER,
            (true, true) => WITHOUT_STAGES,
            (true, false) => WITHOUT_RECEIPTS,
        }
    }

    fn encode_tables(&self) -> Bytes {
        let mut out = WireWriter::default();
        out.u32(self.sessions.len() as u32);
        for (node, session) in &self.sessions {
            [node.0, session.id.0, session.next_batch].into_iter().for_each(|word| out.u64(word));
            out.bool(session.is_open);
            session.addresses.encode(&mut out);
        }
        self.tags.encode(&mut out);
        if self.snapshot_version() >= WITHOUT_STAGES {
            out.put(&self.receipts);
        }
        if self.snapshot_version() >= WITHOUT_HANDOVER {
            out.put(&self.stages);
        }
        if self.snapshot_version() == SNAPSHOT_VERSION {
            out.put(&self.handover);
        }
        out.finish()
    }

    fn decode_tables(&mut self, input: &mut WireReader<'_>) -> Result<(), Malformed> {
        for _ in 0..input.u32()? {
            let node = NodeId(input.u64()?);
            let id = SessionId(input.u64()?);
            let next_batch = input.u64()?;
            let is_open = input.bool()?;
            let addresses = Addresses::decode(input)?;
            self.sessions.insert(node, Session { id, is_open, addresses, next_batch });
        }
        self.tags = Tags::decode(input)?;
        if !input.is_empty() {
            self.receipts = input.get()?;
        }
        if !input.is_empty() {
            self.stages = input.get()?;
        }
        if !input.is_empty() {
            self.handover = input.get()?;
        }
        Ok(())
    }

    fn restore_tables(&mut self, from: &mut dyn Read) -> Result<(), BadSnapshot> {
        let mut header = [[0; 4]; 2];
        from.read_exact(header.as_flattened_mut())?;
        let [found, length] = header.map(u32::from_be_bytes);
        if !(WITHOUT_RECEIPTS..=SNAPSHOT_VERSION).contains(&found) {
            return Err(BadSnapshot::Version { found, known: SNAPSHOT_VERSION });
        }
        let mut tables = Vec::new();
        from.take(length.into()).read_to_end(&mut tables)?;
        self.decode_tables(&mut WireReader::from_slice(&tables))
            .map_err(|Malformed(what)| BadSnapshot::Malformed(what))
    }
}

impl StateMachine for Store {
    type Outcome = Applied;
    type Event = Event;

    fn apply(&mut self, at: LogIndex, entry: &[u8], events: &mut Vec<Event>) -> Applied {
        self.try_apply(entry, events).unwrap_or_else(|error| panic!("entry {at}: {error}"))
    }

    fn digest(&self) -> u64 {
        self.keyspace.digest() ^ u64::from(crc32c::crc32c(&self.encode_tables()))
    }

    fn begin_digest(&self) -> PendingDigest {
        let tables = u64::from(crc32c::crc32c(&self.encode_tables()));
        let mut keyspace = self.keyspace.begin_digest();
        Box::new(move || Some(keyspace()? ^ tables))
    }
}

impl Snapshottable for Store {
    /// Asks for a snapshot once the log has switched to entries of version 2, so that no later build has to
    /// replay the scripts in entries of version 1.
    fn wants_snapshot(&self) -> bool {
        self.has_old_batches && self.has_switched
    }

    fn begin_snapshot(&mut self) {
        self.has_old_batches = false;
        self.unwritten_tables = Some((self.snapshot_version(), self.encode_tables()));
        self.keyspace.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        if let Some((version, tables)) = self.unwritten_tables.take() {
            out.extend_from_slice(&version.to_be_bytes());
            out.extend_from_slice(&(tables.len() as u32).to_be_bytes());
            out.extend_from_slice(&tables);
        }
        self.keyspace.snapshot_slice(bytes, out)
    }

    fn cancel_snapshot(&mut self) {
        self.unwritten_tables = None;
        self.keyspace.cancel_snapshot();
    }

    fn blank(&self) -> Self {
        Self { keyspace: self.keyspace.blank(), ..Self::default() }
    }

    fn restore_slice(
        &mut self,
        from: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        if !std::mem::replace(&mut self.has_restored_tables, true) {
            self.restore_tables(from)?;
        }
        self.keyspace.restore_slice(from, bytes)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.keyspace.snapshot_bytes_estimate()
    }
}
