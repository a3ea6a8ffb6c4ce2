//! The routes that show who does what.

use quorate_contracts::admin_routes;
use quorate_runtime::cluster::access::Found;
use quorate_runtime::cluster::users::{ADMIN, STATUS};

pub use crate::calls::access::{ByNode, NodeUsage, Search};

admin_routes! {
    pub const ROUTES;
    /// Searches the access logs of all nodes by `?search=JSON`, which has a `filter`, and `spans` to continue with.
    SEARCH = GET "/audit", Grant(ADMIN), Secret, () => ByNode<Found>;
    /// Each node's counters by service and user.
    USAGE = GET "/usage", Grant(STATUS), Status, () => ByNode<NodeUsage>;
}
