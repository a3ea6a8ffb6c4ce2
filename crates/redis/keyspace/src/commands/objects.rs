//! OBJECT, MEMORY, and the subcommands of DEBUG that cannot harm a cluster.

use quorate_contracts::{WireWriter, hex};
use sha1::{Digest, Sha1};

use crate::args::{Options, integer};
use crate::command::Access::{Inspect, Read};
use crate::command::category::KEYSPACE;
use crate::command::flag::{ADMIN, NO_SCRIPT, NO_TOUCH};
use crate::command::{Command, control, inspect, read};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::eviction::Order;
use crate::parts::Frame;
use crate::store::Entry;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("object|encoding", 3, encoding).key(2, Inspect).flags(NO_TOUCH).categories(KEYSPACE),
    read("object|refcount", 3, refcount).key(2, Inspect).flags(NO_TOUCH).categories(KEYSPACE),
    read("object|idletime", 3, idletime).key(2, Inspect).flags(NO_TOUCH).categories(KEYSPACE),
    read("object|freq", 3, freq).key(2, Inspect).flags(NO_TOUCH).categories(KEYSPACE),
    read("memory|usage", -3, usage).key(2, Inspect).flags(NO_TOUCH),
    inspect("memory|stats", 2, stats),
    inspect("memory|malloc-stats", 2, malloc_stats),
    control("memory|purge", 2, purge),
    inspect("debug|object", 3, describe).key(2, Inspect).flags(ADMIN | NO_SCRIPT | NO_TOUCH),
    inspect("debug|digest-value", -2, digest_value)
        .keys(2, -1, Read)
        .flags(ADMIN | NO_SCRIPT | NO_TOUCH),
    inspect("debug|error", 3, echo_error).flags(ADMIN | NO_SCRIPT),
    control("debug|set-active-expire", 3, set_active_expire).flags(ADMIN | NO_SCRIPT),
];

/// Replies with a statistic about a key, or with null if the key is missing.
fn measure(
    view: View,
    key: &[u8],
    reply: &mut Reply,
    figure: impl FnOnce(&Entry) -> Result<i64>,
) -> Result {
    match view.entry(key) {
        Some(entry) => reply.integer(figure(entry)?),
        None => reply.null(),
    }
    Ok(())
}

fn encoding(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.bulk_or_null(view.entry(args[2]).map(|entry| entry.encoding().as_bytes()));
    Ok(())
}

/// Always reports a reference count of 1. Unlike Redis, Quorate does not share small integers
/// between keys.
fn refcount(view: View, args: Args, reply: &mut Reply) -> Result {
    measure(view, args[2], reply, |_| Ok(1))
}

fn idletime(view: View, args: Args, reply: &mut Reply) -> Result {
    measure(view, args[2], reply, |entry| match view.keyspace.settings.policy.order {
        Order::Lfu => Err("ERR An LFU maxmemory policy is selected, idle time not tracked.".into()),
        _ => Ok(entry.usage.idle_seconds(view.caller.now_ms)),
    })
}

fn freq(view: View, args: Args, reply: &mut Reply) -> Result {
    let policy = &view.keyspace.settings.policy;
    measure(view, args[2], reply, |entry| match policy.order {
        Order::Lfu => Ok(entry.usage.frequency(view.caller.now_ms, policy).into()),
        _ => {
            Err("ERR An LFU maxmemory policy is not selected, access frequency not tracked.".into())
        }
    })
}

/// SAMPLES has no effect, because every value keeps track of its size.
fn usage(view: View, args: Args, reply: &mut Reply) -> Result {
    let mut options = Options::new(&args[3..]);
    while options.accept("samples") {
        u64::try_from(options.integer()?).or(Err(Error::SYNTAX))?;
    }
    options.finish()?;
    measure(view, args[2], reply, |entry| Ok(entry.memory() as i64))
}

fn stats(view: View, _: Args, reply: &mut Reply) -> Result {
    let databases = &view.keyspace.databases;
    let keys: usize = databases.iter().map(|database| database.len()).sum();
    let bytes: usize = databases.iter().map(|database| database.memory()).sum();
    let figures = [
        ("total.allocated", view.keyspace.used_memory() as usize),
        ("keys.count", keys),
        ("keys.bytes-per-key", bytes / keys.max(1)),
        ("dataset.bytes", bytes),
    ];
    reply.map(figures.len());
    figures.into_iter().for_each(|(name, figure)| reply.field(name).count(figure));
    Ok(())
}

/// Gives the same reply as a Redis server built without jemalloc.
fn malloc_stats(_: View, _: Args, reply: &mut Reply) -> Result {
    reply.verbatim("Stats not supported for the current allocator");
    Ok(())
}

fn purge(context: &mut Context, _: Args, reply: &mut Reply) -> Result {
    context.keyspace.reclaim();
    reply.ok();
    Ok(())
}

fn serialize(view: View, entry: &Entry) -> Result<WireWriter> {
    let room = view.keyspace.scratch_room();
    room.check(entry.memory())?;
    let mut frame = Frame::new(room.bytes);
    entry.value().encode_head(&mut frame.out);
    entry.value().encode_parts(0, &mut frame).map_or(Ok(frame.out), |_| Err(room.refusal()))
}

fn describe(view: View, args: Args, reply: &mut Reply) -> Result {
    let entry = view.entry(args[2]).ok_or(Error::NO_SUCH_KEY)?;
    let encoding = entry.encoding();
    let length = serialize(view, entry)?.len();
    let idle = entry.usage.idle_seconds(view.caller.now_ms);
    reply.status(&format!(
        "Value refcount:1 encoding:{encoding} serializedlength:{length} lru_seconds_idle:{idle}"
    ));
    Ok(())
}

/// Unlike in Redis, the digest of a collection depends on its encoding and the order of its
/// elements.
fn digest_value(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.array(args[2..].len());
    for key in &args[2..] {
        let serialized = view.entry(key).map(|entry| serialize(view, entry)).transpose()?;
        let digest = serialized.map(|out| Sha1::digest(out.finish()));
        reply.status(&hex(&digest.unwrap_or_default()));
    }
    Ok(())
}

/// Lets client authors test how their code handles arbitrary errors.
fn echo_error(_: View, args: Args, _: &mut Reply) -> Result {
    Err(String::from_utf8_lossy(args[2]).into_owned().into())
}

fn set_active_expire(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    context.keyspace.settings.expires_actively = integer(args[2])? != 0;
    reply.ok();
    Ok(())
}
