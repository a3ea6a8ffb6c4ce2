//! XPENDING and XINFO: reports on a stream and its consumer groups.

use super::groups::{find_group, no_group, no_key_or_group};
use super::{count_or_all, elapsed_ms, parse_first, parse_last, reply_each, reply_entry};
use crate::args::{Options, bad_subcommand, integer, is};
use crate::error::{Error, Result};
use crate::types::stream::{Consumer, Delivery, Entries, Group, Stream, StreamId};
use crate::view::View;
use crate::{Args, Reply};

/// The default length of each list in XINFO STREAM FULL.
const FULL_COUNT: usize = 10;

pub(super) fn xpending(view: View, args: Args, reply: &mut Reply) -> Result {
    let filter = (args.len() > 3).then(|| Filter::parse(&args[3..])).transpose()?;
    let group =
        find_group(view, args[1], args[2])?.ok_or_else(|| no_key_or_group(args[1], args[2]))?;
    let now_ms = view.caller.now_ms;
    match filter {
        None => summarize_pending(group, reply),
        Some(filter) => match filter.consumer {
            Some(consumer) => filter.list(group.pending_of(consumer, filter.first), now_ms, reply),
            None => filter.list(group.pending().since(filter.first), now_ms, reply),
        },
    }
    Ok(())
}

fn summarize_pending(group: &Group, reply: &mut Reply) {
    let pending = group.pending();
    reply.array(4);
    reply.count(pending.len());
    for end in [pending.iter().next(), pending.iter().next_back()] {
        reply.bulk_or_null(end.map(|(id, _)| id.text()).as_deref());
    }
    if pending.is_empty() {
        return reply.null_array();
    }
    let busy = group.consumers().iter().filter(|(_, consumer)| !consumer.pending.is_empty());
    reply_each(busy, reply, |(name, consumer), reply| {
        reply.bulks([&name[..], consumer.pending.len().to_string().as_bytes()])
    });
}

/// `[IDLE ms] first last count [consumer]`
struct Filter<'a> {
    idle_min_ms: i64,
    first: StreamId,
    last: StreamId,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    fn parse(args: Args<'a>) -> Result<Self> {
        let mut options = Options::new(args);
        let idle_min_ms = if options.accept("idle") { options.integer()? } else { 0 };
        let ends = options.values(2)?;
        let count = options.integer()?.max(0) as usize;
        let consumer = options.value().ok();
        options.finish()?;
        Ok(Self {
            idle_min_ms,
            first: parse_first(ends[0])?,
            last: parse_last(ends[1])?,
            count,
            consumer,
        })
    }

    fn list<'g>(
        &self,
        pending: impl Iterator<Item = (&'g StreamId, &'g Delivery)>,
        now_ms: i64,
        reply: &mut Reply,
    ) {
        let idle_ms = |delivery: &Delivery| elapsed_ms(delivery.at_ms, now_ms);
        let matching = pending
            .take_while(|&(&id, _)| id <= self.last)
            .filter(|(_, delivery)| idle_ms(delivery) >= self.idle_min_ms);
        reply_each(matching.take(self.count), reply, |(&id, delivery), reply| {
            reply_delivery(id, delivery, idle_ms(delivery), reply)
        });
    }
}

pub(super) fn stream(view: View, args: Args, reply: &mut Reply) -> Result {
    let stream = view.get::<Stream>(args[2])?.ok_or(Error::NO_SUCH_KEY)?;
    match args[3..] {
        [] => reply_summary(stream, reply),
        [full] if is(full, "full") => reply_full(stream, FULL_COUNT, reply),
        [full, word, count] if is(full, "full") && is(word, "count") => {
            let count = integer(count)?;
            reply_full(stream, if count < 0 { FULL_COUNT } else { count_or_all(count) }, reply);
        }
        _ => return Err(bad_subcommand("XINFO", args[1])),
    }
    Ok(())
}

pub(super) fn groups(view: View, args: Args, reply: &mut Reply) -> Result {
    let stream = view.get::<Stream>(args[2])?.ok_or(Error::NO_SUCH_KEY)?;
    reply_each(stream.groups(), reply, |(name, group), reply| {
        reply.map(6);
        reply.field("name").bulk(name);
        reply.field("consumers").count(group.consumers().len());
        reply.field("pending").count(group.pending().len());
        position_fields(&stream.entries, group, reply);
    });
    Ok(())
}

pub(super) fn consumers(view: View, args: Args, reply: &mut Reply) -> Result {
    let stream = view.get::<Stream>(args[2])?.ok_or(Error::NO_SUCH_KEY)?;
    let group = stream.groups().get(args[3]).ok_or_else(|| no_group(args[2], args[3]))?;
    let since = |ms| elapsed_ms(ms, view.caller.now_ms);
    reply_each(group.consumers(), reply, |(name, consumer), reply| {
        reply.map(4);
        reply.field("name").bulk(name);
        reply.field("pending").count(consumer.pending.len());
        reply.field("idle").integer(since(consumer.seen_ms));
        reply.field("inactive").integer(consumer.active_ms.map_or(-1, since));
    });
    Ok(())
}

fn reply_summary(stream: &Stream, reply: &mut Reply) {
    let entries = &stream.entries;
    reply.map(10);
    counter_fields(entries, reply);
    reply.field("groups").count(stream.groups().len());
    for (name, entry) in
        [("first-entry", entries.iter().next()), ("last-entry", entries.iter().next_back())]
    {
        match entry {
            Some(entry) => reply_entry(entry, reply.field(name)),
            None => reply.field(name).null(),
        }
    }
}

fn reply_full(stream: &Stream, count: usize, reply: &mut Reply) {
    reply.map(9);
    counter_fields(&stream.entries, reply);
    reply_each(stream.entries.iter().take(count), reply.field("entries"), reply_entry);
    reply_each(stream.groups(), reply.field("groups"), |(name, group), reply| {
        reply.map(7);
        reply.field("name").bulk(name);
        position_fields(&stream.entries, group, reply);
        reply.field("pel-count").count(group.pending().len());
        let pending = group.pending().iter().take(count);
        reply_each(pending, reply.field("pending"), |(&id, delivery), reply| {
            reply_delivery(id, delivery, delivery.at_ms, reply);
        });
        reply_each(group.consumers(), reply.field("consumers"), |(name, consumer), reply| {
            reply_full_consumer(group, name, consumer, count, reply);
        });
    });
}

fn reply_full_consumer(
    group: &Group,
    name: &[u8],
    consumer: &Consumer,
    count: usize,
    reply: &mut Reply,
) {
    reply.map(5);
    reply.field("name").bulk(name);
    reply.field("seen-time").integer(consumer.seen_ms);
    reply.field("active-time").integer(consumer.active_ms.unwrap_or(-1));
    reply.field("pel-count").count(consumer.pending.len());
    let pending = group.pending_of(name, StreamId::MIN).take(count);
    reply_each(pending, reply.field("pending"), |(id, delivery), reply| {
        reply.array(3);
        reply.bulk(&id.text());
        reply.integer(delivery.at_ms);
        reply.integer(delivery.count);
    });
}

fn reply_delivery(id: StreamId, delivery: &Delivery, time_ms: i64, reply: &mut Reply) {
    reply.array(4);
    reply.bulk(&id.text());
    reply.bulk(&delivery.consumer);
    reply.integer(time_ms);
    reply.integer(delivery.count);
}

/// Writes the seven map fields that describe the stream's counters. The node index is flat, so it
/// is reported as a radix tree in which every node is a child of the root.
fn counter_fields(entries: &Entries, reply: &mut Reply) {
    reply.field("length").count(entries.len());
    reply.field("radix-tree-keys").count(entries.node_count());
    reply.field("radix-tree-nodes").count(entries.node_count() + 1);
    reply.field("last-generated-id").bulk(&entries.last_id.text());
    reply.field("max-deleted-entry-id").bulk(&entries.max_deleted_id.text());
    reply.field("entries-added").integer(entries.added);
    reply.field("recorded-first-entry-id").bulk(&entries.first_id().text());
}

/// Writes the three map fields that describe the group's position in the stream.
fn position_fields(entries: &Entries, group: &Group, reply: &mut Reply) {
    reply.field("last-delivered-id").bulk(&group.last_delivered_id.text());
    for (name, value) in [("entries-read", group.entries_read), ("lag", group.lag(entries))] {
        match value {
            Some(value) => reply.field(name).integer(value),
            None => reply.field(name).null(),
        }
    }
}
