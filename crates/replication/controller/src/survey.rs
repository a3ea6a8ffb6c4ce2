//! The inputs of a decision: one node's copy of the system group, and the nodes' reports.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, EntryId, GroupId, LogIndex, Malformed, NodeId, WireFormat, wire_format,
};
use quorate_roster::{
    Change, Edit, MalformedRecord, Placement, RecordEdit, Records, RosterVersion, node_name,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// What one node knows about the cluster. It may be out of date.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The node.
    pub node: NodeId,
    /// The cluster's id. A recovery changes it.
    pub cluster: ClusterId,
    /// The feature level at which the node operates.
    pub level: u32,
    /// The cluster's time. It is used for expiry dates, and not to measure timeouts.
    pub unix_s: u64,
    /// The roster and the table.
    pub placement: &'a Placement,
    /// The records.
    pub records: &'a Records,
}

impl View<'_> {
    /// A change that is refused if the roster has changed since this view.
    pub fn change(self, edit: Edit) -> Change {
        Change { from: Some(self.placement.roster.version), edit }
    }

    /// Whether the other nodes refuse a node's certificates.
    pub(crate) fn is_revoked(self, node: NodeId) -> bool {
        self.records.is_revoked(&node_name(node))
    }

    /// Like [`Self::change`], for one record.
    pub(crate) fn store(self, edit: RecordEdit) -> Change {
        self.change(Edit::Records(vec![edit]))
    }
}

/// Identifies one run of a node's process, from its start to its exit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RunId(pub u64);

/// A member's progress towards the roster. Builds that predate the controller report only this.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RosterReport {
    /// The version of its roster.
    pub version: RosterVersion,
    /// Whether it has caught up in every group, and each group has committed that roster.
    pub has_converged: bool,
    /// How long each member that it does not hear has been silent.
    pub silent_ms: BTreeMap<NodeId, u64>,
}

/// Why a node counts as unavailable although it answers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Impairment {
    #[error("is stopping")]
    Stopping,
    #[error("has a disk that does not finish its writes")]
    DiskHangs,
    #[error("has a full disk")]
    DiskFull,
    #[error("has damaged data, which is being repaired")]
    Damaged,
    #[error("does not serve yet")]
    NotServing,
    #[error("has a replica that has failed or stalled")]
    ReplicaFailed,
}

/// The state of a member's replica of a Raft group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplicaReport {
    /// The last entry that its state includes.
    pub applied: LogIndex,
    /// The entry that it cannot apply, if it is stuck or parked.
    pub stuck_at: Option<EntryId>,
    /// Whether it has stored a skip of that entry, as of the report's version of the records.
    pub has_promised: bool,
}

impl ReplicaReport {
    pub(crate) fn has_applied(&self, entry: EntryId) -> bool {
        self.applied >= entry.index
    }
}

/// A node's report of its own state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// Changes with each start.
    pub run: RunId,
    /// The newest level that its build understands.
    pub build_level: u32,
    /// Whether the node's data directory has a hold of the level that is not in the cluster's records yet.
    pub holds_level: bool,
    /// Its progress towards the roster.
    pub roster: RosterReport,
    /// The version of its records.
    pub records: u64,
    /// The other nodes that it hears.
    pub hears: BTreeSet<NodeId>,
    /// The number of Raft groups that it leads.
    pub leaderships: u32,
    /// The CA that has signed the certificate of its member port.
    pub issuer: String,
    /// The node's own health problem, if it has one.
    pub impairment: Option<Impairment>,
    /// Describes under-replicated data that the node knows of, for an operator.
    pub shortfall: Option<String>,
    /// Its replicas. Only [`Self::to_full_bytes`] encodes them, because version 0.2.0 asks workers
    /// for a report without them.
    pub replicas: BTreeMap<GroupId, ReplicaReport>,
}

impl Report {
    /// Encodes the report with its replicas.
    pub fn to_full_bytes(&self) -> Bytes {
        (self.clone(), self.replicas.clone()).to_bytes()
    }

    /// Decodes what [`Self::to_full_bytes`] has encoded.
    pub fn from_full_bytes(bytes: &Bytes) -> Result<Self, Malformed> {
        let (report, replicas) = <(Self, _)>::from_bytes(bytes)?;
        Ok(Self { replicas, ..report })
    }
}

/// A view, and the reports that its node has just gathered.
#[derive(Clone, Copy, Debug)]
pub struct Survey<'a> {
    /// The node's copy of the system group's state.
    pub view: View<'a>,
    /// The reports of the nodes that have answered, including its own.
    pub reports: &'a BTreeMap<NodeId, Report>,
}

impl Survey<'_> {
    /// Whether a member has caught up with the view's roster in every group.
    pub(crate) fn has_converged(self, node: NodeId) -> bool {
        let report = self.reports.get(&node).map(|it| &it.roster);
        report
            .is_some_and(|it| it.has_converged && it.version == self.view.placement.roster.version)
    }

    /// Whether the surveying node hears another one.
    pub(crate) fn hears(self, node: NodeId) -> bool {
        self.reports.get(&self.view.node).is_some_and(|own| own.hears.contains(&node))
    }

    /// Whether a node has reported, or another node's report says that it is reachable.
    pub(crate) fn is_up(self, node: NodeId) -> bool {
        self.reports.iter().any(|(id, report)| *id == node || report.hears.contains(&node))
    }
}

/// Why a request is not granted. Nothing is changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Refusal {
    /// A token or a key is not valid.
    #[error("{0}")]
    Denied(String),
    /// A retry will not help until the cause is removed.
    #[error("{0}")]
    Refused(String),
    /// The same request may be granted in a moment.
    #[error("{0}")]
    NotYet(String),
}

impl From<MalformedRecord> for Refusal {
    fn from(record: MalformedRecord) -> Self {
        Self::Refused(record.to_string())
    }
}

/// Lists nodes for a message, as in `n2, n3`.
pub fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

wire_format!(struct RunId { 0 });
wire_format!(struct RosterReport { version, has_converged, silent_ms });
wire_format!(enum Impairment {
    1 => Stopping,
    2 => DiskHangs,
    3 => DiskFull,
    4 => Damaged,
    5 => NotServing,
    6 => ReplicaFailed,
});
wire_format!(struct ReplicaReport { applied, stuck_at, has_promised });
wire_format!(struct Report {
    run, build_level, holds_level, roster, records, hears, leaderships, issuer, impairment, shortfall;
    replicas
});
