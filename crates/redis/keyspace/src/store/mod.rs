//! How keys are stored.
//!
//! Entries are stored in a dense sequence with a separate hash index. Iteration, SCAN and random
//! sampling use positions in that sequence. Positions depend only on the command history, so each
//! replica can safely use its own random hash seed.

mod chunks;
mod database;
mod entry;
mod garbage;
mod images;
mod schedule;
mod table;

pub(crate) use chunks::Chunks;
pub(crate) use database::{Database, Deadline, Loan};
pub(crate) use entry::Entry;
pub(crate) use garbage::Garbage;
pub(crate) use images::Images;
pub(crate) use schedule::{SCHEDULED_BYTES, Schedule};
pub(crate) use table::{Keyed, Table};
