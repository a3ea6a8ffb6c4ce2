//! Reads RDB files. A file consists of a header, a sequence of records and a checksum.
//! Each record starts with an opcode or a value type.

use std::io::Read;

use crc::{Digest, Table};

use super::input::Input;
use super::{
    CHECKSUM, LIBRARY, Problem, Result, VERSION_OF_VALKEY, is_known, payload, require, values,
};
use crate::number::parse_integer;
use crate::settings::Limits;

/// A module's metadata for a key in Redis, and a slot migration in Valkey.
const EXTENSION: u8 = 243;
const SLOT_SIZES: u8 = 244;
const PRERELEASE_FUNCTION: u8 = 246;
const MODULE_STATE: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const METADATA: u8 = 250;
pub(super) const DATABASE_SIZES: u8 = 251;
pub(super) const DEADLINE_MS: u8 = 252;
const DEADLINE_SECONDS: u8 = 253;
pub(super) const SELECT: u8 = 254;
pub(super) const END: u8 = 255;

const FIRST_VERSION_WITH_CHECKSUM: u16 = 5;

/// A record in an RDB file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// A key with its value.
    Key {
        /// The database. Redis can be configured to have more than [`DATABASES`](crate::DATABASES).
        db: usize,
        /// The key.
        key: Vec<u8>,
        /// The Unix time at which the key expires, which may be in the past.
        deadline_ms: Option<i64>,
        /// The value, encoded as a RESTORE payload.
        payload: Vec<u8>,
    },
    /// The text of a function library, for FUNCTION LOAD.
    Library(Vec<u8>),
    /// A key whose value only a module can read.
    ModuleKey {
        /// The key.
        key: Vec<u8>,
        /// The name of the module's type.
        module: String,
    },
    /// The name of a module that has stored something besides keys. Most modules do so whenever they are
    /// loaded.
    ModuleState(String),
}

/// Where and why reading failed.
#[derive(Debug, thiserror::Error)]
#[error("byte {offset}{}: {problem}", key.as_ref().map(|key| format!(", key \"{}\"", key.escape_ascii())).unwrap_or_default())]
pub struct ReadError {
    /// The number of bytes read before the failure.
    pub offset: u64,
    /// The key whose value was being read.
    pub key: Option<Vec<u8>>,
    /// The cause.
    pub problem: Problem,
}

/// Iterates over the records of an RDB file, holding only one value in memory at a time. Iteration
/// stops after the first error.
///
/// The structure of each value is checked before it is returned, but the file's checksum is
/// verified only at the end. The reader never reads past the checksum. It makes many small reads,
/// so the source should be buffered.
pub struct Reader<R> {
    source: R,
    parser: Parser,
}

struct Parser {
    /// The file's RDB version, or zero if the header has not been read yet.
    version: u16,
    ended: bool,
    offset: u64,
    checksum: Digest<'static, u64, Table<16>>,
    limits: Limits,
    db: usize,
    stream_db: Option<usize>,
    /// The deadline of the next key.
    deadline_ms: Option<i64>,
    /// The key whose value could not be read.
    failed_key: Option<Vec<u8>>,
}

impl<R: Read> Reader<R> {
    /// Creates a reader. The source must be positioned at the file header.
    pub fn new(source: R) -> Self {
        let checksum = CHECKSUM.digest();
        let limits = Limits::default();
        let parser = Parser {
            version: 0,
            ended: false,
            offset: 0,
            checksum,
            limits,
            db: 0,
            stream_db: None,
            deadline_ms: None,
            failed_key: None,
        };
        Self { source, parser }
    }

    /// The database in which the writes after a replica's file begin. It precedes the first record.
    pub fn stream_db(&self) -> Option<usize> {
        self.parser.stream_db
    }
}

impl<R: Read> Iterator for Reader<R> {
    type Item = Result<Record, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.parser.ended {
            if let Some(result) = self.parser.step(Input::new(&mut self.source)).transpose() {
                return Some(result);
            }
        }
        None
    }
}

impl Parser {
    fn step(&mut self, mut input: Input) -> Result<Option<Record>, ReadError> {
        let result = if self.version == 0 {
            self.header(&mut input).map(|()| None)
        } else {
            self.record(&mut input)
        };
        self.checksum.update(&input.consumed);
        self.offset += input.consumed.len() as u64;
        self.ended |= result.is_err();
        result.map_err(|problem| ReadError {
            offset: self.offset,
            key: self.failed_key.take(),
            problem,
        })
    }

    fn header(&mut self, input: &mut Input) -> Result {
        let header = String::from_utf8_lossy(input.bytes(9)?);
        self.version = header
            .strip_prefix("REDIS")
            .or(header.strip_prefix("VALKEY"))
            .and_then(|digits| digits.parse().ok())
            .ok_or(Problem::NotRdb)?;
        if self.version > 0 && is_known(self.version) {
            Ok(())
        } else {
            Err(Problem::Version(self.version))
        }
    }

    fn record(&mut self, input: &mut Input) -> Result<Option<Record>> {
        match input.byte()? {
            SELECT => self.db = input.length()? as usize,
            DEADLINE_MS => self.deadline_ms = Some(input.time_ms()?),
            DEADLINE_SECONDS => {
                self.deadline_ms = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1000)
            }
            FREQUENCY => _ = input.byte()?,
            IDLE_TIME => _ = input.length()?,
            DATABASE_SIZES => _ = (input.length()?, input.length()?),
            SLOT_SIZES => _ = (input.length()?, input.length()?, input.length()?),
            METADATA => {
                let name = input.string()?;
                let value = input.string()?;
                if name == b"repl-stream-db" {
                    self.stream_db = parse_integer(&value).and_then(|db| db.try_into().ok());
                }
            }
            END => self.end(input)?,
            MODULE_STATE => return Ok(Some(Record::ModuleState(input.skip_module()?))),
            EXTENSION if self.version == VERSION_OF_VALKEY => {
                return Err(Problem::Unsupported("unfinished slot migrations"));
            }
            EXTENSION => return Err(Problem::Unsupported("keys with metadata of modules")),
            PRERELEASE_FUNCTION => {
                return Err(Problem::Unsupported("functions from release candidates of Redis 7.0"));
            }
            LIBRARY => return Ok(Some(Record::Library(input.string()?))),
            kind => return self.key(kind, input),
        }
        Ok(None)
    }

    /// Reads a key and its value. Empty collections are skipped, as in Redis.
    fn key(&mut self, kind: u8, input: &mut Input) -> Result<Option<Record>> {
        let key = input.string()?;
        let deadline_ms = self.deadline_ms.take();
        if kind == values::MODULE_2 {
            return Ok(Some(Record::ModuleKey { key, module: input.skip_module()? }));
        }
        let start = input.consumed.len();
        let value = values::read(kind, self.version, input, self.limits)
            .inspect_err(|_| self.failed_key = Some(key.clone()))?;
        let payload = payload::seal([&[kind], &input.consumed[start..]].concat(), self.version);
        Ok((!value.borrowed().is_exhausted()).then_some(Record::Key {
            db: self.db,
            key,
            deadline_ms,
            payload,
        }))
    }

    /// Verifies the checksum at the end of the file. Zero is always accepted, because Redis writes
    /// it when configured with `rdbchecksum no`.
    fn end(&mut self, input: &mut Input) -> Result {
        self.ended = true;
        if self.version < FIRST_VERSION_WITH_CHECKSUM {
            return Ok(());
        }
        let mut computed = self.checksum.clone();
        computed.update(&[END]);
        let stored = u64::from_le_bytes(input.array()?);
        require(stored == 0 || stored == computed.finalize(), "wrong checksum")
    }
}
