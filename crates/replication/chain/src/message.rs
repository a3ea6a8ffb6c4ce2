//! Messages between the replicas of a chain.

use bytes::Bytes;
use quorate_contracts::{
    Entry, EntryId, LogIndex, Malformed, NodeId, Refusal, RequestId, WireFormat, WireReader,
    WireWriter, wire_format,
};
use quorate_raft::digests::DigestMessage;
use quorate_views::Epoch;

use crate::Outline;

/// A message tagged with its sender's epoch. The receiver acts only on messages of its own epoch. If
/// the sender's epoch is newer, the receiver fetches the current view.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message<M> {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The content.
    pub body: Body<M>,
}

/// The content of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body<M> {
    /// Sends new entries to the successor, along with the progress of the upstream replicas.
    Append {
        /// The entry that precedes `entries`.
        prev: EntryId,
        /// Consecutive log entries. The list is empty if the message only updates `synced` or
        /// `commit`.
        entries: Vec<Entry>,
        /// Every replica from the head to the sender has synced its log up to this index.
        synced: LogIndex,
        /// The highest index that the sender knows to be committed.
        commit: LogIndex,
    },
    /// Asks the successor to send an overdue acknowledgement.
    Probe,
    /// Reports the sender's progress to its predecessor.
    Ack {
        /// The sender's last entry.
        last: LogIndex,
        /// The last index that the sender has synced.
        synced: LogIndex,
        /// The highest index that the sender knows to be committed.
        commit: LogIndex,
        /// Whether the predecessor should resend the entries after `last`.
        resend: bool,
    },
    /// Asks the tail for its commit index.
    AskVersion {
        /// The query's number, which the tail echoes in its reply.
        number: u64,
    },
    /// The tail's reply to a version query.
    Version {
        /// The query's number.
        number: u64,
        /// The tail's commit index.
        commit: LogIndex,
    },
    /// Forwards proposals to the head, in order.
    Forward(Vec<Bytes>),
    /// Reports that the head rejected these proposals, so they had no effect.
    NotTaken {
        /// The proposals.
        ids: Vec<RequestId>,
        /// The reason for the rejection.
        reason: Refusal,
    },
    /// Asks whether the receiver is serving. A replica sends this when it has restarted or its disk
    /// is slow.
    RollCall,
    /// The reply to a roll call, or to a probe during a state transfer.
    Present {
        /// Whether the sender is serving.
        serving: bool,
        /// The sender's last log index if it is a candidate to restart the chain, and zero
        /// otherwise.
        last: LogIndex,
    },
    /// The reply to a roll call from a restarted replica whose log has no torn tail. It is sent only
    /// from level 15 on.
    Intact {
        /// The sender's last log index.
        last: LogIndex,
    },
    /// A newcomer's request for a piece of the tail's snapshot.
    WantCopy {
        /// The snapshot must cover at least this index.
        at_least: LogIndex,
        /// The snapshot that the newcomer has partly received.
        copy: Option<EntryId>,
        /// The number of bytes received so far.
        offset: u64,
    },
    /// A piece of the snapshot, sent to the newcomer.
    Piece {
        /// The last entry that the snapshot covers.
        copy: EntryId,
        /// The offset of the piece within the snapshot.
        offset: u64,
        /// The piece.
        bytes: Bytes,
        /// Whether this is the last piece of the snapshot.
        last: bool,
    },
    /// Tells a newcomer to start over, because the tail no longer has the entries that it needs.
    CopyAgain {
        /// The last entry that the newcomer has.
        last: LogIndex,
    },
    /// Tells a newcomer that it has applied entries beyond the end of the tail's log.
    Behind,
    /// A newcomer's request to keep its log. The tail answers with `Resume`, or as it answers the
    /// first `WantCopy`. It is sent only in an upgraded cluster.
    WantEntries {
        /// The newcomer's log, from the last entry that it has applied.
        log: Outline,
        /// The last entry in the newcomer's state.
        executed: LogIndex,
        /// The last entry that an offline command may have written.
        offline: LogIndex,
    },
    /// Tells a newcomer how much of its log it can keep.
    Resume {
        /// The last entry that both logs have.
        last: EntryId,
        /// The tail's commit index.
        commit: LogIndex,
    },
    /// Reports that a long message to this replica is still arriving, so that the members extend their
    /// timeouts.
    Receiving {
        /// The sender of the long message.
        sender: NodeId,
        /// The transfer rate since the last report.
        bytes_per_second: u64,
    },
    /// Measures the speed of a link with a round trip.
    Echo {
        /// Whether this is the reply.
        is_reply: bool,
        /// Zero bytes that give the message its size.
        padding: Bytes,
    },
    /// A message between instances of the service. It is delivered regardless of its epoch.
    Service(M),
    /// A message about digests. It is delivered regardless of its epoch.
    Digest(DigestMessage),
}

impl<M: WireFormat> WireFormat for Message<M> {
    fn encode(&self, out: &mut WireWriter) {
        out.u64(self.epoch.0);
        self.body.encode(out);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        match (input.get()?, input.get()?) {
            (_, Body::Append { prev, entries, .. }) if !Entry::are_contiguous(prev, &entries) => {
                Err(Malformed("entries of a chain have gaps"))
            }
            (epoch, body) => Ok(Self { epoch, body }),
        }
    }
}

wire_format!(enum Body<M> {
    1 => Append { prev, synced, commit, entries },
    2 => Probe,
    3 => Ack { last, synced, commit, resend },
    4 => AskVersion { number },
    5 => Version { number, commit },
    6 => Forward(proposals),
    7 => NotTaken { reason, ids },
    8 => RollCall,
    9 => Present { serving, last },
    10 => WantCopy { at_least, offset, copy },
    11 => Piece { copy, offset, last, bytes },
    12 => CopyAgain { last },
    13 => Service(message),
    14 => Behind,
    20 => WantEntries { log, executed, offline },
    21 => Resume { last, commit },
    22 => Receiving { sender, bytes_per_second },
    23 => Echo { is_reply, padding },
    24 => Intact { last },
    30 => Digest(message),
});

#[cfg(test)]
mod tests {
    use quorate_contracts::{EntryKind, Term};

    use super::*;

    #[derive(Clone, PartialEq, Eq, Debug)]
    struct Word(u64);

    wire_format!(struct Word { 0 });

    fn id(index: u64) -> EntryId {
        EntryId::new(LogIndex(index), Term(2))
    }

    fn append(prev: u64, indexes: &[u64]) -> Body<Word> {
        let entry = |index: &u64| Entry::new(id(*index), EntryKind::Command, vec![7; 20].into());
        let entries = indexes.iter().map(entry).collect();
        Body::Append { prev: id(prev), entries, synced: LogIndex(3), commit: LogIndex(2) }
    }

    #[test]
    fn messages_keep_their_encoding() {
        let last = LogIndex(9);
        let bytes = Bytes::from_static(b"piece");
        let encoded = [
            append(4, &[5, 6]),
            append(4, &[]),
            Body::Probe,
            Body::Ack { last, synced: LogIndex(8), commit: LogIndex(7), resend: true },
            Body::AskVersion { number: 5 },
            Body::Version { number: 5, commit: last },
            Body::Forward(vec![bytes.clone(), Bytes::new()]),
            Body::NotTaken { ids: vec![RequestId(1)], reason: Refusal::NoRoom },
            Body::RollCall,
            Body::Present { serving: true, last: LogIndex(7) },
            Body::WantCopy { at_least: last, copy: Some(id(3)), offset: 6 },
            Body::WantCopy { at_least: last, copy: None, offset: 0 },
            Body::Piece { copy: id(3), offset: 6, bytes, last: true },
            Body::CopyAgain { last },
            Body::Service(Word(1)),
            Body::Behind,
            Body::WantEntries {
                log: Outline { base: id(3), starts: vec![id(4)], last: id(5) },
                executed: LogIndex(4),
                offline: LogIndex(1),
            },
            Body::Resume { last: id(5), commit: last },
            Body::Receiving { sender: NodeId(3), bytes_per_second: 6 },
            Body::Echo { is_reply: true, padding: vec![0; 2].into() },
            Body::Intact { last },
        ]
        .map(|body| {
            let message = Message { epoch: Epoch(4), body };
            let bytes = message.to_bytes();
            assert_eq!(Message::from_bytes(&bytes), Ok(message));
            quorate_contracts::hex(&bytes)
        });
        let expected = [
            "000000000000000401000000000000000400000000000000020000000000000003000000000000000200\
             0000020000000000000005000000000000000201b852bbce000000140707070707070707070707070707\
             0707070707070000000000000006000000000000000201b852bbce000000140707070707070707070707\
             070707070707070707",
            "000000000000000401000000000000000400000000000000020000000000000003000000000000000200\
             000000",
            "000000000000000402",
            "00000000000000040300000000000000090000000000000008000000000000000701",
            "0000000000000004040000000000000005",
            "00000000000000040500000000000000050000000000000009",
            "0000000000000004060000000200000005706965636500000000",
            "00000000000000040705000000010000000000000001",
            "000000000000000408",
            "000000000000000409010000000000000007",
            "00000000000000040a000000000000000900000000000000060100000000000000030000000000000002",
            "00000000000000040a0000000000000009000000000000000000",
            "00000000000000040b000000000000000300000000000000020000000000000006010000000570696563\
             65",
            "00000000000000040c0000000000000009",
            "00000000000000040d0000000000000001",
            "00000000000000040e",
            "000000000000000414000000000000000300000000000000020000000100000000000000040000000000\
             0000020000000000000005000000000000000200000000000000040000000000000001",
            "000000000000000415000000000000000500000000000000020000000000000009",
            "00000000000000041600000000000000030000000000000006",
            "00000000000000041701000000020000",
            "0000000000000004180000000000000009",
        ];
        assert_eq!(encoded, expected);
    }

    #[test]
    fn entries_with_gaps_are_refused() {
        let message = Message { epoch: Epoch(4), body: append(4, &[5, 7]) };
        assert!(Message::<Word>::from_bytes(&message.to_bytes()).is_err());
    }
}
