//! Moves keys to new shards while they change. A *feed* is a copy of all keys, followed by the changes since that
//! copy began. Each *record* goes to the one new shard, or *target*, that has its key. Logs store the records.
//!
//! ```text
//! record = SETTINGS settings                              first, to each target
//!        | KEY deadline head part*                        as in a snapshot
//!        | COMMAND time:u64 count:u32 argument:bytes*     a write that has run at the source
//!        | DELETED key:bytes                              it has expired or was evicted
//!        | FIELDS time:u64 count:u64 key:bytes            this many of a hash's fields have expired
//!        | END users scripts extra:bytes                  last, to each target
//! piece  = target:u8 is_last:u8 bytes                     a record has as many pieces as it needs
//! ```
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the formats |
//! | `source` | records the changes, and hands out the pieces |
//! | `target` | applies records |
//! | `walk` | encodes the keys as they were at one moment; their digest |

mod source;
mod target;
mod walk;

use quorate_contracts::{Malformed, WireReader, WireWriter, wire_format};

pub(crate) use source::Feed;
pub use source::Pulled;
pub use walk::KeyDigest;

const SETTINGS: u8 = 1;
const KEY: u8 = 2;
const COMMAND: u8 = 3;
const DELETED: u8 = 4;
const FIELDS: u8 = 5;
const END: u8 = 6;

const PIECE_BYTES_MAX: usize = 64 << 10;

/// Why an attempt to move the keys has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MoveFailure {
    /// The cause, for an operator.
    pub cause: String,
    /// Whether another attempt would fail too.
    pub is_final: bool,
}

wire_format!(struct MoveFailure { cause, is_final });

impl MoveFailure {
    /// A failure after which another attempt may succeed.
    pub fn transient(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), is_final: false }
    }

    /// A failure that an operator must deal with.
    pub fn permanent(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), is_final: true }
    }
}

impl From<Malformed> for MoveFailure {
    fn from(Malformed(what): Malformed) -> Self {
        Self::transient(format!("a shard cannot read what it was sent: {what}"))
    }
}

/// A part of a record.
pub struct Piece<'a> {
    /// The number of the shard that gets it.
    pub target: u8,
    /// Whether it completes its record.
    pub is_last: bool,
    /// The part.
    pub bytes: &'a [u8],
}

impl<'a> Piece<'a> {
    /// Reads the next piece.
    pub fn decode(input: &mut WireReader<'a>) -> Result<Self, Malformed> {
        Ok(Self { target: input.u8()?, is_last: input.bool()?, bytes: input.bytes()? })
    }

    /// Appends the piece, as several if it is long.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut rest = self.bytes;
        WireWriter::append(out, |out| {
            loop {
                let part;
                (part, rest) = rest.split_at(rest.len().min(PIECE_BYTES_MAX));
                out.u8(self.target);
                out.bool(self.is_last && rest.is_empty());
                out.bytes(part);
                if rest.is_empty() {
                    break;
                }
            }
        });
    }
}
