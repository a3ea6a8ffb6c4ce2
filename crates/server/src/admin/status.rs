//! A node's status, for `GET /status`, `quorate status` and the metrics.

use quorate_contracts::{GroupId, NodeId, Room, Time};
use quorate_raft::{FollowerView, Raft, RoleName, Status};
use serde::{Deserialize, Serialize};

use crate::members::MemberTraffic;
use crate::services::{self, ServicesStatus};
use crate::tls::renewal::CertificateStatus;
use crate::traces::SpanCounts;
use crate::views::ViewStatus;

/// The status of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// Its id.
    pub id: u64,
    /// Its process id.
    pub pid: u32,
    /// The cluster's id in hexadecimal, as `quorate format` takes it; empty from older builds.
    pub cluster: String,
    /// The version of the binary; empty from older builds.
    pub version: String,
    /// The members that reject this node's connections: id and reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejections: Vec<(u64, String)>,
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// fdatasyncs of the log since the start.
    pub fdatasyncs: u64,
    /// Entries written to the log since the start.
    pub log_entries: u64,
    /// Bytes written to the log since the start.
    pub log_bytes: u64,
    /// Whether the log has enough disk space.
    pub room: RoomName,
    /// Free bytes on the log's disk, if known.
    pub disk_free_bytes: Option<u64>,
    /// Space that the log has reserved and not written to.
    pub log_room_bytes: u64,
    /// Packets written to other members since the start.
    pub member_packets_sent: u64,
    /// The traffic with each member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub member_traffic: Vec<MemberTraffic>,
    /// Its clock, in Unix milliseconds; 0 from older builds.
    pub unix_ms: u64,
    /// Milliseconds since its start.
    pub uptime_ms: u64,
    /// The version of its member list. The list in the configuration is version 0.
    pub roster_version: u64,
    /// Its CPU time in milliseconds.
    pub cpu_ms: u64,
    /// The histogram of fdatasync latencies since startup: each bucket's upper bound in microseconds, and its count.
    pub syncs_us: Vec<(u64, u64)>,
    /// The sum of these latencies.
    pub syncs_sum_us: u64,
    /// The number of log segments.
    pub segments: usize,
    /// Their total size.
    pub segment_bytes: u64,
    /// The number of snapshot files.
    pub snapshots: usize,
    /// Their total size.
    pub snapshot_bytes: u64,
    /// The number of idle groups for `quorate bench groups`.
    #[serde(skip_serializing_if = "is_zero")]
    pub idle_groups: usize,
    /// How many of them have a leader.
    #[serde(skip_serializing_if = "is_zero")]
    pub idle_groups_with_leader: usize,
    /// Its certificates, by purpose.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateStatus>,
    /// Counters of exported spans, if tracing is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spans: Option<SpanCounts>,
    /// Its services.
    #[serde(flatten)]
    pub services: ServicesStatus,
    /// Its Raft groups.
    pub groups: Vec<GroupStatus>,
    /// The views, as far as this node has applied them.
    pub views: Vec<ViewStatus>,
}

/// The state of the log's disk space, as `/status` names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RoomName {
    /// Enough.
    #[default]
    Enough,
    /// New writes are refused.
    Little,
    /// The node accepts no entries, but still votes.
    Reserve,
}

impl From<Room> for RoomName {
    fn from(room: Room) -> Self {
        match room {
            Room::Enough => Self::Enough,
            Room::Little => Self::Little,
            Room::Reserve => Self::Reserve,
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
    /// Watches that they have set.
    pub watches: usize,
    /// Their requests that are not answered yet.
    pub outstanding: usize,
    /// The histogram of request latencies since startup: each bucket's upper bound in microseconds, and its count.
    pub answers_us: Vec<(u64, u64)>,
    /// The sum of these latencies.
    pub answers_sum_us: u64,
}

impl NodeStatus {
    /// Whether every service accepts clients. Once true, it stays true even without a leader.
    pub fn serves_all(&self) -> bool {
        self.clients().all(|(_, clients)| clients.serving)
    }

    /// The client statistics of each enabled service, by name.
    pub fn clients(&self) -> impl Iterator<Item = (&'static str, &ClientsStatus)> {
        let services = services::ALL.iter();
        services.filter_map(|service| Some((service.name(), service.clients(&self.services)?)))
    }

    /// The groups without a known leader. Writes to them wait.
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
    /// Its number.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `leader`, `follower`, `candidate` or `learner`.
    pub role: String,
    /// Its term.
    pub term: u64,
    /// Highest index known to be committed.
    pub commit: u64,
    /// Highest index applied.
    pub applied: u64,
    /// The leader, if known.
    pub leader: Option<u64>,
    /// The last index of the log.
    pub last: u64,
    /// Whether the group is hibernating: it is idle and sends no heartbeats.
    #[serde(default)]
    pub asleep: bool,
    /// Describes acknowledged data that the disk lost, until another member has resent it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<String>,
    /// No leader has been able to resend it for a long time. Probably no majority with undamaged data is up.
    #[serde(default)]
    pub stranded: bool,
    /// The log begins after this index.
    pub base: u64,
    /// Highest index that is durable on this node.
    pub durable: u64,
    /// The last index that the newest snapshot covers.
    pub snapshot: Option<u64>,
    /// The first index and the number of each recent term in the log.
    pub terms: Vec<(u64, u64)>,
    /// The voting members.
    pub voters: Vec<u64>,
    /// The members that receive the log but do not vote.
    pub learners: Vec<u64>,
    /// What the leader knows of the others' logs; empty elsewhere.
    pub followers: Vec<FollowerStatus>,
    /// Recent leaders, newest last: term, leader, and when this node learned of it in Unix milliseconds.
    pub reigns: Vec<(u64, u64, u64)>,
    /// How many leaders this node has heard of since it started.
    pub leaders_seen: u64,
}

/// What a leader knows of another member's log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FollowerStatus {
    /// The member.
    pub id: u64,
    /// `matchIndex`: its log durably matches the leader's up to here.
    pub matched: u64,
    /// `nextIndex`: the next entry to send.
    pub next: u64,
    /// `probe`, `replicate`, `snapshot` or `asleep`.
    pub feed: String,
    /// Milliseconds since its last message.
    pub heard_ms: u64,
}

impl FollowerStatus {
    fn new(now: Time, view: &FollowerView) -> Self {
        Self {
            id: view.node.0,
            matched: view.matched.0,
            next: view.next.0,
            feed: view.feed.to_string(),
            heard_ms: now.since(view.heard).as_millis() as u64,
        }
    }
}

/// The most terms to report. The dashboard shows this many entries, and each may have another term.
const TERMS_TOLD_MAX: usize = 64;

impl GroupStatus {
    pub(crate) fn new(name: &str, status: &Status) -> Self {
        let role = match status.role {
            RoleName::Leader => "leader",
            RoleName::Follower => "follower",
            RoleName::PreCandidate | RoleName::Candidate => "candidate",
            RoleName::Learner => "learner",
        };
        Self {
            name: name.to_string(),
            role: role.to_string(),
            term: status.term.0,
            commit: status.commit.0,
            applied: status.applied.0,
            leader: status.leader.map(|node| node.0),
            last: status.last.index.0,
            asleep: status.asleep,
            missing: status.missing.as_ref().map(ToString::to_string),
            stranded: status.stranded,
            ..Self::default()
        }
    }

    /// Adds details of the group's log.
    pub(crate) fn add_log(&mut self, id: GroupId, now: Time, raft: &Raft, status: &Status) {
        let ids = |nodes: &std::collections::BTreeSet<_>| nodes.iter().map(id_of).collect();
        let starts = raft.term_starts();
        let untold = starts.len().saturating_sub(TERMS_TOLD_MAX);
        self.id = id.0;
        self.base = status.base.index.0;
        self.durable = status.durable.0;
        self.snapshot = raft.snapshot_index().map(|index| index.0);
        self.terms = starts.skip(untold).map(|start| (start.index.0, start.term.0)).collect();
        self.voters = ids(&status.membership.voters);
        self.learners = ids(&status.membership.learners);
        let followers = raft.followers();
        self.followers = followers.iter().map(|view| FollowerStatus::new(now, view)).collect();
    }
}

fn id_of(node: &NodeId) -> u64 {
    node.0
}
