//! The entry point for commands, and the formats of commands and snapshots.
//!
//! A snapshot consists of a header frame (version, counters, checksum), one frame per page, and a
//! final empty frame. A restore stops reading at the empty frame, so the snapshot can be embedded
//! in a larger one.

use std::convert::Infallible;
use std::io::Read;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, LogIndex, Malformed, Progress, StateMachine, WireFormat, WireReader, WireWriter,
};

use crate::codec::Ordered;
use crate::command::{Command, DONE, Done, Edit, Outcome};
use crate::error::{Error, error};
use crate::query::{Answer, Query};
use crate::schema::OUTCOMES;
use crate::state::Namespace;
use crate::store::{Store, hash, read_frame, write_frame};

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

    /// Applies an encoded command. An edit that adds data is refused if [`Self::memory_bytes`]
    /// exceeds `limit`.
    pub fn apply_within(&mut self, command: &[u8], limit: u64) -> Outcome {
        let command = Command::read_versioned(&mut WireReader::from_slice(command));
        self.execute_within(&command.map_err(|why| error!(Other, "The command is {why}"))?, limit)
    }

    fn execute_within(&mut self, command: &Command, limit: u64) -> Outcome {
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

    fn hash(&self, except: Option<usize>) -> u64 {
        hash(self.store.digest(except), &self.counters.encoded())
    }

    fn restore_header(&mut self, frame: &[u8]) -> Result<(), BadSnapshot> {
        let mut frame = WireReader::from_slice(frame);
        let found: u32 = WireFormat::<Ordered>::decode(&mut frame).map_err(damaged)?;
        if found != u32::from(FORMAT) {
            return Err(BadSnapshot::Version { found, known: FORMAT.into() });
        }
        let (counters, checksum) =
            WireFormat::<Ordered>::from_slice(frame.rest()).map_err(damaged)?;
        (self.store, self.counters, self.restoring) = (Store::default(), counters, Some(checksum));
        Ok(())
    }

    fn finish_restoring(&mut self) -> Result<Progress, BadSnapshot> {
        let matches = self.restoring.take() == Some(self.hash(None));
        matches.then_some(Progress::Done).ok_or(BadSnapshot::Malformed("wrong checksum"))
    }
}

fn damaged(Malformed(what): Malformed) -> BadSnapshot {
    BadSnapshot::Malformed(what)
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

    fn begin_snapshot(&mut self) {
        let mut header = Vec::new();
        write_frame(&mut header, |out| (FORMAT, (self.counters, self.hash(None))).encode(out));
        self.saving = (header, self.store.image());
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let ((header, image), end) = (&mut self.saving, out.len().saturating_add(bytes));
        out.append(header);
        while image.write_page(out) {
            if out.len() >= end {
                return Progress::More;
            }
        }
        self.saving = Default::default();
        write_frame(out, |_| {});
        Progress::Done
    }

    fn cancel_snapshot(&mut self) {
        self.saving = Default::default();
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let mut taken = 0;
        while taken <= bytes {
            let frame = read_frame(reader)?;
            match self.restoring {
                None => self.restore_header(&frame)?,
                Some(_) if frame.is_empty() => return self.finish_restoring(),
                Some(_) => self.store.load_page(&frame).map_err(damaged)?,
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
