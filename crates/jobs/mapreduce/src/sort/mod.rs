//! A stable external merge sort that compares keys bytewise (MapReduce, §3.1 and §4.2).
//!
//! `keys` picks a record's partition and encodes custom orders. `buffer` sorts in memory, `run`
//! defines the on-disk format, and `merge` merges runs. `sorter` uses these modules to sort a map
//! task's output.

mod buffer;
mod keys;
mod merge;
mod prefix;
mod run;
mod sorter;

pub(crate) use keys::{restored, sort_key};
pub(crate) use merge::{Merge, narrow};
pub(crate) use run::Run;
pub(crate) use sorter::MapOutput;
