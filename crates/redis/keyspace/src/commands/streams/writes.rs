//! Commands that add and remove stream entries.

use super::{INVALID_ID, count_or_all, parse_id, parse_ids};
use crate::args::Options;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::settings::Limits;
use crate::types::stream::{Entries, Stream, StreamId, Threshold};
use crate::{Args, Reply};

pub(super) fn xadd(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let mut options = Options::new(&args[2..]);
    let mut trim = Trim::default();
    let mut may_create = true;
    trim.parse(&mut options)?;
    while options.accept("nomkstream") {
        may_create = false;
        trim.parse(&mut options)?;
    }
    let (id, items) = options.rest.split_first().ok_or_else(|| Error::arity("xadd"))?;
    let id = NewId::parse(id)?;
    trim.check()?;
    if items.is_empty() || items.len() % 2 == 1 {
        return Err(Error::arity("xadd"));
    }
    let last_id = context.view().get::<Stream>(key)?.map(|stream| stream.entries.last_id);
    let id = id.resolve(last_id.unwrap_or_default(), context.clock_ms())?;
    if last_id.is_none() && !may_create {
        reply.null();
        return Ok(());
    }

    let limits = context.limits();
    let entries = &mut context.get_or_create::<Stream>(key)?.entries;
    entries.append(id, items, limits);
    let trimmed = trim.apply(entries, limits);
    context.changed(Class::Stream, "xadd", key);
    if trimmed > 0 {
        context.notify(Class::Stream, "xtrim", key);
    }
    if last_id.is_some() {
        context.wake(key);
    }
    reply.bulk(&id.text());
    Ok(())
}

pub(super) fn xtrim(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let mut trim = Trim::default();
    let mut options = Options::new(&args[2..]);
    let limits = context.limits();
    trim.parse(&mut options)?;
    options.finish()?;
    trim.check()?;
    remove(context, args[1], "xtrim", reply, |entries| Ok(trim.apply(entries, limits)))
}

pub(super) fn xdel(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    remove(context, args[1], "xdel", reply, |entries| {
        Ok(parse_ids(&args[2..])?.into_iter().filter(|&id| entries.delete(id)).count())
    })
}

fn remove(
    context: &mut Context,
    key: &[u8],
    event: &str,
    reply: &mut Reply,
    removal: impl FnOnce(&mut Entries) -> Result<usize>,
) -> Result {
    let removed =
        context.get_mut::<Stream>(key)?.map_or(Ok(0), |stream| removal(&mut stream.entries))?;
    if removed > 0 {
        context.changed(Class::Stream, event, key);
    }
    reply.count(removed);
    Ok(())
}

pub(super) fn xsetid(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let too_small = |what: &str, limit: &str| {
        Err(format!("ERR The {what} specified in XSETID is smaller than {limit}").into())
    };
    let id = parse_id(args[2])?;
    let mut options = Options::new(&args[3..]);
    let mut added = None;
    let mut max_deleted_id = StreamId::MIN;
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "entriesadded" => {
                added =
                    Some(not_negative(options.integer()?, "ERR entries_added must be positive")?)
            }
            "maxdeletedid" => max_deleted_id = parse_id(options.value()?)?,
            _ => return Err(Error::SYNTAX),
        }
    }
    if id < max_deleted_id {
        return too_small("ID", "the provided max_deleted_entry_id");
    }
    let entries = &mut context.get_mut::<Stream>(args[1])?.ok_or(Error::NO_SUCH_KEY)?.entries;
    if entries.after(id).next().is_some() {
        return too_small("ID", "the target stream top item");
    }
    if added.is_some_and(|added| added < entries.len() as i64) {
        return too_small("entries_added", "the target stream length");
    }
    entries.last_id = id;
    entries.added = added.unwrap_or(entries.added);
    if max_deleted_id != StreamId::MIN {
        entries.max_deleted_id = max_deleted_id;
    }
    context.changed(Class::Stream, "xsetid", args[1]);
    reply.ok();
    Ok(())
}

/// The ID argument of XADD.
#[derive(PartialEq)]
enum NewId {
    /// `*`
    Now,
    /// `ms-*`
    At(u64),
    Exact(StreamId),
}

impl NewId {
    fn parse(arg: &[u8]) -> Result<Self> {
        match arg {
            b"*" => Ok(Self::Now),
            [ms @ .., b'-', b'*'] => str::from_utf8(ms)
                .ok()
                .and_then(|ms| ms.parse().ok())
                .map(Self::At)
                .ok_or(INVALID_ID),
            _ => parse_id(arg).map(Self::Exact),
        }
    }

    fn resolve(self, last_id: StreamId, now_ms: i64) -> Result<StreamId> {
        if self == Self::Exact(StreamId::MIN) {
            return Err("ERR The ID specified in XADD must be greater than 0-0".into());
        }
        let least = last_id
            .next()
            .ok_or("ERR The stream has exhausted the last possible ID, unable to add more items")?;
        match self {
            Self::Now => Ok(least.max(StreamId { ms: now_ms.max(0) as u64, sequence: 0 })),
            Self::At(ms) if ms >= least.ms => Ok(least.max(StreamId { ms, sequence: 0 })),
            Self::Exact(id) if id >= least => Ok(id),
            _ => Err(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item"
                    .into(),
            ),
        }
    }
}

/// `MAXLEN|MINID [=|~] threshold [LIMIT count]`
#[derive(Default)]
struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<i64>,
}

impl Trim {
    /// Consumes trimming options, and stops at the first argument that is not one.
    fn parse(&mut self, options: &mut Options) -> Result {
        while options.rest.len() >= 2 {
            if options.accept("limit") {
                self.limit =
                    Some(not_negative(options.integer()?, "ERR The LIMIT argument must be >= 0.")?);
            } else if options.accept("maxlen") {
                self.parse_operator(options)?;
                let len =
                    not_negative(options.integer()?, "ERR The MAXLEN argument must be >= 0.")?;
                self.threshold = Some(Threshold::MaxLen(len as usize));
            } else if options.accept("minid") {
                self.parse_operator(options)?;
                self.threshold = Some(Threshold::MinId(parse_id(options.value()?)?));
            } else {
                break;
            }
        }
        Ok(())
    }

    fn parse_operator(&mut self, options: &mut Options) -> Result {
        if self.threshold.is_some() {
            return Err(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
                    .into(),
            );
        }
        self.is_approximate =
            options.rest.len() >= 2 && !options.accept("=") && options.accept("~");
        Ok(())
    }

    fn check(&self) -> Result {
        let missing = match (self.limit, self.threshold) {
            (Some(_), None) => "specifying a trimming strategy",
            (Some(_), _) if !self.is_approximate => "the special ~ option",
            _ => return Ok(()),
        };
        Err(format!("ERR syntax error, LIMIT cannot be used without {missing}").into())
    }

    fn apply(&self, entries: &mut Entries, limits: Limits) -> usize {
        // By default, an approximate trim is limited to about 100 nodes.
        let default_limit = match limits.stream_node_entries {
            _ if !self.is_approximate => usize::MAX,
            0 => 10_000,
            per_node => per_node.min(10_000) * 100,
        };
        let limit = self.limit.map_or(default_limit, count_or_all);
        self.threshold.map_or(0, |threshold| entries.trim(threshold, self.is_approximate, limit))
    }
}

fn not_negative(value: i64, error: &'static str) -> Result<i64> {
    if value < 0 { Err(error.into()) } else { Ok(value) }
}
