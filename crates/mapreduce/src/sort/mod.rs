//! A stable external merge sort by the bytes of keys (MapReduce, §3.1 and §4.2).
//!
//! `keys` picks a record's partition and encodes custom orders. `buffer` sorts in memory, `run` is the format on disk,
//! and `merge` joins runs. `sorter` drives them for a map.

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
