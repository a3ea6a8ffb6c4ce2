//! Shows operators which replicas have failed or stalled.

use quorate_contracts::{EntryId, LogIndex, Service, Term};
use quorate_raft::{Outage, Replica};
use serde::{Deserialize, Serialize};

use super::GroupStatus;

/// Why a replica serves no clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutageKind {
    /// Its state is being replaced.
    #[default]
    Rebuilding,
    /// It cannot apply an entry.
    Stuck,
    /// A majority cannot apply an entry.
    Parked,
}

/// The outage of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutageStatus {
    /// How far it reaches.
    pub kind: OutageKind,
    /// The index of the entry that cannot be applied, or 0.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// Whether the replica knows that the entry is about to be skipped, and so will not apply it.
    pub has_promised: bool,
}

impl OutageStatus {
    pub(crate) fn of<S: Service>(replica: &Replica<S>) -> Option<Self> {
        let outage = replica.outage()?;
        let kind = match outage {
            Outage::Rebuilding => OutageKind::Rebuilding,
            Outage::Stuck(_) => OutageKind::Stuck,
            Outage::Parked(_) => OutageKind::Parked,
        };
        let entry = outage.entry().unwrap_or_default();
        let has_promised = replica.has_stopped_before(entry);
        Some(Self { kind, index: entry.index.0, term: entry.term.0, has_promised })
    }

    /// The outage as the replica states it.
    pub fn outage(self) -> Outage {
        let entry = EntryId::new(LogIndex(self.index), Term(self.term));
        match self.kind {
            OutageKind::Rebuilding => Outage::Rebuilding,
            OutageKind::Stuck => Outage::Stuck(entry),
            OutageKind::Parked => Outage::Parked(entry),
        }
    }
}

impl GroupStatus {
    /// Why the group serves no clients on this node, if it has failed or stalled.
    pub fn trouble(&self) -> Option<String> {
        let stall =
            |ms: u64| format!("the service's thread has not run for {} s", ms.div_ceil(1_000));
        self.stalled_ms.map(stall).or(self.outage.map(|it| it.outage().to_string()))
    }
}

/// Logs that a replica's outage has begun, changed or ended.
pub(crate) fn log_outage<S: Service>(group: &dyn std::fmt::Display, replica: &Replica<S>) {
    let cause = &replica.failures().cause;
    match replica.outage() {
        None => tracing::info!(%group, "the replica is rebuilt, and serves again"),
        Some(_) if replica.raft().is_quarantined() => {}
        Some(Outage::Rebuilding) => tracing::error!(
            %group, cause,
            "the replica has failed: its state is discarded and rebuilt, and it continues to vote"
        ),
        Some(Outage::Stuck(entry)) => tracing::error!(
            %group, %entry, cause,
            "the replica cannot apply an entry; it waits for the state of one that can"
        ),
        Some(Outage::Parked(entry)) => tracing::error!(
            %group, %entry, cause,
            "the group is parked, because its replicas cannot apply an entry. Install a corrected \
             build, or run `quorate log skip`"
        ),
    }
}
