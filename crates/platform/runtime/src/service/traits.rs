//! The traits that a service implements. [`NodeService`] is a configured service, whether or not it is
//! enabled. [`Running`] represents a service that has started.

use std::any::Any;
use std::fs::File;
use std::io;
use std::path::Path;

use quorate_contracts::NodeId;
use serde_json::Value;

use super::{Departure, LocalFuture, OpenContext, Start};
use crate::catalog::edits::{Author, PendingEdit};
use crate::config::{ConfigError, MemberAddress, NodeConfig, SettingsTable};
use crate::error::ServeError;
use crate::status::{ClientPort, Metrics, NodeStatus};
use crate::tls::ClientTls;

/// A configured service. The type of the service's configuration table implements this trait.
pub trait NodeService: SettingsTable {
    /// Opens the service's ports. Returns the function that starts it, or `None` if it is disabled.
    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError>;

    /// Whether the service is enabled on this node. If not, the others divide its share.
    fn is_enabled(&self) -> bool {
        true
    }

    /// The service's client ports on this node, by protocol. Commands find them in the status.
    fn ports(&self, _own: &MemberAddress) -> Vec<(&'static str, Option<ClientPort>)> {
        Vec::new()
    }

    /// Validates the settings, apart from their declared ranges.
    fn check(&self, _: &NodeConfig) -> Result<(), ConfigError> {
        Ok(())
    }

    /// Resolves relative paths against the configuration file's directory.
    fn resolve(&mut self, _directory: &Path) {}

    /// Returns the service's client TLS settings, if any, along with the label that identifies the
    /// certificate in the status and metrics.
    fn tls(&self) -> Option<(&'static str, &ClientTls)> {
        None
    }
}

/// One kind of data or work that keeps a draining node in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Holding {
    /// A plural noun, such as "chunks".
    pub what: &'static str,
    /// How many are left, or `None` if that is not known at the moment.
    pub count: Option<u64>,
}

/// A number that the dashboard charts. Its name is the protocol's, a dot, and a word.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChartMetric {
    /// A count that only grows, and is charted as a rate.
    Counter(&'static str, u64),
    /// A current amount.
    Gauge(&'static str, u64),
}

/// A service that has started.
pub trait Running {
    /// Applies the settings that take effect without a restart. `table` is the service's [`NodeService`].
    fn reconfigure(&self, _table: &dyn Any) {}

    /// Stops accepting connections, and tells connected clients that the node is shutting down.
    fn close(&self) {}

    /// Waits until all requests accepted by other threads have reached the group's thread. This is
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

    /// Returns the data and work that the service must still move off a draining node. Only voters are asked.
    /// A count of 0 must mean that removing the node loses no data, no redundancy and no work.
    fn holdings(&self, _node: NodeId) -> LocalFuture<'_, Vec<Holding>> {
        Box::pin(async { Vec::new() })
    }

    /// Names the data that may lose its last replica if these nodes leave, as in "the guest chat".
    fn check_removal<'a>(&'a self, _: &'a Departure) -> LocalFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    /// Returns the reason why an operator's request must be refused in the cluster's current state, if there
    /// is one.
    fn objection<'a>(&'a self, _: Intent<'a>) -> LocalFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    /// Creates the resources that a user needs in this service, after the user has been given grants.
    fn prepare_for<'a>(
        &'a self,
        _: &'a crate::cluster::users::User,
    ) -> LocalFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Adds the metrics that do not follow from the service's status alone.
    fn add_metrics<'a>(&'a self, _: &'a NodeStatus, _: &'a mut Metrics) -> LocalFuture<'a, ()> {
        Box::pin(async {})
    }

    /// The service's metrics on this node, for the dashboard's charts.
    fn chart_metrics(&self, _: &NodeStatus) -> Vec<ChartMetric> {
        Vec::new()
    }

    /// Applies an edit from the dashboard, or returns `None` if its `act` belongs to another service.
    fn edit(&self, _act: &str, _: &Value, _: &Author) -> Option<PendingEdit> {
        None
    }
}

/// An operator's request that a service may [veto](Running::objection).
#[derive(Clone, Copy)]
pub enum Intent<'a> {
    /// Move all data and work off a node.
    Drain(NodeId),
    /// Set a cluster-wide setting to this value.
    Set(&'a str, &'a serde_json::Value),
}
