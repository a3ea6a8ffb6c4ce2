//! Quorate's shared types: ids, units, log entries, and the three traits that every system is built on.
//!
//! | trait | implemented by | driven by |
//! | --- | --- | --- |
//! | [`Process`] | a protocol participant (Raft, a replica) | `runtime` in production, `sim` in simulation |
//! | [`StateMachine`] | replicated state (the znode tree) | a replica, with committed commands in log order |
//! | [`Service`] | the client-facing part of a server | the underlying replica |
//!
//! A state machine is also [`Snapshottable`]. A service is also a [`RaftService`] or a [`ChainService`], depending on
//! the replica that hosts it.
//!
//! All protocol logic implements one of these traits and uses no sockets, files, threads, clocks or random sources.
//! Time and seeds are passed as arguments, and side effects are returned as a list.
//!
//! This crate contains only what several crates need, such as the steps of a [`load`]. Other protocols and file
//! formats are defined elsewhere.

pub mod admin;
mod checkpoint;
mod codec;
mod feature;
mod fencing;
mod gate;
mod hex;
mod histogram;
mod ids;
mod items;
pub mod load;
mod log;
mod machine;
mod memory;
mod process;
mod random;
mod retry;
mod service;
mod snapshot_window;
mod time;
mod usage;
mod wire;

pub use checkpoint::{Checkpoint, DiskState, Export};
pub use codec::{Encoding, Fixed, WireFormat};
pub use feature::{BUILD_LEVEL, Feature, LOWEST_LEVEL};
pub use fencing::token_after_loss;
pub use gate::Gate;
pub use hex::{from_hex, hex};
pub use histogram::Histogram;
pub use ids::{ClusterId, GroupId, Incarnation, NodeId, RequestId};
pub use items::Items;
pub use log::{
    DiskSpace, Entry, EntryId, EntryKind, HardState, LogIndex, Record, Recovered, SnapshotMeta,
    Term, WriteMark,
};
pub use machine::{BadSnapshot, NoState, PendingDigest, Progress, Snapshottable, StateMachine};
pub use memory::{Defragmentation, MOVED_BYTES_MAX, Memory, SnapshotPace};
pub use process::{Input, Output, Process, SnapshotInput, SnapshotOutput, When};
pub use random::Random;
pub use retry::{ProposalQueue, RetryTimer};
pub use service::{
    ChainService, Execution, ExecutionTurn, Object, PROPOSAL_HEADER_BYTES, Proposal, RaftService,
    ReadOptions, Refusal, Service, ServiceInput, ServiceOutput,
};
pub use snapshot_window::{SnapshotWindow, Window};
pub use time::Time;
pub use usage::Usage;
pub use wire::{Malformed, WireReader, WireWriter};
