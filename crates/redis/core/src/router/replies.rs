//! Splits a session's output into replies, and merges the replies of several shards into one.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_keyspace::Reply;

use super::client::Client;
use super::info;
use super::shards::{ShardSet, Shards};
use super::subscriptions::Change;
use crate::request::integer;

/// From its highest bits down, a `SCAN` cursor holds the map's version, the flag `CURSOR_COVERS_ALL`, the
/// position within a shard, and the shard's number.
const CURSOR_SHARDS: u64 = 64;
const CURSOR_COVERS_ALL: u64 = 1 << 43;
const CURSOR_VERSIONS_FROM: u32 = 44;

/// How the shards' replies become the client's. If a shard has sent an error, the client gets that.
pub(super) enum Merge {
    /// The replies are equal.
    Agree,
    /// The reply to a command that may block.
    Blocking,
    Sum,
    /// Arrays of the same names, each followed by a count.
    SumPairs,
    Concatenate,
    /// Arrays of 0 and 1, merged by the element-wise minimum.
    Least,
    /// The first reply that is neither an error nor null.
    AnyValue,
    /// A page of one shard. The scan continues with the next one of `own`.
    Scan {
        own: ShardSet,
        marks: u64,
    },
    /// `INFO` of one shard, with the sums of others.
    Info {
        base: ShardSet,
        covered: ShardSet,
    },
    /// This command changes the connection's state, if it succeeds.
    Setup(Vec<Vec<u8>>),
    Subscription(Change),
    /// The client has already received its reply. An error closes the connection, since the session's state
    /// is then wrong.
    Replayed,
    /// The reply is dropped. The client has already received one, and the replica remembers any error.
    Drop,
    /// The router has ended an open transaction at an old shard, to get its commands back.
    Reopen,
    /// No shard is asked. This is the reply.
    Own(Vec<u8>),
    /// No shard is asked. The connection ends.
    Close,
}

/// The position of a `SCAN` within a sharded instance.
pub(super) struct ScanCursor {
    pub(super) shard: usize,
    pub(super) position: u64,
    /// The shards that the scan covers.
    pub(super) own: ShardSet,
    /// The bits that the next cursor keeps.
    pub(super) marks: u64,
}

impl ScanCursor {
    /// Decodes a client's cursor. The cursor 0 begins at the first shard of `own`; later shards have a number
    /// above 0, so their cursors are never 0. A cursor from before a change of the shards restarts the scan
    /// over all shards, because `SCAN` may repeat a key but must not miss one.
    pub(super) fn parse(text: &[u8], own: ShardSet, shards: &Shards) -> Result<Self, &'static str> {
        const INVALID: &str = "ERR invalid cursor";
        let cursor = integer(text).and_then(|number| u64::try_from(number).ok()).ok_or(INVALID)?;
        let version = u64::from(shards.map.cursor_version) << CURSOR_VERSIONS_FROM;
        if cursor == 0 {
            return Ok(Self {
                shard: own.first().unwrap_or_default(),
                position: 0,
                own,
                marks: version,
            });
        }
        if cursor >> CURSOR_VERSIONS_FROM != shards.map.cursor_version.into() {
            let marks = version | CURSOR_COVERS_ALL;
            return Ok(Self { shard: 0, position: 0, own: shards.all(), marks });
        }
        let place = cursor % CURSOR_COVERS_ALL;
        let own = if cursor & CURSOR_COVERS_ALL != 0 { shards.all() } else { own };
        let shard = Some((place % CURSOR_SHARDS) as usize)
            .filter(|it| *it < shards.count())
            .ok_or(INVALID)?;
        Ok(Self { shard, position: place / CURSOR_SHARDS, own, marks: cursor - place })
    }
}

/// Splits `bytes` after their first line, and returns its type and its number.
fn header(bytes: &[u8]) -> Option<(u8, Option<i64>, &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let (kind, text) = bytes[..end].strip_suffix(b"\r")?.split_first()?;
    Some((*kind, integer(text), &bytes[end + 1..]))
}

/// Returns the bytes that follow the first value.
fn skip_value(mut rest: &[u8]) -> Option<&[u8]> {
    let mut values = 1;
    while values > 0 {
        let (kind, number, after) = header(rest)?;
        let count = number.and_then(|number| usize::try_from(number).ok());
        rest = after;
        values -= 1;
        match (kind, count) {
            (b'$' | b'=' | b'!', Some(bytes)) => rest = rest.get(bytes + 2..)?,
            (b'*' | b'~' | b'>', Some(count)) => values += count,
            (b'%', Some(pairs)) => values += 2 * pairs,
            (b'|', Some(pairs)) => values += 2 * pairs + 1,
            _ => {}
        }
    }
    Some(rest)
}

/// Appends the replies in a session's output. Returns false if it does not end with a whole one.
pub(crate) fn split(mut output: Bytes, replies: &mut VecDeque<Bytes>) -> bool {
    while let Some(rest) = skip_value(&output).map(<[u8]>::len) {
        replies.push_back(output.split_to(output.len() - rest));
    }
    output.is_empty()
}

/// The contents of a reply that is a bulk string.
pub(crate) fn bulk_string(reply: &[u8]) -> Option<&[u8]> {
    let (_, length, rest) = header(reply).filter(|(kind, ..)| *kind == b'$')?;
    rest.get(..usize::try_from(length?).ok()?)
}

/// Whether a value was pushed, and answers no request. In RESP2, only a subscriber gets such values.
pub(super) fn is_message(value: &[u8], is_subscribed: bool) -> bool {
    let first_word = || bulk_string(header(value)?.2);
    match value[0] {
        b'>' => !first_word().is_some_and(|word| word.ends_with(b"subscribe")),
        b'*' => is_subscribed && first_word().is_some_and(|word| word.ends_with(b"message")),
        _ => false,
    }
}

fn is_error(value: &[u8]) -> bool {
    matches!(value[0], b'-' | b'!')
}

impl Client {
    /// Writes the client's reply. `parts` are those of the shards in `from`.
    pub(super) fn merge(&mut self, merge: Merge, from: ShardSet, parts: &[Bytes]) {
        let error = parts.iter().find(|part| is_error(part));
        let mut merged = Reply::default();
        let number = |part: &Bytes| header(part).and_then(|(_, number, _)| number).unwrap_or(0);
        match (merge, error) {
            (Merge::Own(bytes), _) => merged.bytes = bytes,
            (Merge::Close, _) | (Merge::Replayed, Some(_)) => self.is_closing = true,
            (Merge::Replayed | Merge::Drop | Merge::Reopen, _) => {}
            (Merge::AnyValue, _) => {
                let has_value =
                    |it: &&Bytes| !is_error(it) && !matches!(&it[..], b"$-1\r\n" | b"_\r\n");
                self.output
                    .extend_from_slice(parts.iter().find(has_value).or(error).unwrap_or(&parts[0]));
            }
            (_, Some(error)) => self.output.extend_from_slice(error),
            (Merge::Agree | Merge::Blocking, None) => self.output.extend_from_slice(&parts[0]),
            (Merge::Sum, None) => merged.integer(parts.iter().map(number).sum()),
            (Merge::SumPairs, None) => _ = write_sums(parts, &mut merged),
            (Merge::Concatenate, None) => {
                merged.array(parts.iter().map(number).sum::<i64>() as usize);
                let items = parts.iter().filter_map(|part| header(part));
                items.for_each(|(.., items)| merged.bytes.extend_from_slice(items));
            }
            (Merge::Least, None) => {
                let least = |at| parts.iter().filter_map(|part| part.get(at).copied()).min();
                merged.bytes.extend((0..parts[0].len()).filter_map(least));
            }
            (Merge::Scan { own, marks }, None) => {
                _ = write_page(&parts[0], from, own, marks, &mut merged)
            }
            (Merge::Info { base, covered }, None) => {
                merged.protocol = self.setup.protocol();
                merged.verbatim(&info::merge(parts, base, covered));
            }
            (Merge::Setup(words), None) => {
                self.finish_setup(from, words);
                self.output.extend_from_slice(&parts[0]);
            }
            (Merge::Subscription(change), None) => self.finish_subscription(change),
        }
        self.output.append(&mut merged.bytes);
    }

    fn finish_setup(&mut self, from: ShardSet, words: Vec<Vec<u8>>) {
        let shard = from.first().unwrap_or_default();
        let version = self.setup.record(shard, words);
        self.sessions.entry(shard).and_modify(|session| session.setup = version);
    }
}

/// Writes each name of the parts, followed by the sum of its counts.
fn write_sums(parts: &[Bytes], reply: &mut Reply) -> Option<()> {
    let (_, length, items) = header(&parts[0])?;
    let header_bytes = parts[0].len() - items.len();
    reply.bytes.extend_from_slice(&parts[0][..header_bytes]);
    let mut rests = Vec::from_iter(parts.iter().map(|part| &part[header_bytes..]));
    for _ in 0..length? / 2 {
        let name_bytes = rests[0].len() - skip_value(rests[0])?.len();
        reply.bytes.extend_from_slice(&rests[0][..name_bytes]);
        let mut sum = 0;
        for rest in &mut rests {
            let (_, count, after) = header(skip_value(rest)?)?;
            sum += count?;
            *rest = after;
        }
        reply.integer(sum);
    }
    Some(())
}

/// Writes a shard's page of `SCAN` with the instance's cursor.
fn write_page(
    page: &[u8],
    from: ShardSet,
    own: ShardSet,
    marks: u64,
    reply: &mut Reply,
) -> Option<()> {
    let shard = from.first()?;
    let cursor = header(page)?.2;
    let keys = skip_value(cursor)?;
    let digits = header(cursor)?.2.split(|byte| *byte == b'\r').next()?;
    let next = match integer(digits)?.cast_unsigned() {
        0 => own.iter().find(|next| *next > shard).map_or(0, |next| marks + next as u64),
        position => marks + position * CURSOR_SHARDS + shard as u64,
    };
    reply.array(2);
    reply.bulk(next.to_string().as_bytes());
    reply.bytes.extend_from_slice(keys);
    Some(())
}
