//! The entry point for commands, and their format.

use std::convert::Infallible;
use std::io::Read;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, LogIndex, Malformed, Progress, Snapshottable, StateMachine, WireFormat,
    WireReader, WireWriter,
};

use crate::command::{Command, DONE, Done, Edit, Outcome};
use crate::error::{Error, error};
use crate::query::{Answer, Query};
use crate::schema::OUTCOMES;
use crate::snapshot::read_frame;
use crate::state::Namespace;
use crate::store::hash;

const FORMAT: u8 = 1;

/// Every command also runs this many garbage collection steps, so small deletions finish
/// immediately.
const STEPS_PER_COMMAND: usize = 32;

/// The number of garbage collection steps in one `Collect`. Together they take a few milliseconds.
const STEPS_PER_COLLECT: usize = 2_048;

impl Namespace {
    /// Applies a command.
    pub fn execute(&mut self, command: &Command) -> Outcome {
        self.execute_within(command, u64::MAX)
    }

    /// Like [`Self::execute_within`], for an encoded command. A malformed one is refused.
    pub fn apply_within(&mut self, command: &[u8], limit: u64) -> Outcome {
        let command = Command::read_versioned(&mut WireReader::from_slice(command));
        self.execute_within(&command.map_err(|why| error!(Other, "The command is {why}"))?, limit)
    }

    /// Applies a command. An edit that adds data is refused if [`Self::memory_bytes`] exceeds `limit`.
    pub fn execute_within(&mut self, command: &Command, limit: u64) -> Outcome {
        let outcome = match command {
            Command::Edit(edit) => self.edit_once(edit, limit, false),
            Command::Step(edit) => self.edit_once(edit, limit, true),
            Command::Allocate { replication } => Ok(Done::Chunk(self.allocate(*replication))),
            Command::Seal { chunks } => {
                chunks.iter().for_each(|&chunk| self.seal(chunk));
                DONE
            }
            Command::Relocate { from, to } => self.relocate(*from, *to),
            Command::Lease { backup, until_ms, below } => self.lease(*backup, *until_ms, *below),
            Command::Mark { backup } => self.mark(*backup),
            Command::Coalesce { first, count } => {
                self.coalesce(*first, *count);
                DONE
            }
            Command::Protect { unix_ms } => {
                self.protect(*unix_ms);
                DONE
            }
            Command::BeginStripe { chunk, layout } => self.begin_stripe(*chunk, *layout),
            Command::CommitStripe { first, hashes } => self.commit_stripe(*first, hashes),
            Command::RetireStripe { first } => {
                self.retire_stripe(*first);
                DONE
            }
            Command::DropStripe { first } => {
                self.drop_stripe(*first);
                DONE
            }
            Command::Move { ranges, extents } => self.move_ranges(ranges, extents),
            Command::NoteDeadBytes { chunk } => {
                self.note_dead_bytes(*chunk);
                DONE
            }
            Command::RecheckDeadBytes { chunk } => {
                self.recheck_dead_bytes(*chunk);
                DONE
            }
            Command::SkipIds => {
                self.counters.chunk += 1 << 32;
                self.counters.id += 1 << 32;
                DONE
            }
            Command::Collect { unix_ms } => {
                self.collect(STEPS_PER_COLLECT, Some(*unix_ms));
                DONE
            }
        };
        self.collect(STEPS_PER_COMMAND, None);
        outcome
    }

    pub(crate) fn hash(&self, except: Option<usize>) -> u64 {
        hash(self.store.digest(except), &self.counters.encoded())
    }
}

impl StateMachine for Namespace {
    type Outcome = Outcome;
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, command: &[u8], _: &mut Vec<Infallible>) -> Outcome {
        self.apply_within(command, u64::MAX)
    }

    fn digest(&self) -> u64 {
        self.hash(Some(OUTCOMES))
    }
}

impl Snapshottable for Namespace {
    fn begin_snapshot(&mut self) {
        self.saving = Some(self.stream(Bytes::new()).into());
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let stream = self.saving.as_mut().expect("a snapshot has begun");
        let progress = stream.write_slice(bytes, out).unwrap_or_else(|error| panic!("{error}"));
        self.saving.take_if(|_| progress == Progress::Done);
        progress
    }

    fn cancel_snapshot(&mut self) {
        self.saving = None;
    }

    fn blank(&self) -> Self {
        Self::new(self.pages().pool().cloned())
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let mut taken = 0;
        while taken <= bytes {
            let frame = read_frame(reader)?;
            if self.load_frame(&frame)? == Progress::Done {
                return Ok(Progress::Done);
            }
            taken += frame.len();
        }
        Ok(Progress::More)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.store.encoded_bytes()
    }
}

/// Gives a type its encoding for the log and for messages: the format version, followed by the
/// compactly encoded value as a byte string.
macro_rules! versioned {
    ($($type:ty),+) => {$(
        impl $type {
            /// Encodes the value with its format version.
            pub fn to_versioned(&self) -> Bytes {
                let mut out = WireWriter::default();
                out.u8(FORMAT);
                out.bytes(&self.encoded());
                out.finish()
            }

            /// Reads a value that [`Self::to_versioned`] wrote.
            pub fn read_versioned(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
                match input.u8()? {
                    FORMAT => Self::from_slice(input.bytes()?),
                    _ => Err(Malformed("unknown version of the namespace's format")),
                }
            }
        }
    )+};
}
versioned!(Command, Edit, Query, Answer, Done, Error);
