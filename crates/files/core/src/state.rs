//! The replicated state of the masters: the namespace, the list of chunkservers, and each
//! proposer's next batch number.
//!
//! A log entry is a numbered batch of one proposer's commands. Batches are applied at most once and
//! in order, so a proposer can safely resend them after an election. The leader adds its limit on the
//! namespace's size, so all replicas refuse the same commands. A snapshot is
//! `format: u32 | length: u32 | tables`, followed by the namespace's snapshot.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, Checkpoint, DiskState, Export, Fixed, LogIndex, Malformed, NodeId, Progress,
    Proposal, RequestId, Snapshottable, StateMachine, WireFormat, WireReader, wire_format,
};
use quorate_namespace::{ChunkId, Command, Done, Namespace, Outcome};
use quorate_storage::pages::Pool;

pub(crate) const FORMAT: u32 = 1;
/// Entry format 2: the leader's limit on the namespace, then the batch.
const LIMITED_FORMAT: u32 = 2;
const RECOVERY: &[u8] = b"recovered";
/// How many runs of each node are remembered, so that delayed batches from before a restart are
/// recognized.
const BOOTS_KEPT: usize = 16;

/// The state machine of the masters' Raft group.
#[derive(Default)]
pub struct State {
    namespace: Namespace,
    tables: Tables,
    /// The header of the snapshot in progress, buffered until it is written.
    preamble: Bytes,
    restoring: bool,
}

#[derive(Default)]
struct Tables {
    /// Each proposer's next batch number, ordered from the oldest proposer to the newest.
    proposers: Vec<(Proposer, u64)>,
    /// Each chunkserver, and whether it is draining.
    servers: Vec<(NodeId, bool)>,
}

/// Identifies one run of a master process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Proposer {
    pub(crate) node: NodeId,
    pub(crate) boot: u64,
}

pub(crate) struct Batch {
    pub(crate) proposer: Proposer,
    pub(crate) number: u64,
    /// Whether the proposer has stopped waiting for all earlier batches.
    pub(crate) oldest: bool,
    pub(crate) items: Vec<Item>,
}

pub(crate) enum Item {
    Namespace { command: Bytes },
    Register { node: NodeId },
    Drain { node: NodeId, draining: bool },
    Forget { node: NodeId },
}

wire_format!(struct Tables { proposers, servers });
wire_format!(struct Proposer { node, boot });
wire_format!(struct Batch { proposer, number, oldest, items });
wire_format!(enum Item {
    1 => Namespace { command },
    2 => Register { node },
    3 => Drain { node, draining },
    4 => Forget { node },
});

/// The outcomes of a batch that was applied for the first time.
#[derive(PartialEq, Eq, Debug)]
pub struct Applied {
    pub(crate) proposer: Proposer,
    pub(crate) number: u64,
    pub(crate) outcomes: Vec<Outcome>,
}

impl State {
    /// Creates the initial state, with the namespace's pages in a pool. The default keeps them in memory.
    pub fn with_pool(pool: Arc<Pool>) -> Self {
        Self { namespace: Namespace::new(Some(pool)), ..Self::default() }
    }

    /// The files and the chunk table.
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Prepares the snapshot of a backup for a new cluster. Returns the namespace for further changes.
    pub fn reset_for_new_cluster(&mut self, backup: u64) -> &mut Namespace {
        self.tables.servers.clear();
        self.namespace.reset_for_new_cluster(backup);
        &mut self.namespace
    }

    /// Whether any command was ever applied.
    pub fn is_used(&self) -> bool {
        !self.tables.proposers.is_empty()
    }

    pub(crate) fn servers(&self) -> &[(NodeId, bool)] {
        &self.tables.servers
    }

    pub(crate) fn next_batch(&self, proposer: Proposer) -> u64 {
        let found = self.tables.proposers.iter().rfind(|(known, _)| *known == proposer);
        found.map_or(0, |(_, next)| *next)
    }

    fn is_due(&self, batch: &Batch) -> bool {
        let next = self.next_batch(batch.proposer);
        batch.number == next || (batch.oldest && batch.number > next)
    }

    fn apply_entry(&mut self, entry: &[u8]) -> Result<Option<Applied>, Malformed> {
        if entry == RECOVERY {
            let _ = self.namespace.execute(&Command::SkipIds);
            return Ok(None);
        }
        let mut entry = WireReader::from_slice(entry);
        let limit = match entry.u32()? {
            FORMAT => u64::MAX,
            LIMITED_FORMAT => entry.u64()?,
            _ => return Err(Malformed("unknown format of an entry")),
        };
        let batch: Batch = entry.get()?;
        if !self.is_due(&batch) {
            return Ok(None);
        }
        self.tables.advance(batch.proposer, batch.number.saturating_add(1));
        if batch.items.len() > 1 {
            self.namespace.prefetch(batch.items.iter().filter_map(Item::command));
        }
        let outcomes = batch.items.into_iter().map(|item| self.execute(item, limit));
        let outcomes = outcomes.collect::<Result<_, _>>()?;
        Ok(Some(Applied { proposer: batch.proposer, number: batch.number, outcomes }))
    }

    fn execute(&mut self, item: Item, limit: u64) -> Result<Outcome, Malformed> {
        let servers = &mut self.tables.servers;
        match item {
            Item::Namespace { command } => {
                let command = Command::read_versioned(&mut WireReader::from_slice(&command))?;
                return Ok(self.namespace.execute_within(&command, limit));
            }
            Item::Register { node } if servers.iter().any(|(known, _)| *known == node) => {}
            Item::Register { node } => servers.push((node, false)),
            Item::Forget { node } => servers.retain(|(known, _)| *known != node),
            Item::Drain { node, draining } => match servers.iter_mut().find(|row| row.0 == node) {
                Some(row) => row.1 = draining,
                None => return Ok(Ok(Done::Bool(false))),
            },
        }
        Ok(Ok(Done::Bool(true)))
    }
}

/// Returns the log entry to append after recovering the cluster from a single surviving node. That
/// node may be missing entries that allocated chunk ids. Skipping those ids ensures that an old
/// chunk file is never mistaken for a replica of a new chunk.
pub fn recovery_entry(node: NodeId) -> Bytes {
    Proposal::encode(node, RequestId(0), |out| out.raw(RECOVERY)).into_data()
}

/// Adds the limit on the namespace's size to a proposed batch.
pub(crate) fn limited(proposal: Proposal, limit: u64) -> Proposal {
    let Some(batch) = proposal.command().strip_prefix(&FORMAT.to_be_bytes()) else {
        return proposal;
    };
    Proposal::encode(proposal.origin(), proposal.id(), |out| {
        out.u32(LIMITED_FORMAT);
        out.u64(limit);
        out.raw(batch);
    })
}

/// Whether a proposed batch only deletes.
pub(crate) fn frees_space(entry: &[u8]) -> bool {
    let batch = entry.strip_prefix(&FORMAT.to_be_bytes()).map(Batch::from_slice);
    batch.and_then(Result::ok).is_some_and(|batch| batch.items.iter().all(Item::frees_space))
}

impl Item {
    fn command(&self) -> Option<&[u8]> {
        if let Self::Namespace { command } = self { Some(command) } else { None }
    }

    pub(crate) fn frees_space(&self) -> bool {
        let Self::Namespace { command } = self else { return false };
        Command::read_versioned(&mut WireReader::new(command)).is_ok_and(|it| it.frees_space())
    }
}

impl Tables {
    fn advance(&mut self, proposer: Proposer, next: u64) {
        self.proposers.retain(|(known, _)| *known != proposer);
        self.proposers.push((proposer, next));
        let is_same_node = |at: &usize| self.proposers[*at].0.node == proposer.node;
        if let Some(oldest) = (0..self.proposers.len()).rev().filter(is_same_node).nth(BOOTS_KEPT) {
            self.proposers.remove(oldest);
        }
    }

    fn save(&self) -> Bytes {
        WireFormat::<Fixed>::to_bytes(&(FORMAT, self.to_bytes()))
    }

    fn load(reader: &mut dyn Read) -> Result<Self, BadSnapshot> {
        let mut words = [[0; 4]; 2];
        reader.read_exact(words.as_flattened_mut())?;
        let [found, length] = words.map(u32::from_be_bytes);
        if found != FORMAT {
            return Err(BadSnapshot::Version { found, known: FORMAT });
        }
        let mut bytes = Vec::new();
        reader.take(length.into()).read_to_end(&mut bytes)?;
        Self::decode(&mut WireReader::from_slice(&bytes))
            .map_err(|bad| BadSnapshot::Malformed(bad.0))
    }
}

impl StateMachine for State {
    type Outcome = Option<Applied>;
    /// The id of a chunk that the entry has allocated, changed or freed.
    type Event = ChunkId;

    fn apply(&mut self, at: LogIndex, entry: &[u8], changed: &mut Vec<ChunkId>) -> Option<Applied> {
        // Changes from `reset_for_new_cluster` belong to no entry.
        self.namespace.take_changed_chunks().for_each(drop);
        let applied = self
            .apply_entry(entry)
            .unwrap_or_else(|error| panic!("entry {at} is not a batch for files: {error}"));
        changed.extend(self.namespace.take_changed_chunks());
        applied
    }

    fn digest(&self) -> u64 {
        self.namespace.digest() ^ u64::from(crc32c::crc32c(&self.tables.save()))
    }
}

impl Snapshottable for State {
    fn begin_snapshot(&mut self) {
        self.preamble = self.tables.save();
        self.namespace.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        out.extend_from_slice(&std::mem::take(&mut self.preamble));
        self.namespace.snapshot_slice(bytes, out)
    }

    fn cancel_snapshot(&mut self) {
        self.namespace.cancel_snapshot();
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        if !std::mem::replace(&mut self.restoring, true) {
            self.tables = Tables::load(reader)?;
        }
        self.namespace.restore_slice(reader, bytes)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.namespace.snapshot_bytes_estimate()
    }

    fn blank(&self) -> Self {
        Self { namespace: self.namespace.blank(), ..Self::default() }
    }

    fn on_disk(&mut self) -> Option<&mut dyn DiskState> {
        self.namespace.pages().pool().is_some().then_some(self)
    }

    fn export(&self) -> Option<Export> {
        Some(self.namespace.export_after(self.tables.save()))
    }
}

impl DiskState for State {
    fn takes_checkpoints(&self) -> bool {
        self.is_used() && self.namespace.pages().pool().is_some()
    }

    fn wants_checkpoint(&self) -> bool {
        self.namespace.pages().wants_checkpoint()
    }

    fn begin_checkpoint(&mut self) -> io::Result<Box<dyn Checkpoint>> {
        self.namespace.begin_checkpoint(self.tables.save())
    }

    fn restored_checkpoint(&self) -> Option<Box<dyn Checkpoint>> {
        self.namespace.restored_checkpoint(self.tables.save())
    }

    fn maintain(&mut self) {
        self.namespace.maintain();
    }

    fn is_blocked(&self) -> bool {
        self.namespace.pages().blocked_by().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &[u8] = &[0, 0, 0, 1];

    /// Encodes a batch that registers and drains n2. The proposer is n1 with boot id 9.
    fn entry(number: u64, oldest: bool) -> Vec<u8> {
        let [n1, n2, boot, number] = [1, 2, 9, number].map(u64::to_be_bytes);
        [FORMAT_1, &n1, &boot, &number, &[oldest.into(), 0, 0, 0, 2, 2], &n2, &[3], &n2, &[1]]
            .concat()
    }

    #[test]
    fn batches_of_format_1_apply_once_and_in_order() {
        let mut state = State::default();
        for (number, oldest, applies) in [
            (1, false, false),
            (0, true, true),
            (0, true, false),
            (2, true, true),
            (1, true, false),
        ] {
            let outcome = state.apply(LogIndex(1), &entry(number, oldest), &mut Vec::new());
            assert_eq!(outcome.is_some(), applies, "batch {number}");
        }
        let [n1, n2, boot, next] = [1, 2, 9, 3].map(u64::to_be_bytes);
        let saved =
            [FORMAT_1, &[0, 0, 0, 41, 0, 0, 0, 1], &n1, &boot, &next, &[0, 0, 0, 1], &n2, &[1]]
                .concat();
        assert_eq!(state.tables.save(), saved);
        assert_eq!(Tables::load(&mut &saved[..]).unwrap().servers, [(NodeId(2), true)]);
    }

    #[test]
    fn a_batch_of_format_2_has_a_limit_before_it() {
        let proposal = Proposal::encode(NodeId(1), RequestId(1), |out| out.raw(&entry(0, true)));
        let stored = [&[0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 77], &entry(0, true)[4..]].concat();
        assert_eq!(limited(proposal, 77).command(), stored);
        let mut state = State::default();
        assert!(state.apply(LogIndex(1), &stored, &mut Vec::new()).is_some());
        assert_eq!(state.servers(), [(NodeId(2), true)]);
    }

    #[test]
    fn an_entry_that_does_not_decode_fails_the_replica() {
        let whole = entry(0, true);
        let with_command = |command: &'static [u8]| {
            let proposer = Proposer { node: NodeId(1), boot: 9 };
            let items = vec![Item::Namespace { command: command.into() }];
            [FORMAT_1, &Batch { proposer, number: 0, oldest: true, items }.to_bytes()].concat()
        };
        let applies = |entry: &[u8]| {
            std::panic::catch_unwind(|| State::default().apply(LogIndex(1), entry, &mut Vec::new()))
        };
        assert!(applies(&with_command(b"\x01\0\0\0\x01\x06")).unwrap().is_some());
        for entry in [
            [&[0, 0, 0, 99], &whole[4..]].concat(),
            whole[..whole.len() - 1].to_vec(),
            with_command(b"\x01\0\0\0\x01\x63"),
            with_command(b"\x63\0\0\0\x01\x06"),
        ] {
            assert!(applies(&entry).is_err(), "{entry:?}");
        }
    }

    #[test]
    fn recovery_skips_chunk_ids() {
        let mut state = State::default();
        let entry = Proposal::from_data(recovery_entry(NodeId(1)));
        state.apply(LogIndex(1), entry.unwrap().command(), &mut Vec::new());
        assert!(state.namespace().next_chunk_id().0 > 1 << 32);
    }
}
