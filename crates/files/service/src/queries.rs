//! What the node itself asks its master. A master in an outage answers nothing, because its state
//! is incomplete.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Removal, describe_loss};
use quorate_runtime::catalog::query::Query;
use quorate_runtime::groups::Inbox;
use quorate_runtime::service::Departure;
use tokio::time::timeout;

use crate::adapter::GROUP;
use crate::file_system::FileSystem;

/// The counts of the other services wait for this one.
const HOLDINGS_TIMEOUT: Duration = Duration::from_millis(500);
const GUARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The dashboard's request for a handle to the file system.
pub(super) struct HandleRequest;

impl Query for HandleRequest {
    type Answer = FileSystem;
}

/// Asks whether any command was ever applied.
pub(super) struct IsUsed;

impl Query for IsUsed {
    type Answer = bool;
}

/// Asks for a read barrier, and whether it was passed.
pub(super) struct CatchUp;

impl Query for CatchUp {
    type Answer = bool;
}

/// Asks how many replicas keep a node in the cluster.
pub(super) struct Holdings(pub(super) NodeId);

impl Query for Holdings {
    type Answer = u64;
}

/// Objects if the leaving nodes hold the only replica of a chunk, or may hold one.
pub(super) async fn loss_by(
    inbox: &Inbox,
    file_system: &FileSystem,
    departure: &Departure,
) -> Option<String> {
    let Departure { leaving, staying, .. } = departure.clone();
    let loses = async {
        // A master that has just started knows no chunks yet.
        catch_up(inbox).await.then_some(())?;
        match inbox.query(GROUP, IsUsed).await? {
            true => file_system.would_lose_data(Removal { leaving, staying }).await.ok(),
            false => Some(false),
        }
    };
    describe_loss(timeout(GUARD_TIMEOUT, loses).await.ok().flatten())
}

/// The number of replicas that keep a node in the cluster, or `None` if that is not known yet.
pub(super) async fn holdings(inbox: &Inbox, node: NodeId) -> Option<u64> {
    timeout(HOLDINGS_TIMEOUT, inbox.query(GROUP, Holdings(node))).await.ok()?
}

/// Waits until this master has every acknowledged write, without starting the data thread.
pub(super) async fn catch_up(inbox: &Inbox) -> bool {
    inbox.query(GROUP, CatchUp).await.unwrap_or(false)
}
