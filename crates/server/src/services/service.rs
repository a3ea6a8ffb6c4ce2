//! The interface between a node and a service. [`Service`] describes a service, whether or not it
//! is enabled. [`Running`] represents a service that has started.

use std::fs::File;
use std::io;
use std::path::Path;
use std::pin::Pin;

use axum::Router;
use bytes::Bytes;
use quorate_contracts::{GroupId, NodeId};
use serde_json::Value;

use super::{OpenContext, ServicesConfig, ServicesStatus, Start};
use crate::admin::{AdminHandle, ClientsStatus, Metrics, NodeStatus};
use crate::config::{ConfigError, MemberAddress, ServeConfig};
use crate::dashboard::{Author, Dashboard, EditResult, Page};
use crate::figures::Stats;
use crate::node::ServeError;
use crate::tls::ClientTls;

/// A future that runs on the event loop's thread.
pub(crate) type LocalFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Describes a service. Only `name` and `open` are required.
pub(crate) trait Service: Sync {
    /// The service's name, which is also the name of its configuration table.
    fn name(&self) -> &'static str;

    /// Opens the service's ports. Returns the function that starts it, or `None` if it is disabled.
    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError>;

    /// Validates the service's configuration table.
    fn check(&self, _: &ServeConfig) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Resolves relative paths in the service's table against the configuration file's directory.
    fn resolve(&self, _: &mut ServicesConfig, _directory: &Path) {}

    /// Returns the service's client TLS settings, if any, along with the label that identifies the
    /// certificate in the status and metrics.
    fn tls<'c>(&self, _: &'c ServicesConfig) -> Option<(&'static str, &'c ClientTls)> {
        None
    }

    /// Top-level aliases for keys in the service's table, as pairs of alias and key.
    fn aliases(&self) -> &'static [(&'static str, &'static str)] {
        &[]
    }

    /// Configuration keys whose values are secret and must not appear in messages.
    fn secret_keys(&self) -> &'static [&'static str] {
        &[]
    }

    /// The service's Raft groups. Every backup includes their state.
    fn groups(&self) -> &'static [ServiceGroup] {
        &[]
    }

    /// Returns a command for `quorate recover` to append to this group's log. At that point, the
    /// log may be missing its most recent entries.
    fn recovery_entry(&self, _: GroupId, _survivor: NodeId) -> Option<Bytes> {
        None
    }

    /// The text to publish for a member in the member list, if any. See `published`.
    fn published(&self, _: &MemberAddress) -> Option<String> {
        None
    }

    /// Updates the published text when a member changes its address.
    fn moved(&self, _published: &mut String, _from: &str, _to: &str) {}

    /// Whether the service's clients can edit the published text.
    fn clients_edit_members(&self) -> bool {
        false
    }

    /// Extracts the service's client statistics. Returns `None` if the service is disabled or has
    /// no client port.
    fn clients<'s>(&self, _: &'s ServicesStatus) -> Option<&'s ClientsStatus> {
        None
    }

    /// Adds the service's statistics to the overview.
    fn add_stats(&self, _: &ServicesStatus, _: &mut Stats) {}

    /// The service's routes on the admin port. `may_back_up` says whether admins can download all
    /// of the service's data.
    fn admin_routes(&self, _may_back_up: bool) -> Router<AdminHandle> {
        Router::new()
    }

    /// The service's page on the dashboard.
    fn page(&self) -> Option<&'static Page> {
        None
    }

    /// The routes that serve the data for the service's dashboard page.
    fn dashboard_routes(&self) -> Router<Dashboard> {
        Router::new()
    }
}

/// A Raft group of a service.
pub(crate) struct ServiceGroup {
    /// The group's id. It must never change, since logs, backups and messages contain it.
    pub(crate) id: GroupId,
    /// The number of empty entries that `quorate recover` appends. They advance the log index,
    /// because clients may remember positions beyond the end of the surviving member's log.
    pub(crate) recovery_index_gap: u64,
}

/// A service that has started.
pub(crate) trait Running {
    /// Stops accepting connections, and tells connected clients that the node is shutting down.
    fn close(&self) {}

    /// Waits until all requests accepted by other threads have reached the control thread. This is
    /// called after `close`.
    fn quiesce(&self) -> LocalFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Waits briefly for the last replies to be sent.
    fn flush(&self) -> LocalFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Waits until this node has applied every acknowledged write, as a linearizable read does.
    /// Returns false if the node could not catch up.
    fn catch_up(&self) -> LocalFuture<'_, bool> {
        Box::pin(async { true })
    }

    /// Takes an up-to-date snapshot of the state that the service keeps outside its Raft groups.
    /// Returns `None` if there is no such state.
    fn back_up<'a>(&'a self, _: &'a NodeStatus) -> LocalFuture<'a, io::Result<Option<File>>> {
        Box::pin(async { Ok(None) })
    }

    /// Adds the service's metrics to the node's metrics.
    fn add_metrics<'a>(&'a self, _: &'a NodeStatus, _: &'a mut Metrics) -> LocalFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Applies an edit from the dashboard, or returns `None` if `thing` belongs to another service.
    /// An edit's `act` consists of a verb and an object type, as in `set_znode`.
    fn edit(
        &self,
        _thing: &str,
        _edit: &Value,
        _author: &Author,
    ) -> Option<LocalFuture<'static, EditResult>> {
        None
    }
}
