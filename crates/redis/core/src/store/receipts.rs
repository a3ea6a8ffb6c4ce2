//! The replies to the logged requests of gateways' clients, until the gateway has them (CR-11).
//!
//! A connection has one owner, the replica of its newest attempt. Taking it over fences the earlier owners,
//! whose requests are skipped from then on. No further request can run for an earlier owner, so at that
//! moment the table holds the replies to all unanswered requests that ran elsewhere.
//!
//! A request without a record is skipped too, so a record can be dropped at any time. A gateway whose record
//! is missing closes the connection.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter, wire_format};

use super::{Ending, Gap};
use crate::frames::Ticket;

/// How long a record is kept after it has lost its owner.
const RETENTION_MS: i64 = 60_000;
const TABLE_BYTES_MAX: usize = 16 << 20;
const REPLY_BYTES_MAX: usize = 1 << 20;
/// The memory for a reply, apart from its bytes.
const OVERHEAD_BYTES: usize = 64;

/// A replica's claim to own a connection.
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) ticket: Ticket,
    pub(crate) attempt: u64,
    /// The gateway has the replies up to this offset.
    pub(crate) answered: u64,
}

/// The content of [`Operation::Relay`](crate::entry::Operation::Relay).
#[derive(Clone, Copy)]
pub(crate) enum RelayStep {
    /// The next operation is the request that ends at this offset. This step has no result.
    Request(u64),
    Register,
    /// Takes the connection over. The result has the unanswered requests' replies.
    Resume,
    /// Drops the replies that the gateway has received.
    Release,
    /// The link has closed, and the gateway may resume the connection.
    Leave,
    Forget,
}

wire_format!(struct Claim { ticket, attempt, answered });
wire_format!(enum RelayStep {
    1 => Request(end), 2 => Register, 3 => Resume, 4 => Release, 5 => Leave, 6 => Forget,
});

#[derive(Default)]
pub(crate) struct Receipts {
    records: BTreeMap<Ticket, Record>,
    /// The records without an owner, by the time at which they lost it.
    left: BTreeSet<(i64, Ticket)>,
    bytes: usize,
}

struct Record {
    owner: NodeId,
    attempt: u64,
    left_at_ms: Option<i64>,
    /// The end of the last request whose reply was not kept.
    lost_until: u64,
    replies: VecDeque<Receipt>,
}

struct Receipt {
    end: u64,
    reply: Vec<u8>,
    /// For `EXEC`: the selected database, and the positions and offsets of the gaps.
    transaction: Option<(u8, Vec<(u32, u32)>)>,
}

wire_format!(struct Receipt { end, reply, transaction });

impl Receipt {
    fn bytes(&self) -> usize {
        let gaps = self.transaction.as_ref().map_or(0, |(_, gaps)| gaps.len());
        OVERHEAD_BYTES + self.reply.len() + 8 * gaps
    }

    fn ending(&self) -> Ending {
        let Some((db, gaps)) = &self.transaction else { return Ending::Done };
        let gap = |&(position, offset)| Gap { position: position as _, offset: offset as _ };
        Ending::Transaction { db: (*db).into(), gaps: gaps.iter().map(gap).collect() }
    }
}

impl Receipts {
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns whether the claim is the owner's. If so, drops the replies that the gateway has.
    pub(super) fn admit(&mut self, claim: Claim) -> bool {
        let record = self.records.get_mut(&claim.ticket);
        let Some(record) = record.filter(|it| it.attempt == claim.attempt) else { return false };
        while let Some(receipt) = record.replies.pop_front_if(|it| it.end <= claim.answered) {
            self.bytes -= receipt.bytes();
        }
        if record.replies.is_empty() {
            record.replies.shrink_to(4);
        }
        true
    }

    /// Keeps the reply to the request that ends at `end`. It replaces that of an earlier attempt of a
    /// blocking command.
    pub(super) fn remember(&mut self, ticket: Ticket, end: u64, reply: &[u8], ending: &Ending) {
        let Some(record) = self.records.get_mut(&ticket) else { return };
        self.bytes -= record.replies.pop_back_if(|it| it.end == end).map_or(0, |it| it.bytes());
        let transaction = match ending {
            Ending::Done => None,
            Ending::Transaction { db, gaps } => Some((
                *db as u8,
                gaps.iter().map(|it| (it.position as _, it.offset as _)).collect(),
            )),
            _ => return,
        };
        // An operation that an operator has skipped has no reply.
        if !(1..=REPLY_BYTES_MAX).contains(&reply.len()) || self.bytes > TABLE_BYTES_MAX {
            record.lost_until = end;
            return;
        }
        let receipt = Receipt { end, reply: reply.to_vec(), transaction };
        self.bytes += receipt.bytes();
        record.replies.push_back(receipt);
    }

    /// Runs a step that `node` has proposed, and appends its reply to `out`.
    pub(super) fn run(
        &mut self,
        claim: Claim,
        step: RelayStep,
        node: NodeId,
        now_ms: i64,
        out: &mut Vec<u8>,
    ) -> Ending {
        self.expire(now_ms);
        match step {
            RelayStep::Register => self.register(claim, node),
            RelayStep::Resume => return self.resume(claim, node, out).unwrap_or(Ending::Fenced),
            _ if !self.admit(claim) => {}
            RelayStep::Leave => self.leave(claim.ticket, now_ms),
            RelayStep::Forget => self.forget(claim.ticket),
            RelayStep::Request(_) | RelayStep::Release => {}
        }
        Ending::Done
    }

    fn register(&mut self, Claim { ticket, attempt, .. }: Claim, owner: NodeId) {
        let (left_at_ms, lost_until, replies) = Default::default();
        let record = Record { owner, attempt, left_at_ms, lost_until, replies };
        self.records.entry(ticket).or_insert(record);
    }

    fn resume(&mut self, claim: Claim, owner: NodeId, out: &mut Vec<u8>) -> Option<Ending> {
        let record = self.records.get_mut(&claim.ticket).filter(|it| it.attempt < claim.attempt)?;
        record.owner = owner;
        record.attempt = claim.attempt;
        if let Some(at_ms) = record.left_at_ms.take() {
            self.left.remove(&(at_ms, claim.ticket));
        }
        self.admit(claim);
        let record =
            self.records.get(&claim.ticket).filter(|it| it.lost_until <= claim.answered)?;
        record.replies.iter().for_each(|receipt| out.extend_from_slice(&receipt.reply));
        let last = record.replies.back();
        let (until, last) = last.map_or((claim.answered, Ending::Done), |it| (it.end, it.ending()));
        Some(Ending::Resumed { until, last: Box::new(last) })
    }

    fn leave(&mut self, ticket: Ticket, now_ms: i64) {
        if let Some(record) = self.records.get_mut(&ticket) {
            self.left.insert((*record.left_at_ms.get_or_insert(now_ms), ticket));
        }
    }

    /// Begins the retention of the records of a node whose session has ended.
    pub(super) fn leave_all(&mut self, node: NodeId, now_ms: i64) {
        self.expire(now_ms);
        for (ticket, record) in self.records.iter_mut().filter(|(_, it)| it.owner == node) {
            self.left.insert((*record.left_at_ms.get_or_insert(now_ms), *ticket));
        }
    }

    /// Drops old records. Each step calls this, so they cannot pile up.
    fn expire(&mut self, now_ms: i64) {
        while let Some(&(_, ticket)) = self.left.first().filter(|it| it.0 + RETENTION_MS < now_ms) {
            self.forget(ticket);
        }
    }

    fn forget(&mut self, ticket: Ticket) {
        let Some(record) = self.records.remove(&ticket) else { return };
        self.bytes -= record.replies.iter().map(Receipt::bytes).sum::<usize>();
        record.left_at_ms.inspect(|at_ms| _ = self.left.remove(&(*at_ms, ticket)));
    }
}

impl WireFormat for Receipts {
    fn encode(&self, out: &mut WireWriter) {
        out.u32(self.records.len() as u32);
        for (ticket, record) in &self.records {
            out.put(&(*ticket, record.owner));
            out.put(&((record.attempt, record.lost_until), record.left_at_ms));
            out.u32(record.replies.len() as u32);
            record.replies.iter().for_each(|receipt| out.put(receipt));
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut table = Self::default();
        for _ in 0..input.u32()? {
            let (ticket, owner) = input.get()?;
            let ((attempt, lost_until), left_at_ms) = input.get()?;
            let replies: VecDeque<Receipt> = input.get::<Vec<_>>()?.into();
            let record = Record { owner, attempt, left_at_ms, lost_until, replies };
            table.bytes += record.replies.iter().map(Receipt::bytes).sum::<usize>();
            table.left.extend(record.left_at_ms.map(|at_ms| (at_ms, ticket)));
            table.records.insert(ticket, record);
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::hex;

    use super::*;

    const TICKET: Ticket = Ticket { session: 1, connection: 1 };

    fn claim(attempt: u64, answered: u64) -> Claim {
        Claim { ticket: TICKET, attempt, answered }
    }

    /// A table with a short reply, one that is too large, and another short one.
    fn table() -> Receipts {
        let mut table = Receipts::default();
        table.register(claim(1, 0), NodeId(1));
        for (end, reply) in [(10, &b"a"[..]), (20, &vec![0; REPLY_BYTES_MAX + 1]), (30, b"c")] {
            table.remember(TICKET, end, reply, &Ending::Done);
        }
        table
    }

    fn resume(table: &mut Receipts, claim: Claim, now_ms: i64) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let ending = table.run(claim, RelayStep::Resume, NodeId(2), now_ms, &mut out);
        matches!(ending, Ending::Resumed { .. }).then_some(out)
    }

    #[test]
    fn a_connection_resumes_only_with_all_replies_and_a_newer_attempt() {
        for (claim, replies) in
            [(claim(2, 10), None), (claim(2, 20), Some("c")), (claim(1, 20), None)]
        {
            let mut table = Receipts::from_bytes(&table().to_bytes()).unwrap();
            assert_eq!(resume(&mut table, claim, 0), replies.map(Vec::from));
        }
    }

    #[test]
    fn steps_and_records_keep_their_encoding() {
        let words = |all: &[u64]| all.iter().map(|it| format!("{it:016x}")).collect::<String>();
        let step = (claim(2, 3), RelayStep::Request(4));
        assert_eq!(hex(&step.to_bytes()), format!("{}01{}", words(&[1, 1, 2, 3]), words(&[4])));
        let record = words(&[1, 1, 1, 1, 20]);
        let replies = format!("{}000000016100{}000000016300", words(&[10]), words(&[30]));
        assert_eq!(hex(&table().to_bytes()), format!("00000001{record}0000000002{replies}"));
    }

    #[test]
    fn a_record_without_an_owner_expires_and_its_requests_are_skipped() {
        let mut table = table();
        table.leave_all(NodeId(1), 0);
        assert_eq!(resume(&mut table, claim(2, 30), RETENTION_MS + 1), None);
        assert_eq!((table.admit(claim(1, 0)), table.bytes, table.left.len()), (false, 0, 0));
    }
}
