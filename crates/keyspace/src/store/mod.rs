//! How keys are stored.
//!
//! Entries are stored in a dense sequence with a separate hash index. Iteration, SCAN and random
//! picks use positions in the sequence. They depend only on the history of commands, so each
//! replica can seed its hash function at random.

mod chunks;
mod database;
mod entry;
mod table;

pub(crate) use chunks::Chunks;
pub(crate) use database::{Database, Deadline, Garbage};
pub(crate) use entry::Entry;
pub(crate) use table::{Keyed, Table};
