//! The schedule of backups, as every node knows it.

use std::collections::BTreeMap;

use quorate_contracts::NodeId;
use serde::{Deserialize, Serialize};

/// The schedule and its state, without secrets. Times are cluster time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupSchedule {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub repository: String,
    /// The time between two backups.
    pub every_s: u64,
    /// The retention rules of `quorate backup prune`, keyed by the last word of each flag. 0 disables a rule.
    pub keep: BTreeMap<String, u16>,
    /// Whether backups hold the certificate authority.
    pub keeps_authority: bool,
    /// When backups to this repository were first scheduled.
    pub created_unix_ms: u64,
    /// When the next run is due.
    pub next_unix_ms: u64,
    /// The node that is taking a backup.
    pub running_on: Option<NodeId>,
    /// When a run last ended without an error.
    pub last_success_unix_ms: Option<u64>,
    /// Why the last run failed, if it did.
    pub last_error: Option<String>,
}
