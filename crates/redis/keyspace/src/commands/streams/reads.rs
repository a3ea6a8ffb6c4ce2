//! Commands that read the entries of streams, directly or as a consumer of a group.

use std::ops::Range;

use super::groups::{find_group, no_key_or_group, update_group};
use super::{
    count_or_all, parse_first, parse_id, parse_last, reply_each, reply_entry, reply_while_room,
};
use crate::args::{Keyword, Options, is};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::number::parse_integer;
use crate::types::stream::{DELIVERY_BYTES, Entries, Group, Stream, StreamId};
use crate::view::View;
use crate::{Args, Block, Caller, Reply};

const NEW_WITHOUT_GROUP: Error = Error::new(
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
);

fn meaningless_with_group(id: char) -> Error {
    format!(
        "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
         specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return an empty result set."
    )
    .into()
}

pub(super) fn xlen(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(view.get::<Stream>(args[1])?.map_or(0, |stream| stream.entries.len()));
    Ok(())
}

pub(super) fn xrange<const REVERSE: bool>(view: View, args: Args, reply: &mut Reply) -> Result {
    let (first, last) = if REVERSE { (args[3], args[2]) } else { (args[2], args[3]) };
    let first = parse_first(first)?;
    let last = parse_last(last)?;
    let mut options = Options::new(&args[4..]);
    let mut count = usize::MAX;
    while options.accept("count") {
        count = options.integer()?.max(0) as usize;
    }
    options.finish()?;
    match view.get::<Stream>(args[1])?.map(|stream| stream.entries.range(first, last)) {
        None => reply.array(0),
        Some(_) if count == 0 => reply.null_array(),
        Some(entries) if REVERSE => reply_while_room(entries.rev().take(count), reply, reply_entry),
        Some(entries) => reply_while_room(entries.take(count), reply, reply_entry),
    }
    Ok(())
}

pub(super) fn xread(view: View, args: Args, reply: &mut Reply) -> Result {
    let request = Request::parse(view, args)?;
    if let Some(option) = request.reader.map(|_| "GROUP").or(request.no_ack.then_some("NOACK")) {
        return Err(format!(
            "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
        )
        .into());
    }
    let mut served = Served::new(reply);
    let mut positions = Vec::new();
    for (key, &id) in request.keys.iter().zip(request.ids) {
        let entries = view.get::<Stream>(key)?.map(|stream| &stream.entries);
        let after = match id {
            b"$" => entries.map_or(StreamId::MIN, |entries| entries.last_id),
            b"+" if view.keyspace.speaks_7_4() => entries.map_or(StreamId::MIN, before_last_entry),
            b">" => return Err(NEW_WITHOUT_GROUP),
            _ => parse_id(id)?,
        };
        let new = entries.iter().flat_map(|entries| entries.after(after)).take(request.count);
        let mut new = new.peekable();
        if new.peek().is_some() {
            reply_while_room(new, served.add(key, reply), reply_entry);
        }
        positions.push(after);
    }
    // Retry with the resolved IDs. Evaluating `$` again would skip the very entries that woke the
    // client.
    let before_ids = args[..args.len() - positions.len()].iter().map(|arg| arg.to_vec());
    let retry = || Some(before_ids.chain(positions.into_iter().map(StreamId::text)).collect());
    request.finish(served, view.caller, retry, reply)
}

/// An ID after which only the last entry follows. For an empty stream, `+` means the same as `$`.
fn before_last_entry(entries: &Entries) -> StreamId {
    let mut newest = entries.range(StreamId::MIN, StreamId::MAX).rev().map(|entry| entry.id);
    newest.next().map_or(entries.last_id, |_| newest.next().unwrap_or(StreamId::MIN))
}

pub(super) fn xreadgroup(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let now_ms = context.clock_ms();
    let request = Request::parse(context.view(), args)?;
    let (name, consumer) = request.reader.ok_or("ERR Missing GROUP option for XREADGROUP")?;
    let mut positions = Vec::new();
    for (key, &id) in request.keys.iter().zip(request.ids) {
        find_group(context.view(), key, name)?
            .ok_or_else(|| no_key_or_group(key, name) + " in XREADGROUP with GROUP option")?;
        positions.push(match id {
            b"$" => return Err(meaningless_with_group('$')),
            b"+" if context.keyspace.speaks_7_4() => return Err(meaningless_with_group('+')),
            b">" => None,
            _ => Some(parse_id(id)?),
        });
    }
    let reader = Reader { consumer, count: request.count, no_ack: request.no_ack, now_ms };
    reader.check_cost(context.view(), name, request.keys, &positions)?;
    let mut served = Served::new(reply);
    for (key, position) in request.keys.iter().zip(positions) {
        update_group(context, key, name, |entries, group| {
            let has_new =
                position.is_none() && entries.after(group.last_delivered_id).next().is_some();
            group.record_consumer(consumer, now_ms, has_new.then_some(now_ms));
            if let Some(after) = position {
                reader.read_pending(entries, group, after, served.add(key, reply));
            } else if has_new {
                reader.read_new(entries, group, served.add(key, reply));
            }
        })?;
    }
    request.finish(served, &context.caller, || None, reply)
}

/// The keys of XREAD and XREADGROUP are the first half of the arguments after STREAMS.
pub(super) fn key_positions(args: Args) -> Range<usize> {
    let mut at = 1;
    while let Some(arg) = args.get(at) {
        at += 1;
        match Keyword::new(arg).as_str() {
            "streams" => return at..at.midpoint(args.len()),
            "group" => at += 2,
            _ => {}
        }
    }
    0..0
}

/// The arguments of XREAD and XREADGROUP.
#[derive(Default)]
struct Request<'a> {
    /// The names of the group and the consumer.
    reader: Option<(&'a [u8], &'a [u8])>,
    no_ack: bool,
    count: usize,
    /// The BLOCK timeout. 0 means no timeout.
    block_ms: Option<u64>,
    keys: Args<'a>,
    ids: Args<'a>,
}

impl<'a> Request<'a> {
    fn parse(view: View, args: Args<'a>) -> Result<Self> {
        let now_ms = view.caller.now_ms;
        let mut request = Self { count: usize::MAX, ..Self::default() };
        let mut options = Options::new(&args[1..]);
        loop {
            match options.keyword().ok_or(Error::SYNTAX)?.as_str() {
                "group" => request.reader = Some((options.value()?, options.value()?)),
                "noack" => request.no_ack = true,
                "count" => request.count = count_or_all(options.integer()?),
                "block" => request.block_ms = Some(parse_timeout(options.value()?, now_ms)?),
                "streams" if !options.rest.is_empty() => break,
                _ => return Err(Error::SYNTAX),
            }
        }
        (request.keys, request.ids) = options.rest.split_at(options.rest.len() / 2);
        if request.keys.len() == request.ids.len() {
            return Ok(request);
        }
        let (name, id) = match view.keyspace.speaks_7_4() {
            true if is(args[0], "xread") => ("'xread'", '$'),
            true => ("'xreadgroup'", '>'),
            false => ("XREAD", '$'),
        };
        Err(format!(
            "ERR Unbalanced {name} list of streams: for each stream key an ID or '{id}' must be specified."
        )
        .into())
    }

    /// Replies with the results collected from the streams. If there are no results, the request
    /// may block instead.
    fn finish(
        &self,
        served: Served,
        caller: &Caller,
        retry: impl FnOnce() -> Option<Vec<Vec<u8>>>,
        reply: &mut Reply,
    ) -> Result {
        match served.streams {
            0 if self.block_ms.is_some() && caller.may_block => {
                let keys = self.keys.iter().map(|key| key.to_vec()).collect();
                let timeout_ms = self.block_ms.filter(|&ms| ms > 0);
                let group = self.reader.map(|(group, _)| group.to_vec());
                let block = Block { keys, timeout_ms, retry: retry(), group };
                return Err(Error::Blocked(Box::new(block)));
            }
            0 => reply.null_array(),
            streams if reply.is_resp3() => reply.insert_header(served.start, |it| it.map(streams)),
            streams => reply.insert_header(served.start, |it| it.array(streams)),
        }
        Ok(())
    }
}

fn parse_timeout(arg: &[u8], now_ms: i64) -> Result<u64> {
    let ms = parse_integer(arg).ok_or("ERR timeout is not an integer or out of range")?;
    ms.checked_add(now_ms).ok_or("ERR timeout is out of range")?;
    u64::try_from(ms).map_err(|_| "ERR timeout is negative".into())
}

/// The reply of XREAD and XREADGROUP, whose header is written last.
struct Served {
    streams: usize,
    start: usize,
}

impl Served {
    fn new(reply: &Reply) -> Self {
        Self { streams: 0, start: reply.bytes.len() }
    }

    /// Starts the reply section for one stream. The caller must write the stream's entries next.
    fn add<'r>(&mut self, key: &[u8], reply: &'r mut Reply) -> &'r mut Reply {
        self.streams += 1;
        if !reply.is_resp3() {
            reply.array(2);
        }
        reply.bulk(key);
        reply
    }
}

/// The consumer on whose behalf an XREADGROUP command runs.
struct Reader<'a> {
    consumer: &'a [u8],
    count: usize,
    no_ack: bool,
    now_ms: i64,
}

impl Reader<'_> {
    /// Fails if the new pending entries do not fit into memory, or if the streams are repeated too
    /// often. A position of `None` stands for the ID `>` (new entries only).
    fn check_cost(
        &self,
        view: View,
        name: &[u8],
        keys: Args,
        positions: &[Option<StreamId>],
    ) -> Result {
        if view.keyspace.bounds.ceiling().is_none() {
            return Ok(());
        }
        let mut room = view.keyspace.room();
        let mut work = 0;
        for (key, position) in keys.iter().zip(positions) {
            let Some(stream) = view.get::<Stream>(key)? else { continue };
            let Some(group) = stream.groups().get(name) else { continue };
            let is_new = position.is_none();
            let total = if is_new { stream.entries.len() } else { group.pending().len() };
            let mut deliveries = if is_new && !self.no_ack { total.min(self.count) } else { 0 };
            if keys.len() > 1 || room.check(group.growth(self.consumer, deliveries)).is_err() {
                deliveries = stream.entries.after(group.last_delivered_id).take(deliveries).count();
            }
            room = room.after(group.growth(self.consumer, deliveries))?;
            work += if is_new { 0 } else { total.min(self.count) * DELIVERY_BYTES };
        }
        view.keyspace.check_work(work)
    }

    fn read_new(&self, entries: &Entries, group: &mut Group, reply: &mut Reply) {
        reply_each(
            entries.after(group.last_delivered_id).take(self.count),
            reply,
            |entry, reply| {
                group.advance(entries, entry.id);
                if !self.no_ack {
                    group.deliver(entry.id, self.consumer, self.now_ms, 1);
                }
                reply_entry(entry, reply);
            },
        );
    }

    /// Delivers the consumer's pending entries again. For a deleted entry, the reply contains null
    /// instead of the fields.
    fn read_pending(
        &self,
        entries: &Entries,
        group: &mut Group,
        after: StreamId,
        reply: &mut Reply,
    ) {
        let pending =
            group.pending_of(self.consumer, after).map(|(&id, delivery)| (id, delivery.count));
        let pending: Vec<_> = pending.skip_while(|&(id, _)| id == after).take(self.count).collect();
        reply_each(pending, reply, |(id, count), reply| {
            if let Some(entry) = entries.get(id) {
                group.deliver(id, self.consumer, self.now_ms, count.saturating_add(1));
                reply_entry(entry, reply);
            } else {
                reply.array(2);
                reply.bulk(&id.text());
                reply.null_array();
            }
        });
    }
}
