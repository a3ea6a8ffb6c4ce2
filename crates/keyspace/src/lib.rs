//! Redis' data types and commands as a pure, deterministic value.
//!
//! Replication is command-based: every replica calls [`Keyspace::execute`] with the same arguments,
//! time and seed. Three rules keep the replicas equal:
//!
//! - Everything that a reply can reveal is part of the snapshot: iteration order, encodings, access times.
//! - Memory is accounted from lengths, never from capacities or the allocator.
//! - [`Keyspace::read`] changes nothing. A key expires only through the log.
//!
//! To follow a command, start at its row in `commands/`. `keyspace.rs` runs its handler, which reads through `view.rs`
//! and writes through `context.rs`. `store/` holds the keys and `types/` the values.

mod acl;
mod args;
mod command;
mod commands;
mod context;
mod error;
mod eviction;
mod glob;
mod keyspace;
mod lua;
mod notify;
mod number;
mod parts;
pub mod rdb;
mod reply;
mod scripts;
mod settings;
mod snapshot;
mod store;
mod subscriptions;
mod table;
mod types;
mod value;
mod view;
mod watch;

pub use acl::{Denial, Users};
pub use args::Args;
pub use command::{Command, Route};
pub use glob::glob_matches;
pub use keyspace::{Block, Caller, DATABASES, Event, Keyspace, Outcome, Stats};
pub use reply::{Protocol, Reply};
pub use subscriptions::Subscription;
pub use table::{commands, lookup};
pub use watch::ClientId;
