//! Runs a chain replica (`quorate_chain`) for a service, separately from the Raft groups. The
//! replica has its own thread, directory, disk threads and connections to members. As a result,
//! Raft votes are never queued behind large values, and the node keeps running if the replica
//! fails.
//!
//! A chain consumes no resources until it is used. A node starts its replica when the first client
//! connects. That replica then connects to the other nodes, which makes them start their own
//! replicas.
//!
//! | file | what it does |
//! | --- | --- |
//! | `mod` | the control thread's side |
//! | `driver` | the replica's thread: sockets, files and a clock for `quorate_chain::Driver` |
//! | `directory` | the replica's directory, and the handling of damaged files |

mod directory;
mod driver;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use quorate_chain::Replica;
use quorate_contracts::{GroupId, Malformed, NodeId, Service, Time};
use quorate_node::Event;
use quorate_views::ViewUpdate;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::event_loop::spawn_thread;
use crate::groups::{Administered, Shared};
use crate::members::Lane;
use crate::net::Detached;
use crate::service::StartContext;
use crate::status::NodeStatus;
use driver::Setup;

pub use directory::Directory;
pub use quorate_chain::Durability;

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

/// The adapter between a chain's service and its clients. It runs on the replica's thread.
pub trait ChainAdapter: 'static {
    /// The protocol that the clients speak.
    type Service: Service;

    /// Creates the service for a new replica. Any clients of the previous replica are disconnected.
    fn start_service(&mut self, seed: u64) -> Self::Service;

    /// Whether any client is connected.
    fn has_clients(&self) -> bool;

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

    /// Publishes the replica's status to the control thread. This is called a few times a second.
    fn report(&self, now: Time, replica: &Replica<Self::Service>);
}

/// A message from the control thread to the replica's thread.
enum Command {
    News(ViewUpdate),
    Members(BTreeMap<NodeId, String>),
    Connection(NodeId, Box<Detached>),
    CatchUp(oneshot::Sender<bool>),
    Snapshot(oneshot::Sender<io::Result<File>>),
    /// Answer pending requests, leave the chain if enough replicas remain, and exit.
    Stop,
}

/// A handle to a replica's thread.
#[derive(Clone)]
pub struct Chain {
    name: ChainName,
    directory: Directory,
    commands: mpsc::UnboundedSender<Command>,
    waker: Arc<Notify>,
}

impl Chain {
    /// Starts the replica's thread. The `adapter` closure is called on that thread, with the notifier
    /// that wakes the event loop. The `report` closure is called on the control thread, with a flag
    /// that says whether the replica's thread has exited.
    pub fn start<F: ChainAdapter>(
        node: &mut StartContext<'_>,
        name: ChainName,
        (durability, replicas_min): (Durability, usize),
        adapter: impl FnOnce(Arc<Notify>) -> io::Result<F> + Send + 'static,
        report: impl Fn(bool, &mut NodeStatus) + 'static,
    ) -> io::Result<Self> {
        let (sender, commands) = mpsc::unbounded_channel();
        let directory = Directory::new(node.data_dir.path(), name);
        let chain = Self { name, directory, commands: sender, waker: Arc::default() };
        let (for_updates, for_connections) = (chain.clone(), chain.clone());
        let connector = node.open_lane(name.lane, move |member, channel| {
            for_connections.send(Command::Connection(member, Box::new(channel)));
        });
        let setup = Setup {
            name,
            directory: chain.directory.clone(),
            durability,
            replicas_min,
            config: node.config.clone(),
            connector,
            views: node
                .views
                .connect(name.name, move |update| for_updates.send(Command::News(update))),
            waker: chain.waker.clone(),
        };
        let thread = spawn_thread(name.name, async move || {
            let run = async { driver::run(&setup, commands, adapter(setup.waker.clone())?).await };
            if let Err(error) = run.await {
                tracing::error!(service = name.name, %error, "the service has stopped on this node; fix the cause and restart the node");
            }
        })?;
        let (members, report) = (BTreeMap::new(), Box::new(report));
        node.groups.add(Supervisor {
            chain: chain.clone(),
            thread,
            members,
            report,
            poll_at: None,
        });
        Ok(chain)
    }

    fn send(&self, command: Command) {
        // If the thread has exited, the message is dropped. Any caller that is waiting for a reply
        // then finds its channel closed.
        _ = self.commands.send(command);
        self.waker.notify_one();
    }

    /// Returns a snapshot that contains every acknowledged write, or `None` if the chain was never
    /// used.
    pub async fn back_up(&self, status: &NodeStatus) -> io::Result<Option<File>> {
        let name = self.name.name;
        if !self.directory.exists() && status.views.iter().all(|view| view.name != name) {
            return Ok(None);
        }
        let (answer, has_caught_up) = oneshot::channel();
        self.send(Command::CatchUp(answer));
        if has_caught_up.await != Ok(true) {
            return Err(io::Error::other(format!(
                "this node is not serving {name}, so it may lack acknowledged writes"
            )));
        }
        let (answer, file) = oneshot::channel();
        self.send(Command::Snapshot(answer));
        file.await
            .map_err(|_| io::Error::other(format!("the snapshot of {name} was abandoned")))?
            .map(Some)
    }
}

/// A callback that adds a service's status to the node's status. The first argument says whether
/// the service's thread has exited.
type Report = Box<dyn Fn(bool, &mut NodeStatus)>;

/// A proxy for the replica, which the node hosts alongside its groups. It forwards the member list
/// to the replica, and delays a graceful shutdown until the replica has stopped.
struct Supervisor {
    chain: Chain,
    thread: JoinHandle<()>,
    members: BTreeMap<NodeId, String>,
    report: Report,
    /// The next time to check whether the thread has exited. This is set only during a shutdown.
    poll_at: Option<Time>,
}

impl quorate_node::Hosted<Shared> for Supervisor {
    fn id(&self) -> GroupId {
        self.chain.name.group
    }

    fn deadline(&self) -> Option<Time> {
        self.poll_at
    }

    fn step(&mut self, now: Time, event: Event, shared: &mut Shared) {
        const POLL: Duration = Duration::from_millis(5);
        match event {
            Event::Second { .. } if self.members != shared.members.addresses() => {
                self.members = shared.members.addresses();
                self.chain.send(Command::Members(self.members.clone()));
            }
            Event::HandOver => {
                self.chain.send(Command::Stop);
                self.poll_at = Some(now + POLL);
            }
            Event::Wake => self.poll_at = (!self.thread.is_finished()).then_some(now + POLL),
            _ => {}
        }
    }

    fn received(&mut self, _: Time, _: NodeId, _: &Bytes, _: &mut Shared) -> Result<(), Malformed> {
        Err(Malformed("a chain's message arrived on the control connection"))
    }

    fn is_busy(&self) -> bool {
        self.poll_at.is_some()
    }
}

impl Administered for Supervisor {
    fn report(&self, status: &mut NodeStatus) {
        (self.report)(self.thread.is_finished(), status);
    }
}
