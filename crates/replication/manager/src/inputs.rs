//! The inputs that a driver gives the manager about its node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{ClusterId, EntryId, GroupId, LogIndex, NodeId};
use quorate_controller::joining::{Applicant, TokenKey};
use quorate_controller::lending::{LoanRequest, Pool};
use quorate_controller::rotation::Issuers;
use quorate_controller::{Impairment, ReplicaReport, RunId, View};
use quorate_roster::{
    GroupRow, MalformedRecord, Member, Placement, RecordEdit, Records, Registration, Roster,
};

use crate::enrolment::Claim;
use crate::roles::StoredSkips;

/// The state that a node reads from its files when it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's id.
    pub node: NodeId,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// Differs with each start.
    pub run: RunId,
    /// Whether the node runs without Raft groups.
    pub is_worker: bool,
    /// Whether `quorate init` or `join` has created it.
    pub is_enrolled: bool,
    /// Whether it has joined a cluster that was already running.
    pub has_joined: bool,
    /// The members in its configuration.
    pub configured: Roster,
    /// The rows of its services' groups.
    pub groups: BTreeMap<GroupId, GroupRow>,
    /// The newest level that its build understands.
    pub build_level: u32,
    /// The lowest level that a worker's build must understand.
    pub worker_level_min: u32,
    /// The cluster's level, as the node has stored it.
    pub level: u32,
    /// Whether an operator has left a hold of the level in its data directory.
    pub holds_level: bool,
    /// The skips that it has stored.
    pub skips: StoredSkips,
    /// Its address and names, if the cluster has not recorded them yet.
    pub unannounced: Option<Claim>,
}

/// The node's changing state. A change of the connections or the time needs no input, because tasks read
/// those only when they run for another reason. After any other change, the driver must step the manager.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The roster and the table.
    pub placement: Placement,
    /// The records.
    pub records: Arc<Records>,
    /// The row that the node registers for itself in the placement table.
    pub registration: Arc<Registration>,
    /// The entry that its replica of the system group cannot apply.
    pub stuck_at: Option<EntryId>,
    /// Increases whenever a service's demand for memory changes.
    pub demand_changes: u64,
    /// The members that it has heard from lately.
    pub heard: BTreeSet<NodeId>,
    /// The nodes that it has admitted links to: a voter's workers, or a worker's voters.
    pub linked: BTreeSet<NodeId>,
    /// The nodes that are not members, and have lately tried to connect as members.
    pub applicants: BTreeSet<NodeId>,
    /// The cluster's time.
    pub unix_s: u64,
    /// Whether the voters have agreed on that time.
    pub is_time_agreed: bool,
    /// Whether the node has begun to shut down.
    pub is_stopping: bool,
}

/// The state of a node's groups and services.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Its replicas of the Raft groups that are in use.
    pub groups: Vec<GroupState>,
    /// The node's own health problem, if it has one.
    pub impairment: Option<Impairment>,
    /// Describes under-replicated data, for an operator.
    pub shortfall: Option<String>,
    /// The CA that has signed the certificate of its member port.
    pub issuer: String,
    /// The memory that a new voter would need.
    pub voter_memory_bytes: u64,
    /// The free disk space that a new voter would need.
    pub voter_disk_bytes: u64,
}

/// A node's replica of a Raft group.
#[derive(Clone, Debug)]
pub struct GroupState {
    /// The group.
    pub id: GroupId,
    /// Its name.
    pub name: String,
    /// The name of its service.
    pub service: String,
    /// Its leader, if the replica knows one.
    pub leader: Option<NodeId>,
    /// The last entry that is known to be committed.
    pub commit: LogIndex,
    /// The last entry on this node's disk.
    pub durable: LogIndex,
    /// On the leader, the other voters and the ends of their logs.
    pub followers: Vec<(NodeId, LogIndex)>,
    /// Whether the replica is being rebuilt after a failure.
    pub is_rebuilding: bool,
    /// The replica's applied index, and the entry at which it is stuck.
    pub replica: ReplicaReport,
}

impl Status {
    pub(crate) fn system_group(&self) -> Option<&GroupState> {
        self.groups.iter().find(|group| group.id == GroupId::SYSTEM)
    }
}

/// The memory pool, and the demand of this node's services.
#[derive(Clone, Debug)]
pub struct MemoryDemands {
    /// The pool.
    pub pool: Pool,
    /// The demand of each service, by its name.
    pub services: BTreeMap<String, MemoryDemand>,
}

/// A service's demand on the memory pool.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryDemand {
    /// How much it needs.
    pub request: LoanRequest,
    /// Whether this node leads the service, and so claims its memory.
    pub leads: bool,
    /// Whether this node makes the first claim, because the service has no leader yet.
    pub stands_in: bool,
}

/// The functions that need a cryptographic library, the list of services or the node's configuration. They change
/// nothing and never wait.
pub trait Lookups {
    /// Refuses edits that would overwrite a malformed record.
    fn check_edits(&self, records: &Records, edits: &[RecordEdit]) -> Result<(), MalformedRecord>;

    /// The time after which a dead voter is replaced, if it ever is.
    fn replacement_delay(&self, view: View<'_>) -> Option<Duration>;

    /// The CAs that sign, if the records have the authority's keys.
    fn issuers(&self, records: &Records) -> Result<Option<Issuers>, MalformedRecord>;

    /// Checks that other nodes can dial a node, and that clients would accept its names.
    fn check_names(&self, view: View<'_>, applicant: &Applicant) -> Result<(), String>;

    /// Whether the owner of a public key has signed a text.
    fn is_signed(&self, public_key: &str, text: &str, signature: &str) -> bool;

    /// Derives a join token's id and digest, which the cluster stores in place of the secret.
    fn token_key(&self, secret: &str) -> TokenKey;

    /// The host names and addresses in a certificate.
    fn names_in(&self, certificate: &str) -> Vec<String>;

    /// Returns a member's roster entry, with all its addresses moved to the host of `address`.
    fn moved(&self, member: &Member, address: &str) -> Member;

    /// The addresses of the voters' admin ports.
    fn admin_addresses(&self, placement: &Placement) -> Vec<String>;
}
