//! The routes that show who does what.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, admin_routes};
use quorate_runtime::cluster::access::{Filter, Found, Span, UserUsage};
use quorate_runtime::cluster::users::{ADMIN, STATUS};
use serde::{Deserialize, Serialize};

admin_routes! {
    pub const ROUTES;
    /// Searches the access logs of all nodes by `?search=JSON`, which has a `filter`, and `spans` to continue with.
    SEARCH = GET "/audit", Grant(ADMIN), Secret, () => ByNode<Found>;
    /// Each node's counters by service and user.
    USAGE = GET "/usage", Grant(STATUS), Status, () => ByNode<NodeUsage>;
}

/// Each node's answer. It is null if the node is down, or runs an older build.
pub type ByNode<T> = BTreeMap<NodeId, Option<T>>;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Search {
    pub filter: Filter,
    /// What to search of each node's log. The whole log of another node is searched.
    pub spans: BTreeMap<NodeId, Span>,
}

#[derive(Serialize, Deserialize)]
pub struct NodeUsage {
    /// The node's own clock, by which rates are computed. It does not jump.
    pub clock_ms: u64,
    pub users: Vec<UserUsage>,
}
