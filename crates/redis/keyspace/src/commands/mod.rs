//! The command implementations, with one module per command family. Each module starts with its
//! rows of the command table.

mod acl;
mod bitmaps;
mod config;
mod connection;
mod databases;
mod docs;
mod dump;
mod expiry;
mod field_expiry;
mod functions;
mod geo;
mod hashes;
mod hyperloglog;
mod introspection;
mod keys;
mod list_pops;
mod lists;
mod objects;
mod pubsub;
mod replay;
pub(crate) mod sampling;
pub(crate) mod scan;
mod scripting;
mod set_algebra;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
mod strings;

pub(crate) use databases::database_index;
pub use replay::Replayed;

use crate::command::{Command, category};

/// Each family's ACL category and rows. For a row such as `object|freq`, the table adds `object` and `object|help`.
pub(crate) const FAMILIES: &[(u32, &[Command])] = &[
    (category::STRING, strings::COMMANDS),
    (category::KEYSPACE, keys::COMMANDS),
    (category::KEYSPACE, expiry::COMMANDS),
    (category::KEYSPACE, databases::COMMANDS),
    (category::HASH, hashes::COMMANDS),
    (category::HASH, field_expiry::COMMANDS),
    (category::LIST, lists::COMMANDS),
    (category::LIST, list_pops::COMMANDS),
    (category::SET, sets::COMMANDS),
    (category::SET, set_algebra::COMMANDS),
    (category::SORTED_SET, sorted_sets::COMMANDS),
    (category::GEO, geo::COMMANDS),
    (category::STREAM, streams::COMMANDS),
    (category::HYPERLOGLOG, hyperloglog::COMMANDS),
    (category::BITMAP, bitmaps::COMMANDS),
    (sort::CATEGORIES, sort::COMMANDS),
    (category::PUBSUB, pubsub::COMMANDS),
    (category::CONNECTION, introspection::COMMANDS),
    (category::CONNECTION, connection::CLIENT),
    (category::TRANSACTION, connection::TRANSACTIONS),
    (0, connection::SERVER),
    (0, config::COMMANDS),
    (0, objects::COMMANDS),
    (0, acl::COMMANDS),
    (category::KEYSPACE, dump::COMMANDS),
    (category::SCRIPTING, scripting::COMMANDS),
    (category::SCRIPTING, functions::COMMANDS),
    (0, replay::COMMANDS),
];
