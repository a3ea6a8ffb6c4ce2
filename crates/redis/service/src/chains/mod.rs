//! Runs a chain replica (`quorate_chain`) for a service, in a child process of the node. The process
//! has its own memory limit, directory, client sockets and connections to members. As a result, Raft
//! votes are never queued behind large values, and the node keeps running if the replica fails.
//!
//! The node binds the ports, authenticates members' incoming connections, and passes both to the
//! process. It holds the lease for the replica, and restarts the process when it ends.
//!
//! A chain consumes no resources until it is used. When the first client connects, a voter gives the
//! chain a row in the placement table. The nodes of that row then start their replicas.
//!
//! | file | process | what it does |
//! | --- | --- | --- |
//! | `mod` | node | the interface for services |
//! | `supervisor` | node | starts, watches and restarts the process, as `quorate_chain::ProcessLifecycle` decides |
//! | `gateways` | node | which process accepts clients; direct clients; connections from gateways |
//! | `proxy` | node | the replica's place in the node's event loop, where it follows the placement table |
//! | `notices` | node | tells the other nodes that a replica is busy or has died of a command |
//! | `instances` | node | the chains of the service's named instances, which come and go |
//! | `holdings` | node | whether the chain still needs a node |
//! | `limits` | node | the settings that change while the chain runs |
//! | `backups` | node | takes a snapshot, or fetches one |
//! | `protocol` | both | the messages between the two |
//! | `certificates`, `users` | both | pass certificates and users to the process |
//! | `marker` | both | shared memory that says which operation the process died of |
//! | `driver` | child | the main function and the event loop |
//! | `environment` | child | sockets, files and a clock for `quorate_chain::ChainDriver` |
//! | `watchdog` | child | tells a busy process from a dead one |
//! | `memory`, `upkeep` | child | the memory limit; frees garbage and defragments between rounds |

mod backups;
mod certificates;
mod driver;
mod environment;
mod gateways;
mod holdings;
mod instances;
mod limits;
mod marker;
mod memory;
mod notices;
mod protocol;
mod proxy;
mod supervisor;
mod upkeep;
mod users;
mod watchdog;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;

use quorate_chain::{ChainsRole, Placer, PlacerConfig};
use quorate_contracts::NodeId;
use rustls::ServerConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use certificates::Peers;
use protocol::{NodeMessage, Start};
use proxy::Proxy;
use quorate_runtime::members::passing;
use quorate_runtime::members::{Connector, Lane, PlacementWatch};
use quorate_runtime::net::Port;
use quorate_runtime::service::StartContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::tasks::{keep_running, spawn_essential, spawn_local};
use quorate_runtime::tls::{ClientTls, Reloadable};
use supervisor::{ProcessLifecycle, ReplicaSupervisor, Task};

pub(crate) use driver::{ReplicaContext, run_replica};
pub(crate) use gateways::GatewayDialler;
pub(crate) use instances::{InstanceChains, InstanceState, ReplicaSettings};
pub(crate) use limits::ChainLimits;
pub(crate) use marker::{Marker, Operation};
pub(crate) use quorate_chain::{ChainRoute, Durability, LENGTH_MAX, Recovery};
use quorate_runtime::chain_directory::{ChainName, Directory};

/// The part of a chain's service that stays in the node.
pub(crate) trait ChainObserver {
    /// Receives the result of [`RedisAdapter::status`].
    fn receive(&self, status: &[u8]);

    /// Receives the number of replicas that a write needs.
    fn set_replicas_min(&self, count: usize);

    /// Receives the chain's role.
    fn set_role(&self, _: ChainsRole) {}

    /// Forgets the status of a process that has ended.
    fn reset(&self);

    /// Adds the service's status to the node's.
    fn report(&self, process: &ProcessStatus, row: &RowStatus, status: &mut NodeStatus);
}

/// The node's information about its replica's process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessStatus {
    /// The process's id, while one is running.
    pub pid: Option<u32>,
    /// Its resident memory, without the program, which it shares with the node.
    pub resident_bytes: u64,
    /// Its memory limit. It has none while it loads or copies its data.
    pub memory_limit_bytes: Option<u64>,
    /// How many processes have ended since the node started.
    pub restarts: u64,
    /// Why the last one ended.
    pub last_end: Option<String>,
}

/// A chain's row in the placement table, as this node knows it. It is empty until the chain has one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RowStatus {
    /// The number of replicas to keep.
    pub replicas: u32,
    /// The nodes that must run a replica.
    pub placed: Vec<NodeId>,
    /// The placed nodes that do not serve. A worker without a replica has no such information.
    pub missing: Vec<NodeId>,
}

/// How to run a chain's replica.
pub(crate) struct ChainSetup {
    /// The chain.
    pub(crate) name: ChainName,
    /// The subcommand of this program that calls [`run_replica`].
    pub(crate) command: &'static str,
    /// When a write counts as durable.
    pub(crate) durability: Durability,
    /// The settings that can change later.
    pub(crate) limits: ChainLimits,
    /// The connections on which nodes without a replica fetch snapshots.
    pub(crate) backup_lane: Lane,
    /// The process's limit of open files.
    pub(crate) descriptors: u64,
    /// The clients' ports. They stay open while the process restarts.
    pub(crate) ports: Vec<Port>,
    /// The ports' TLS settings, and the configuration that the node reloads from them.
    pub(crate) tls: Option<(ClientTls, Reloadable<ServerConfig>)>,
}

impl ChainSetup {
    fn start_order(&self, node: &StartContext<'_>) -> Start {
        let storage = node.config.storage();
        let bytes = |path: &Path| path.as_os_str().as_bytes().to_vec();
        let has_two_members = limits::has_two_members(node.roster, node.config.managed);
        Start {
            node_pid: std::process::id(),
            credentials: node.connector.credentials(),
            instance: None,
            data_dir: bytes(node.data_dir.path()),
            disk_delay_file: node.config.disk_delay_file.as_deref().map(bytes),
            disk_gates: quorate_bulk::path_of_gates(),
            durability: self.durability,
            replicas_min: self.limits.replicas_needed(has_two_members) as u64,
            memory_bytes: self.limits.memory_bytes,
            descriptors: self.descriptors,
            digest_interval_ms: node.config.digest_interval().map(|it| it.as_millis() as u64),
            snapshot_log_bytes: node.config.snapshot_log_bytes,
            segment_bytes: storage.segment_bytes,
            reserve_bytes: storage.reserve_bytes,
            free_bytes_min: storage.free_bytes_min,
            free_bytes_of_others: node.config.disk_reserve_bytes(),
            service: self.limits.settings.clone(),
        }
    }
}

/// A handle to a chain's replica.
#[derive(Clone)]
pub(crate) struct Chain {
    supervisor: Rc<ReplicaSupervisor>,
    /// The supervisors of the named instances' chains, by their names.
    named: Rc<RefCell<BTreeMap<String, Rc<ReplicaSupervisor>>>>,
    backups: Connector,
    placement: PlacementWatch,
}

impl Chain {
    /// Hosts a replica. Its process starts once the chain is used and is placed on this node.
    pub(crate) fn start(
        node: &mut StartContext<'_>,
        setup: ChainSetup,
        observer: impl ChainObserver + 'static,
    ) -> io::Result<Self> {
        let name = setup.name;
        let log_arguments = node.config.log_arguments.iter().cloned();
        let directory = Directory::new(node.data_dir.path(), name);
        let placer = Placer::new(PlacerConfig {
            chain: name.key(),
            node: node.node(),
            is_worker: node.is_worker(),
            had_files: directory.exists(),
            replace_after: setup.limits.replace_after,
        });
        let lifecycle = ProcessLifecycle::new(directory.is_being_deleted());
        let supervisor = Rc::new(ReplicaSupervisor {
            name,
            chain: name.name.into(),
            arguments: [setup.command.to_owned()].into_iter().chain(log_arguments).collect(),
            start: RefCell::new(setup.start_order(node)),
            lock: Rc::new(node.data_dir.share_lock()?),
            limits: watch::Sender::new(setup.limits),
            views: node.views.clone(),
            directory,
            is_worker: node.is_worker(),
            tasks: node.inbox.requests(name.group),
            observer: Box::new(observer),
            changed: Notify::new(),
            stopped: Notify::new(),
            route: watch::Sender::new(placer.route().clone()),
            placer: RefCell::new(placer),
            lifecycle: RefCell::new(lifecycle),
            state: Default::default(),
        });
        let listeners = setup.ports.into_iter().map(|port| Rc::new(port.into_descriptor()));
        supervisor.state.borrow_mut().listeners = listeners.collect();
        let backups = backups::open_lane(node, setup.backup_lane, supervisor.clone());
        let chain =
            Self { supervisor, named: Rc::default(), backups, placement: node.placement.clone() };
        if let Some((tls, loaded)) = setup.tls {
            chain.share_certificates(Peers::clients(&tls), tls, loaded)?;
        }
        if let Some((tls, loaded)) = node.config.member_tls.as_ref().zip(node.connector.tls()) {
            chain.share_certificates(Peers::Members, tls.as_server(), loaded)?;
        }
        chain.follow_limits(node);
        chain.add_proxy(node);
        chain.connect(node);
        chain.follow_route();
        let supervisor = chain.supervisor.clone();
        spawn_essential("chain supervisor", async move {
            supervisor.clone().supervise().await;
            if supervisor.is_abandoned() {
                supervisor.views.forget(&supervisor.chain);
                instances::delete_files(supervisor.chain.clone(), supervisor.directory.clone())
                    .await;
            }
        });
        Ok(chain)
    }

    /// Follows where this node should send its clients.
    pub(crate) fn route(&self) -> watch::Receiver<ChainRoute> {
        self.supervisor.route.subscribe()
    }

    /// Orders this node's replica of the view `name` to restart its chain. Returns false if the node
    /// runs no such replica.
    pub(crate) fn recover(&self, name: &str, recovery: &Recovery) -> bool {
        let mut is_sent = false;
        self.for_each(|supervisor| {
            if supervisor.chain == name && supervisor.has_process() {
                supervisor.send(&NodeMessage::Recover(recovery.clone()));
                is_sent = true;
            }
        });
        is_sent
    }

    /// Calls `visit` for the service's own chain, and for those of its instances.
    fn for_each(&self, mut visit: impl FnMut(&ReplicaSupervisor)) {
        visit(&self.supervisor);
        self.named.borrow().values().for_each(|supervisor| visit(supervisor));
    }

    /// Passes members' connections and messages, views and the cluster's level to the replica.
    fn connect(&self, node: &mut StartContext<'_>) {
        let supervisor = self.supervisor.clone();
        node.open_lane(supervisor.name.lane, move |member, channel| {
            let supervisor = supervisor.clone();
            spawn_local(async move {
                let deliver = move |fds| supervisor.pass_connection(member, fds);
                let handing_over = async { passing::pass(channel.attach()?, deliver).await };
                if let Err(error) = handing_over.await {
                    tracing::warn!(%member, %error, "closed a member's data connection");
                }
            });
        });
        let chain = self.clone();
        node.views.listen(move |update| chain.for_each(|it| it.pass_update(update)));
        if node.users.is_enforced() {
            let watch = node.users.clone();
            let chain = self.clone();
            chain.supervisor.set_awaits_users(true);
            keep_running("chain users", move || users::share(watch.clone(), chain.clone()));
        }
        let chain = self.clone();
        let level = node.level.clone();
        chain.supervisor.set_level(level.get());
        spawn_essential("chain level", async move {
            loop {
                let known = chain.supervisor.state.borrow().level;
                level.risen_above(known).await;
                chain.for_each(|supervisor| supervisor.set_level(level.get()));
            }
        });
    }

    /// Passes the table's changes and the workers' notices to the node's event loop.
    fn add_proxy(&self, node: &mut StartContext<'_>) {
        let supervisor = self.supervisor.clone();
        let tasks = supervisor.tasks.clone();
        let mut placement = node.placement.clone();
        spawn_essential("chain placement", async move {
            while placement.changed().await.is_ok() {
                tasks.push(Task::Refresh);
            }
        });
        let tasks = supervisor.tasks.clone();
        let link =
            node.open_link(supervisor.name.group, move |event| tasks.push(Task::Link(event)));
        let proxy = Proxy::new(node, supervisor, link);
        node.groups.add(proxy);
    }

    /// Passes certificates to the replica, now and whenever the node has reloaded them.
    fn share_certificates(
        &self,
        peers: Peers,
        tls: ClientTls,
        loaded: Reloadable<ServerConfig>,
    ) -> io::Result<()> {
        let chain = self.clone();
        let pass =
            move |copies: Vec<_>| chain.for_each(|it| it.pass_certificates(peers, copies.clone()));
        pass(certificates::copy(peers, &tls)?);
        spawn_essential("chain certificates", async move {
            loop {
                loaded.reloaded().await;
                match certificates::copy(peers, &tls) {
                    Ok(copies) => pass(copies),
                    Err(error) => {
                        tracing::error!(%error, "the replica's process keeps its old certificate");
                    }
                }
            }
        });
        Ok(())
    }
}
