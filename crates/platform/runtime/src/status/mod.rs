//! A node's status, as reported by `GET /status`, `quorate status` and the metrics.

mod backups;
mod clock;
mod digests;
mod expiry;
mod failures;
mod held_back;
mod metrics;
mod node_role;
mod outage;
mod role;
mod sections;
mod stats;
mod text;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quorate_contracts::{DiskSpace, GroupId, NodeId, Time};
use quorate_raft::{FollowerView, Raft, RoleName, Status};
use quorate_views::{Role, View};
use serde::{Deserialize, Serialize};

use crate::budget::{Capacity, MeterStatus};
use crate::config::MemberAddress;
use crate::config::address::reachable;
use crate::members::MemberTraffic;
use crate::threads::supervision::FailureStatus;
use crate::tls::CertificateStatus;
use crate::traces::SpanCounts;

pub use backups::BackupSchedule;
pub use clock::{ClockStatus, TimeSource};
pub use digests::DigestStatus;
pub use digests::log_alarm;
pub use expiry::{Expiry, Holder};
pub use held_back::BulkWaits;
pub(crate) use held_back::sample_waits;
pub use metrics::{Column, Metrics};
pub(crate) use outage::log_outage;
pub use outage::{OutageKind, OutageStatus};
pub use role::RaftRole;
pub use sections::{Sections, ServiceStatus, ServiceStatuses};
pub use stats::{Stats, seconds_between};
pub use text::numbers;
pub use text::{bytes, duration, names};

/// The status of a node. `S` holds the services' parts, which are opaque to the runtime.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "S: Default + Deserialize<'de>"))]
pub struct NodeStatus<S = Sections> {
    /// The node's id.
    pub id: NodeId,
    /// The node's process id.
    pub pid: u32,
    /// The cluster id in hexadecimal, as accepted by `quorate format`. Older builds leave it empty.
    pub cluster: String,
    /// The version of the binary. Older builds leave it empty.
    pub version: String,
    /// The highest feature level, the version of the message and log formats, that the node's build supports.
    pub build_level: u32,
    /// The feature level that all members support, as far as the node knows.
    pub cluster_level: u32,
    /// Whether an operator has pinned the cluster at that level.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_level_held: bool,
    /// Describes each of the cluster's records that this build cannot decode.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub malformed_records: Vec<String>,
    /// The node's role. Older builds do not report it.
    #[serde(with = "node_role")]
    pub node_role: Option<quorate_roster::Role>,
    /// The node's rack, if it names one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rack: String,
    /// Where the node serves clients, by protocol. Older builds leave it empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<String, ClientPort>,
    /// The node's values of the settings that can be set for the whole cluster.
    pub settings: SettingsStatus,
    /// Whether the node's data and work are being moved to other nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// The number of workers in the node's placement table.
    #[serde(skip_serializing_if = "is_zero")]
    pub workers: usize,
    /// The voters that this worker is connected to, or the workers connected to this voter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<NodeId>,
    /// The other members whose messages arrive at this member. Older builds leave it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hears: Option<Vec<NodeId>>,
    /// The members whose connection to this node has broken several times in the last seconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unsteady: Vec<NodeId>,
    /// The number of voters that a cluster from `quorate init` should have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters_wanted: Option<usize>,
    /// When a backup into a repository was last completed, in Unix seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backed_up_unix_s: Option<u64>,
    /// The id of each member that rejects this node's connections, with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejections: Vec<(NodeId, String)>,
    /// The voters that have come back with a different data directory, and therefore cannot catch up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub wiped: Vec<NodeId>,
    /// The nodes that have joined, and have never started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_started: Vec<NodeId>,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// The number of `fdatasync` calls on the log since startup.
    pub fdatasyncs: u64,
    /// How long the current write to the log has been running, or 0 if there is none.
    pub log_busy_ms: u64,
    /// Entries written to the log since startup.
    pub log_entries: u64,
    /// Bytes written to the log since startup.
    pub log_bytes: u64,
    /// Whether the log has enough disk space.
    pub room: DiskState,
    /// Free bytes on the log's disk, if known.
    pub disk_free_bytes: Option<u64>,
    /// Disk space that the log has reserved but not used yet.
    pub log_room_bytes: u64,
    /// The number of packets sent to other members since startup.
    pub member_packets_sent: u64,
    /// Counters of the traffic exchanged with each member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub member_traffic: Vec<MemberTraffic>,
    /// The client statistics of each service, summed from the per-user meters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub usage: BTreeMap<String, ClientsStatus>,
    /// How long bulk work has waited for each resource.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bulk_waits: Vec<BulkWaits>,
    /// The host's clock, in Unix milliseconds. The value is 0 if the node runs an older build.
    pub unix_ms: u64,
    /// The cluster's time, as the node knows it.
    pub clock: ClockStatus,
    /// The node's uptime in milliseconds.
    pub uptime_ms: u64,
    /// The version of the node's member list. The list in the configuration is version 0.
    pub roster_version: u64,
    /// The node's CPU time in milliseconds.
    pub cpu_ms: u64,
    /// The histogram of fdatasync latencies since startup. Each pair holds a bucket's upper bound
    /// in microseconds and its count.
    pub syncs_us: Vec<(u64, u64)>,
    /// The sum of all fdatasync latencies.
    pub syncs_sum_us: u64,
    /// The number of log segments.
    pub segments: usize,
    /// The total size of the log segments.
    pub segment_bytes: u64,
    /// The number of snapshot files.
    pub snapshots: usize,
    /// The total size of the snapshot files.
    pub snapshot_bytes: u64,
    /// The number of idle groups that the node hosts for `quorate bench groups`.
    #[serde(skip_serializing_if = "is_zero")]
    pub idle_groups: usize,
    /// The number of idle groups that have a leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub idle_groups_with_leader: usize,
    /// The status of each certificate that the node uses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateStatus>,
    /// The certificates that expire soon unless an operator renews them, the earliest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expiries: Vec<Expiry>,
    /// The schedule of backups, if the cluster has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_schedule: Option<BackupSchedule>,
    /// The threads and permanent tasks that have failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailureStatus>,
    /// The number of panics in the node's process since startup.
    pub panics: u64,
    /// Counters of exported spans, if tracing is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spans: Option<SpanCounts>,
    /// Each limit, and how much of it is used.
    pub budgets: Vec<MeterStatus>,
    /// Each service's remaining capacity for data.
    pub capacities: Vec<Capacity>,
    /// Whether each service accepts writes.
    pub writes: Vec<WritesStatus>,
    /// The status of the node's services.
    #[serde(flatten)]
    pub services: S,
    /// The status of the node's Raft groups.
    pub groups: Vec<GroupStatus>,
    /// The latest views that this node has applied.
    pub views: Vec<ViewStatus>,
}

/// The settings that are in effect on a node, by key. A key that is in none of the maps has its default
/// value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingsStatus {
    /// The values of `quorate config set`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub from_cluster: BTreeMap<String, serde_json::Value>,
    /// The values in the node's file. Those of the cluster override them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub from_file: BTreeMap<String, serde_json::Value>,
    /// The defaults that depend on the number of voters, or on how the cluster was created.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub from_voters: BTreeMap<String, serde_json::Value>,
    /// Always true. If it were missing, the command-line tool of 0.2.0 would say that every new value needs a
    /// restart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_live: bool,
    /// Why the node does not use the cluster's newest values, if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// A port at which a node serves clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientPort {
    /// The `host:port` that clients connect to.
    pub address: String,
    /// Whether the port speaks TLS.
    pub tls: bool,
}

impl ClientPort {
    /// Describes the port of a node that listens on `listen`, if it does.
    pub fn at(listen: Option<SocketAddr>, own: &MemberAddress, tls: bool) -> Option<Self> {
        Some(Self { address: reachable(&listen?.to_string(), &own.member), tls })
    }
}

/// Whether a service accepts writes on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WritesStatus {
    /// The service.
    pub service: String,
    /// Why writes fail, if they do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// The state of the log's disk space, as reported in `/status`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskState {
    /// There is enough disk space.
    #[default]
    Enough,
    /// New writes are refused.
    Little,
    /// The node accepts no new log entries, but still votes in elections.
    Reserve,
}

impl From<DiskSpace> for DiskState {
    fn from(room: DiskSpace) -> Self {
        match room {
            DiskSpace::Enough => Self::Enough,
            DiskSpace::Little => Self::Little,
            DiskSpace::Reserve => Self::Reserve,
        }
    }
}

/// The client statistics of one service on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientsStatus {
    /// Whether the service has caught up and accepts clients.
    pub serving: bool,
    /// Open connections.
    pub connections: usize,
    /// The number of watches that clients have set.
    pub watches: usize,
    /// The number of client requests that have not been answered yet.
    pub outstanding: usize,
    /// The histogram of request latencies since startup. Each pair holds a bucket's upper bound in
    /// microseconds and its count.
    pub answers_us: Vec<(u64, u64)>,
    /// The sum of all request latencies.
    pub answers_sum_us: u64,
}

impl<S> NodeStatus<S> {
    /// Whether the node runs without Raft state.
    pub fn is_worker(&self) -> bool {
        self.node_role == Some(quorate_roster::Role::Worker)
    }
}

impl<S: ServiceStatuses> NodeStatus<S> {
    /// Whether every service accepts clients. This stays true if a group loses its leader, but not
    /// while a service's replica is being rebuilt. A worker must be connected to a voter.
    pub fn serves_all(&self) -> bool {
        self.clients().all(|(_, clients)| clients.serving)
            && !(self.is_worker() && self.links.is_empty())
    }

    /// Returns the name and client statistics of each enabled service that needs a local replica.
    pub fn clients(&self) -> impl Iterator<Item = (&'static str, &ClientsStatus)> {
        let services = if self.is_worker() { Vec::new() } else { self.services.all() };
        services.into_iter().filter_map(ServiceStatus::clients)
    }

    /// Like [`Self::clients`], with the services that need no local replica.
    pub fn all_clients(&self) -> impl Iterator<Item = (&str, &ClientsStatus)> {
        let metered = self.usage.iter().map(|(name, clients)| (name.as_str(), clients));
        let others = metered.filter(|(name, _)| self.clients().all(|(own, _)| own != *name));
        others.chain(self.clients().map(|(name, clients)| (name, clients) as (&str, _)))
    }

    /// Each service that fails writes on this node, with the cause.
    pub fn refused_writes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.writes.iter().filter_map(|it| Some((it.service.as_str(), it.refused.as_deref()?)))
    }

    /// The groups that have no known leader. Writes to these groups have to wait.
    pub fn leaderless(&self) -> impl Iterator<Item = &GroupStatus> {
        self.groups.iter().filter(|group| group.leader.is_none())
    }
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The status of one group on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    /// The group's id.
    pub id: GroupId,
    /// The group's name.
    pub name: String,
    /// This replica's role.
    pub role: RaftRole,
    /// Whether a candidate is still asking for pre-votes, and so has not raised its term.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pre_vote: bool,
    /// The current term.
    pub term: u64,
    /// Highest index known to be committed.
    pub commit: u64,
    /// Highest index applied.
    pub applied: u64,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The last index of the log.
    pub last: u64,
    /// Whether the group is hibernating, which means that it is idle and sends no heartbeats.
    #[serde(default)]
    pub asleep: bool,
    /// Describes any acknowledged data that is missing from this node's disk. The field is cleared
    /// once another member has resent the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// Whether the node has been waiting a long time for a leader to resend the missing data. The
    /// likely cause is that too few members with intact data are running to form a majority.
    #[serde(default)]
    pub stranded: bool,
    /// The results of comparing this replica's digest with those of the other replicas.
    pub digests: DigestStatus,
    /// The service that the group belongs to. Older builds leave it empty.
    pub service: String,
    /// Why the replica serves no clients, if it has failed or was contradicted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outage: Option<OutageStatus>,
    /// How often the replica has failed since the node started.
    pub failures: u64,
    /// The cause of the last failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure: String,
    /// How long the group's thread has been stalled, if it is. The other fields then date from before the
    /// stall.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_ms: Option<u64>,
    /// The log begins after this index.
    pub base: u64,
    /// Highest index that is durable on this node.
    pub durable: u64,
    /// The last index that the newest snapshot covers.
    pub snapshot: Option<u64>,
    /// The first index and the term number of each recent term in the log.
    pub terms: Vec<(u64, u64)>,
    /// The voting members.
    pub voters: Vec<NodeId>,
    /// The members that receive the log but do not vote.
    pub learners: Vec<NodeId>,
    /// The replication progress of each follower. It is empty unless this node is the leader.
    pub followers: Vec<FollowerStatus>,
    /// The recent leaders, oldest first. Each tuple holds the term, the leader's id, and the Unix
    /// time in milliseconds at which this node learned of that leader.
    pub reigns: Vec<(u64, NodeId, u64)>,
    /// The number of leaders that this node has seen since it started.
    pub leaders_seen: u64,
}

/// A follower's replication progress, as tracked by the leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FollowerStatus {
    /// The member.
    pub id: NodeId,
    /// `matchIndex`: the follower's log is durable and matches the leader's up to this index.
    pub matched: u64,
    /// `nextIndex`: the next entry to send.
    pub next: u64,
    /// `probe`, `replicate`, `snapshot` or `asleep`.
    pub feed: String,
    /// Milliseconds since the follower's last message.
    pub heard_ms: u64,
}

impl FollowerStatus {
    fn new(now: Time, view: &FollowerView) -> Self {
        Self {
            id: view.node,
            matched: view.matched.0,
            next: view.next.0,
            feed: view.feed.to_string(),
            heard_ms: now.since(view.heard).as_millis() as u64,
        }
    }
}

/// The maximum number of terms to report. It equals the number of log entries that the dashboard
/// shows, because each entry may be from a different term.
const TERMS_MAX: usize = 64;

impl GroupStatus {
    /// Summarizes a replica of the named group.
    pub fn new(name: &str, status: &Status) -> Self {
        Self {
            name: name.to_string(),
            role: status.role.into(),
            pre_vote: status.role == RoleName::PreCandidate,
            term: status.term.0,
            commit: status.commit.0,
            applied: status.applied.0,
            leader: status.leader,
            last: status.last.index.0,
            asleep: status.asleep,
            missing: status.missing.as_ref().map(ToString::to_string),
            stranded: status.stranded,
            ..Self::default()
        }
    }

    /// Adds details of the group's log.
    pub(crate) fn add_log(&mut self, id: GroupId, now: Time, raft: &Raft, status: &Status) {
        let starts = raft.term_starts();
        let skipped = starts.len().saturating_sub(TERMS_MAX);
        self.id = id;
        self.base = status.base.index.0;
        self.durable = status.durable.0;
        self.snapshot = raft.snapshot_index().map(|index| index.0);
        self.terms = starts.skip(skipped).map(|start| (start.index.0, start.term.0)).collect();
        self.voters = status.membership.voters.iter().copied().collect();
        self.learners = status.membership.learners.iter().copied().collect();
        let followers = raft.followers();
        self.followers = followers.iter().map(|view| FollowerStatus::new(now, view)).collect();
    }
}

/// The latest version of a view that one node has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ViewStatus {
    /// The view's name.
    pub name: String,
    /// The epoch, which increases with each membership change.
    pub epoch: u64,
    /// The nodes that are serving, in order. For a chain, the order is from head to tail.
    pub serving: Vec<NodeId>,
    /// The nodes that are joining and are still copying the state.
    pub joining: Vec<NodeId>,
    /// Removed nodes that may still hold a lease. No write can commit until this list is empty.
    pub leaving: Vec<NodeId>,
}

impl ViewStatus {
    /// Describes the view with this name.
    pub fn new(name: &str, view: &View) -> Self {
        let with_role =
            |role| view.members.iter().filter(|it| it.role == role).map(|it| it.node).collect();
        Self {
            name: name.into(),
            epoch: view.epoch.0,
            serving: with_role(Role::Serving),
            joining: with_role(Role::Joining),
            leaving: view.leaving.keys().copied().collect(),
        }
    }
}
