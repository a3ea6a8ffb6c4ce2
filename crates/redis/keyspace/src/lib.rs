//! A deterministic implementation of Redis' data types and commands that performs no I/O.
//!
//! Replication is command-based: every replica calls [`Keyspace::execute`] with the same arguments,
//! time and seed. Scripts are the exception: one replica calls [`Keyspace::start_script`], and the
//! others [`Keyspace::apply_effects`]. Four rules keep the replicas identical:
//!
//! - Snapshots include all state that clients can observe, such as iteration order, encodings and
//!   access times.
//! - Memory usage is computed from data lengths, never from buffer capacities or allocator
//!   statistics.
//! - A command's result changes only with the [`Dialect`], so that old logs replay as they ran.
//! - [`Keyspace::read`] never changes replicated state. Expired keys are deleted only by log
//!   entries.
//!
//! To see how a command works, start at its table entry in `commands/`. `keyspace.rs` runs its handler, which
//! reads through `view.rs` and writes through `context.rs`. `store/` holds the keys and `types/` the values.
//! `undo.rs` reverts changes, `bounds.rs` limits replies and memory, and `reply_size.rs` predicts a write's
//! reply. `upkeep.rs` frees and moves values in the background, through `heap.rs`. `feed/` moves the keys to
//! new shards.
//!
//! Out of scope: connections, `MULTI` queues, the log.

mod acl;
mod args;
mod bounds;
mod command;
mod commands;
mod contents;
mod context;
mod dialect;
mod error;
mod eviction;
mod feed;
mod glob;
mod heap;
mod keyspace;
mod lua;
mod notify;
mod number;
mod parts;
pub mod rdb;
mod reply;
mod reply_size;
mod scripts;
mod settings;
mod slots;
mod snapshot;
mod store;
mod subscriptions;
mod table;
mod types;
mod undo;
mod upkeep;
mod value;
mod view;
mod watch;

pub use acl::{Denial, Granted, Users};
pub use args::Args;
pub use bounds::Bounds;
pub use command::{Command, Route};
pub use commands::Replayed;
pub use dialect::Dialect;
pub use feed::{KeyDigest, MoveFailure, Piece, Pulled};
pub use glob::glob_matches;
pub use keyspace::{Block, Caller, DATABASES, Event, Keyspace, Outcome, Stats};
pub use reply::{Protocol, Reply};
pub use scripts::{RunningScript, ScriptEngine, ScriptLimits, ScriptOutput};
pub use settings::POLICIES;
pub use slots::{SLOTS, Slots, slot_of};
pub use subscriptions::Subscription;
pub use table::{commands, lookup};
pub use undo::UndoMark;
pub use upkeep::Defragmentation;
pub use watch::ClientId;
