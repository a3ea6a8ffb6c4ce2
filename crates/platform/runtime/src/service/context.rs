//! A service starts in two steps, so that all ports can be opened before the log is read. A port
//! conflict is therefore reported immediately, and clients that connect early simply wait.

use std::rc::Rc;

use quorate_contracts::{GroupId, NodeId};
use quorate_roster::Roster;

use super::Running;
use crate::budget::Budgets;
use crate::catalog::Catalog;
use crate::cluster::level::ClusterLevel;
use crate::cluster::membership::MembershipHandle;
use crate::cluster::records::ClusterRecords;
use crate::cluster::users::UserWatch;
use crate::cluster::views::ViewService;
use crate::config::{MemberAddress, NodeConfig};
use crate::disk::{DataDir, DiskGauge};
use crate::error::ServeError;
use crate::groups::{GroupBuilder, Inbox};
use crate::members::{Certified, Connector, Lane, Lanes, Link, LinkEvent, Links, PlacementWatch};
use crate::net::Detached;
use crate::tls::CertificateLoader;

/// A function that starts a service after its ports have been opened. It adds the service's groups
/// to the node. The service accepts clients once it is ready.
pub type Start = Box<dyn FnOnce(&mut StartContext<'_>) -> Result<Box<dyn Running>, ServeError>>;

/// The context that a service needs to open its ports.
pub struct OpenContext<'a> {
    /// The node's own settings.
    pub config: &'a NodeConfig,
    /// This node's entry in the list of members.
    pub own: &'a MemberAddress,
    /// The services' shares of the node, and their meters.
    pub budgets: &'a Budgets,
    /// Reads certificates and keys, and reloads them when they change.
    pub loader: &'a mut CertificateLoader,
    /// The cluster's users and settings.
    pub records: &'a ClusterRecords,
    /// Authenticates the cluster's users.
    pub users: &'a UserWatch,
}

/// The context that a service needs to start.
pub struct StartContext<'a> {
    /// The node's own settings.
    pub config: &'a NodeConfig,
    /// The whole configuration, including the tables of other services.
    pub settings: &'a serde_json::Value,
    /// All services, also those that are off.
    pub catalog: Catalog,
    /// The node's data directory.
    pub data_dir: &'a DataDir,
    /// The member list as of the node's start.
    pub roster: &'a Roster,
    /// The members, the workers and the groups' replicas, kept up to date.
    pub placement: PlacementWatch,
    /// Hosts the service's groups. On a worker, it accepts only `GroupBuilder::add_remote`.
    pub groups: GroupBuilder<'a>,
    /// The services' shares of the node, and their meters.
    pub budgets: &'a Budgets,
    /// The event loop's inbox.
    pub inbox: &'a Inbox,
    /// Reads and changes the member list and the placement table. A worker cannot use it.
    pub membership: &'a MembershipHandle,
    /// The cluster's users and settings.
    pub records: ClusterRecords,
    /// Authenticates the cluster's users.
    pub users: UserWatch,
    /// Tells which messages and log entries all members understand.
    pub level: ClusterLevel,
    /// Statistics for the disk that holds the log.
    pub disk: DiskGauge,
    /// Provides views and leases to services that replicate without Raft.
    pub views: ViewService,
    /// The handles that a service offers to the services that start after it, found by their type.
    pub exports: hyper::http::Extensions,
    /// The values that the services publish in this node's row of the placement table. They may change them
    /// later.
    pub published: tokio::sync::watch::Sender<std::collections::BTreeMap<String, String>>,
    /// The lanes that services have opened.
    pub lanes: Lanes,
    /// The links between workers and voters.
    pub links: Links,
    /// Connects to members on the control lane.
    pub connector: Connector,
    /// Closes the connections of revoked nodes, if the cluster has its own authority.
    pub certified: Option<Rc<Certified>>,
}

impl StartContext<'_> {
    /// Opens a lane for a service's bulk data. `receive` gets each connection that a member opens
    /// on the lane, and the returned connector opens connections to members.
    pub fn open_lane(
        &mut self,
        lane: Lane,
        receive: impl Fn(NodeId, Detached) + 'static,
    ) -> Connector {
        self.lanes.open(lane, receive);
        self.connector(lane)
    }

    /// Connects a group's service on workers with the same service on voters. `receive` runs on the
    /// control thread, and must only queue the event or do little work.
    pub fn open_link(&mut self, group: GroupId, receive: impl Fn(LinkEvent) + 'static) -> Link {
        self.links.open(group, receive)
    }

    /// Whether this node runs without Raft state. That does not change while the process runs.
    pub fn is_worker(&self) -> bool {
        self.config.is_worker()
    }

    /// Returns a connector for a lane that is opened later.
    pub fn connector(&self, lane: Lane) -> Connector {
        self.connector.on_lane(lane)
    }

    /// This node's id.
    pub fn node(&self) -> NodeId {
        self.config.node
    }
}
