//! The orders that a mover sends to replicas, on connections of [`Port::Mover`](crate::Port). An order is a
//! request with one argument, and an answer is a bulk string.

use bytes::Bytes;
use quorate_contracts::wire_format;
use quorate_keyspace::MoveFailure;

use crate::store::{Fill, FillPosition};

pub(crate) enum MoverOrder {
    /// Begins an old shard's feed. It belongs to this connection.
    BeginFeed {
        source: u32,
        sources: u32,
        targets: u32,
    },
    Pull(Purpose),
    Fill(Fill),
    /// Begins a new shard's digest, and continues it.
    BeginDigest,
    Digest,
    Open(FillPosition),
}

/// What a pull does in addition to returning records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// It continues the digest, if one has begun.
    Follow,
    /// If it drains the feed, a digest of the state at that moment begins.
    Mark,
    /// It freezes the shard for this attempt.
    Freeze(u32),
}

pub(crate) enum Answer {
    Done,
    /// The order must be repeated.
    Unfinished,
    Pulled(Pulled),
    Digest(Vec<u64>),
    Failed(MoveFailure),
}

pub(crate) struct Pulled {
    pub(crate) pieces: Bytes,
    pub(crate) is_drained: bool,
    /// Whether the shard is frozen for the pull's attempt, and the feed has its last record.
    pub(crate) is_frozen: bool,
    /// For each new shard, the digest of its keys at the mark.
    pub(crate) digest: Option<Vec<u64>>,
}

wire_format!(enum MoverOrder {
    1 => BeginFeed { source, sources, targets }, 2 => Pull(purpose), 3 => Fill(fill), 4 => BeginDigest,
    5 => Digest, 6 => Open(at),
});
wire_format!(enum Purpose { 1 => Follow, 2 => Mark, 3 => Freeze(attempt) });
wire_format!(enum Answer {
    1 => Done, 2 => Unfinished, 3 => Pulled(pulled), 4 => Digest(sums), 5 => Failed(failure),
});
wire_format!(struct Pulled { pieces, is_drained, is_frozen, digest });
