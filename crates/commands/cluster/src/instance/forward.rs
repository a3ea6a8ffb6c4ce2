//! Passes a source's writes on to an instance that has been filled from a copy of the source.
//!
//! The copy has applied the writes, and each changed key is sent as the copy has it. That can be
//! repeated, and does not depend on when either side lets a key expire. A large key would take too long,
//! so it gets the command itself, if it has no deadline.

use std::collections::BTreeSet;

use quorate_cli::failure::{Failure, Kind};
use quorate_keyspace::rdb::{Record, Rewrite};
use quorate_keyspace::{DATABASES, Event, Keyspace, lookup};

use super::{Filled, PART_BYTES};
use crate::import::RedisData;

const LARGE_BYTES: usize = 16 << 10;
/// The commands that change a part of one key, whatever the time is.
const PARTIAL: [&str; 23] = [
    "append", "hdel", "hmset", "hset", "lpop", "lpush", "lrem", "lset", "ltrim", "rpop", "rpush",
    "sadd", "setbit", "setrange", "srem", "xack", "xadd", "xdel", "xtrim", "zadd", "zincrby",
    "zpopmin", "zrem",
];

type Command = Vec<Vec<u8>>;

/// What the copy has, and the instance lacks.
#[derive(Default)]
pub(crate) struct Changes {
    /// They come before the keys.
    commands: Vec<(usize, Command)>,
    keys: BTreeSet<(usize, Vec<u8>)>,
    has_libraries: bool,
}

impl Changes {
    /// Whether a command concerns whole databases. Earlier changes must be sent before the copy applies it.
    pub(crate) fn is_barrier(name: &[u8]) -> bool {
        ["flushall", "flushdb", "swapdb"].iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
    }

    /// Notes a command that the copy has applied.
    pub(crate) fn add(&mut self, copy: &mut RedisData, db: usize, args: &[&[u8]]) {
        let mut keys = Vec::from_iter(copy.events.drain(..).filter_map(|event| match event {
            Event::Changed { key, .. } => Some(key),
            _ => None,
        }));
        let Ok(command) = lookup(args) else { return };
        let is_partial = PARTIAL.contains(&command.name)
            && copy.store.keyspace().key_bytes(db, args[1]) > LARGE_BYTES
            && !self.keys.contains(&(db, args[1].to_vec()))
            && copy.call(db, &[b"PTTL", args[1]]).is_ok_and(|reply| reply == b":-1\r\n");
        if is_partial || Self::is_barrier(args[0]) {
            return self.commands.push((db, args.iter().map(|it| it.to_vec()).collect()));
        }
        self.has_libraries |= command.name.starts_with("function");
        if command.is_write() {
            command.for_each_key(args, |key| keys.push(key.to_vec()));
        }
        // These can write to another database.
        let spreads = ["move", "copy", "eval", "evalsha"].contains(&command.name);
        for key in keys {
            let has_key =
                |other: &usize| spreads && copy.store.keyspace().key_bytes(*other, &key) > 0;
            self.keys.extend((0..DATABASES).filter(has_key).map(|other| (other, key.clone())));
            self.keys.insert((db, key));
        }
    }
}

impl Filled<'_> {
    pub(crate) fn forward(&mut self, changes: Changes, copy: &Keyspace) -> Result<(), Failure> {
        let Changes { commands, mut keys, has_libraries } = changes;
        let used = copy.stats().used_memory;
        if used + used / 4 > self.loaded.instance.maxmemory {
            self.make_room(used + used / 2)?;
        }
        let loader = &mut self.loader;
        let results = if commands.is_empty() { Vec::new() } else { loader.send_once(&commands)? };
        for ((db, command), _) in commands.iter().zip(results).filter(|(_, is_done)| !is_done) {
            if Changes::is_barrier(&command[0]) {
                let cause = format!("it has refused {}", command[0].escape_ascii());
                return Err(loader.failure(Kind::Refused, cause));
            }
            keys.insert((*db, command[1].clone()));
        }
        for (db, key) in keys {
            let rewrite = match copy.record(db, &key) {
                Some(Record::Key { deadline_ms, payload, .. }) => {
                    let rewrite = Rewrite::of(&key, deadline_ms, payload, PART_BYTES);
                    rewrite.map_err(|cause| loader.failure(Kind::BadInput, cause))?
                }
                _ => Rewrite {
                    commands: vec![vec!["DEL".into(), key.clone()]],
                    ..Rewrite::default()
                },
            };
            loader.add_key(db, key, &rewrite)?;
        }
        loader.flush()?;
        if has_libraries {
            let libraries = &mut self.loaded.census.libraries;
            libraries.clear();
            libraries.extend(copy.records().map_while(|record| match record {
                Record::Library(code) => Some(code),
                _ => None,
            }));
            loader.call("the function libraries", &["FUNCTION", "FLUSH"])?;
            for code in libraries {
                loader
                    .call("a function library", &[&b"FUNCTION"[..], b"LOAD", b"REPLACE", code])?;
            }
        }
        Ok(())
    }

    /// Fails unless the instance has as many keys as the copy, apart from those that may have expired.
    pub(crate) fn check_against(&mut self, copy: &Keyspace) -> Result<(), Failure> {
        let mut databases = copy.stats().databases;
        self.loaded.census.keys = databases.iter().map(|(_, keys, _)| *keys as u64).sum();
        for (db, keys, expiring) in &mut databases {
            *expiring = (*expiring + copy.expiring_hashes(*db)).min(*keys);
        }
        self.loader.expect_keys(&databases);
        self.loader.check_key_count()
    }
}
