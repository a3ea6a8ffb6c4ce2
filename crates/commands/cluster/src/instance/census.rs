//! Validates and measures the data of a load. Each key is created in a local keyspace and then deleted, so
//! this needs memory for only one value at a time, plus a hash of each key.

use std::collections::{BTreeSet, HashMap};

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_keyspace::rdb::Record;
use quorate_keyspace::{SLOTS, Slots, slot_of};

use super::{Load, Origin};
use crate::import::{NAMED_KEYS_MAX, RedisData};

/// The headroom that a shard needs in order to accept its last key.
const SPARE_BYTES: u64 = 64 << 10;

#[derive(Default)]
pub(crate) struct Census {
    pub(crate) keys: u64,
    pub(crate) expired: u64,
    /// The code of each function library.
    pub(crate) libraries: Vec<Vec<u8>>,
    /// The Redis modules that have stored data other than keys.
    pub(crate) modules: BTreeSet<String>,
    now_ms: i64,
    /// The memory of each slot's keys.
    slot_bytes: Vec<u64>,
}

struct Counter<'a> {
    load: &'a Load<'a>,
    census: Census,
    scratch: RedisData,
    /// The input in which each key was found, by a hash of the key's database and name.
    seen: HashMap<[u8; 16], u32>,
}

impl Census {
    pub(super) fn take(load: &Load, now_ms: i64) -> Result<Self, Failure> {
        // A source that is followed replicates each expiry as a deletion, and may extend a key's TTL before
        // that. So no key counts as expired.
        let now_ms = if load.origin == Origin::Followed { i64::MIN } else { now_ms };
        let census = Self { now_ms, slot_bytes: vec![0; SLOTS], ..Self::default() };
        let mut counter = Counter { load, census, scratch: RedisData::new(), seen: HashMap::new() };
        let mut problems = Vec::new();
        for (name, value) in load.encoding_settings() {
            let command = ["CONFIG", "SET", name, value].map(str::as_bytes);
            problems.extend(counter.scratch.execute(0, &command).err());
        }
        let refusal = |problems: &[String]| {
            let help = match load.origin {
                Origin::Import | Origin::Followed => {
                    "give each primary's file once, or change this data in Redis; nothing was created"
                }
                Origin::Backup => {
                    "restore it without --shards, and change this data; nothing was created"
                }
            };
            Failure::new(Kind::BadInput, load.what(), problems.join("; "), help)
        };
        for (number, input) in (0..).zip(&load.inputs) {
            (input.read)(&mut |record| match counter.add(number, record) {
                Ok(()) => Ok(()),
                Err(_) if problems.len() >= NAMED_KEYS_MAX => {
                    problems.push("and more".into());
                    Err(refusal(&problems))
                }
                Err(problem) => {
                    problems.push(format!("{}: {problem}", input.name));
                    Ok(())
                }
            })?;
        }
        if !problems.is_empty() {
            return Err(refusal(&problems));
        }
        let libraries = counter.scratch.libraries().collect();
        Ok(Self { libraries, modules: counter.scratch.modules, ..counter.census })
    }

    /// Both passes skip the keys that had expired when the first began.
    pub(super) fn is_live(&self, deadline_ms: Option<i64>) -> bool {
        deadline_ms.is_none_or(|deadline_ms| deadline_ms > self.now_ms)
    }

    /// The smallest `maxmemory` that holds the keys. It is split equally among the shards, so the fullest
    /// shard determines it.
    pub(super) fn memory_needed(&self, shards: u64) -> u64 {
        let bytes_of = |shard| {
            let Slots { first, last } = Slots::of_shard(shard as usize, shards as usize);
            self.slot_bytes[first.into()..=last.into()].iter().sum::<u64>()
        };
        ((0..shards).map(bytes_of).max().unwrap_or(0) + SPARE_BYTES) * shards
    }
}

impl Counter<'_> {
    fn add(&mut self, input: u32, record: Record) -> Result<(), String> {
        match &record {
            Record::Key { deadline_ms, .. } if !self.census.is_live(*deadline_ms) => {
                self.census.expired += 1;
                Ok(())
            }
            Record::Key { db, key, .. } => {
                let named = |cause| format!("key \"{}\": {cause}", key.escape_ascii());
                self.admit(input, *db, key).map_err(named)?;
                self.measure(*db, &key.clone(), record)
            }
            Record::Library(_) if self.load.origin == Origin::Backup => {
                if let Err(cause) = self.scratch.add(record) {
                    let name = self.load.name;
                    print_message(&format!("{name}: shards differ, so the first is used: {cause}"));
                }
                Ok(())
            }
            _ => self.scratch.add(record),
        }
    }

    fn admit(&mut self, input: u32, db: usize, key: &[u8]) -> Result<(), String> {
        if db > 0 && self.load.shards().is_some() {
            return Err(format!(
                "it is in database {db}, and an instance with shards has only database 0"
            ));
        }
        let mut hash = [0; 16];
        blake3::Hasher::new().update(&db.to_be_bytes()).update(key).finalize_xof().fill(&mut hash);
        match self.seen.insert(hash, input) {
            Some(first) => Err(format!("it is also in {}", self.load.inputs[first as usize].name)),
            None => Ok(()),
        }
    }

    fn measure(&mut self, db: usize, key: &[u8], record: Record) -> Result<(), String> {
        let used = |scratch: &RedisData| scratch.store.keyspace().stats().used_memory;
        let before = used(&self.scratch);
        self.scratch.add(record)?;
        self.census.slot_bytes[usize::from(slot_of(key))] += used(&self.scratch) - before;
        self.census.keys += 1;
        self.scratch.execute(db, &[b"DEL", key])
    }
}
