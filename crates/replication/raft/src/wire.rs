//! The wire encoding of messages between members, version 1. The transport adds a frame with the length, group and
//! checksum, and negotiates the version when members connect.

use quorate_contracts::{
    Entry, Incarnation, Malformed, PROPOSAL_HEADER_BYTES, WireFormat, WireReader, WireWriter,
    wire_format,
};

use crate::{Attempt, Body, Message, ReplicaMessage};

mod replica_tag {
    pub(super) const RAFT: u8 = 1;
    pub(super) const FORWARD: u8 = 2;
    pub(super) const NOT_TAKEN: u8 = 3;
    pub(super) const SERVICE: u8 = 4;
    pub(super) const DIGEST: u8 = 5;
    pub(super) const REBUILD: u8 = 6;
    pub(super) const CONDITION: u8 = 7;
}

impl<M: WireFormat> WireFormat for ReplicaMessage<M> {
    fn encode(&self, out: &mut WireWriter) {
        match self {
            Self::Raft(message) => {
                out.u8(replica_tag::RAFT);
                out.put(message);
            }
            Self::Forward(proposals) => {
                out.u8(replica_tag::FORWARD);
                out.put(proposals);
            }
            Self::NotTaken { ids, reason } => {
                out.u8(replica_tag::NOT_TAKEN);
                out.put(reason);
                out.put(ids);
            }
            Self::Service(message) => {
                out.u8(replica_tag::SERVICE);
                out.put(message);
            }
            Self::Digest(message) => {
                out.u8(replica_tag::DIGEST);
                out.put(message);
            }
            Self::Rebuild { since, at_least } => {
                out.u8(replica_tag::REBUILD);
                out.put(since);
                out.put(at_least);
            }
            Self::Condition(condition) => {
                out.u8(replica_tag::CONDITION);
                out.put(condition);
            }
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let message = match input.u8()? {
            replica_tag::RAFT => Self::Raft(input.get()?),
            replica_tag::FORWARD => Self::Forward(input.get()?),
            replica_tag::NOT_TAKEN => Self::NotTaken { reason: input.get()?, ids: input.get()? },
            replica_tag::SERVICE => Self::Service(input.get()?),
            replica_tag::DIGEST => Self::Digest(input.get()?),
            replica_tag::REBUILD => Self::Rebuild { since: input.get()?, at_least: input.get()? },
            replica_tag::CONDITION => Self::Condition(input.get()?),
            _ => return Err(Malformed("unknown replica message type")),
        };
        match &message {
            Self::Forward(all) if all.iter().any(|it| it.len() < PROPOSAL_HEADER_BYTES) => {
                Err(Malformed("a proposal without a header"))
            }
            _ => Ok(message),
        }
    }
}

/// Introduces the sender's incarnation, which is encoded before the body. Founding members omit
/// both this tag and the incarnation.
const INCARNATION: u8 = 18;

impl WireFormat for Message {
    fn encode(&self, out: &mut WireWriter) {
        out.put(&self.term);
        if self.incarnation != Incarnation::FOUNDER {
            out.u8(INCARNATION);
            out.put(&self.incarnation);
        }
        out.put(&self.body);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let term = input.get()?;
        let incarnation =
            if input.skip_if(INCARNATION) { input.get()? } else { Incarnation::FOUNDER };
        match input.get()? {
            Body::AppendEntries { prev, entries, .. } if !Entry::are_contiguous(prev, &entries) => {
                Err(Malformed("entries of an append are not contiguous"))
            }
            body => Ok(Self { term, incarnation, body }),
        }
    }
}

wire_format!(struct Attempt { 0 });
wire_format!(enum Body {
    1 => RequestVote { pre_vote, transfer, last },
    2 => Vote { pre_vote, granted },
    3 => AppendEntries { prev, commit, round, entries },
    4 => Accepted { matched, round },
    5 => Rejected { prev, hint, round },
    6 => InstallSnapshot { meta, offset, bytes, done, round },
    7 => SnapshotProgress { last, next_offset },
    8 => TimeoutNow,
    9 => Stale,
    10 => ReadRequest { attempt },
    11 => ReadAnswer { attempt, index },
    12 => Hibernate { last, round },
    13 => Hibernating { round },
    14 => Damaged { hint, round },
    15 => Awake,
    16 => Reverted { last, round },
    17 => Full { matched, round, takes },
});

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_contracts::{EntryId, EntryKind, LogIndex, SnapshotMeta, Term, hex};

    fn id(index: u64, term: u64) -> EntryId {
        EntryId::new(LogIndex(index), Term(term))
    }

    fn one_of_each() -> Vec<Body> {
        let meta = SnapshotMeta { last: id(9, 3), membership: Bytes::from_static(b"members") };
        let entry = Entry::new(id(5, 3), EntryKind::Command, Bytes::from_static(b"set x=1"));
        vec![
            Body::RequestVote { pre_vote: true, transfer: false, last: id(4, 2) },
            Body::Vote { pre_vote: false, granted: true },
            Body::AppendEntries {
                prev: id(4, 2),
                entries: vec![entry],
                commit: LogIndex(3),
                round: 8,
            },
            Body::Accepted { matched: LogIndex(5), round: 8 },
            Body::Full { matched: LogIndex(5), round: 8, takes: true },
            Body::Rejected { prev: LogIndex(4), hint: id(2, 1), round: 8 },
            Body::Damaged { hint: id(2, 1), round: 8 },
            Body::Reverted { last: id(4, 2), round: 8 },
            Body::InstallSnapshot {
                meta,
                offset: 7,
                bytes: Bytes::from_static(b"piece"),
                done: true,
                round: 8,
            },
            Body::SnapshotProgress { last: id(9, 3), next_offset: 12 },
            Body::TimeoutNow,
            Body::Stale,
            Body::ReadRequest { attempt: Attempt(77) },
            Body::ReadAnswer { attempt: Attempt(77), index: LogIndex(5) },
            Body::Hibernate { last: id(4, 2), round: 9 },
            Body::Hibernating { round: 9 },
            Body::Awake,
        ]
    }

    #[test]
    fn every_message_round_trips() {
        for body in one_of_each() {
            for incarnation in [Incarnation::FOUNDER, Incarnation(7)] {
                let message = Message { term: Term(3), incarnation, body: body.clone() };
                assert_eq!(Message::from_bytes(&message.to_bytes()).as_ref(), Ok(&message));
            }
        }
    }

    #[test]
    fn messages_keep_their_encoding() {
        let expected = [
            "01010000000000000000040000000000000002",
            "020001",
            "030000000000000004000000000000000200000000000000030000000000000008000000010000000000\
             000005000000000000000301b62abeed0000000773657420783d31",
            "0400000000000000050000000000000008",
            "110000000000000005000000000000000801",
            "050000000000000004000000000000000200000000000000010000000000000008",
            "0e000000000000000200000000000000010000000000000008",
            "10000000000000000400000000000000020000000000000008",
            "0600000000000000090000000000000003000000076d656d626572730000000000000007000000057069\
             656365010000000000000008",
            "0700000000000000090000000000000003000000000000000c",
            "08",
            "09",
            "0a000000000000004d",
            "0b000000000000004d0000000000000005",
            "0c000000000000000400000000000000020000000000000009",
            "0d0000000000000009",
            "0f",
        ];
        assert_eq!(Vec::from_iter(one_of_each().iter().map(|it| hex(&it.encoded()))), expected);
        let joined = Message { term: Term(3), incarnation: Incarnation(7), body: Body::Stale };
        assert_eq!(hex(&joined.encoded()), "000000000000000312000000000000000709");
    }

    /// RPC-7: a truncated message is always rejected.
    #[test]
    fn a_truncated_message_is_malformed() {
        for body in one_of_each() {
            let bytes = Message { term: Term(3), incarnation: Incarnation(7), body }.to_bytes();
            for end in 0..bytes.len() {
                assert!(Message::from_bytes(&bytes.slice(..end)).is_err(), "cut at {end}");
            }
        }
    }
}
