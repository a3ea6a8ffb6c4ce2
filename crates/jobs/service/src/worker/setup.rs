//! The node settings that the worker's thread needs.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

use quorate_contracts::NodeId;
use quorate_files::webhdfs::FileAccess;
use quorate_runtime::catalog::ADMIN;
use quorate_runtime::error::ServeError;
use quorate_runtime::members::{Connector, Lane, PlacementWatch};
use quorate_runtime::net::Channel;
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::sync::lock;

use super::folders::Folders;
use crate::budget::{Limits, Meters, TaskMemory};
use crate::config::{Config, private_paths};
use crate::sandbox::{ClosedPorts, Sandbox, temporary_folders, usual_paths, write_only_folders};

pub(crate) const LANE: Lane = Lane(3);

pub(crate) struct Setup {
    pub(super) node: NodeId,
    pub(super) config: Config,
    limits: Mutex<Limits>,
    pub(super) memory: TaskMemory,
    pub(super) folders: Folders,
    /// The sandbox rules that apply to all attempts.
    pub(super) sandbox: Sandbox,
    /// Task attempts fail when free disk space drops below this value. This threshold is reached
    /// before the Raft log starts refusing writes.
    pub(super) free_bytes_min: u64,
    pub(super) file_system: Option<Arc<dyn FileAccess>>,
    pub(super) closed_ports: Mutex<ClosedPorts>,
    configured_admin_ports: BTreeSet<u16>,
    placement: PlacementWatch,
    connector: Connector,
}

impl Setup {
    pub(crate) fn new(
        node: &StartContext<'_>,
        config: Config,
        limits: Limits,
        meters: &Meters,
        session: u64,
    ) -> Result<Self, ServeError> {
        let hidden = private_paths(&config, node.config, node.settings);
        let temporary = temporary_folders(&hidden, node.config.managed);
        let writable = [&config.writable[..], &temporary].concat();
        Ok(Self {
            node: node.node(),
            limits: Mutex::new(limits),
            memory: TaskMemory::new(meters.tasks.clone(), limits.asked_memory_bytes),
            folders: Folders::open(node.data_dir.path(), session, &limits, meters)?,
            sandbox: Sandbox {
                hidden,
                readable: [&config.readable[..], &usual_paths()].concat(),
                job_folder: None,
                writable,
                write_only: write_only_folders(&config.writable),
                allow_unconfined: config.allow_unconfined,
                is_strict: node.config.managed,
                closes_ports: node.config.admin_trusts_owner(),
                port_rules: None,
                takes_more_orders: false,
                disk_gates: quorate_bulk::path_of_gates(),
            },
            closed_ports: Mutex::default(),
            configured_admin_ports: node.config.members.iter().map(|it| it.admin.port()).collect(),
            config,
            free_bytes_min: node.config.disk_reserve_bytes().saturating_add(120 << 20),
            file_system: node.exports.get().cloned(),
            placement: node.placement.clone(),
            connector: node.connector(LANE),
        })
    }

    pub(super) fn limits(&self) -> Limits {
        *lock(&self.limits)
    }

    /// The number of slots stays, because the coordinator has been told it.
    pub(super) fn set_limits(&self, limits: Limits) {
        let mut known = lock(&self.limits);
        *known = Limits { slots: known.slots, ..limits };
        self.memory.set_limits(limits.worker_memory_bytes, limits.asked_memory_bytes);
    }

    /// The ports that tasks must not reach: the admin ports of all nodes, since any of them may run
    /// on this host.
    pub(super) fn admin_ports(&self) -> BTreeSet<u16> {
        if !self.sandbox.closes_ports {
            return BTreeSet::new();
        }
        let placement = self.placement.borrow();
        let published = placement.table.nodes.values().map(|row| &row.registration.published);
        let ports = published.filter_map(|it| it.get(ADMIN)?.rsplit(':').next()?.parse().ok());
        ports.chain(self.configured_admin_ports.iter().copied()).collect()
    }

    pub(super) async fn dial(&self, node: NodeId) -> io::Result<Channel> {
        let address = self.placement.borrow().addresses().remove(&node);
        let address = address.ok_or_else(|| io::Error::other("it is not in the cluster"))?;
        self.connector.connect(node, &address).await
    }
}
