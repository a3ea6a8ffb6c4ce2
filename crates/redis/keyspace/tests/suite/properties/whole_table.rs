//! Checks every command in the table for the properties that replication relies on: no command
//! panics, each accesses only the state that its route allows, and a restored snapshot behaves
//! exactly like the original.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_contracts::{Progress, Random};
use quorate_keyspace::{
    Caller, ClientId, Event, Keyspace, Outcome, Protocol, Reply, Route, Subscription, commands,
    lookup,
};

use super::generator::{Generator, command_of};
use super::snapshots::restore;
use super::{below, for_seeds, pick};
use crate::support::{Session, Words, join, quote};

/// Calls `test` with a new session and a variation of each golden script.
pub(super) fn for_workloads(seeds: u64, mut test: impl FnMut(Session, &[Words], &mut Random)) {
    let generator = Generator::new();
    for_seeds(seeds, |random| {
        for script in &generator.scripts {
            test(configured(random), &generator.vary(script, random), random);
        }
    });
}

/// Creates a session with random settings. The low limits keep strings short and make even small
/// collections use the large encodings.
fn configured(random: &mut Random) -> Session {
    let mut session = Session::new();
    let policy = pick(random, &["allkeys-lru", "allkeys-lfu", "volatile-random", "volatile-ttl"]);
    let memory = pick(random, &[0, 0, 6000]);
    session.run_all(&format!(
        "CONFIG SET proto-max-bulk-len 1mb maxmemory {memory} maxmemory-policy {policy}"
    ));
    for limit in session
        .strings("CONFIG GET *-listpack-entries *-intset-entries *-max-entries")
        .iter()
        .step_by(2)
    {
        session.run_all(&format!("CONFIG SET {limit} {}", pick(random, &[0, 2, 100])));
    }
    session
}

/// Runs a command with a random seed, clock step, blocking mode and protocol version.
pub(super) fn call(session: &mut Session, words: &Words, random: &mut Random) -> String {
    session.keyspace.reseed(random.next_u64());
    session.caller.now_ms += pick(random, &[0, 0, 0, 1, -1, 50, 2000]);
    session.caller.may_block = random.below(2) == 0;
    session.protocol = *pick(random, &[Protocol::Resp2, Protocol::Resp3]);
    let reply = catch_unwind(AssertUnwindSafe(|| session.call(words)));
    reply.unwrap_or_else(|_| panic!("this command panicked: {}", join(words)))
}

#[test]
fn no_command_panics_or_loses_track_of_memory() {
    let mut untried: BTreeSet<_> =
        commands().filter(|row| row.has_handler()).map(|row| row.name).collect();
    for_workloads(8, |mut session, workload, random| {
        for words in workload {
            call(&mut session, words, random);
            untried.remove(command_of(words).map_or("", |command| command.name));
        }
        for (db, key) in contents(&session.keyspace).into_keys() {
            session.caller.db = db;
            session.call(&["DEL".into(), key]);
        }
        assert_eq!(session.keyspace.stats().used_memory, Keyspace::default().stats().used_memory);
    });
    assert_eq!(untried, BTreeSet::new());
}

#[test]
fn commands_change_only_the_keys_that_their_route_allows() {
    for_workloads(1, |mut session, workload, random| {
        session.logs_reads = true;
        let mut after = contents(&session.keyspace);
        for words in workload {
            call(&mut session, words, random);
            let before = std::mem::replace(&mut after, contents(&session.keyspace));
            let is_past = |at_ms: &i64| (0..session.caller.now_ms).contains(at_ms);
            for id @ (_, key) in
                before.keys().chain(after.keys()).filter(|id| before.get(id) != after.get(id))
            {
                let expired = before.get(id).is_some_and(|it| it.deadlines.iter().any(is_past));
                assert!(may_change(words, key, expired), "{} changed {}", join(words), quote(key));
            }
        }
    });
}

fn may_change(words: &Words, key: &[u8], expired: bool) -> bool {
    let command = command_of(words).unwrap();
    let mut is_named = false;
    command.for_each_key(&words.iter().map(Vec::as_slice).collect::<Vec<_>>(), |named| {
        is_named |= named == key
    });
    match command.route {
        Route::Connection => false,
        Route::Read => is_named && expired,
        Route::ReadAny => expired,
        Route::Write => is_named,
        Route::WriteAny => true,
    }
}

#[derive(PartialEq)]
struct Content {
    digest: Vec<u8>,
    /// The deadlines of the key and of a hash's fields. A negative value means no deadline.
    deadlines: Vec<i64>,
}

/// The content of each key, by database and name.
fn contents(keyspace: &Keyspace) -> BTreeMap<(usize, Vec<u8>), Content> {
    let mut contents = BTreeMap::new();
    for (db, ..) in keyspace.stats().databases {
        let peek = |args: &[&[u8]]| peek(keyspace, db, args);
        for key in strings(&peek(&[b"KEYS", b"*"])) {
            let digest = peek(&[b"DEBUG", b"DIGEST-VALUE", key]);
            let mut deadlines = vec![take_number(&mut &peek(&[b"PEXPIRETIME", key])[..])];
            if peek(&[b"TYPE", key]) == b"+hash\r\n" {
                for field in strings(&peek(&[b"HKEYS", key])) {
                    let list = peek(&[b"HPEXPIRETIME", key, b"FIELDS", b"1", field]);
                    deadlines.push(take_number(&mut list.strip_prefix(b"*1\r\n").unwrap()));
                }
            }
            contents.insert((db, key.to_vec()), Content { digest, deadlines });
        }
    }
    contents
}

/// The items of an array of bulk strings.
fn strings(mut resp: &[u8]) -> Vec<&[u8]> {
    let items = (0..take_number(&mut resp)).map(|_| {
        let length = take_number(&mut resp) as usize;
        &resp.split_off(..length + 2).unwrap()[..length]
    });
    items.collect()
}

/// Runs a read command at time zero, when no key has expired.
fn peek(keyspace: &Keyspace, db: usize, args: &[&[u8]]) -> Vec<u8> {
    let caller = Caller { db, user: "default", now_ms: 0, may_block: false };
    let mut reply = Reply::default();
    assert_eq!(keyspace.read(&caller, lookup(args).unwrap(), args, &mut reply), Outcome::Done);
    reply.bytes
}

fn take_number(resp: &mut &[u8]) -> i64 {
    let line = resp.split_off(..=resp.iter().position(|byte| *byte == b'\n').unwrap()).unwrap();
    str::from_utf8(&line[1..]).unwrap().trim_end().parse().unwrap()
}

#[test]
fn a_snapshot_taken_during_writes_replays_identically() {
    for_workloads(3, |mut original, workload, random| {
        original.logs_reads = true;
        original.is_deterministic = true;
        let (before, after) = workload.split_at(below(random, workload.len()));
        before.iter().for_each(|words| drop(apply(&mut original, words, random)));
        let digest = original.keyspace.digest();
        let caller = original.caller;
        let mut same_random = random.clone();

        original.keyspace.begin_snapshot();
        let mut snapshot = Vec::new();
        let mut effects = Vec::new();
        for words in after {
            effects.push(apply(&mut original, words, random));
            if effects.len() % 4 == 0 {
                original.keyspace.snapshot_slice(1, &mut snapshot);
            }
        }
        assert_eq!(original.keyspace.snapshot_slice(usize::MAX, &mut snapshot), Progress::Done);

        let mut copy = Session {
            keyspace: restore(&snapshot).unwrap(),
            caller,
            logs_reads: true,
            ..Session::deterministic()
        };
        assert_eq!(copy.keyspace.digest(), digest);
        for (words, effect) in after.iter().zip(effects) {
            // Only the copy serves local reads, which must not change its state.
            peek(&copy.keyspace, 0, &[b"RANDOMKEY"]);
            assert_eq!(apply(&mut copy, words, &mut same_random), effect, "{}", join(words));
        }
        assert_eq!(copy.keyspace.digest(), original.keyspace.digest());
    });
}

/// Simulates a log entry by running the command, followed by a random operation such as a watch or
/// an eviction. Returns the reply, the events and the memory usage.
pub(super) fn apply(
    session: &mut Session,
    words: &Words,
    random: &mut Random,
) -> (String, Vec<Event>, u64) {
    let mut reply = call(session, words, random);
    let Session { keyspace, caller, events, .. } = session;
    let client = ClientId { node: random.below(2), client: random.below(2) };
    let name = pick(random, words);
    match random.below(16) {
        0..3 => keyspace.watch(client, caller.db, name, caller.now_ms),
        3..5 => reply += &keyspace.unwatch(client, caller.now_ms).to_string(),
        5 => keyspace.subscribe(client.node, Subscription::Channel, name, 1),
        6 => keyspace.forget_node(client.node),
        7 => keyspace.expire(caller.now_ms, 1, events),
        _ => keyspace.evict(caller.now_ms, events),
    }
    (reply, std::mem::take(events), keyspace.stats().used_memory)
}

#[test]
fn commands_have_distinct_names_and_dense_indexes() {
    let mut names = BTreeSet::new();
    for (index, command) in commands().enumerate() {
        assert!(names.insert(command.name), "{} has two rows", command.name);
        assert_eq!(command.index(), index);
    }
}
