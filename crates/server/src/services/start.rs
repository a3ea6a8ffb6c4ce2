//! A service starts in two steps, so that all ports can be opened before the log is read. A port
//! conflict is therefore reported immediately, and clients that connect early simply wait.

use quorate_contracts::NodeId;

use super::Running;
use super::file_system::FileSystem;
use crate::config::{MemberAddress, ServeConfig};
use crate::data_dir::DataDir;
use crate::disk::DiskGauge;
use crate::inbox::Inbox;
use crate::members::{Lanes, MemberAuth};
use crate::node::ServeError;
use crate::registry::MembershipHandle;
use crate::restored::GroupBuilder;
use crate::threads::ConnectionThread;
use crate::tls::renewal::CertificateLoader;
use crate::views::ViewService;

/// A function that starts a service after its ports have been opened. It adds the service's groups
/// to the node. The service accepts clients once it is ready.
pub(crate) type Start =
    Box<dyn FnOnce(&mut StartContext<'_>) -> Result<Box<dyn Running>, ServeError>>;

/// The context that a service needs to open its ports (`ports::listen`).
pub(crate) struct OpenContext<'a> {
    pub(crate) config: &'a ServeConfig,
    /// This node's entry in the list of members.
    pub(crate) own: &'a MemberAddress,
    /// Reads certificates and keys, and reloads them when they change.
    pub(crate) loader: &'a mut CertificateLoader,
}

/// The context that a service needs to start.
pub(crate) struct StartContext<'a> {
    pub(crate) config: &'a ServeConfig,
    pub(crate) data_dir: &'a DataDir,
    /// Hosts the service's groups.
    pub(crate) groups: GroupBuilder<'a>,
    /// The event loop's inbox.
    pub(crate) inbox: &'a Inbox,
    /// The threads that serve client connections. If the list is empty, the control thread serves
    /// them.
    pub(crate) threads: &'a [ConnectionThread],
    /// Reads and changes the member list.
    pub(crate) membership: &'a MembershipHandle,
    /// Statistics for the disk that holds the log.
    pub(crate) disk: DiskGauge,
    /// Provides views and leases to services that replicate without Raft.
    pub(crate) views: ViewService,
    /// Connections to other members, and their security settings. They are used by services that
    /// replicate without Raft.
    pub(crate) lanes: Lanes,
    pub(crate) auth: &'a MemberAuth,
    /// A handle to the file system, available to services that start after the file service. It is
    /// `None` if the file service is disabled.
    pub(crate) file_system: Option<FileSystem>,
}

impl StartContext<'_> {
    pub(crate) fn node(&self) -> NodeId {
        NodeId(self.config.node)
    }
}
