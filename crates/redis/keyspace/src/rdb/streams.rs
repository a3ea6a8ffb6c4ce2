//! A stream in RDB: its nodes, its counters, and its consumer groups.
//!
//! `STREAM_2` (Redis 7.0) added the counters used to compute a group's lag. `STREAM_3` (7.2) added
//! each consumer's time of last activity. That time is omitted from the RDB data that we write.
//! `STREAM_4` (8.6) added idempotent producers, and `STREAM_5` (8.8) entries that XNACK has released.
//! A stream that uses either is refused.

use std::collections::BTreeMap;

use super::input::Input;
use super::output::Output;
use super::values::{STREAM_2, STREAM_3, STREAM_4, STREAM_5};
use super::{Problem, Result, require, stream_nodes};
use crate::settings::Limits;
use crate::types::stream::{
    CONSUMER_BYTES, DELIVERY_BYTES, Entries, GROUP_BYTES, Group, Stream, StreamId,
};

/// The sentinel value for an unknown count or time.
const UNKNOWN: i64 = -1;

pub(super) fn write(stream: &Stream, out: &mut Output) {
    let entries = &stream.entries;
    stream_nodes::write(entries, out);
    out.count(entries.len());
    [entries.last_id, entries.first_id(), entries.max_deleted_id]
        .into_iter()
        .for_each(|id| write_id(id, out));
    out.length(entries.added as u64);
    out.count(stream.groups().len());
    for (name, group) in stream.groups() {
        out.string(name);
        write_group(group, out);
    }
}

fn write_group(group: &Group, out: &mut Output) {
    write_id(group.last_delivered_id, out);
    out.length(group.entries_read.unwrap_or(UNKNOWN) as u64);
    out.count(group.pending().len());
    for (id, delivery) in group.pending().iter() {
        out.bytes(&id_to_bytes(*id));
        out.time_ms(delivery.at_ms);
        out.length(delivery.count as u64);
    }
    out.count(group.consumers().len());
    for (name, consumer) in group.consumers() {
        out.string(name);
        out.time_ms(consumer.seen_ms);
        out.count(consumer.pending.len());
        consumer.pending.iter().for_each(|(id, ())| out.bytes(&id_to_bytes(*id)));
    }
}

pub(super) fn read(kind: u8, input: &mut Input, limits: Limits) -> Result<Stream> {
    let mut stream = Stream::default();
    stream.entries = stream_nodes::read(input, limits)?;
    read_counters(kind, input, &mut stream.entries)?;
    for _ in 0..input.length()? {
        let name = input.string()?;
        let group = read_group(kind, input, &stream.entries)?;
        require(stream.add_group(&name, group), "a repeated consumer group")?;
    }
    if kind >= STREAM_4 {
        let _retention = (input.length()?, input.length()?);
        if input.length()? > 0 {
            return Err(Problem::Unsupported("streams with idempotent producers (XADD IDMP)"));
        }
        let _statistics = (input.length()?, input.length()?);
    }
    Ok(stream)
}

fn read_counters(kind: u8, input: &mut Input, entries: &mut Entries) -> Result {
    require(input.length()? == entries.len() as u64, "a stream has the wrong length")?;
    let newest = std::mem::replace(&mut entries.last_id, read_id(input)?);
    if kind >= STREAM_2 {
        let _first_id = read_id(input)?;
        entries.max_deleted_id = read_id(input)?;
        entries.added = input.length()? as i64;
    }
    require(
        entries.last_id >= newest && entries.added >= entries.len() as i64,
        "a stream's counters are behind its entries",
    )
}

fn read_group(kind: u8, input: &mut Input, entries: &Entries) -> Result<Group> {
    input.charge(GROUP_BYTES)?;
    let last_id = read_id(input)?;
    let entries_read =
        if kind >= STREAM_2 { known(input.length()? as i64) } else { entries.added_up_to(last_id) };
    let mut group = Group::new(last_id, entries_read);
    let pending =
        input.counted(|input| Ok((input.array()?, (read_time(input)?, input.length()? as i64))))?;
    input.charge(pending.len() * DELIVERY_BYTES)?;
    let mut unowned = BTreeMap::from_iter(pending);
    for _ in 0..input.length()? {
        input.charge(CONSUMER_BYTES)?;
        let name = input.string()?;
        let seen_ms = read_time(input)?;
        group.record_consumer(
            &name,
            seen_ms,
            known(if kind >= STREAM_3 { input.time_ms()? } else { seen_ms }),
        );
        for id in input.counted(Input::array)? {
            let (at_ms, count) =
                unowned.remove(&id).ok_or(Problem::Damaged("a consumer's entry is not pending"))?;
            group.deliver(id_from_bytes(id), &name, at_ms, count);
        }
    }
    if kind >= STREAM_5 && input.length()? > 0 {
        return Err(Problem::Unsupported("stream entries that XNACK has released"));
    }
    require(unowned.is_empty(), "a pending entry has no consumer").map(|()| group)
}

fn known(value: i64) -> Option<i64> {
    (value > UNKNOWN).then_some(value)
}

/// Reads a timestamp. Negative values are clamped to zero, so that computing an idle time cannot
/// overflow.
fn read_time(input: &mut Input) -> Result<i64> {
    Ok(input.time_ms()?.max(0))
}

fn write_id(id: StreamId, out: &mut Output) {
    out.length(id.ms);
    out.length(id.sequence);
}

fn read_id(input: &mut Input) -> Result<StreamId> {
    Ok(StreamId { ms: input.length()?, sequence: input.length()? })
}

pub(super) fn id_to_bytes(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.sequence)).to_be_bytes()
}

pub(super) fn id_from_bytes(bytes: [u8; 16]) -> StreamId {
    let bits = u128::from_be_bytes(bytes);
    StreamId { ms: (bits >> 64) as u64, sequence: bits as u64 }
}
