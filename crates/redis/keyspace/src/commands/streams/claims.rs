//! XCLAIM and XAUTOCLAIM, which let a consumer take over pending entries that have been idle for
//! too long.

use super::groups::{find_group, no_key_or_group, update_group};
use super::{elapsed_ms, parse_first, parse_id, reply_each, reply_entry};
use crate::args::{Keyword, Options, shown};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::number::parse_integer;
use crate::types::stream::{Entries, Group, StreamEntry, StreamId};
use crate::{Args, Reply};

/// XAUTOCLAIM examines at most `COUNT * SCAN_FACTOR` pending entries.
const SCAN_FACTOR: usize = 10;

pub(super) fn xclaim(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let mut claim = Claim::new(args, "XCLAIM", context.clock_ms())?;
    let ids: Vec<_> = args[5..].iter().map_while(|arg| parse_id(arg).ok()).collect();
    claim.parse_options(&args[5 + ids.len()..])?;
    claim.check_room(context, args, if claim.is_forced { ids.len() } else { 0 })?;
    let found = update_group(context, args[1], args[2], |entries, group| {
        group.last_delivered_id = group.last_delivered_id.max(claim.last_id);
        let mut taken = Claimed::default();
        ids.into_iter().for_each(|id| claim.take(entries, group, id, &mut taken));
        claim.finish(group, taken.claimed, reply);
    })?;
    found.ok_or_else(|| no_key_or_group(args[1], args[2]).into())
}

pub(super) fn xautoclaim(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let mut claim = Claim::new(args, "XAUTOCLAIM", context.clock_ms())?;
    let first = parse_first(args[5])?;
    let mut count = 100;
    let mut options = Options::new(&args[6..]);
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "count" => match parse_integer(options.value()?) {
                Some(value @ 1..) if value <= i64::MAX / 16 => count = value as usize,
                _ => return Err("ERR COUNT must be > 0".into()),
            },
            "justid" => claim.ids_only = true,
            _ => return Err(Error::SYNTAX),
        }
    }
    claim.check_room(context, args, 0)?;
    let found = update_group(context, args[1], args[2], |entries, group| {
        let pending_from =
            |group: &Group, first: StreamId| group.pending().since(first).next().map(|(&id, _)| id);
        let mut cursor = pending_from(group, first);
        let mut taken = Claimed::default();
        for _ in 0..count.saturating_mul(SCAN_FACTOR) {
            let Some(id) = cursor else { break };
            if taken.claimed.len() + taken.deleted.len() >= count {
                break;
            }
            claim.take(entries, group, id, &mut taken);
            cursor = id.next().and_then(|next| pending_from(group, next));
        }
        reply.array(3);
        reply.bulk(&cursor.unwrap_or(StreamId::MIN).text());
        claim.finish(group, taken.claimed, reply);
        reply.bulks(taken.deleted.into_iter().map(StreamId::text));
    })?;
    found.ok_or_else(|| no_key_or_group(args[1], args[2]).into())
}

#[derive(Default)]
struct Claim<'a> {
    consumer: &'a [u8],
    now_ms: i64,
    idle_min_ms: i64,
    /// IDLE or TIME: the delivery time to record instead of the current time.
    delivered_ms: Option<i64>,
    /// RETRYCOUNT: the delivery count to record.
    count: Option<i64>,
    /// FORCE: also claims entries that are not pending.
    is_forced: bool,
    /// JUSTID: returns only IDs, and does not count the claim as a delivery.
    ids_only: bool,
    /// LASTID: the group's position advances at least to this ID.
    last_id: StreamId,
}

#[derive(Default)]
struct Claimed<'a> {
    claimed: Vec<StreamEntry<'a>>,
    /// Pending IDs that were dropped because their entries are no longer in the stream.
    deleted: Vec<StreamId>,
}

impl<'a> Claim<'a> {
    fn new(args: Args<'a>, command: &str, now_ms: i64) -> Result<Self> {
        let idle_min_ms = parse_integer(args[4])
            .ok_or_else(|| format!("ERR Invalid min-idle-time argument for {command}"))?;
        Ok(Self { consumer: args[3], now_ms, idle_min_ms, ..Self::default() })
    }

    fn parse_options(&mut self, args: Args) -> Result {
        let mut options = Options::new(args);
        while let Ok(arg) = options.value() {
            let unrecognized =
                || Error::from(format!("ERR Unrecognized XCLAIM option '{}'", shown(arg)));
            let mut value = || options.value().map_err(|_| unrecognized());
            let number = |value: &[u8]| {
                parse_integer(value).ok_or_else(|| {
                    format!("ERR Invalid {} option argument for XCLAIM", shown(arg).to_uppercase())
                })
            };
            match Keyword::new(arg).as_str() {
                "force" => self.is_forced = true,
                "justid" => self.ids_only = true,
                "idle" => self.delivered_ms = self.now_ms.checked_sub(number(value()?)?),
                "time" => self.delivered_ms = Some(number(value()?)?),
                "retrycount" => self.count = Some(number(value()?)?).filter(|&count| count >= 0),
                "lastid" => self.last_id = parse_id(value()?)?,
                _ => return Err(unrecognized()),
            }
        }
        // Ignore an out-of-range time instead of rejecting it, because the client's clock may be
        // ahead of ours.
        self.delivered_ms = self.delivered_ms.filter(|ms| (0..=self.now_ms).contains(ms));
        Ok(())
    }

    fn check_room(&self, context: &Context, args: Args, deliveries: usize) -> Result {
        let group = find_group(context.view(), args[1], args[2])?;
        context.keyspace.room().check(group.map_or(0, |it| it.growth(self.consumer, deliveries)))
    }

    fn take<'e>(
        &self,
        entries: &'e Entries,
        group: &mut Group,
        id: StreamId,
        taken: &mut Claimed<'e>,
    ) {
        let Some(entry) = entries.get(id) else {
            return taken.deleted.extend(group.acknowledge(id).then_some(id));
        };
        let count = match group.pending().get(id) {
            Some(delivery) if elapsed_ms(delivery.at_ms, self.now_ms) >= self.idle_min_ms => {
                delivery.count
            }
            None if self.is_forced => 1,
            _ => return,
        };
        let count = self.count.unwrap_or(count.saturating_add((!self.ids_only).into()));
        group.deliver(id, self.consumer, self.delivered_ms.unwrap_or(self.now_ms), count);
        taken.claimed.push(entry);
    }

    fn finish(&self, group: &mut Group, claimed: Vec<StreamEntry>, reply: &mut Reply) {
        group.record_consumer(self.consumer, self.now_ms, claimed.first().map(|_| self.now_ms));
        if self.ids_only {
            reply.bulks(claimed.iter().map(|entry| entry.id.text()));
        } else {
            reply_each(claimed, reply, reply_entry);
        }
    }
}
