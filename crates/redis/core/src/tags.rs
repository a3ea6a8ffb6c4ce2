//! Exactly-once retries for clients (CR-9). A table stores the last sequence number and reply of
//! each client that sends `QUORATE ONCE client sequence command...`. The table is replicated, so a
//! retry may go to any node.
//!
//! When the table is full, new commands are refused. Clients are never evicted early, because a
//! retried command could then run twice.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{Malformed, WireReader, WireWriter};

/// How long a client is remembered after its last command.
const RETENTION_MS: i64 = 3_600_000;
const TABLE_BYTES_MAX: usize = 16 << 20;
const REPLY_BYTES_MAX: usize = 64 << 10;
/// The memory overhead per client, in addition to its name and reply.
const OVERHEAD_BYTES: usize = 100;

const SUPERSEDED: &[u8] = b"-ERR this client has already sent a higher sequence number\r\n";
const FULL: &[u8] = b"-TRYAGAIN too many clients have used QUORATE ONCE in the last hour\r\n";
const NOT_KEPT: &[u8] = b"-ERR the command has run, but its reply was too large to keep\r\n";

#[derive(Default)]
pub(crate) struct Tags {
    clients: BTreeMap<Vec<u8>, LastReply>,
    by_age: BTreeSet<(i64, Vec<u8>)>,
    bytes: usize,
}

struct LastReply {
    sequence: i64,
    at_ms: i64,
    reply: Vec<u8>,
}

impl Tags {
    /// Returns the stored reply or an error if the command must not run. Returns `None` if the
    /// command should run.
    pub(crate) fn answer(&self, client: &[u8], sequence: i64) -> Option<&[u8]> {
        match self.clients.get(client) {
            Some(last) if last.sequence == sequence => Some(&last.reply),
            Some(last) if last.sequence > sequence => Some(SUPERSEDED),
            // A higher limit applies to existing clients, so that new clients cannot lock them out.
            Some(_) => (self.bytes > 2 * TABLE_BYTES_MAX).then_some(FULL),
            None => (self.bytes > TABLE_BYTES_MAX).then_some(FULL),
        }
    }

    pub(crate) fn remember(&mut self, client: &[u8], sequence: i64, at_ms: i64, reply: &[u8]) {
        self.forget(client);
        let reply = if reply.len() > REPLY_BYTES_MAX { NOT_KEPT } else { reply }.to_vec();
        self.bytes += OVERHEAD_BYTES + client.len() + reply.len();
        self.by_age.insert((at_ms, client.to_vec()));
        self.clients.insert(client.to_vec(), LastReply { sequence, at_ms, reply });
    }

    /// Adds the table of another shard. Each client keeps its highest sequence number.
    pub(crate) fn merge(&mut self, other: Self) {
        for (client, LastReply { sequence, at_ms, reply }) in other.clients {
            if self.clients.get(&client).is_none_or(|own| own.sequence < sequence) {
                self.remember(&client, sequence, at_ms, &reply);
            }
        }
    }

    pub(crate) fn expire(&mut self, now_ms: i64) {
        while let Some((_, client)) = self.by_age.first().filter(|it| it.0 + RETENTION_MS < now_ms)
        {
            self.forget(&client.clone());
        }
    }

    fn forget(&mut self, client: &[u8]) {
        if let Some((client, last)) = self.clients.remove_entry(client) {
            self.bytes -= OVERHEAD_BYTES + client.len() + last.reply.len();
            self.by_age.remove(&(last.at_ms, client));
        }
    }

    pub(crate) fn encode(&self, out: &mut WireWriter) {
        out.u32(self.clients.len() as u32);
        for (client, last) in &self.clients {
            out.bytes(client);
            out.u64(last.sequence.cast_unsigned());
            out.u64(last.at_ms.cast_unsigned());
            out.bytes(&last.reply);
        }
    }

    pub(crate) fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut tags = Self::default();
        for _ in 0..input.u32()? {
            let client = input.bytes()?;
            let sequence = input.u64()?.cast_signed();
            tags.remember(client, sequence, input.u64()?.cast_signed(), input.bytes()?);
        }
        Ok(tags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CR-9.
    #[test]
    fn a_full_table_refuses_new_clients_until_old_ones_expire() {
        let mut tags = Tags::default();
        tags.remember(b"first", 2, 0, b":1\r\n");
        (0..=u8::MAX).for_each(|client| tags.remember(&[client], 1, 0, &[0; REPLY_BYTES_MAX]));
        let answers = [1, 2, 3].map(|sequence| tags.answer(b"first", sequence));
        assert_eq!(answers, [Some(SUPERSEDED), Some(b":1\r\n"), None]);
        tags.expire(RETENTION_MS);
        assert_eq!(tags.answer(b"new", 1), Some(FULL));
        tags.expire(RETENTION_MS + 1);
        assert_eq!((tags.answer(b"new", 1), tags.bytes), (None, 0));
    }
}
