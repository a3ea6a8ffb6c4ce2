//! The effects that the manager asks its driver to carry out. An effect with a [`Done`] has a result, and
//! every other one takes effect at once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{GroupId, NodeId};
use quorate_controller::backups::Outcome;
use quorate_controller::draining::Counts;
use quorate_raft::Skips;
use quorate_roster::requests::Issued;
use quorate_roster::users::Credential;
use quorate_roster::{
    Change, Departure, GroupProgress, NotChanged, RecordEdit, Records, Roster, Table,
};

use crate::calls::Call;
use crate::enrolment::{Claim, EnrolError, NodeCertificates, RenewRequest, Renewed, Trust};
use crate::inputs::{MemoryDemands, Status};
use crate::roles::StoredSkips;
use crate::{ConnectionId, Done};

/// An output of the manager.
pub enum Effect {
    /// Calls another node at most once. The result is `None` if that fails, or takes longer than the duration.
    Call(NodeId, Call, Duration, Done<Option<Bytes>>),
    /// Sends a request to a voter's admin port, which needs no certificate of this node.
    Renew(NodeId, RenewRequest, Done<Result<Renewed, EnrolError>>),
    /// Proposes a change to the system group, and waits until this node has applied it. The result is the new roster.
    Propose(Change, Done<Result<Roster, NotChanged>>),
    /// A read barrier: waits until this member has applied every change that the system group has
    /// acknowledged so far.
    CatchUp(Done<Result<(), NotChanged>>),
    /// Hands the leadership of a group to another voter, and waits for the end of that attempt.
    TransferLeadership(GroupId, NodeId, Done<()>),
    /// Queries this node's state.
    Query(Query),
    /// Publishes an update to the other components of this node.
    Publish(Update),
    /// Writes a file durably.
    Write(File, Done<io::Result<()>>),
    /// Signs a statement or issues a certificate.
    Sign(Signature),
    /// Acts on a link between a worker and a voter.
    Link(ConnectionId, LinkAction),
    /// Takes a scheduled backup, which logs in with this token.
    RunBackup(Arc<Records>, String, Done<Outcome>),
    /// Ends the backup, if one runs, and removes its secrets. The result is a random token for the next one.
    ResetBackup(Done<String>),
    /// Shuts the node down gracefully, and starts the installed program.
    Restart,
    /// Shuts the node down gracefully, and starts it in the other role with this roster.
    SwitchRole(Roster),
}

/// A query about this node. An optional result is `None` while the node shuts down.
pub enum Query {
    /// The state of its groups and services.
    Status(Done<Option<Status>>),
    /// How far its groups have applied its roster.
    GroupProgress(Done<Option<GroupProgress>>),
    /// The members that it hears, but does not find at their listed addresses.
    Moved(Done<BTreeSet<NodeId>>),
    /// The data and work that its services have yet to move off a node.
    Holdings(NodeId, Done<Counts>),
    /// Describes, for an operator, the data that may lose its last replica in a removal.
    Losses(Departure, Done<Vec<String>>),
    /// Checks that the other nodes have room for the given node's data. The result is the reason if they do
    /// not.
    LackOfRoom(NodeId, Done<Option<String>>),
    /// The free bytes on the disk of its data directory.
    FreeDisk(Done<Option<u64>>),
    /// Its services' demand on the memory pool, or `None` if that cannot be derived from these records.
    MemoryDemands(Arc<Records>, Done<Option<MemoryDemands>>),
    /// Checks that the installed binary would start with the node's files at this level. The error is the
    /// reason why not.
    MayRestart(u32, Done<Result<(), String>>),
    /// The state of its certificates, checked against this authority.
    Certificates(Option<Trust>, Done<StoredCertificates>),
    /// The id of the credential in the folder of the host's administrator. The driver first brings the addresses and
    /// the CAs in that folder up to date.
    HostCredential(Done<Option<String>>),
}

/// A summary of a node's certificate files.
#[derive(Clone, Debug)]
pub struct StoredCertificates {
    /// The generation of their authority.
    pub generation: u64,
    /// The seconds until half of their lifetime has passed, when renewal is due.
    pub fresh_for_s: u64,
    /// The names in the certificate of the member port.
    pub names: Vec<String>,
}

/// An update for the other components of the node.
pub enum Update {
    /// A worker has a newer roster.
    Roster(Roster),
    /// A worker has a newer table.
    Table(Arc<Table>),
    /// A worker has newer records.
    Records(Arc<Records>),
    /// The records are recent enough to authenticate and authorize clients.
    RecordsAreUsable,
    /// The cluster's level has risen.
    Level(u32),
    /// The entries that a group must not apply.
    Skips(GroupId, Skips),
    /// A member has moved from the first address to the second.
    Move(NodeId, String, String),
    /// Why each voter refuses this worker.
    Refusals(BTreeMap<NodeId, String>),
}

/// The new content of one of the node's files.
pub enum File {
    /// Its copy of the records.
    Records(Arc<Records>),
    /// A worker's copy of the roster.
    Roster(Roster),
    /// The cluster's level.
    Level(u32),
    /// Deletes the file with which an operator holds the level.
    NoHold,
    /// The entries that its groups skip.
    Skips(StoredSkips),
    /// Its certificates.
    Certificates(Box<NodeCertificates>),
    /// The address and the names that the cluster has recorded, or `None` if it lacks those of the node's files.
    Announced(Option<Claim>),
    /// The folder of the host's administrator is replaced in one step, or deleted.
    HostFolder(Option<HostFiles>),
}

/// The names and contents of the files of a host's administrator.
pub type HostFiles = Vec<(&'static str, String)>;

/// A signing request. The authority is the one in the given records.
pub enum Signature {
    /// A text, with the node's own key.
    Statement(String, Done<io::Result<String>>),
    /// A node's certificates.
    Node(Arc<Records>, NodeSubject, Done<io::Result<NodeCertificates>>),
    /// A certificate with a new key for the user with this name, with this lifetime.
    User(Arc<Records>, String, Duration, Done<io::Result<Issued>>),
    /// A credential for the administrator of this host.
    Host(Arc<Records>, Done<io::Result<HostCredential>>),
    /// The authority's next generation.
    Authority(Arc<Records>, Rotation, Done<io::Result<NewAuthority>>),
}

/// The node that a certificate is for.
pub struct NodeSubject {
    /// Its id.
    pub node: NodeId,
    /// Its key.
    pub public_key: String,
    /// Its host names and addresses.
    pub hosts: Vec<String>,
}

/// A new credential of a host's administrator.
pub struct HostCredential {
    /// The part that is stored in the user's record.
    pub credential: Credential,
    /// A free number, in case the user does not exist yet.
    pub number: u32,
    /// The secrets.
    pub files: HostFiles,
}

/// A step in replacing the authority.
pub enum Rotation {
    /// Creates new CAs. An operator may supply the certificates and the key of the one for the client ports.
    Begin(Option<(String, String)>),
    /// Rolls back: the former CAs sign again.
    Abandon,
    /// Ends the trust in the former CAs.
    Retire,
}

/// An authority that is not stored yet.
pub struct NewAuthority {
    /// The edits that store it.
    pub edits: Vec<RecordEdit>,
    /// Its generation.
    pub generation: u64,
    /// The fingerprint of the CA that signs for the client ports.
    pub fingerprint: String,
}

/// An action on a link.
pub enum LinkAction {
    /// Connects to the member at this address. Its messages may arrive as soon as the result has.
    Dial(NodeId, String, Done<Result<(), DialError>>),
    /// Sends a control message, which concerns the link itself.
    Send(Bytes),
    /// Makes the link available to the services, in place of any older one to the same node.
    Admit,
    /// Closes the link once its messages are sent.
    Close,
}

/// Why a member has not accepted a connection.
pub enum DialError {
    /// It did not answer.
    Unreachable,
    /// It has refused this node, for this reason.
    Refused(String),
}
