//! Runs MapReduce tasks (Dean and Ghemawat, 2004), and lets you write jobs in Rust: see [`MapReduce`].
//!
//! ```text
//! map:     split -> input -> mapper -> sort -> combiner -> one sorted run per partition
//! reduce:  runs -> merge -> reducer -> the attempt's folder
//! commit:  the winners' files -> staging folder -> one rename
//! ```
//!
//! | module | role |
//! | --- | --- |
//! | [`job`], [`standard`], [`hadoop`] | what a job does; the built-in jobs; Hadoop Streaming's options |
//! | [`plan`] | prepares a job: uploads, splits, sampling |
//! | [`task`], [`local`] | run one attempt, or a whole job in this process |
//! | `input`, `output`, [`compression`] | file formats |
//! | `steps`, [`warnings`] | mappers, combiners and reducers; what they report about odd input |
//! | `sort` | external merge sort |
//! | [`storage`] | the file operations that all of them need |
//! | `definition` | a job's stored definition |
//! | `program`, `table` | jobs written in Rust, and the hash table that combines a mapper's values |
//! | `context` | what the parts of one attempt share: its order, counters, progress and log |
//! | `scratch`, `side_files`, `zip` | an attempt's working folder, and the job's files and archives in it |
//! | `record`, `fields` | record streams, and the key fields that partition and sort them |
//! | `skipping` | finds and skips bad input records |
//! | `commit` | publishes a job's output with one rename |
//! | `names` | Hadoop's names for jobs, tasks, attempts and files |
//! | `parallel` | runs independent pieces of work on a few threads |
//! | `error` | the errors of preparing a job or running an attempt |
//!
//! The `jobs` crate handles scheduling and the transfer of map output.
//!
//! Out of scope: scheduling, the transfer of map output.

mod commit;
pub mod compression;
mod context;
mod definition;
mod error;
pub mod fields;
pub mod hadoop;
mod input;
pub mod job;
pub mod local;
pub mod names;
mod output;
mod parallel;
pub mod plan;
mod program;
mod record;
mod scratch;
mod side_files;
mod skipping;
mod sort;
pub mod standard;
mod steps;
pub mod storage;
mod table;
pub mod task;
pub mod warnings;
mod zip;

pub use error::Error;
pub use program::{Decode, Emitter, Encode, MapReduce, Outcome, Output, Record, main};
