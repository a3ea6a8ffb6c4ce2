//! Runs a chain replica (`quorate_chain`) for a service, in a child process of the node. The process
//! has its own memory limit, directory, client sockets and connections to members. As a result, Raft
//! votes are never queued behind large values, and the node keeps running if the replica fails.
//!
//! The node binds the ports, authenticates members' incoming connections, and passes both to the
//! process. It holds the lease for the replica, and restarts the process when it ends.
//!
//! A chain consumes no resources until it is used. A node starts its replica when the first client
//! connects. That replica then connects to the other nodes, which makes them start their own
//! replicas.
//!
//! | file | process | what it does |
//! | --- | --- | --- |
//! | `mod` | node | the interface for services; messages about replicas between members |
//! | `supervisor` | node | starts, watches and restarts the process |
//! | `route` | node | where the node sends its clients |
//! | `gateways` | node | who accepts clients; connections from nodes without a replica |
//! | `protocol` | both | the messages between the two |
//! | `certificates` | both | passes certificates to the process |
//! | `marker` | both | shared memory that says which operation the process died of |
//! | `driver` | child | the main function and the event loop |
//! | `environment` | child | sockets, files and a clock for `quorate_chain::Driver` |
//! | `watchdog` | child | tells a busy process from a dead one |
//! | `memory` | child | the memory limit |
//! | `directory` | child | the replica's directory, and the handling of damaged files |

mod certificates;
mod directory;
mod driver;
mod environment;
mod gateways;
mod marker;
mod memory;
mod protocol;
mod route;
mod supervisor;
mod watchdog;

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_chain::Replica;
use quorate_contracts::{GroupId, Malformed, NodeId, Service, Time, WireFormat};
use quorate_node::Event;
use rustls::ServerConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::spawn_local;

use crate::child::descriptor;
use crate::groups::{Administered, Shared};
use crate::level::BOUNDED_WORK;
use crate::members::Lane;
use crate::net::{Channel, Port};
use crate::service::StartContext;
use crate::status::NodeStatus;
use crate::tls::{ClientTls, Reloadable};
use certificates::Peers;
use protocol::{MemberNotice, NodeMessage, Start};
use supervisor::Supervisor;

pub use directory::Directory;
pub use driver::{ReplicaContext, run_replica};
pub use marker::{Marker, Operation};
pub use quorate_chain::Durability;
pub use route::ChainRoute;

/// A chain's identifiers, which must not change between versions.
#[derive(Clone, Copy, Debug)]
pub struct ChainName {
    /// The name of the chain's view and of its directory.
    pub name: &'static str,
    /// The chain's id in logs, backups and messages. No Raft group uses the same id.
    pub group: GroupId,
    /// The connections between its replicas.
    pub lane: Lane,
}

/// The adapter between a chain's service and its clients. It runs in the replica's process.
pub trait ChainAdapter: 'static {
    /// The protocol that the clients speak.
    type Service: Service;

    /// Creates the service for a new replica. Any clients of the previous replica are disconnected.
    fn start_service(&mut self, seed: u64) -> Self::Service;

    /// Tells the service the cluster's level.
    fn reach_level(&mut self, level: u32);

    /// Tells the service not to execute an operation, because a process has died of it.
    fn refuse(&mut self, operation: Operation);

    /// Begins or ceases to accept clients on the ports. A new adapter does not accept.
    fn set_accepting(&mut self, accepts: bool);

    /// Serves the clients that another node relays over this connection.
    fn serve_gateway(&mut self, channel: Channel);

    /// Takes the client input that has arrived since the last call.
    fn take_request(&mut self) -> Option<<Self::Service as Service>::Request>;

    /// Queues a reply to a client.
    fn reply(&mut self, reply: <Self::Service as Service>::Reply);

    /// Sends the replies that were produced in this round of the event loop.
    fn flush(&mut self);

    /// Reports through `answer` whether the replica has caught up with all writes acknowledged so
    /// far.
    fn catch_up(&mut self, answer: oneshot::Sender<bool>);

    /// Stops accepting new requests.
    fn drain(&mut self);

    /// Whether any request is still waiting for a reply.
    fn is_busy(service: &Self::Service) -> bool;

    /// The memory that the replica's state needs.
    fn data_bytes(replica: &Replica<Self::Service>) -> u64;

    /// Encodes the replica's status for [`ChainObserver::receive`]. This is called a few times a
    /// second.
    fn status(&self, now: Time, replica: &Replica<Self::Service>) -> Vec<u8>;
}

/// The part of a chain's service that stays in the node.
pub trait ChainObserver {
    /// Takes what [`ChainAdapter::status`] has returned.
    fn receive(&self, status: &[u8]);

    /// Forgets the status of a process that has ended.
    fn reset(&self);

    /// Adds the service's status to the node's.
    fn report(&self, process: &ProcessStatus, status: &mut NodeStatus);
}

/// What the node knows about its replica's process.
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

/// How to run a chain's replica.
pub struct ChainSetup {
    /// The chain.
    pub name: ChainName,
    /// The subcommand of this program that calls [`run_replica`].
    pub command: &'static str,
    /// When a write counts as durable.
    pub durability: Durability,
    /// Writes are refused while fewer replicas are serving.
    pub replicas_min: usize,
    /// The memory of the process. The chain's buffers are sized to fit.
    pub memory_bytes: u64,
    /// The process's limit of open files.
    pub descriptors: u64,
    /// The process is restarted if one round of its event loop takes longer.
    pub busy_max: Duration,
    /// The clients' ports. They stay open while the process restarts.
    pub ports: Vec<Port>,
    /// The ports' TLS settings, and the configuration that the node reloads from them.
    pub tls: Option<(ClientTls, Reloadable<ServerConfig>)>,
    /// The service's settings, for [`ReplicaContext::settings`].
    pub settings: Vec<u8>,
}

impl ChainSetup {
    fn start_order(&self, node: &StartContext<'_>) -> Start {
        let (storage, bytes) =
            (node.config.storage(), |path: &Path| path.as_os_str().as_bytes().to_vec());
        Start {
            node_pid: std::process::id(),
            credentials: node.connector.credentials(),
            data_dir: bytes(node.data_dir.path()),
            disk_delay_file: node.config.disk_delay_file.as_deref().map(bytes),
            durability: self.durability as u32,
            replicas_min: self.replicas_min as u64,
            memory_bytes: self.memory_bytes,
            descriptors: self.descriptors,
            digest_interval_ms: node.config.digest_interval().map(|it| it.as_millis() as u64),
            snapshot_log_bytes: node.config.snapshot_log_bytes,
            segment_bytes: storage.segment_bytes,
            reserve_bytes: storage.reserve_bytes,
            free_bytes_min: storage.free_bytes_min,
            free_bytes_of_others: node.config.disk_reserve_bytes(),
            service: self.settings.clone(),
        }
    }
}

/// A handle to a chain's replica.
#[derive(Clone)]
pub struct Chain {
    directory: Directory,
    supervisor: Rc<Supervisor>,
}

impl Chain {
    /// Hosts a replica. Its process starts when the chain is first used.
    pub fn start(
        node: &mut StartContext<'_>,
        setup: ChainSetup,
        observer: impl ChainObserver + 'static,
    ) -> io::Result<Self> {
        let (name, log_arguments) = (setup.name, node.config.log_arguments.iter().cloned());
        let supervisor = Rc::new(Supervisor {
            name,
            arguments: [setup.command.to_owned()].into_iter().chain(log_arguments).collect(),
            start: setup.start_order(node),
            lock: Rc::new(node.data_dir.share_lock()?),
            busy_max: setup.busy_max,
            views: node.views.clone(),
            notices: node.inbox.requests(name.group),
            observer: Box::new(observer),
            used: Notify::new(),
            stopped: Notify::new(),
            route: watch::Sender::new(ChainRoute { is_local: true, replicas: Vec::new() }),
            state: Default::default(),
        });
        let listeners = setup.ports.into_iter().map(|port| Rc::new(port.into_descriptor()));
        supervisor.state.borrow_mut().listeners = listeners.collect();
        let chain = Self { directory: Directory::new(node.data_dir.path(), name), supervisor };
        if let Some((tls, loaded)) = setup.tls {
            chain.share_certificates(Peers::clients(&tls), tls, loaded)?;
        }
        if let Some((tls, loaded)) = node.config.member_tls.as_ref().zip(node.connector.tls()) {
            chain.share_certificates(Peers::Members, tls.as_server(), loaded)?;
        }
        chain.connect(node);
        chain.follow_route();
        spawn_local(chain.supervisor.clone().supervise(chain.directory.exists()));
        Ok(chain)
    }

    /// Follows where this node should send its clients.
    pub fn route(&self) -> watch::Receiver<ChainRoute> {
        self.supervisor.route.subscribe()
    }

    /// Tells the cluster that a client has arrived at this node, so that the replicas start.
    pub fn mark_used(&self) {
        self.supervisor.used.notify_one();
    }

    /// Passes members' connections and messages, views and the cluster's level to the replica.
    fn connect(&self, node: &mut StartContext<'_>) {
        let supervisor = self.supervisor.clone();
        node.open_lane(supervisor.name.lane, move |member, channel| match descriptor(channel) {
            Ok(socket) => supervisor.pass_connection(member, socket),
            Err(error) => tracing::warn!(%member, %error, "closed a member's data connection"),
        });
        let supervisor = self.supervisor.clone();
        node.views.listen(move |update| supervisor.offer(&NodeMessage::Update(update)));
        let (supervisor, level) = (self.supervisor.clone(), node.level.clone());
        supervisor.state.borrow_mut().level = level.get();
        spawn_local(async move {
            loop {
                let known = supervisor.state.borrow().level;
                level.reached(known + 1).await;
                supervisor.state.borrow_mut().level = level.get();
                supervisor.send(&NodeMessage::Level(level.get()));
            }
        });
        node.groups.add(Proxy { supervisor: self.supervisor.clone(), is_stopping: false });
    }

    /// Passes certificates to the replica, now and whenever the node has reloaded them.
    fn share_certificates(
        &self,
        peers: Peers,
        tls: ClientTls,
        loaded: Reloadable<ServerConfig>,
    ) -> io::Result<()> {
        let supervisor = self.supervisor.clone();
        supervisor.pass_certificates(peers, certificates::copy(peers, &tls)?);
        spawn_local(async move {
            loop {
                loaded.reloaded().await;
                match certificates::copy(peers, &tls) {
                    Ok(copies) => supervisor.pass_certificates(peers, copies),
                    Err(error) => {
                        tracing::error!(%error, "the replica's process keeps its old certificate");
                    }
                }
            }
        });
        Ok(())
    }

    /// Returns a snapshot that contains every acknowledged write, or `None` if the chain was never
    /// used.
    pub async fn back_up(&self, status: &NodeStatus) -> io::Result<Option<File>> {
        let name = self.supervisor.name.name;
        if !self.directory.exists() && status.views.iter().all(|view| view.name != name) {
            return Ok(None);
        }
        let (answer, file) = oneshot::channel();
        self.supervisor.back_up(answer);
        let ended = |_| io::Error::other(format!("the process of {name} ended on this node"));
        file.await.map_err(ended)?.map(Some)
    }
}

/// Stands for the replica among the node's groups. It exchanges notices with the other members, and
/// delays a graceful shutdown until the process has exited.
struct Proxy {
    supervisor: Rc<Supervisor>,
    is_stopping: bool,
}

impl Proxy {
    fn send_notices(&self, shared: &Shared) {
        let is_understood = self.supervisor.state.borrow().level >= BOUNDED_WORK;
        let notices = self.supervisor.notices.take().into_iter().flatten();
        for notice in notices.filter(|_| is_understood) {
            for member in shared.members.connected() {
                shared.members.push(member, self.supervisor.name.group, &notice);
            }
        }
    }
}

impl quorate_node::Hosted<Shared> for Proxy {
    fn id(&self) -> GroupId {
        self.supervisor.name.group
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn step(&mut self, _: Time, event: Event, shared: &mut Shared) {
        let supervisor = &self.supervisor;
        match event {
            Event::Second { .. } => {
                let members = shared.members.addresses();
                if supervisor.state.borrow().members != members {
                    supervisor.send(&NodeMessage::Members(members.clone()));
                    supervisor.state.borrow_mut().members = members;
                }
            }
            Event::Requests => self.send_notices(shared),
            Event::HandOver => {
                supervisor.stop();
                self.is_stopping = true;
            }
            _ => {}
        }
    }

    fn received(
        &mut self,
        _: Time,
        from: NodeId,
        body: &Bytes,
        _: &mut Shared,
    ) -> Result<(), Malformed> {
        match MemberNotice::from_bytes(body)? {
            MemberNotice::Busy => self.supervisor.offer(&NodeMessage::MemberIsBusy(from)),
            MemberNotice::Fatal(operation) => self.supervisor.pass_fatal(operation),
        }
        Ok(())
    }

    fn is_busy(&self) -> bool {
        self.is_stopping && self.supervisor.has_process()
    }
}

impl Administered for Proxy {
    fn report(&self, status: &mut NodeStatus) {
        self.supervisor.report(status);
    }
}
