//! The admin port's routes for the cluster as a whole. `users`, `sessions`, `access`, `enrolment::api` and the services
//! declare the others.
#![expect(missing_docs, reason = "the routes describe their bodies")]

pub mod access;
pub mod sessions;
pub mod users;

use std::collections::BTreeSet;

use quorate_contracts::admin_routes;
use quorate_runtime::cluster::users::{ADMIN, BACKUP, Grant, MEMBERS, STATUS};
use quorate_runtime::status::{BackupSchedule, NodeStatus};
use serde::{Deserialize, Serialize};

use crate::authority::RecoveryKey;
use crate::backups::{Run, ScheduleRequest};
use crate::calls::ClusterStatus;
use crate::health::Health;
use crate::roles::{
    Completed, DrainProgress, Level, RestartBegun, RestartProgress, RestartRequest, RoleList,
    Skipped,
};
use crate::settings::Values;

admin_routes! {
    pub const ROUTES;
    /// 200 while the node serves clients, and otherwise 503.
    HEALTH = GET "/health", Nothing, Read;
    /// 200 while a load balancer should send this node the clients of a protocol, and otherwise 503.
    READY = GET "/ready/{protocol}", Nothing, Read;
    /// The node, its client ports, its Raft groups and its log.
    NODE_STATUS = GET "/status", User, Status, () => NodeStatus;
    /// The status and reachability of every member and worker.
    CLUSTER = GET "/cluster", User, Status, () => ClusterStatus;
    /// The cluster's health.
    FINDINGS = GET "/findings", Grant(STATUS), Status, () => Health;
    /// The metrics, as Prometheus text.
    METRICS = GET "/metrics", Grant(STATUS), Status;
    /// The caller's grants, or for an admin those of all users.
    GRANTS = GET "/grants", User, Read, () => BTreeSet<Grant>;
    /// The cluster's settings.
    SETTINGS = GET "/config", Grant(STATUS), Status, () => Values;
    /// Takes an object of changes, in which null removes a key. With `?text`, values are strings as
    /// on the command line.
    CONFIGURE = POST "/config", Grant(ADMIN), Change, Values => Values;
    /// Confirms a jump of the cluster's time to within a day of this time. It needs a voter.
    CONFIRM_TIME = POST "/clock/confirm/{unix_ms}", Grant(ADMIN), Change, () => Completed;
    /// Skips the entry at which a group is parked; with `?lose_writes_of=ID,ID`, without those nodes.
    SKIP = POST "/skip/{group}/{index}", Grant(ADMIN), Change, () => Skipped;

    /// Each node's role.
    ROLES = GET "/roles", User, Status, () => RoleList;
    /// Makes a node the leader of every group.
    LEAD = POST "/lead/{id}", Grant(MEMBERS), Change, () => Completed;
    /// The progress of a drain.
    DRAIN_PROGRESS = GET "/drain/{id}", Grant(STATUS), Status, () => DrainProgress;
    /// Starts a drain.
    DRAIN = POST "/drain/{id}", Grant(MEMBERS), Change, () => DrainProgress;
    /// Cancels a drain.
    CANCEL_DRAIN = DELETE "/drain/{id}", Grant(MEMBERS), Change, () => DrainProgress;
    /// Removes a node; with `?force=true`, even one with the last replica of some data.
    REMOVE = POST "/remove/{id}", Grant(MEMBERS), Change, () => Completed;
    /// Makes a member a worker.
    DEMOTE = POST "/demote/{id}", Grant(MEMBERS), Change, () => Completed;
    /// The state of the present or the last rolling restart.
    RESTART_PROGRESS = GET "/restarts", Grant(MEMBERS), Read, () => RestartProgress;
    /// Begins a rolling restart. It takes `only`, `timeout_s`, `allow_downtime` and `by_command`.
    BEGIN_RESTARTS = POST "/restarts", Grant(MEMBERS), Change, RestartRequest => RestartBegun;
    /// Ends the rolling restart after the present node.
    CANCEL_RESTARTS = DELETE "/restarts", Grant(MEMBERS), Change, () => Completed;
    /// The cluster's level, and whether it is held.
    LEVEL = GET "/level", Grant(MEMBERS), Read, () => Level;
    /// Holds the level.
    HOLD_LEVEL = POST "/level/hold", Grant(MEMBERS), Change, () => Level;
    /// Ends the hold.
    FINISH_UPGRADE = POST "/level/finish", Grant(MEMBERS), Change, () => Level;

    /// A snapshot of one service, or 204 if it was never used.
    SNAPSHOT = GET "/backup/services/{name}", Grant(BACKUP), Secret;
    /// One subtree of `zookeeper` or one prefix of `etcd`, in a binary format.
    PART = POST "/backup/parts/{service}", Grant(BACKUP), Secret;
    /// The users and settings, in the format of backups.
    RECORDS = GET "/backup/records", Grant(BACKUP), Secret;
    /// Records that a backup into a repository begins, and sends the users and settings.
    BEGIN_BACKUP = POST "/backup/records", Grant(BACKUP), Change;
    /// Records that a backup is complete.
    FINISH_BACKUP = POST "/backup/finished", Grant(BACKUP), Change;
    /// A step of an import or a restore into `zookeeper` or `etcd`, in a binary format.
    LOAD = POST "/load/{service}", Grant(ADMIN), Change;
    /// The schedule of backups with its last runs, or null.
    SCHEDULE = GET "/backup/schedule", Grant(STATUS), Status, () => Option<Scheduled>;
    /// Takes `repository`, `every_s`, `keep`, `password`, and optionally `at_s`, `limit_rate` and `s3`.
    SET_SCHEDULE = PUT "/backup/schedule", Grant(ADMIN), Change, ScheduleRequest => Option<Scheduled>;
    /// Removes the schedule with its secrets.
    REMOVE_SCHEDULE = DELETE "/backup/schedule", Grant(ADMIN), Change, () => Option<Scheduled>;
    /// Asks for a run at once, which also prunes.
    RUN_SCHEDULE = POST "/backup/schedule/run", Grant(ADMIN), Change, () => Option<Scheduled>;
    /// The `secret_id` that backups seal the authority to, or null.
    KEPT_AUTHORITY = GET "/backup/authority", Grant(STATUS), Status, () => KeptAuthority;
    /// Lets backups keep the authority. Another `key` than the present one needs `?replace=true`.
    KEEP_AUTHORITY = PUT "/backup/authority", Grant(ADMIN), Change, KeepRequest => KeptAuthority;
    /// Lets backups leave the authority out.
    OMIT_AUTHORITY = DELETE "/backup/authority", Grant(ADMIN), Change, () => KeptAuthority;

    CLIENTS = GET "/dashboard/clients", Grant(STATUS), Status;
    LOGIN_LINK = POST "/dashboard/links", User, Change, () => LoginLink;
}

#[derive(Serialize, Deserialize)]
pub struct Scheduled {
    #[serde(flatten)]
    pub schedule: BackupSchedule,
    pub runs: Vec<Run>,
    /// The number of the run that was last asked for.
    pub requested_run: u64,
    pub limit_rate: Option<u64>,
    /// The second of the day (UTC) from which periods count, unless runs drift through the day.
    pub at_s: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeepRequest {
    pub key: RecoveryKey,
}

#[derive(Serialize, Deserialize)]
pub struct KeptAuthority {
    pub secret_id: Option<String>,
}

/// A code that can be exchanged for a dashboard's session once, within so many seconds.
#[derive(Serialize, Deserialize)]
pub struct LoginLink {
    pub code: String,
    pub user: String,
    pub seconds: u64,
}
