//! A shard's replicated part in a change of the instance's shards. [`crate::Mover`] explains the steps.
//!
//! ```text
//!  a new shard:   Serving ──first pieces──▶ Filling ──Open──▶ Serving
//!  an old shard:  Serving ──Freeze──▶ Frozen ──Retire──▶ Retired
//!                    ▲                  │
//!                    └───────Thaw───────┘
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter, wire_format};
use quorate_keyspace::{MoveFailure, Piece};

use super::Store;
use crate::tags::Tags;

/// What a shard does with its clients' commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// The shard runs the commands.
    #[default]
    Serving,
    /// The shard has no clients yet, and nothing expires or is evicted.
    Filling,
    /// The commands wait.
    Frozen,
    /// The shard hands the commands back, and its keys never change again.
    Retired,
}

/// An entry that changes the phase. The numbers are attempt numbers, which only increase.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transition {
    /// Ends the filling, if the shard has taken exactly these batches.
    Open(FillPosition),
    /// Stops all reads and writes.
    Freeze(u32),
    /// The instance's record says that this attempt is cancelled.
    Thaw(u32),
    /// The record says that new shards have replaced this one.
    Retire,
}

/// How many batches of pieces a new shard has taken, and from which mover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FillPosition {
    pub(crate) mover: u64,
    pub(crate) batches: u64,
}

#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Handover {
    phase: Phase,
    /// The last attempt that has frozen the shard.
    attempt: u32,
    filled: FillPosition,
    /// For each source, the part of its current record that has arrived.
    partial: BTreeMap<u32, Partial>,
    has_ended_feed: bool,
}

#[derive(Clone, PartialEq, Eq, Default)]
struct Partial(Vec<u8>);

wire_format!(enum Phase { 1 => Serving, 2 => Filling, 3 => Frozen, 4 => Retired });
wire_format!(enum Transition { 1 => Open(at), 2 => Freeze(attempt), 3 => Thaw(attempt), 4 => Retire });
wire_format!(struct FillPosition { mover, batches });
wire_format!(struct Handover { phase, attempt, filled, partial, has_ended_feed });

impl WireFormat for Partial {
    fn encode(&self, out: &mut WireWriter) {
        out.bytes(&self.0);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self(input.bytes()?.to_vec()))
    }
}

/// A batch of pieces from one source for one target.
pub(crate) struct Fill {
    pub(crate) at: FillPosition,
    pub(crate) source: u32,
    pub(crate) pieces: Bytes,
}

wire_format!(struct Fill { at, source, pieces });

impl Store {
    /// The shard's phase.
    pub fn phase(&self) -> Phase {
        self.handover.phase
    }

    /// Prepares a saved state for a new cluster, whose records know nothing of its changes of shards.
    pub fn reset_for_new_cluster(&mut self) {
        self.handover = Handover::default();
    }

    /// Whether newer shards may have taken writes, so that this one must not serve its keys.
    pub(crate) fn is_fenced(&self) -> bool {
        matches!(self.phase(), Phase::Frozen | Phase::Retired)
    }

    /// The attempt that has fenced the shard.
    pub(crate) fn fenced_by(&self) -> Option<u32> {
        self.is_fenced().then_some(self.handover.attempt)
    }

    pub(crate) fn has_opened(&self, at: FillPosition) -> bool {
        self.phase() == Phase::Serving && self.handover.filled == at
    }

    /// The table of `QUORATE ONCE`, for the end of a feed.
    pub(crate) fn encoded_tags(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        WireWriter::append(&mut bytes, |out| self.tags.encode(out));
        bytes
    }

    /// Returns whether the transition applies. A late or repeated one does not.
    pub(super) fn change_phase(&mut self, transition: Transition) -> bool {
        let Handover { phase, attempt, filled, .. } = &mut self.handover;
        *phase = match (transition, *phase) {
            (Transition::Open(at), Phase::Filling) if at == *filled => Phase::Serving,
            (Transition::Freeze(new), Phase::Serving | Phase::Frozen) if new > *attempt => {
                *attempt = new;
                Phase::Frozen
            }
            // The recovery of a cluster can bring back a record from before the switch.
            (Transition::Thaw(ended), Phase::Frozen | Phase::Retired) if ended == *attempt => {
                Phase::Serving
            }
            (Transition::Retire, Phase::Serving | Phase::Frozen) => Phase::Retired,
            _ => return false,
        };
        true
    }

    /// Takes the next batch of pieces. After a failure, the shard takes no other, and never opens.
    pub(super) fn fill(&mut self, Fill { at, source, pieces }: &Fill) -> Result<(), MoveFailure> {
        if self.handover == Handover::default() && at.batches == 0 {
            self.handover = Handover { phase: Phase::Filling, filled: *at, ..Handover::default() };
        }
        if self.phase() != Phase::Filling || self.handover.filled != *at {
            return Err(MoveFailure::transient("a new shard has lost what it was sent"));
        }
        self.handover.filled.batches = u64::MAX;
        let mut partial = self.handover.partial.remove(source).unwrap_or_default().0;
        let input = &mut WireReader::from_slice(pieces);
        while !input.is_empty() {
            let Piece { is_last, bytes, .. } = Piece::decode(input)?;
            if is_last && partial.is_empty() {
                self.apply_fed(bytes)?;
                continue;
            }
            partial.extend_from_slice(bytes);
            if is_last {
                self.apply_fed(&std::mem::take(&mut partial))?;
            }
        }
        if !partial.is_empty() {
            self.handover.partial.insert(*source, Partial(partial));
        }
        self.handover.filled.batches = at.batches + 1;
        Ok(())
    }

    fn apply_fed(&mut self, record: &[u8]) -> Result<(), MoveFailure> {
        if let Some(tags) = self.keyspace.apply_fed(record, self.handover.has_ended_feed)? {
            self.handover.has_ended_feed = true;
            self.tags.merge(Tags::decode(&mut WireReader::from_slice(tags))?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{LogIndex, Progress, Snapshottable, StateMachine};

    use super::*;

    /// An entry of version 1 up to its kind, which is 8.
    const TRANSITION: &[u8] = b"\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x08";
    /// A `Fill`: batch 0 of mover 7, from source 1, with the first two bytes of a record.
    const FILL: &[u8] = b"\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x08\0\0\0\0\0\x02ab";
    /// The tables of a snapshot of version 4 after that.
    const TABLES: &[u8] = b"\0\0\0\x04\0\0\0\x34\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
        \x02\0\0\0\0\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0\x01\0\0\0\x02ab\0";

    #[test]
    fn an_old_shard_ignores_late_transitions() {
        let mut store = Store::default();
        for (name, transition, phase) in [
            ("freeze 2", &b"\x02\0\0\0\x02"[..], Phase::Frozen),
            ("thaw 1", b"\x03\0\0\0\x01", Phase::Frozen),
            ("thaw 2", b"\x03\0\0\0\x02", Phase::Serving),
            ("freeze 2 again", b"\x02\0\0\0\x02", Phase::Serving),
            ("freeze 3", b"\x02\0\0\0\x03", Phase::Frozen),
            ("retire", b"\x04", Phase::Retired),
            ("thaw 2 again", b"\x03\0\0\0\x02", Phase::Retired),
        ] {
            store.apply(LogIndex(1), &[TRANSITION, transition].concat(), &mut Vec::new());
            assert_eq!(store.phase(), phase, "{name}");
        }
    }

    #[test]
    fn a_new_shard_continues_from_a_snapshot_and_opens_only_with_every_batch() {
        let mut store = Store::default();
        let mut snapshot = Vec::new();
        store.fill(&Fill::from_slice(FILL).unwrap()).unwrap();
        store.begin_snapshot();
        while store.snapshot_slice(1 << 20, &mut snapshot) == Progress::More {}
        assert!(snapshot.starts_with(TABLES), "{}", snapshot[..80].escape_ascii());
        let mut copy = Store::restore(&mut &snapshot[..]).unwrap();
        assert_eq!(copy.digest(), store.digest());
        assert!(copy.fill(&Fill::from_slice(FILL).unwrap()).is_err());
        for (batches, phase) in [(2, Phase::Filling), (1, Phase::Serving)] {
            let open = [TRANSITION, b"\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0", &[batches]].concat();
            copy.apply(LogIndex(1), &open, &mut Vec::new());
            assert_eq!(copy.phase(), phase);
        }
    }
}
