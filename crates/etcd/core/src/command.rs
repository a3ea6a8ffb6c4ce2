//! The commands that are stored in the log. A command is either a request that changes the store or
//! an expiry decision made by the leader.
//!
//! ```text
//! version 1 | 0, or 1 client 16 sequence 8 first unacknowledged 8, or 2 receiver 8 sequence 8 distance to the first unanswered 4
//! caller: 0, or 1 name, auth revision 8
//! kind 1 | body: the API's protobuf message, or the fields of an internal command
//! ```
//!
//! The store has no clock, so the leader proposes a command whenever a lease or client expires.
//! Passwords are hashed before they are logged.

use bytes::Bytes;
use prost::Message;
use quorate_contracts::{
    LogIndex, Malformed, NodeId, Proposal, RequestId, Term, WireReader, WireWriter, load,
};

use crate::messages::etcdserverpb as pb;
use crate::{ClientId, LeaseId, Limits, ReceiverId, Refusal, Revision, Sequence};

const VERSION: u8 = 1;
/// The byte after the version tells how a command is identified.
const ANONYMOUS: u8 = 0;
const TAGGED: u8 = 1;
const NUMBERED: u8 = 2;

/// One entry of the log.
#[derive(Clone, PartialEq, Debug)]
pub struct Command {
    /// Identifies the command, so that it takes effect only once even if it is logged several
    /// times.
    pub tag: Option<Tag>,
    /// Serves the same purpose for a write without a tag. The server that received the write assigns it.
    pub number: Option<WriteNumber>,
    /// The calling user, if authentication is enabled.
    pub caller: Option<Caller>,
    /// The operation to perform.
    pub body: Body,
}

/// Identifies a command by client and sequence number (KV-3).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tag {
    /// The client.
    pub client: ClientId,
    /// The call's sequence number.
    pub sequence: Sequence,
    /// The client's first unanswered call. The client has received replies to all earlier calls and
    /// will never retry them.
    pub unacknowledged: Sequence,
}

/// Identifies a stock client's write by the server process that received it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriteNumber {
    /// The process.
    pub receiver: ReceiverId,
    /// The write's sequence number.
    pub sequence: Sequence,
    /// The receiver has answered all writes before this one, and will never propose them again.
    pub unanswered: Sequence,
}

/// A marker that a receiver (a server process) proposes in order to detect lost writes. Once the probe is
/// applied, the receiver's earlier proposals have been either applied or lost. A probe also registers its
/// receiver in the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Probe {
    /// The receiver's node.
    pub node: NodeId,
    /// The receiver.
    pub receiver: ReceiverId,
    /// The id that was registered for the node when the receiver proposed this probe. If another id is
    /// registered when the probe is applied, the probe registers nothing.
    pub replaces: Option<ReceiverId>,
}

/// The caller's identity at the time of the proposal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// The user's name.
    pub user: String,
    /// The auth revision at which the user's token was issued.
    pub auth_revision: u64,
}

/// The operation that a command performs.
#[derive(Clone, PartialEq, Debug)]
pub enum Body {
    /// Set a key.
    Put(pb::PutRequest),
    /// Delete a range of keys.
    DeleteRange(pb::DeleteRangeRequest),
    /// Run a transaction.
    Txn(pb::TxnRequest),
    /// Discard old revisions.
    Compact(pb::CompactionRequest),
    /// Grant a lease whose id has already been chosen.
    LeaseGrant(pb::LeaseGrantRequest),
    /// Revoke a lease and delete its keys.
    LeaseRevoke(pb::LeaseRevokeRequest),
    /// Raise or clear an alarm.
    Alarm(pb::AlarmRequest),
    /// Change users and roles.
    Auth(AuthChange),
    /// Register a client id (KV-4).
    OpenClient(ClientId),
    /// Register an authenticated user's token on every server.
    IssueToken {
        /// The user.
        user: String,
        /// The token's secret value.
        token: String,
    },
    /// Make the leader of the given term responsible for expiring leases and clients.
    TakeOverExpiry(Term),
    /// Expire a lease that was not renewed within its TTL.
    ExpireLease {
        /// The lease.
        lease: LeaseId,
        /// The term of the leader that proposed the command. The command is ignored if another
        /// leader has taken over in the meantime.
        expiry_term: Term,
    },
    /// Expire an idle client.
    ExpireClient {
        /// The client.
        client: ClientId,
        /// The log index of the client's last call. The command is ignored if the client has made a
        /// newer call.
        last_used: LogIndex,
        /// The leader's term.
        expiry_term: Term,
    },
    /// Continue freeing compacted versions.
    CollectGarbage,
    /// Free the versions that the compaction revision itself has replaced or deleted. Only members
    /// that know [`Limits`] can apply this.
    FinishCompaction,
    /// Skip this many revisions, and compact all earlier ones. Recoveries below level 15 logged this.
    SkipRevisions(u64),
    /// Jump as [`crate::store::Store::jump_revision`] does. Only a recovery logs this.
    JumpRevision {
        /// The time of the recovery.
        unix_ms: u64,
        /// The least number of revisions to skip.
        count_min: u64,
    },
    /// Register a receiver, and mark a position among its proposals.
    Probe(Probe),
    /// A step of an import or a restore.
    Load(load::Step),
    /// Replace the list of prefixes whose sizes the store tracks.
    CountPrefixes(Vec<String>),
}

/// A change to users or roles.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each is the API's request of that name")]
pub enum AuthChange {
    Enable(pb::AuthEnableRequest),
    Disable(pb::AuthDisableRequest),
    UserAdd(pb::AuthUserAddRequest),
    UserDelete(pb::AuthUserDeleteRequest),
    UserChangePassword(pb::AuthUserChangePasswordRequest),
    UserGrantRole(pb::AuthUserGrantRoleRequest),
    UserRevokeRole(pb::AuthUserRevokeRoleRequest),
    RoleAdd(pb::AuthRoleAddRequest),
    RoleDelete(pb::AuthRoleDeleteRequest),
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
}

/// The result of a command.
#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    /// The store's revision after the command. For a duplicate call, this is the revision after the
    /// original call.
    pub revision: Revision,
    /// The reply without its header, or the reason why the command was rejected.
    pub result: Result<Reply, Refusal>,
}

/// The reply to a successful command.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each is the API's reply of that name")]
pub enum Reply {
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    Alarm(pb::AlarmResponse),
    /// A reply that contains only a header.
    Done,
    /// A summary that is returned for a duplicate call if the original reply was too large to
    /// cache. The summary omits any data that the call read.
    DoneBefore(Box<Reply>),
}

/// A state change that the store reports to the service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// New versions have been written, up to the store's current revision.
    Written,
    /// Revisions below this one have been compacted.
    Compacted(Revision),
    /// All versions that the last compaction made unreadable have been freed.
    CompactionFinished,
    /// A lease was granted.
    LeaseGranted(LeaseId),
    /// A lease has expired or has been revoked.
    LeaseEnded(LeaseId),
    /// A client registered its id or made a call.
    ClientUsed(ClientId),
    /// A client has expired.
    ClientEnded(ClientId),
    /// A step of an import or a restore was applied, with this result.
    Loaded(Box<load::Reply>),
    /// A probe of this receiver was applied.
    Probed(ReceiverId),
    /// The leader of the given term has become responsible for expiring leases and clients.
    TakeOverExpiry(Term),
    /// A token was issued to a user.
    TokenIssued {
        /// The token's secret value.
        token: String,
        /// The token's owner.
        user: String,
    },
    /// Tokens have been revoked.
    TokensVoid {
        /// The affected user, or `None` for all users.
        of: Option<String>,
    },
}

macro_rules! protobuf_bodies {
    ($($kind:literal => $($variant:ident)::+;)*) => {
        impl Body {
            /// The encoded size of the protobuf request, or 0 for an internal command.
            pub(crate) fn protobuf_bytes(&self) -> usize {
                match self {
                    $(protobuf_bodies!(@pattern message $($variant)::+) => message.encoded_len(),)*
                    _ => 0,
                }
            }

            /// Encodes the command if it is a request of etcd's API. Returns false for an internal command.
            fn encode_protobuf(&self, out: &mut WireWriter) -> bool {
                match self {
                    $(protobuf_bodies!(@pattern message $($variant)::+) => {
                        out.u8($kind);
                        message.encode(out.buffer()).expect("a vector grows");
                    })*
                    _ => return false,
                }
                true
            }

            fn decode_protobuf(kind: u8, bytes: Bytes) -> Option<Result<Self, prost::DecodeError>> {
                match kind {
                    $($kind => Some(Message::decode(bytes).map(|message| protobuf_bodies!(@pattern message $($variant)::+))),)*
                    _ => None,
                }
            }
        }
    };
    (@pattern $message:ident Auth::$variant:ident) => { Self::Auth(AuthChange::$variant($message)) };
    (@pattern $message:ident $variant:ident) => { Self::$variant($message) };
}

protobuf_bodies! {
    1 => Put;
    2 => DeleteRange;
    3 => Txn;
    4 => Compact;
    5 => LeaseGrant;
    6 => LeaseRevoke;
    7 => Alarm;
    20 => Auth::Enable;
    21 => Auth::Disable;
    22 => Auth::UserAdd;
    23 => Auth::UserDelete;
    24 => Auth::UserChangePassword;
    25 => Auth::UserGrantRole;
    26 => Auth::UserRevokeRole;
    27 => Auth::RoleAdd;
    28 => Auth::RoleDelete;
    29 => Auth::RoleGrantPermission;
    30 => Auth::RoleRevokePermission;
}

mod kind {
    pub(super) const FIRST_AUTH: u8 = 20;
    pub(super) const OPEN_CLIENT: u8 = 40;
    pub(super) const TAKE_OVER_EXPIRY: u8 = 41;
    pub(super) const EXPIRE_LEASE: u8 = 42;
    pub(super) const EXPIRE_CLIENT: u8 = 43;
    pub(super) const COLLECT_GARBAGE: u8 = 44;
    pub(super) const ISSUE_TOKEN: u8 = 45;
    pub(super) const FINISH_COMPACTION: u8 = 46;
    pub(super) const SKIP_REVISIONS: u8 = 47;
    pub(super) const PROBE: u8 = 48;
    pub(super) const LOAD: u8 = 49;
    pub(super) const COUNT_PREFIXES: u8 = 50;
    pub(super) const JUMP_REVISION: u8 = 51;
}

/// Builds the last entry of a recovered cluster's log. It makes the revision jump ahead, because clients
/// may have seen the revisions of writes that were lost.
pub fn recovery_entry(node: NodeId, unix_ms: u64, count_min: u64) -> Bytes {
    let command = Command::of_server(Body::JumpRevision { unix_ms, count_min });
    Proposal::encode(node, RequestId(0), |out| command.encode(out)).into_data()
}

impl Command {
    /// Creates an internal command, which has no tag or caller.
    pub fn of_server(body: Body) -> Self {
        Self { tag: None, number: None, caller: None, body }
    }

    /// Appends the encoded command to `out`.
    pub fn encode(&self, out: &mut WireWriter) {
        out.u8(VERSION);
        if let Some(tag) = &self.tag {
            out.u8(TAGGED);
            out.raw(&tag.client.0.to_be_bytes());
            out.u64(tag.sequence.0);
            out.u64(tag.unacknowledged.0);
        } else if let Some(number) = &self.number {
            out.u8(NUMBERED);
            out.u64(number.receiver.0);
            out.u64(number.sequence.0);
            let distance = number.sequence.0.saturating_sub(number.unanswered.0);
            out.u32(u32::try_from(distance).unwrap_or(u32::MAX));
        } else {
            out.u8(ANONYMOUS);
        }
        out.bool(self.caller.is_some());
        if let Some(caller) = &self.caller {
            out.bytes(caller.user.as_bytes());
            out.u64(caller.auth_revision);
        }
        self.body.encode(out);
    }

    /// Decodes a command, skipping the [`Limits`] before it.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::decode_shared(&Bytes::copy_from_slice(bytes))
    }

    /// Like [`decode`](Self::decode), but keys and values stay in the entry's buffer.
    pub(crate) fn decode_shared(entry: &Bytes) -> Result<Self, Malformed> {
        let mut input = WireReader::new(entry);
        input.take(entry.len() - Limits::split(entry).1.len())?;
        if input.u8()? != VERSION {
            return Err(Malformed("a command of an unknown version"));
        }
        let (tag, number) = match input.u8()? {
            ANONYMOUS => (None, None),
            TAGGED => (Some(decode_tag(&mut input)?), None),
            NUMBERED => (None, Some(decode_number(&mut input)?)),
            _ => return Err(Malformed("an unknown kind of tag")),
        };
        let caller = match input.bool()? {
            true => Some(Caller { user: input.str()?.to_string(), auth_revision: input.u64()? }),
            false => None,
        };
        Ok(Self { tag, number, caller, body: Body::decode(&mut input)? })
    }
}

fn decode_tag(input: &mut WireReader<'_>) -> Result<Tag, Malformed> {
    Ok(Tag {
        client: ClientId(u128::from_be_bytes(input.array()?)),
        sequence: Sequence(input.u64()?),
        unacknowledged: Sequence(input.u64()?),
    })
}

fn decode_number(input: &mut WireReader<'_>) -> Result<WriteNumber, Malformed> {
    let receiver = ReceiverId(input.u64()?);
    let sequence = Sequence(input.u64()?);
    let unanswered = Sequence(sequence.0.saturating_sub(input.u32()?.into()));
    Ok(WriteNumber { receiver, sequence, unanswered })
}

impl Body {
    fn encode(&self, out: &mut WireWriter) {
        if self.encode_protobuf(out) {
            return;
        }
        match self {
            Self::OpenClient(client) => {
                out.u8(kind::OPEN_CLIENT);
                out.raw(&client.0.to_be_bytes());
            }
            Self::TakeOverExpiry(term) => {
                out.u8(kind::TAKE_OVER_EXPIRY);
                out.u64(term.0);
            }
            Self::ExpireLease { lease, expiry_term } => {
                out.u8(kind::EXPIRE_LEASE);
                out.u64(lease.0 as u64);
                out.u64(expiry_term.0);
            }
            Self::ExpireClient { client, last_used, expiry_term } => {
                out.u8(kind::EXPIRE_CLIENT);
                out.raw(&client.0.to_be_bytes());
                out.u64(last_used.0);
                out.u64(expiry_term.0);
            }
            Self::IssueToken { user, token } => {
                out.u8(kind::ISSUE_TOKEN);
                out.bytes(user.as_bytes());
                out.bytes(token.as_bytes());
            }
            Self::FinishCompaction => out.u8(kind::FINISH_COMPACTION),
            Self::SkipRevisions(count) => {
                out.u8(kind::SKIP_REVISIONS);
                out.u64(*count);
            }
            Self::JumpRevision { unix_ms, count_min } => {
                out.u8(kind::JUMP_REVISION);
                out.u64(*unix_ms);
                out.u64(*count_min);
            }
            Self::Probe(probe) => {
                out.u8(kind::PROBE);
                out.u64(probe.node.0);
                out.u64(probe.receiver.0);
                out.bool(probe.replaces.is_some());
                probe.replaces.iter().for_each(|id| out.u64(id.0));
            }
            Self::Load(step) => {
                out.u8(kind::LOAD);
                out.put(step);
            }
            Self::CountPrefixes(names) => {
                out.u8(kind::COUNT_PREFIXES);
                out.put(names);
            }
            _ => out.u8(kind::COLLECT_GARBAGE),
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let kind = input.u8()?;
        let rest = input.clone().rest();
        // Copy a change to users or roles. The store keeps parts of it, which would otherwise keep the
        // whole entry's buffer alive.
        let rest =
            if kind < kind::FIRST_AUTH { input.share(rest) } else { Bytes::copy_from_slice(rest) };
        if let Some(body) = Self::decode_protobuf(kind, rest) {
            return body.map_err(|_| Malformed("a request that is not protobuf"));
        }
        Ok(match kind {
            kind::OPEN_CLIENT => Self::OpenClient(ClientId(u128::from_be_bytes(input.array()?))),
            kind::TAKE_OVER_EXPIRY => Self::TakeOverExpiry(Term(input.u64()?)),
            kind::EXPIRE_LEASE => Self::ExpireLease {
                lease: LeaseId(input.u64()? as i64),
                expiry_term: Term(input.u64()?),
            },
            kind::EXPIRE_CLIENT => Self::ExpireClient {
                client: ClientId(u128::from_be_bytes(input.array()?)),
                last_used: LogIndex(input.u64()?),
                expiry_term: Term(input.u64()?),
            },
            kind::ISSUE_TOKEN => {
                Self::IssueToken { user: input.str()?.to_string(), token: input.str()?.to_string() }
            }
            kind::COLLECT_GARBAGE => Self::CollectGarbage,
            kind::FINISH_COMPACTION => Self::FinishCompaction,
            kind::SKIP_REVISIONS => Self::SkipRevisions(input.u64()?),
            kind::JUMP_REVISION => {
                Self::JumpRevision { unix_ms: input.u64()?, count_min: input.u64()? }
            }
            kind::LOAD => Self::Load(input.get()?),
            kind::COUNT_PREFIXES => Self::CountPrefixes(input.get()?),
            kind::PROBE => Self::Probe(Probe {
                node: NodeId(input.u64()?),
                receiver: ReceiverId(input.u64()?),
                replaces: input.bool()?.then(|| input.u64()).transpose()?.map(ReceiverId),
            }),
            _ => return Err(Malformed("an unknown kind of command")),
        })
    }
}

impl Reply {
    /// The length of the reply as [`Outcome::encode_result`] encodes it.
    pub(crate) fn encoded_bytes(&self) -> usize {
        1 + match self {
            Self::Put(reply) => reply.encoded_len(),
            Self::DeleteRange(reply) => reply.encoded_len(),
            Self::Txn(reply) => reply.encoded_len(),
            Self::LeaseGrant(reply) => reply.encoded_len(),
            Self::Alarm(reply) => reply.encoded_len(),
            Self::Done => 0,
            Self::DoneBefore(_) => 1,
        }
    }
}

/// Encodes results so that they can be cached in the duplicate table.
impl Outcome {
    pub(crate) fn encode_result(&self) -> Bytes {
        let mut out = WireWriter::default();
        let (kind, message) = match &self.result {
            Err(refusal) => (0, vec![*refusal as u8]),
            Ok(Reply::Done) => (1, Vec::new()),
            // The most common reply needs no allocation.
            Ok(Reply::Put(pb::PutResponse { header: None, prev_kv: None })) => {
                return Bytes::from_static(&[2]);
            }
            Ok(Reply::Put(reply)) => (2, reply.encode_to_vec()),
            Ok(Reply::DeleteRange(reply)) => (3, reply.encode_to_vec()),
            Ok(Reply::Txn(reply)) => (4, reply.encode_to_vec()),
            Ok(Reply::LeaseGrant(reply)) => (5, reply.encode_to_vec()),
            Ok(Reply::Alarm(reply)) => (6, reply.encode_to_vec()),
            // This variant is only produced by reading the duplicate table, and is never written
            // back to the table.
            Ok(Reply::DoneBefore(_)) => (0, vec![Refusal::DoneBefore as u8]),
        };
        out.u8(kind);
        out.raw(&message);
        out.finish()
    }

    pub(crate) fn decode_result(bytes: &Bytes) -> Option<Result<Reply, Refusal>> {
        let (kind, message) = bytes.split_first()?;
        Some(match kind {
            0 => Err(Refusal::from_u8(*message.first()?)?),
            1 => Ok(Reply::Done),
            2 => Ok(Reply::Put(Message::decode(message).ok()?)),
            3 => Ok(Reply::DeleteRange(Message::decode(message).ok()?)),
            4 => Ok(Reply::Txn(Message::decode(message).ok()?)),
            5 => Ok(Reply::LeaseGrant(Message::decode(message).ok()?)),
            6 => Ok(Reply::Alarm(Message::decode(message).ok()?)),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_round_trips() {
        let put =
            pb::PutRequest { key: "k".into(), value: "v".into(), lease: 7, ..Default::default() };
        let user = pb::AuthUserAddRequest { name: "bob".into(), ..Default::default() };
        let client = ClientId(5);
        let bodies = [
            Body::Put(put),
            Body::Auth(AuthChange::UserAdd(user)),
            Body::OpenClient(client),
            Body::TakeOverExpiry(Term(4)),
            Body::ExpireLease { lease: LeaseId(-3), expiry_term: Term(4) },
            Body::ExpireClient { client, last_used: LogIndex(9), expiry_term: Term(4) },
            Body::CollectGarbage,
            Body::FinishCompaction,
            Body::SkipRevisions(7),
            Body::JumpRevision { unix_ms: 8, count_min: 9 },
            Body::Load(load::Step { after: 3, action: load::Action::Add(vec!["item".into()]) }),
            Body::CountPrefixes(vec!["/app/".into()]),
            Body::Probe(Probe { node: NodeId(2), receiver: ReceiverId(8), replaces: None }),
            Body::IssueToken { user: "bob".into(), token: "secret".into() },
        ];
        for body in bodies {
            let tag = Some(Tag { client, sequence: Sequence(2), unacknowledged: Sequence(1) });
            let caller = Some(Caller { user: "root".into(), auth_revision: 3 });
            let command = Command { tag, number: None, caller, body };
            let mut out = WireWriter::default();
            command.encode(&mut out);
            assert_eq!(Command::decode(&out.finish()).as_ref(), Ok(&command));
        }
    }
}
