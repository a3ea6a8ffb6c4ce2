//! Declares the admin port's routes for instances.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::NodeId;
use quorate_runtime::cluster::users::{ADMIN, BACKUP, Grant};
use serde::{Deserialize, Serialize};

use super::{Described, Options};

quorate_contracts::admin_routes! {
    pub const ROUTES;
    /// The Redis instances and their shards: all with the grant `status`, and otherwise those that the user may use.
    LIST = GET "/redis/instances", User, Status, () => Vec<Described>;
    /// Creates an instance. It takes `maxmemory` in bytes, `policy`, `durability`, `replicas` and `shards`.
    CREATE = POST "/redis/instances/{name}", Grant(ADMIN), Change, Options => InstanceReply;
    /// Changes `maxmemory`, `policy` or `replicas`, or begins a change of `shards`, where 0 means none.
    /// `?force=true` accepts that commands with keys of several slots will fail.
    CHANGE = PATCH "/redis/instances/{name}", Grant(ADMIN), Change, Options => InstanceReply;
    /// Tries a list of `name` and `options` in order, as creations or changes, and stores nothing. It
    /// answers with the first refusal, or `null`.
    TRY = POST "/redis/dry-run", Grant(ADMIN), Secret, Vec<Wanted> => Option<Refused>;
    /// Deletes an instance with its data, and ends the grants for it unless `?keep_grants=true` is given.
    DELETE = DELETE "/redis/instances/{name}", Grant(ADMIN), Change, () => Deleted;
    /// An instance with its password.
    PASSWORD = GET "/redis/instances/{name}/password", Grant(ADMIN), Secret, () => InstanceReply;
    /// Restarts a chain that is down from this node's replica. It takes the view's `epoch`, and the `idle` nodes.
    RECOVER = POST "/redis/recover/{chain}", Grant(ADMIN), Change, RecoverRequest => ();
    /// The instances, with the options that create them again.
    BACKUP_LIST = GET "/backup/redis", Grant(BACKUP), Secret, () => Vec<Listed>;
    /// A snapshot of a shard. If the list has `switches` for its instance, pass that as `?switches=N`.
    SNAPSHOT = GET "/backup/redis/{name}/{shard}", Grant(BACKUP), Secret;
}

/// The query that leaves the grants for a deleted instance to the next one of its name.
pub const KEEP_GRANTS: &str = "keep_grants=true";

/// The query that gives an instance shards although its clients use keys of several slots.
pub const FORCE: &str = "force=true";

/// The reply to a deletion.
#[derive(Serialize, Deserialize)]
pub struct Deleted {
    /// The instance.
    #[serde(flatten)]
    pub reply: InstanceReply,
    /// The grants that each user has lost.
    #[serde(default)]
    pub revoked: BTreeMap<String, Vec<Grant>>,
}

/// The reply to a request about one instance.
#[derive(Serialize, Deserialize)]
pub struct InstanceReply {
    /// The instance.
    pub instance: Described,
    /// A cluster with users has none.
    pub password: Option<String>,
}

/// An instance to create, or a change to one that exists.
#[derive(Serialize, Deserialize)]
pub struct Wanted {
    /// Its name.
    pub name: String,
    /// The body of the request.
    pub options: Options,
}

/// Why a [`Wanted`] instance would be refused.
#[derive(Serialize, Deserialize)]
pub struct Refused {
    /// Its name.
    pub name: String,
    /// The cause, for people.
    pub cause: String,
}

/// See [`quorate_chain::Recovery`].
#[derive(Serialize, Deserialize)]
pub struct RecoverRequest {
    /// The view in which the chain is down.
    pub epoch: u64,
    /// The nodes whose replicas do not serve in that view.
    pub idle: BTreeSet<NodeId>,
}

/// An instance as a backup sees it. Its JSON is a stored format.
#[derive(Serialize, Deserialize)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// The options that create it again.
    pub options: Options,
    /// The number of its snapshots.
    pub shards: u64,
    /// How often its shards have been replaced. All snapshots must come from the same ones.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub switches: u32,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The query that asks for a snapshot of the shards after this many switches.
pub fn switches_query(switches: u32) -> String {
    if switches == 0 { String::new() } else { format!("switches={switches}") }
}

impl Listed {
    /// See [`Options::loading`].
    pub fn is_loading(&self) -> bool {
        self.options.loading == Some(true)
    }
}
