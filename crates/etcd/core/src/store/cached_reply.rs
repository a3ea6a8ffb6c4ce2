//! The reply that a duplicate table keeps, so that it can answer a repeated command.

use bytes::Bytes;
use quorate_contracts::{Malformed, WireReader, WireWriter};

use super::{mix, reply_summary};
use crate::command::{Body, Outcome};
use crate::{Refusal, Revision, Sequence};

/// The overhead per reply in a snapshot, including its sequence number.
pub(super) const REPLY_BYTES: usize = 21;

/// A cached reply and its revision.
#[derive(Debug)]
pub(super) struct CachedReply {
    revision: Revision,
    /// Whether the reply was too large and only a summary is kept.
    pub(super) is_short: bool,
    /// The encoded reply. It is empty if the reply was too large and was loaded from an older
    /// snapshot, which has no summaries.
    reply: Bytes,
}

/// The result of checking a call against a duplicate table.
pub(super) enum Admission {
    /// The call is new. Execute it and record its outcome.
    New,
    /// The call was already executed, with this outcome.
    Done(Outcome),
    /// The call is rejected. The table cannot tell whether an earlier attempt was executed.
    Refused(Refusal),
}

/// Running totals for cached replies.
#[derive(Debug, Default)]
pub(super) struct Sums {
    /// The total size of the replies that are cached in full.
    pub(super) whole_bytes: usize,
    /// The size of all replies in a snapshot.
    pub(super) written_bytes: usize,
    pub(super) count: usize,
    pub(super) digest: u64,
}

impl CachedReply {
    /// Keeps the whole reply if it takes at most `bytes_max`, and otherwise its summary.
    pub(super) fn new(outcome: &Outcome, bytes_max: usize) -> Self {
        let revision = outcome.revision;
        match &outcome.result {
            Ok(whole) if whole.encoded_bytes() > bytes_max => {
                let result = Ok(reply_summary::short(whole));
                Self {
                    revision,
                    is_short: true,
                    reply: Outcome { revision, result }.encode_result(),
                }
            }
            // Rejections are small, so they are always cached in full.
            _ => Self { revision, is_short: false, reply: outcome.encode_result() },
        }
    }

    pub(super) fn encode(&self, out: &mut WireWriter) {
        out.u64(self.revision.0 as u64);
        out.bool(!self.is_short);
        out.bytes(&self.reply);
    }

    pub(super) fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let revision = Revision(input.u64()? as i64);
        let is_short = !input.bool()?;
        Ok(Self { revision, is_short, reply: Bytes::copy_from_slice(input.bytes()?) })
    }

    /// Returns the size of the reply if it is cached in full. Summaries do not count against the
    /// cache limit.
    fn whole_bytes(&self) -> usize {
        if self.is_short { 0 } else { self.reply.len() }
    }

    pub(super) fn outcome(&self, body: &Body) -> Outcome {
        let kept = Outcome::decode_result(&self.reply);
        if self.is_short {
            return reply_summary::outcome(self.revision, kept.and_then(Result::ok), body);
        }
        Outcome { revision: self.revision, result: kept.unwrap_or(Err(Refusal::DoneBefore)) }
    }

    /// Hashes a cached reply. The content of a summary is left out, because an old snapshot
    /// holds only its revision, and all members must compute the same digest.
    fn digest(&self, sequence: Sequence) -> u64 {
        let reply = if self.is_short { u64::MAX } else { crc32c::crc32c(&self.reply).into() };
        mix(sequence.0 ^ mix(self.revision.0 as u64 ^ mix(reply)))
    }
}

impl Sums {
    pub(super) fn add(&mut self, sequence: Sequence, kept: &CachedReply) {
        self.whole_bytes += kept.whole_bytes();
        self.count += 1;
        self.written_bytes += REPLY_BYTES + kept.reply.len();
        self.digest = self.digest.wrapping_add(kept.digest(sequence));
    }

    pub(super) fn remove(&mut self, sequence: Sequence, kept: &CachedReply) {
        self.whole_bytes -= kept.whole_bytes();
        self.count -= 1;
        self.written_bytes -= REPLY_BYTES + kept.reply.len();
        self.digest = self.digest.wrapping_sub(kept.digest(sequence));
    }
}
