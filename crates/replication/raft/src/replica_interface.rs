//! The messages, requests, replies and status of a [`Replica`](crate::Replica).

use std::time::Duration;

use crate::digests::DigestMessage;
use bytes::Bytes;
use quorate_contracts::{EntryId, LogIndex, NodeId, Refusal, RequestId, Term};

use crate::{
    Body, ChangeOutcome, Condition, Members, Membership, Message, Missing, RoleName, Skips,
    TransferOutcome,
};

/// A message between replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplicaMessage<M> {
    /// A Raft protocol message.
    Raft(Message),
    /// Proposals for the leader, in order.
    Forward(Vec<Bytes>),
    /// These proposals were refused and had no effect.
    NotTaken {
        /// The ids of the proposals.
        ids: Vec<RequestId>,
        /// The reason for the refusal.
        reason: Refusal,
    },
    /// A message between services.
    Service(M),
    /// A message about the digests of the replicas' states.
    Digest(DigestMessage),
    /// The sender has failed, or has recovered.
    Condition(Condition),
    /// A replica that is in quarantine or is stuck asks the leader for its state.
    Rebuild {
        /// The index at which the sender was contradicted, or failed.
        since: LogIndex,
        /// The snapshot must cover this index.
        at_least: LogIndex,
    },
}

impl<M> ReplicaMessage<M> {
    /// Whether this is an `AppendEntries` without entries.
    pub fn is_heartbeat(&self) -> bool {
        let Self::Raft(Message { body: Body::AppendEntries { entries, .. }, .. }) = self else {
            return false;
        };
        entries.is_empty()
    }

    /// Whether the message may overtake entries that were sent before it. Reordering is always safe, but for
    /// other messages it costs a rejection and a retransmission.
    pub fn may_overtake(&self) -> bool {
        let Self::Raft(Message { body, .. }) = self else {
            return !matches!(self, Self::Forward(_));
        };
        match body {
            Body::AppendEntries { prev, entries, .. } => {
                entries.is_empty() && *prev == EntryId::ZERO
            }
            Body::InstallSnapshot { .. } | Body::Hibernate { .. } => false,
            _ => true,
        }
    }
}

/// A request to a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplicaRequest<R> {
    /// A client's request to the service.
    Client(R),
    /// Transfer leadership, for example before a shutdown (RAFT-7). If no target is given, the most
    /// up-to-date voter is chosen. Answered with `ReplicaReply::Transfer`.
    Transfer(Option<NodeId>),
    /// Change the membership, if this server is the leader (RAFT-22). Answered with `ReplicaReply::Members`.
    ChangeMembers(Members),
    /// Take a snapshot for a backup, regardless of the log's length. There is no reply. The
    /// snapshot is complete when its file appears.
    TakeSnapshot,
    /// Tell the given servers that this server is waiting for the group to be bootstrapped. There
    /// is no reply.
    Announce(Vec<NodeId>),
    /// Bootstrap the group with these members, unless it has already started. There is no reply.
    Bootstrap(Membership),
    /// Compare digests at this interval from now on. There is no reply.
    CompareDigests(Duration),
    /// Replace the set of entries that the group must skip. There is no reply.
    Skip(Skips),
    /// Code outside the replica has panicked with this message while it read the state. There is no
    /// reply.
    Fail(String),
}

/// A reply from a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplicaReply<R> {
    /// The service's reply to a client.
    Client(R),
    /// The result of a leadership transfer.
    Transfer(TransferOutcome),
    /// The result of a membership change.
    Members(ChangeOutcome),
}

/// A replica's status.
#[derive(Clone, Debug)]
pub struct Status {
    /// The current role.
    pub role: RoleName,
    /// The current term.
    pub term: Term,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The highest index known to be committed.
    pub commit: LogIndex,
    /// Highest index applied.
    pub applied: LogIndex,
    /// The last entry in the log.
    pub last: EntryId,
    /// The log begins after this entry.
    pub base: EntryId,
    /// The highest index that is durable on this server.
    pub durable: LogIndex,
    /// The current membership.
    pub membership: Membership,
    /// Whether the replica has caught up since startup and can serve clients.
    pub serving: bool,
    /// Whether the group is hibernating on this server (RAFT-23).
    pub asleep: bool,
    /// Damaged or lost entries that await repair by a leader.
    pub missing: Option<Missing>,
    /// Whether repair is stalled because there has been no leader for a long time.
    pub stranded: bool,
}
