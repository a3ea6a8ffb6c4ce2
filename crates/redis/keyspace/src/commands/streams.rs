//! Commands on streams, and the ID syntax and reply formats that they share.

mod claims;
mod groups;
mod info;
mod reads;
mod writes;

use crate::command::Access::{Delete, Insert, Inspect, Read, ReadUpdate, Take, Update};
use crate::command::flag::{BLOCKING, DENY_OOM, FAST};
use crate::command::{Command, Keys, read, write};
use crate::error::{Error, Result};
use crate::types::stream::{StreamEntry, StreamId};
use crate::{Args, Reply};

const STREAMS: Keys = Keys::Found(reads::key_positions);

pub(super) const COMMANDS: &[Command] = &[
    write("xadd", -5, writes::xadd).key(1, Update).flags(DENY_OOM | FAST),
    write("xtrim", -4, writes::xtrim).key(1, Delete),
    write("xdel", -3, writes::xdel).key(1, Delete).flags(FAST),
    write("xsetid", -3, writes::xsetid).key(1, Update).flags(DENY_OOM | FAST),
    read("xlen", 2, reads::xlen).key(1, Inspect).flags(FAST),
    read("xrange", -4, reads::xrange::<false>).key(1, Read),
    read("xrevrange", -4, reads::xrange::<true>).key(1, Read),
    read("xread", -4, reads::xread).keys_at(STREAMS, Read).flags(BLOCKING),
    write("xreadgroup", -7, reads::xreadgroup).keys_at(STREAMS, Read).flags(BLOCKING),
    write("xgroup|create", -5, groups::create).key(2, Insert).flags(DENY_OOM),
    write("xgroup|setid", -5, groups::setid).key(2, Update),
    write("xgroup|destroy", 4, groups::destroy).key(2, Delete),
    write("xgroup|createconsumer", 5, groups::createconsumer).key(2, Insert).flags(DENY_OOM),
    write("xgroup|delconsumer", 5, groups::delconsumer).key(2, Delete),
    write("xack", -4, groups::xack).key(1, Update).flags(FAST),
    write("xclaim", -6, claims::xclaim).key(1, ReadUpdate).flags(FAST),
    write("xautoclaim", -6, claims::xautoclaim).key(1, Take).flags(FAST),
    read("xpending", -3, info::xpending).key(1, Read),
    read("xinfo|stream", -3, info::stream).key(2, Read),
    read("xinfo|groups", 3, info::groups).key(2, Read),
    read("xinfo|consumers", 4, info::consumers).key(2, Read),
];

const INVALID_ID: Error = Error::new("ERR Invalid stream ID specified as stream command argument");

fn parse_id(arg: &[u8]) -> Result<StreamId> {
    StreamId::parse(arg, 0).ok_or(INVALID_ID)
}

fn parse_ids(args: Args) -> Result<Vec<StreamId>> {
    args.iter().map(|arg| parse_id(arg)).collect()
}

/// Parses a range bound, which is an ID, `-` or `+`.
fn parse_bound(arg: &[u8], default_sequence: u64) -> Result<StreamId> {
    match arg {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => StreamId::parse(arg, default_sequence).ok_or(INVALID_ID),
    }
}

/// Parses the first ID of an interval. A leading `(` excludes the given ID.
fn parse_first(arg: &[u8]) -> Result<StreamId> {
    let Some(excluded) = arg.strip_prefix(b"(") else { return parse_bound(arg, 0) };
    Ok(parse_id(excluded)?.next().ok_or("ERR invalid start ID for the interval")?)
}

/// Parses the last ID of an interval. A leading `(` excludes the given ID.
fn parse_last(arg: &[u8]) -> Result<StreamId> {
    let Some(excluded) = arg.strip_prefix(b"(") else { return parse_bound(arg, u64::MAX) };
    let excluded = StreamId::parse(excluded, u64::MAX).ok_or(INVALID_ID)?;
    Ok(excluded.previous().ok_or("ERR invalid end ID for the interval")?)
}

/// Converts a COUNT or LIMIT value, treating 0 as unlimited.
fn count_or_all(count: i64) -> usize {
    if count > 0 { count as usize } else { usize::MAX }
}

fn elapsed_ms(since_ms: i64, now_ms: i64) -> i64 {
    now_ms.saturating_sub(since_ms).max(0)
}

fn reply_entry(entry: StreamEntry, reply: &mut Reply) {
    if reply.has_overflowed() {
        return;
    }
    reply.array(2);
    reply.bulk(&entry.id.text());
    reply.bulks(entry.items());
}

/// Writes an array with one element per item. The number of items need not be known in advance.
fn reply_each<T>(
    items: impl IntoIterator<Item = T>,
    reply: &mut Reply,
    mut element: impl FnMut(T, &mut Reply),
) {
    let items = Vec::from_iter(items);
    reply.array(items.len());
    items.into_iter().for_each(|item| element(item, reply));
}

/// Like [`reply_each`], but stops once the reply has overflowed. `element` must have no other
/// effect than to write.
fn reply_while_room<T>(
    mut items: impl Iterator<Item = T>,
    reply: &mut Reply,
    element: impl Fn(T, &mut Reply),
) {
    let start = reply.bytes.len();
    let mut count = 0;
    while let Some(item) = items.next()
        && !reply.has_overflowed()
    {
        element(item, reply);
        count += 1;
    }
    reply.insert_header(start, |reply| reply.array(count));
}
