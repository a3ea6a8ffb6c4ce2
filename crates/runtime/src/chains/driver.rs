//! The event loop of a replica's thread. It follows the rules of `contracts::Process`.
//!
//! Each round reads the clock only after the clients' requests have arrived, and the clock keeps
//! running while the machine is suspended. Therefore, if a round finds the lease valid, the lease
//! was valid at some point during each read that the round serves.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_chain::{Config, LeasedReplica, LeasedReply, LeasedRequest, Message, Replica};
use quorate_contracts::{
    Incarnation, Input, LogIndex, NodeId, Process, Record, Service, SnapshotInput, SnapshotOutput,
    Time, When, WireFormat, WriteMark,
};
use quorate_node::{GatedProcess, OutputSink};
use quorate_storage::StorageEvent;
use quorate_views::{Epoch, LeaseTerms, Message as ViewsMessage, Nonce, ViewServerRequest};
use tokio::sync::{Notify, mpsc, oneshot};

use super::log::{Durability, Log};
use super::{ChainAdapter, ChainName, Command, Directory};
use crate::config::NodeConfig;
use crate::event_loop::{self, EventLoop, Next};
use crate::members::{Connector, MemberEvent, MemberEvents, Members, Traffic, listen_on_lane};
use crate::os::{random_u64, since_boot, unix_ms};
use crate::status::ViewStatus;

/// How often the driver passes the wall-clock time to the replica and publishes the replica's
/// status.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// How long a graceful shutdown may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// A round is considered busy if it sends at least this many replies.
const BUSY_REPLIES: usize = 4;
/// The maximum number of wake-ups in one round. The limit prevents timers from starving the
/// sockets.
const WAKES_MAX: usize = 4;
/// A connection is closed if no data arrives for this long. The timeout serves only to free the
/// socket, because failures are detected through leases.
const SILENCE: Duration = Duration::from_secs(4);

/// The startup parameters of the replica's thread.
pub(super) struct Setup {
    pub(super) name: ChainName,
    pub(super) directory: Directory,
    pub(super) durability: Durability,
    pub(super) replicas_min: usize,
    pub(super) config: NodeConfig,
    pub(super) connector: Connector,
    pub(super) views: mpsc::Sender<ViewServerRequest>,
    pub(super) waker: Arc<Notify>,
}

type Commands = mpsc::UnboundedReceiver<Command>;

/// The reason why a replica stopped.
#[derive(PartialEq, Eq)]
enum End {
    Stopped,
    /// See `quorate_chain::Status::ahead`.
    Ahead,
}

/// Waits until the chain is first used, then runs its replica until the node stops.
pub(super) async fn run<F: ChainAdapter>(
    setup: &Setup,
    mut orders: Commands,
    mut front: F,
) -> io::Result<()> {
    let mut early = Vec::new();
    let is_use = |order: &Command| !matches!(order, Command::Members(_));
    while !setup.directory.exists() && !front.has_clients() && !early.iter().any(is_use) {
        match orders.try_recv() {
            Ok(Command::Stop) => return Ok(()),
            Ok(order) => early.push(order),
            Err(_) => setup.waker.notified().await,
        }
    }
    let members =
        Members::new(setup.connector.clone(), SILENCE, false, random_u64()?, Traffic::default());
    let inbox = MemberEvents::new(setup.waker.clone());
    loop {
        let mut driver = Driver::start(setup, &members, &inbox, &mut orders, &mut front)?;
        early.drain(..).for_each(|order| driver.handle_command(order));
        if EventLoop::new(setup.waker.clone()).run(&mut driver).await? == End::Stopped {
            return Ok(());
        }
        drop(driver);
        setup
            .directory
            .quarantine("it has writes that the chain lost when all its replicas stopped")?;
    }
}

struct Driver<'a, F: ChainAdapter> {
    process: GatedProcess<LeasedReplica<F::Service>>,
    outlets: Outlets<'a, F>,
    inbox: &'a MemberEvents,
    orders: &'a mut Commands,
    started: Duration,
    now: Time,
    report_at: Time,
    logged_epoch: Epoch,
    /// Pending backups, each with the log index that its snapshot must cover.
    backups: Vec<(LogIndex, oneshot::Sender<io::Result<File>>)>,
    /// During a graceful shutdown, this holds the shutdown deadline and the time of the next
    /// attempt to leave the chain.
    stopping: Option<(Time, Time)>,
}

/// The destinations of the replica's outputs.
struct Outlets<'a, F> {
    setup: &'a Setup,
    log: Log,
    members: &'a Members,
    front: &'a mut F,
    /// The number of replies sent to clients in this round.
    replies: usize,
}

impl<'a, F: ChainAdapter> Driver<'a, F> {
    fn start(
        setup: &'a Setup,
        members: &'a Members,
        inbox: &'a MemberEvents,
        orders: &'a mut Commands,
        front: &'a mut F,
    ) -> io::Result<Self> {
        let (log, recovered) = Log::open(setup)?;
        let (durable, service) = (recovered.mark, front.start_service(random_u64()?));
        let replica = Replica::new(
            replica_config(setup, log.incarnation),
            recovered,
            Default::default(),
            service,
        );
        let leased = LeasedReplica::new(
            setup.name.name,
            replica,
            LeaseTerms::default(),
            Nonce(random_u64()? << 32),
        );
        Ok(Self {
            process: GatedProcess::new(leased, durable),
            outlets: Outlets { setup, log, members, front, replies: 0 },
            inbox,
            orders,
            started: since_boot(),
            now: Time::ZERO,
            report_at: Time::ZERO,
            logged_epoch: Epoch(0),
            backups: Vec::new(),
            stopping: None,
        })
    }

    fn replica(&self) -> &Replica<F::Service> {
        self.process.process().replica()
    }

    fn step(&mut self, input: Input<LeasedReplica<F::Service>>) {
        self.flush_before_applying();
        self.process.step(self.now, input, &mut self.outlets);
    }

    fn flush_before_applying(&self) {
        if self.replica().has_entries_to_apply() {
            self.outlets.members.flush();
        }
    }

    fn run_round(&mut self) -> io::Result<()> {
        while let Ok(order) = self.orders.try_recv() {
            self.handle_command(order);
        }
        self.read_clock();
        if self.report_at <= self.now {
            self.report();
        }
        self.poll_log()?;
        self.inbox.take().into_iter().for_each(|incoming| self.receive(incoming));
        if let Some(request) = self.outlets.front.take_request() {
            self.step(Input::Requested(LeasedRequest::Client(request)));
        }
        self.leave();
        for _ in 0..WAKES_MAX {
            if self.process.process().deadline().is_none_or(|(at, _)| at > self.now) {
                break;
            }
            self.step(Input::Wake);
        }
        self.poll_log()?;
        self.outlets.members.flush();
        self.outlets.front.flush();
        Ok(())
    }

    fn read_clock(&mut self) {
        self.now = Time::ZERO + (since_boot() - self.started);
    }

    fn report(&mut self) {
        self.report_at = self.now + REPORT_EVERY;
        self.step(Input::WallClock { unix_ms: unix_ms().cast_signed() });
        self.outlets.front.report(self.now, self.replica());
    }

    fn handle_command(&mut self, order: Command) {
        self.read_clock();
        match order {
            Command::News(news) => {
                self.step(Input::Requested(LeasedRequest::News(news)));
                self.log_view();
            }
            Command::Members(addresses) => self.outlets.members.dial(addresses),
            Command::Connection(member, channel) => {
                tokio::task::spawn_local(listen_on_lane(
                    *channel,
                    member,
                    self.inbox.clone(),
                    SILENCE,
                ));
            }
            Command::CatchUp(answer) => self.outlets.front.catch_up(answer),
            Command::Snapshot(answer) => {
                let through = self.replica().status().applied.index;
                self.backups.push((through, answer));
                self.serve_backups();
                if !self.backups.is_empty() {
                    self.step(Input::CompactionRequest { through });
                }
            }
            Command::Stop => {
                self.outlets.front.drain();
                self.stopping = Some((self.now + STOP_TIMEOUT, self.now));
            }
        }
    }

    fn log_view(&mut self) {
        let epoch = self.replica().view().epoch;
        if std::mem::replace(&mut self.logged_epoch, epoch) != epoch {
            let ViewStatus { name, serving, joining, .. } =
                ViewStatus::new(self.outlets.setup.name.name, self.replica().view());
            tracing::info!(chain = name, %epoch, ?serving, ?joining, "the chain has changed");
            self.report_at = Time::ZERO;
        }
    }

    fn receive(&mut self, incoming: MemberEvent) {
        let MemberEvent::Message { inbound, body, .. } = incoming else { return };
        match Message::from_bytes(&body) {
            Ok(message) => self.step(Input::Received { from: inbound.member(), message }),
            Err(reason) => inbound.refuse(reason),
        }
    }

    fn poll_log(&mut self) -> io::Result<()> {
        loop {
            let events = self.outlets.log.poll(self.now);
            if events.is_empty() {
                return Ok(());
            }
            events.into_iter().try_for_each(|event| self.handle_storage_event(event))?;
        }
    }

    fn handle_storage_event(&mut self, event: StorageEvent) -> io::Result<()> {
        let chain = self.outlets.setup.name.name;
        match event {
            StorageEvent::Persisted { mark, .. } => {
                self.flush_before_applying();
                self.process.persisted(self.now, mark, &mut self.outlets)
            }
            StorageEvent::Snapshot { news, .. } => {
                if let SnapshotInput::Cancelled { reason } = &news {
                    tracing::warn!(chain, %reason, "snapshot abandoned");
                    self.backups.clear();
                }
                self.step(Input::Snapshot(news));
                self.serve_backups();
            }
            StorageEvent::Room { room, lack } => {
                lack.inspect(
                    |lack| tracing::warn!(chain, %lack, "the disk is full: free some space"),
                );
                self.step(Input::Room(room));
            }
            StorageEvent::Failed { reason } => return Err(io::Error::other(reason)),
            // These events can be ignored, because the replica does not share its log and never
            // reads it back.
            StorageEvent::CompactionRequest { .. } | StorageEvent::Read { .. } => {}
        }
        Ok(())
    }

    fn serve_backups(&mut self) {
        let Some(newest) = self.replica().status().snapshot else { return };
        for (_, answer) in self.backups.extract_if(.., |(through, _)| *through <= newest.index) {
            _ = answer.send(self.outlets.log.open_snapshot(newest));
        }
    }

    /// Whether this replica can leave the chain. Leaving saves the other replicas from waiting for
    /// its lease to expire. At least two replicas must remain, so that restarting the chain does
    /// not depend on a single disk.
    fn can_leave(&self) -> bool {
        self.replica().status().serving && self.replica().view().serving().count() > 2
    }

    fn leave(&mut self) {
        let Some((end, propose_at)) = self.stopping else { return };
        self.outlets.log.write_now();
        if propose_at <= self.now && self.can_leave() && !F::is_busy(self.replica().service()) {
            self.stopping = Some((end, self.now + Duration::from_millis(50)));
            self.step(Input::Requested(LeasedRequest::Remove(NodeId(
                self.outlets.setup.config.node,
            ))));
        }
    }

    fn has_stopped(&self) -> bool {
        let Some((end, _)) = self.stopping else { return false };
        let has_left = !self.can_leave() && self.replica().view().is_settled();
        let is_done = has_left && !F::is_busy(self.replica().service());
        (is_done || end <= self.now) && self.outlets.log.is_written()
    }
}

impl<F: ChainAdapter> event_loop::Driver for Driver<'_, F> {
    type End = io::Result<End>;

    fn deadline(&mut self) -> Instant {
        let own = self.process.process().deadline().map(|(at, _)| at);
        let due =
            own.into_iter().chain(self.outlets.log.deadline()).fold(self.report_at, Time::min);
        Instant::now() + due.since(self.now)
    }

    fn is_busy(&mut self) -> bool {
        std::mem::take(&mut self.outlets.replies) >= BUSY_REPLIES
    }

    fn round(&mut self) -> Next<Self::End> {
        match self.run_round() {
            Err(error) => Next::End(Err(error)),
            Ok(()) if self.replica().status().ahead => Next::End(Ok(End::Ahead)),
            Ok(()) if self.has_stopped() => Next::End(Ok(End::Stopped)),
            Ok(()) => Next::Wait,
        }
    }
}

fn replica_config(setup: &Setup, incarnation: Incarnation) -> Config {
    Config {
        writes_min: setup.replicas_min,
        replicas_min: setup.replicas_min.max(2),
        // A joining replica receives one message at a time. The messages must be large, or it would
        // never catch up while clients keep writing.
        append_bytes: 4 << 20,
        piece_bytes: 1 << 20,
        snapshot_log_bytes: match setup.durability {
            Durability::Memory => usize::MAX,
            _ => setup.config.snapshot_log_bytes as usize,
        },
        ..Config::new(NodeId(setup.config.node), incarnation)
    }
}

impl<S: Service, F: ChainAdapter<Service = S>> OutputSink<LeasedReplica<S>> for Outlets<'_, F> {
    fn persist(&mut self, _: &LeasedReplica<S>, mark: WriteMark, record: Record) {
        self.log.persist(mark, record);
    }

    fn send(&mut self, _: When, to: NodeId, message: Message<S::Message>) {
        self.members.push(to, self.setup.name.group, &message);
    }

    fn reply(&mut self, _: When, reply: LeasedReply<S::Reply>) {
        let request = match reply {
            LeasedReply::Client(reply) => {
                self.replies += 1;
                return self.front.reply(reply);
            }
            LeasedReply::Views(ViewsMessage::Ask(ask)) => ViewServerRequest::Ask(ask),
            LeasedReply::Views(ViewsMessage::Change(change)) => ViewServerRequest::Change(change),
            LeasedReply::Views(ViewsMessage::News(_)) => return,
        };
        _ = self.setup.views.try_send(request);
    }

    fn read_log(&mut self, _: LogIndex, _: LogIndex, _: usize) {
        unreachable!("a chain never reads its log back");
    }

    fn snapshot(&mut self, work: SnapshotOutput) {
        self.log.snapshot(work);
    }
}
