//! Holds Redis data in this process's memory, to create a new cluster or to run a check.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use quorate_cli::failure::{Failure, Kind};
use quorate_keyspace::Replayed;
use quorate_keyspace::rdb::{Problem, ReadError, Reader, Record};
use quorate_redis::Store;
use quorate_server::unix_ms;

use super::redis_aof;
use super::redis_follow::Destination;

/// The maximum number of keys listed in an error message.
pub(crate) const NAMED_KEYS_MAX: usize = 20;
const IF_UNSUPPORTED: &str =
    "change or delete this data in Redis, and try again; nothing was written";

/// Counts the keys in all databases.
pub(crate) fn count_keys(store: &Store) -> usize {
    store.keyspace().stats().databases.iter().map(|(_, keys, _)| keys).sum()
}

/// The imported data. No key expires until [`drop_expired`](Self::drop_expired) is called.
pub(crate) struct RedisData {
    pub(crate) store: Store,
    pub(super) expired: usize,
    /// The Redis modules that have stored data other than keys.
    pub(crate) modules: BTreeSet<String>,
}

impl RedisData {
    pub(crate) fn new() -> Self {
        let mut store = Store::default();
        store.keyspace_mut().upgrade();
        Self { store, expired: 0, modules: BTreeSet::new() }
    }

    pub(super) fn read_file(path: &Path) -> Result<Self, Failure> {
        let mut data = Self::new();
        if redis_aof::is_append_only(path) {
            data = redis_aof::replay(path)?;
        } else {
            let what = format!("import {}", path.display());
            let mut file = open(path)?;
            data.read(&mut file, &what)?;
            require_end(file, &what)?;
        }
        data.drop_expired();
        Ok(data)
    }

    /// Adds the records of an RDB file.
    pub(super) fn read(&mut self, source: impl Read, what: &str) -> Result<(), Failure> {
        let mut refused = Vec::new();
        for record in Reader::new(source) {
            refused.extend(self.add(record.map_err(|error| explain(&error, what))?).err());
            if refused.len() > NAMED_KEYS_MAX {
                refused[NAMED_KEYS_MAX] = "and more".into();
                break;
            }
        }
        if refused.is_empty() {
            return Ok(());
        }
        Err(Failure::new(Kind::BadInput, what, refused.join("; "), IF_UNSUPPORTED))
    }

    pub(super) fn drop_expired(&mut self) {
        let before = count_keys(&self.store);
        self.store.keyspace_mut().expire(unix_ms().cast_signed(), usize::MAX, &mut Vec::new());
        self.expired += before - count_keys(&self.store);
    }

    pub(crate) fn add(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Key { db, key, deadline_ms, payload } => {
                let deadline = deadline_ms.unwrap_or(0).to_string();
                self.execute(db, &[b"RESTORE", &key, deadline.as_bytes(), &payload, b"ABSTTL"])
                    .map_err(|error| format!("key \"{}\": {error}", key.escape_ascii()))?;
            }
            Record::ModuleKey { key, module } => {
                return Err(format!("key \"{}\": {}", key.escape_ascii(), Problem::Module(module)));
            }
            Record::ModuleState(module) => _ = self.modules.insert(module),
            // Every shard has a copy of each library, so ignore duplicates.
            Record::Library(code) if self.libraries().any(|it| it == code) => {}
            Record::Library(code) => {
                self.execute(0, &[b"FUNCTION", b"LOAD", &code])
                    .map_err(|error| format!("a function library: {error}"))?;
            }
        }
        Ok(())
    }

    pub(crate) fn execute(&mut self, db: usize, args: &[&[u8]]) -> Result<(), String> {
        let write = Replayed { db, at_ms: unix_ms().cast_signed(), args: args.into() };
        self.store.keyspace_mut().replay(&write)
    }

    /// The code of each function library.
    pub(crate) fn libraries(&self) -> impl Iterator<Item = Vec<u8>> {
        self.store.keyspace().records().map_while(|record| match record {
            Record::Library(code) => Some(code),
            _ => None,
        })
    }

    pub(super) fn report_line(&self) -> String {
        summary(count_keys(&self.store), self.libraries().count(), self.expired, &self.modules)
    }
}

impl Destination for RedisData {
    fn write(&mut self, write: &Replayed) -> Result<(), Failure> {
        self.store.keyspace_mut().replay(write).map_err(|cause| {
            Failure::new(
                Kind::BadInput,
                format!("apply {}", write.summary()),
                cause,
                IF_UNSUPPORTED,
            )
        })
    }

    fn flush(&mut self) -> Result<u64, Failure> {
        Ok(count_keys(&self.store) as u64)
    }

    fn leftover(&self) -> &'static str {
        "nothing was written"
    }
}

/// The line that reports what was read.
pub(crate) fn summary(
    keys: usize,
    libraries: usize,
    expired: usize,
    modules: &BTreeSet<String>,
) -> String {
    let modules = modules.iter().map(|name| format!("; the state of module {name} dropped"));
    format!(
        "redis     {keys} keys, {libraries} function libraries; {expired} expired keys dropped{}",
        modules.collect::<String>()
    )
}

pub(super) fn open(path: &Path) -> Result<BufReader<File>, Failure> {
    File::open(path).map(BufReader::new).map_err(|error| {
        let help = "give an RDB file, such as /var/lib/redis/dump.rdb";
        Failure::new(Kind::Data, format!("import {}", path.display()), error, help)
    })
}

/// Fails if anything follows the RDB data that has been read.
pub(super) fn require_end(mut file: impl Read, what: &str) -> Result<(), Failure> {
    if file.read_exact(&mut [0]).is_ok() {
        let help = "is it an append-only file? its name must then end in .aof";
        return Err(Failure::new(Kind::BadInput, what, "more data follows its RDB part", help));
    }
    Ok(())
}

pub(super) fn explain(error: &ReadError, what: &str) -> Failure {
    let (kind, help) = match error.problem {
        Problem::Io(_) => (Kind::Data, "check the source, and try again; nothing was written"),
        Problem::Module(_) | Problem::Unsupported(_) => (Kind::BadInput, IF_UNSUPPORTED),
        Problem::Version(_) => {
            (Kind::BadInput, "copy the keys with a client instead; nothing was written")
        }
        _ => (Kind::BadInput, "`redis-cli --rdb FILE` saves a new copy; nothing was written"),
    };
    Failure::new(kind, what, error, help)
}
