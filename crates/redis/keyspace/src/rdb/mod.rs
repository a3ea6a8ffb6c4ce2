//! Redis' RDB format, for files and for the payloads of DUMP and RESTORE.
//!
//! [`Reader`] reads versions 1 to 14 (Redis 8.8) and Valkey's version 80. [`Export`] writes version
//! 10, which Redis 7.0 and later can load, or version 12 (Redis 7.4) if hash fields have deadlines.
//! Lengths in the input are not trusted, so memory is allocated only as data arrives.
//!
//! | File | Contents |
//! | --- | --- |
//! | `file.rs`, `export.rs`, `payload.rs` | the two containers |
//! | `merge.rs` | one file from several keyspaces |
//! | `rewrite.rs` | a key as commands |
//! | `values.rs`, `expiring.rs`, `streams.rs`, `stream_nodes.rs` | the value of one key |
//! | `input.rs`, `output.rs` | lengths, numbers and strings |
//! | `listpack.rs`, `compact.rs`, `lzf.rs` | encodings inside a string |

mod compact;
mod expiring;
mod export;
mod file;
mod input;
mod listpack;
mod lzf;
mod merge;
mod output;
pub(crate) mod payload;
mod rewrite;
mod stream_nodes;
mod streams;
mod values;

use std::io;

use crc::{CRC_64_REDIS, Crc, Table};
pub use export::{Export, write};
pub use file::{ReadError, Reader, Record};
pub use merge::Merge;
pub use rewrite::rewrite;

const VERSION_WRITTEN: u16 = 10;
/// The first version in which hash fields have deadlines.
const VERSION_OF_7_4: u16 = 12;
const VERSION_MAX: u16 = 14;
/// Valkey 9 has its own version, in which some types and opcodes have other meanings.
const VERSION_OF_VALKEY: u16 = 80;

/// The opcode that precedes the source code of a function library.
const LIBRARY: u8 = 245;

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// Why RDB data cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// Reading from the source failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The data does not start with `REDIS` or `VALKEY` and a version.
    #[error("this is not an RDB file")]
    NotRdb,
    /// The format's version is unknown.
    #[error(
        "RDB version {0} is not supported, only 1 to {VERSION_MAX} and Valkey's {VERSION_OF_VALKEY}"
    )]
    Version(u16),
    /// The data is incomplete.
    #[error("the data ends too early")]
    Truncated,
    /// The data violates the format.
    #[error("the data is damaged: {0}")]
    Damaged(&'static str),
    /// The data would take more memory than there is room for.
    #[error("the data does not fit into memory")]
    TooLarge,
    /// The data belongs to the module type with this name.
    #[error("data of the Redis module type {0} is not supported")]
    Module(String),
    /// The data uses a feature that the keyspace does not support.
    #[error("{0} are not supported")]
    Unsupported(&'static str),
}

type Result<T = (), E = Problem> = std::result::Result<T, E>;

/// The elements of a collection. Integers are represented as decimal text.
type Items = Vec<Vec<u8>>;

fn is_known(version: u16) -> bool {
    version <= VERSION_MAX || version == VERSION_OF_VALKEY
}

fn require(condition: bool, damage: &'static str) -> Result {
    if condition { Ok(()) } else { Err(Problem::Damaged(damage)) }
}
