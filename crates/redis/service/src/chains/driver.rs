//! The main function and the event loop of a replica's process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_chain::{ChainDriver, Config, DriverConfig, End, Message};
use quorate_contracts::{Feature, Incarnation, NodeId, Time, WireFormat};
use quorate_storage::StorageOptions;
use quorate_views::LeaseTerms;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, setrlimit};
use rustls::ServerConfig;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc, oneshot};

use super::certificates::Configurations;
use super::environment::Environment;
use super::instances::Purpose;
use super::memory::Memory;
use super::protocol::{NodeMessage, Report, Start};
use super::upkeep::Upkeep;
use super::watchdog::Watchdog;
use super::{ChainName, Directory, Marker, Operation};
use crate::adapter::RedisAdapter;
use quorate_runtime::disk::SECTOR_BYTES;
use quorate_runtime::members::passing;
use quorate_runtime::members::{
    Inbound, Lane, MemberEvent, MemberEvents, Members, Traffic, listen_on_lane,
};
use quorate_runtime::net::child::{ChildSocket, into_channel};
use quorate_runtime::os::{
    fit_allocator_to_limits, raise_open_files, random_u64, set_cluster_time, since_boot,
};
use quorate_runtime::threads::event_loop::{self, EventLoop, Mailbox, Next, local_runtime};
use quorate_runtime::threads::supervision::{flush_backtraces, restart_requested};
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use quorate_runtime::tls::Reloadable;

/// A round is considered busy if it sends at least this many replies.
const BUSY_REPLIES: usize = 4;
/// A connection is closed if no data arrives for this long. The timeout serves only to free the
/// socket, because failures are detected through leases.
const SILENCE: Duration = Duration::from_secs(4);
/// When memory runs out, the kernel kills jobs' tasks first, then this process, and the node last.
const OOM_SCORE_ADJUSTMENT: &str = "800";

/// The resources and settings that a service receives in its replica's process.
pub(crate) struct ReplicaContext {
    /// The service's settings, as the node has passed them.
    pub(crate) settings: Vec<u8>,
    /// The replicas that a write needs.
    pub(crate) replicas_min: usize,
    /// The process's limit of open files.
    pub(crate) descriptors: u64,
    /// The listeners that the node has bound, in the same order.
    pub(crate) listeners: Vec<TcpListener>,
    /// The TLS configuration for clients. It follows the node's reloads.
    pub(crate) tls: Option<Reloadable<ServerConfig>>,
    /// Wakes the event loop.
    pub(crate) waker: Arc<Notify>,
    /// Tells the node which operation is executing, in case the process dies of it.
    pub(crate) marker: Marker,
}

/// Runs the replica of a chain in this process, which a node has started with [`Chain::start`].
/// Call this on the main thread, before any other thread has started.
///
/// [`Chain::start`]: super::Chain::start
pub(crate) fn run_replica(
    name: ChainName,
    adapter: fn(ReplicaContext) -> io::Result<RedisAdapter>,
) -> io::Result<()> {
    fit_allocator_to_limits();
    local_runtime(name.name)?.block_on(async {
        let node = Rc::new(ChildSocket::new(standard_input()?)?);
        let result = tokio::select! {
            result = spawn_local(run(name, node.clone(), adapter)) => {
                result.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())))
            }
            cause = restart_requested() => Err(io::Error::other(cause)),
        };
        // The node may kill this process as soon as it has the report.
        flush_backtraces();
        result.inspect_err(|error| node.send(&Report::Failed(error.to_string()), Vec::new()))
    })
}

fn standard_input() -> io::Result<OwnedFd> {
    io::stdin().as_fd().try_clone_to_owned()
}

async fn run(
    mut name: ChainName,
    node: Rc<ChildSocket>,
    adapter: fn(ReplicaContext) -> io::Result<RedisAdapter>,
) -> io::Result<()> {
    let (commands, receiver) = Commands::new();
    commands.handle_signals()?;
    let (start, tls, fds) = receive_start(&node).await?;
    confine(name, &start)?;
    start.disk_gates.iter().for_each(|path| quorate_bulk::join_gates(path, false));
    let mut fds = fds.into_iter();
    let (lock, marker) = fds.next().zip(fds.next()).ok_or(io::ErrorKind::InvalidInput)?;
    // The data directory stays locked until the process has exited.
    std::mem::forget(lock);
    let span = tracing::info_span!("node", n = start.credentials.node.0);
    std::mem::forget(span.entered());
    let waker = commands.waker.clone();
    let mut connector = start.credentials.connector(name.lane, tls.members.clone());
    let mut directory = Directory::new(start.data_dir(), name);
    if let Some((chain, lane)) = &start.instance {
        connector = Purpose::Replica.connector(&connector.on_lane(Lane(*lane)), chain);
        directory = Directory::of_instance(start.data_dir(), name.name, chain);
        // The process serves this one chain.
        name.name = chain.clone().leak();
    }
    let member_tls = connector.tls();
    let context = ReplicaContext {
        settings: start.service.clone(),
        replicas_min: start.replicas_min as usize,
        descriptors: start.descriptors,
        listeners: fds.map(TcpListener::from).collect(),
        tls: tls.clients.clone(),
        waker: waker.clone(),
        marker: Marker::map(marker)?,
    };
    spawn_essential(
        "messages from the node",
        commands.clone().receive_node_messages(node.clone(), tls),
    );
    let config = driver_config(name, &start);
    let env = Environment {
        name,
        identity: connector.identity(),
        directory,
        node,
        waker: waker.clone(),
        members: Members::new(
            connector.offering_second_session(),
            SILENCE,
            false,
            random_u64()?,
            Traffic::default(),
        ),
        adapter: adapter(context)?,
        completions: Mailbox::new(waker.clone()),
        memory: RefCell::new(Memory::new(start.memory_bytes)),
        replies: 0,
        start,
    };
    let mut process =
        ReplicaProcess::new(ChainDriver::start(config, env)?, commands, receiver, member_tls)?;
    loop {
        match EventLoop::new(waker.clone()).run(&mut process).await? {
            End::Ahead => process = process.start_over()?,
            End::Retired => break process.driver.env().node.send(&Report::Retired, Vec::new()),
            End::Stopped if process.is_stopping => break,
            End::Stopped => break process.driver.env().node.send(&Report::PlacedAgain, Vec::new()),
        }
    }
    // Skip the destructors: the kernel frees the memory much faster when the process exits.
    std::mem::forget(process);
    Ok(())
}

async fn receive_start(node: &ChildSocket) -> io::Result<(Start, Configurations, Vec<OwnedFd>)> {
    let mut tls = Configurations::default();
    loop {
        match node.receive().await {
            Some((NodeMessage::Certificates(peers), copies)) => tls.load(peers, &copies)?,
            Some((NodeMessage::Time(reading), _)) => set_cluster_time(Some(reading)),
            Some((NodeMessage::Start(start), fds)) => return Ok((*start, tls, fds)),
            _ => return Err(io::Error::other("the standard input is not connected to a node")),
        }
    }
}

/// Ties this process to its node, names it, and sets its limits.
fn confine(name: ChainName, start: &Start) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if Pid::as_raw(rustix::process::getppid()).cast_unsigned() != start.node_pid {
        return Err(io::Error::other("the node has exited"));
    }
    rustix::thread::set_name(&std::ffi::CString::new(format!("quorate-{}", name.name))?)?;
    // Some containers forbid changing the score.
    _ = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJUSTMENT);
    raise_open_files();
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum.into_iter().chain([start.descriptors]).min();
    Ok(setrlimit(Resource::Nofile, Rlimit { current, maximum })?)
}

fn driver_config(name: ChainName, start: &Start) -> DriverConfig {
    let mut defaults = Config::new(start.credentials.node, Incarnation::FOUNDER);
    defaults.set_writes_min(start.replicas_min as usize);
    let part = |divisor: u64, most: usize| {
        ((start.memory_bytes / divisor) as usize).clamp(most / 16, most)
    };
    let storage = StorageOptions::default();
    // Segments are preallocated, and a node may have many small replicas.
    let segment_bytes = match start.instance {
        Some(_) => start.segment_bytes.min((start.memory_bytes / 16).next_power_of_two()),
        None => start.segment_bytes,
    };
    DriverConfig {
        name: name.name,
        group: name.group,
        replica: Config {
            // A joining replica receives one message at a time. The messages must be large, or it
            // would never catch up while clients keep writing.
            append_bytes: part(128, 4 << 20),
            piece_bytes: part(128, 1 << 20),
            in_flight_bytes_max: part(64, defaults.in_flight_bytes_max),
            join_memory_bytes: part(8, defaults.join_memory_bytes),
            digest_interval: start.digest_interval_ms.map(Duration::from_millis),
            // A restart reads the whole log into memory.
            snapshot_log_bytes: start.snapshot_log_bytes.min(start.memory_bytes / 4) as usize,
            ..defaults
        },
        durability: start.durability,
        storage: StorageOptions {
            segment_bytes,
            sector_bytes: Some(SECTOR_BYTES),
            reserve_bytes: start.reserve_bytes,
            free_bytes_min: start.free_bytes_min,
            free_bytes_of_others: start.free_bytes_of_others,
            batch_bytes: part(64, storage.batch_bytes),
            ..storage
        },
        terms: LeaseTerms::default(),
    }
}

/// An input for the event loop.
enum Command {
    NodeMessage(NodeMessage, Vec<OwnedFd>),
    Snapshot(oneshot::Sender<io::Result<File>>),
}

/// Passes commands to the event loop.
#[derive(Clone)]
struct Commands {
    sender: mpsc::UnboundedSender<Command>,
    waker: Arc<Notify>,
}

impl Commands {
    fn new() -> (Self, mpsc::UnboundedReceiver<Command>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { sender, waker: Arc::default() }, receiver)
    }

    fn send(&self, command: Command) {
        _ = self.sender.send(command);
        self.waker.notify_one();
    }

    /// A terminal or a service manager signals the node and its children together. SIGTERM stops the
    /// replica gracefully, and the other signals are left to the node.
    fn handle_signals(&self) -> io::Result<()> {
        drop((signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?));
        let mut terminate = signal(SignalKind::terminate())?;
        let commands = self.clone();
        spawn_essential("signals", async move {
            terminate.recv().await;
            commands.send(Command::NodeMessage(NodeMessage::Stop, Vec::new()));
        });
        Ok(())
    }

    async fn receive_node_messages(self, node: Rc<ChildSocket>, mut tls: Configurations) {
        while let Some((order, fds)) = node.receive().await {
            let NodeMessage::Certificates(peers) = order else {
                self.send(Command::NodeMessage(order, fds));
                continue;
            };
            if let Err(error) = tls.load(peers, &fds) {
                tracing::error!(%error, "the replica's process keeps its old certificate");
            }
        }
    }

    /// Takes a snapshot once the replica has caught up.
    async fn back_up(
        &self,
        name: &str,
        caught_up: oneshot::Receiver<bool>,
        announce: impl FnOnce(),
    ) -> io::Result<File> {
        if caught_up.await != Ok(true) {
            return Err(io::Error::other(format!(
                "this node is not serving {name}, so it may lack acknowledged writes"
            )));
        }
        announce();
        let (answer, file) = oneshot::channel();
        self.send(Command::Snapshot(answer));
        file.await.map_err(|_| io::Error::other(format!("the snapshot of {name} was abandoned")))?
    }
}

/// The driver and its inputs.
struct ReplicaProcess {
    driver: ChainDriver<Environment>,
    inbox: MemberEvents,
    /// The newest connection from each member.
    inbounds: BTreeMap<NodeId, Rc<Inbound>>,
    member_tls: Option<Reloadable<ServerConfig>>,
    commands: Commands,
    receiver: mpsc::UnboundedReceiver<Command>,
    watchdog: Watchdog,
    upkeep: Upkeep,
    level: u32,
    fatal: Vec<Operation>,
    is_stopping: bool,
    is_drained: bool,
    started: Duration,
    /// The time of the last round.
    now: Time,
}

impl ReplicaProcess {
    fn new(
        driver: ChainDriver<Environment>,
        commands: Commands,
        receiver: mpsc::UnboundedReceiver<Command>,
        member_tls: Option<Reloadable<ServerConfig>>,
    ) -> io::Result<Self> {
        Ok(Self {
            driver,
            inbox: MemberEvents::new(commands.waker.clone()),
            inbounds: BTreeMap::new(),
            member_tls,
            commands,
            receiver,
            watchdog: Watchdog::start(standard_input()?)?,
            upkeep: Upkeep::default(),
            level: 0,
            fatal: Vec::new(),
            is_stopping: false,
            is_drained: false,
            started: since_boot(),
            now: Time::ZERO,
        })
    }

    fn read_clock(&self) -> Time {
        Time::ZERO + (since_boot() - self.started)
    }

    fn handle_node_message(&mut self, order: NodeMessage, mut fds: Vec<OwnedFd>) {
        let now = self.read_clock();
        match order {
            NodeMessage::Update(update) => self.driver.update(now, update),
            NodeMessage::Time(reading) => {
                set_cluster_time(Some(reading));
                self.driver.read_wall_clock(now);
            }
            NodeMessage::Members(addresses) => self.driver.env().members.dial(addresses),
            NodeMessage::Connection(member) => self.listen(member, fds),
            NodeMessage::Gateway => {
                if let Some(fd) = fds.pop()
                    && !self.is_drained
                    && let Ok(channel) = into_channel(fd)
                {
                    self.driver.env_mut().adapter.serve_gateway(channel);
                }
            }
            NodeMessage::Client(address) if !self.is_drained => {
                if let (Some(socket), Ok(address)) = (fds.pop(), address.parse()) {
                    self.driver.env_mut().adapter.serve_client(socket.into(), address);
                }
            }
            NodeMessage::Accept(accepts) => {
                self.driver.env_mut().adapter.set_accepting(accepts && !self.is_drained);
            }
            NodeMessage::Users => {
                self.driver.env_mut().adapter.set_users(super::users::read(fds.pop()))
            }
            NodeMessage::Limits(start) => {
                let env = self.driver.env_mut();
                let replicas_min = start.replicas_min as usize;
                env.memory.get_mut().set_share(start.memory_bytes);
                env.adapter.set_limits(replicas_min, &start.service);
                self.driver.set_writes_min(replicas_min);
            }
            NodeMessage::Level(level) => self.reach_level(level),
            NodeMessage::MemberIsBusy(member) => {
                self.inbounds.get(&member).inspect(|inbound| inbound.record_arrival());
                self.driver.member_is_busy(now, member);
            }
            NodeMessage::Fatal(operation) => {
                self.fatal.push(operation);
                self.driver.env_mut().adapter.refuse(operation);
            }
            NodeMessage::Assign(assignment) => self.driver.assign(now, assignment),
            NodeMessage::Recover(recovery) => self.driver.recover(now, recovery),
            NodeMessage::BackUp(number) => self.back_up(number),
            NodeMessage::Stop if !self.is_stopping => {
                self.is_stopping = true;
                self.drain();
                self.driver.stop(now);
            }
            NodeMessage::Stop
            | NodeMessage::Start(_)
            | NodeMessage::Certificates(_)
            | NodeMessage::Client(_) => {}
        }
    }

    fn drain(&mut self) {
        if !std::mem::replace(&mut self.is_drained, true) {
            self.driver.env_mut().adapter.drain();
            self.commands.waker.notify_one();
        }
    }

    fn reach_level(&mut self, level: u32) {
        self.level = level;
        self.driver.env_mut().adapter.reach_level(level);
        if Feature::SixthRelease.is_on(level) {
            self.driver.report_intact();
        }
    }

    /// Replaces the replica with an empty one, and passes it the level and the fatal operations that the node
    /// has sent.
    fn start_over(mut self) -> io::Result<Self> {
        self.driver = self.driver.start_over()?;
        self.reach_level(self.level);
        self.fatal.iter().for_each(|operation| self.driver.env_mut().adapter.refuse(*operation));
        Ok(self)
    }

    /// Reads from a member.
    fn listen(&mut self, member: NodeId, fds: Vec<OwnedFd>) {
        let inbound = Rc::new(Inbound::new(member));
        self.inbounds.insert(member, inbound.clone());
        let tls = self.member_tls.clone();
        let inbox = self.inbox.clone();
        spawn_essential("connection from a replica", async move {
            match passing::receive(fds, tls).await {
                Ok((channel, _lifeline)) => listen_on_lane(channel, inbound, inbox, SILENCE).await,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::warn!(%member, %error, "closed a member's data connection");
                }
                // The member has given up waiting for this process.
                Err(_) => {}
            }
        });
    }

    fn back_up(&mut self, number: u64) {
        let env = self.driver.env_mut();
        let (answer, caught_up) = oneshot::channel();
        env.adapter.catch_up(answer);
        let commands = self.commands.clone();
        let node = env.node.clone();
        let name = env.name.name;
        spawn_local(async move {
            let announce = || node.send(&Report::BackupBegun(number), Vec::new());
            let (error, fds) = match commands.back_up(name, caught_up, announce).await {
                Ok(file) => (None, vec![Rc::new(file.into())]),
                Err(error) => (Some(error.to_string()), Vec::new()),
            };
            node.send(&Report::Backup { number, error }, fds);
        });
    }

    fn run_round(&mut self) -> io::Result<Option<End>> {
        while let Ok(command) = self.receiver.try_recv() {
            let is_fatal = matches!(command, Command::NodeMessage(NodeMessage::Fatal(_), _));
            match command {
                Command::NodeMessage(order, fds) => self.handle_node_message(order, fds),
                Command::Snapshot(answer) => self.driver.back_up(self.read_clock(), answer),
            }
            // The service must know a fatal operation before a new view makes it the head.
            if is_fatal {
                self.commands.waker.notify_one();
                self.now = self.read_clock();
                return self.driver.round(self.now, []);
            }
        }
        // Client requests arrive on this thread, so none can arrive after the clock has been read.
        self.now = self.read_clock();
        let events = self.inbox.take();
        for event in &events {
            if let MemberEvent::Arriving { member, bytes_per_second } = *event {
                self.driver.message_is_arriving(self.now, member, bytes_per_second);
            }
        }
        let messages = events.into_iter().filter_map(|event| {
            let MemberEvent::Message { inbound, body, .. } = event else { return None };
            let message = Message::from_bytes(&body).map_err(|reason| inbound.refuse(reason));
            Some((inbound.member(), message.ok()?))
        });
        self.driver.round(self.now, messages)
    }
}

impl event_loop::LoopDriver for ReplicaProcess {
    type End = io::Result<End>;

    fn deadline(&mut self) -> Instant {
        let due = self.driver.deadline();
        Instant::now() + self.upkeep.continue_at.map_or(due, |at| at.min(due)).since(self.now)
    }

    fn is_busy(&mut self) -> bool {
        std::mem::take(&mut self.driver.env_mut().replies) >= BUSY_REPLIES
    }

    fn round(&mut self) -> Next<Self::End> {
        self.watchdog.begin_round();
        let end = self.run_round();
        if matches!(end, Ok(None)) {
            self.upkeep.run(self.now, &mut self.driver);
        }
        if self.driver.is_moving() {
            self.drain();
        }
        self.watchdog.end_round();
        end.transpose().map_or(Next::Wait, Next::End)
    }
}
