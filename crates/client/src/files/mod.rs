//! A blocking client for the file system. It speaks WebHDFS with Quorate's extensions.
//!
//! ```no_run
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_client::files::{Create, Files, Options};
//!
//! let files = Files::new(&["127.0.0.1:9870", "127.0.0.1:9871"], Options::default());
//! files.write("/greeting", b"hello", Create::OVERWRITE)?;
//! assert_eq!(files.read("/greeting")?, b"hello");
//!
//! files.record_writer("/events")?.append(b"started")?;
//! for record in files.records("/events", 0..u64::MAX)? {
//!     assert_eq!(record?.data, b"started");
//! }
//! # Ok(()) }
//! ```
//!
//! Every change carries a request id, so it takes effect only once even if it is retried on another
//! node. An [`Error`] indicates whether the change may have been applied. All paths must be
//! absolute; use [`Files::resolve`] to convert URIs and relative paths.

mod attributes;
mod error;
mod glob;
mod hosts;
mod namespace;
mod operations;
mod path;
mod reader;
mod records;
mod replies;
mod request;
mod rewind;
#[cfg(test)]
mod tests;
mod transport;
mod writer;

pub use error::{Error, Result};
pub use hosts::{ALIASES_VARIABLE, is_alias};
pub use namespace::Delete;
pub use operations::Quota;
pub use path::{join, parent, resolve};
pub use reader::Reader;
pub use records::{RECORD_BYTES_MAX, Record, RecordReader, RecordWriter};
pub use replies::{
    Block, Chunkserver, Deleted, Fsck, Health, Problem, ReplicaState, Status, Summary,
};
pub use rewind::{RewindOptions, RewindPage, Rewound};
pub use transport::{Files, Options};
pub use writer::{APPEND_BYTES_MAX, Create, Writer};
