//! Connects a chain's driver (`quorate_chain::Driver`) to the sockets, files and clock of the
//! replica's thread.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_chain::{
    ChainEnvironment, Config, Driver, DriverConfig, Durability, End, LogDirectory, Message, Notice,
    Replica,
};
use quorate_contracts::{Incarnation, NodeId, Service, Time, WireFormat};
use quorate_storage::Completion;
use quorate_views::{LeaseTerms, Nonce, ViewServerRequest};
use tokio::sync::{Notify, mpsc, oneshot};

use super::{ChainAdapter, ChainName, Command, Directory};
use crate::config::NodeConfig;
use crate::disk::RealDisk;
use crate::event_loop::{self, EventLoop, Mailbox, Next};
use crate::members::{Connector, MemberEvent, MemberEvents, Members, Traffic, listen_on_lane};
use crate::os::{random_u64, since_boot, unix_ms};
use crate::status::ViewStatus;

/// A round is considered busy if it sends at least this many replies.
const BUSY_REPLIES: usize = 4;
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

/// Waits until the chain is first used, then runs its replica until the node stops.
pub(super) async fn run<F: ChainAdapter>(
    setup: &Setup,
    mut commands: Commands,
    adapter: F,
) -> io::Result<()> {
    let mut early = Vec::new();
    let is_use = |command: &Command| !matches!(command, Command::Members(_));
    while !setup.directory.exists() && !adapter.has_clients() && !early.iter().any(is_use) {
        match commands.try_recv() {
            Ok(Command::Stop) => return Ok(()),
            Ok(command) => early.push(command),
            Err(_) => setup.waker.notified().await,
        }
    }
    let members =
        Members::new(setup.connector.clone(), SILENCE, false, random_u64()?, Traffic::default());
    let completions = Mailbox::new(setup.waker.clone());
    let env = Environment { setup, members, adapter, completions, replies: 0 };
    let mut thread = Thread {
        driver: Driver::start(driver_config(setup), env)?,
        inbox: MemberEvents::new(setup.waker.clone()),
        commands,
        started: since_boot(),
        now: Time::ZERO,
    };
    early.into_iter().for_each(|command| thread.handle_command(command));
    while EventLoop::new(setup.waker.clone()).run(&mut thread).await? == End::Ahead {
        thread.driver = thread.driver.start_over()?;
    }
    Ok(())
}

fn driver_config(setup: &Setup) -> DriverConfig {
    DriverConfig {
        name: setup.name.name,
        group: setup.name.group,
        replica: Config {
            writes_min: setup.replicas_min,
            replicas_min: setup.replicas_min.max(2),
            // A joining replica receives one message at a time. The messages must be large, or it
            // would never catch up while clients keep writing.
            append_bytes: 4 << 20,
            piece_bytes: 1 << 20,
            digest_interval: setup.config.digest_interval(),
            snapshot_log_bytes: setup.config.snapshot_log_bytes as usize,
            ..Config::new(NodeId(setup.config.node), Incarnation::FOUNDER)
        },
        durability: setup.durability,
        storage: setup.config.storage(),
        terms: LeaseTerms::default(),
    }
}

/// The driver and its inputs.
struct Thread<'a, F: ChainAdapter> {
    driver: Driver<Environment<'a, F>>,
    inbox: MemberEvents,
    commands: Commands,
    started: Duration,
    /// The time of the last round.
    now: Time,
}

impl<F: ChainAdapter> Thread<'_, F> {
    fn read_clock(&self) -> Time {
        Time::ZERO + (since_boot() - self.started)
    }

    fn handle_command(&mut self, command: Command) {
        let now = self.read_clock();
        match command {
            Command::News(update) => self.driver.update(now, update),
            Command::Members(addresses) => self.driver.env().members.dial(addresses),
            Command::Connection(member, channel) => {
                let inbox = self.inbox.clone();
                tokio::task::spawn_local(listen_on_lane(*channel, member, inbox, SILENCE));
            }
            Command::CatchUp(answer) => self.driver.env_mut().adapter.catch_up(answer),
            Command::Snapshot(answer) => self.driver.back_up(now, answer),
            Command::Stop => {
                self.driver.env_mut().adapter.drain();
                self.driver.stop(now);
            }
        }
    }
}

impl<F: ChainAdapter> event_loop::Driver for Thread<'_, F> {
    type End = io::Result<End>;

    fn deadline(&mut self) -> Instant {
        Instant::now() + self.driver.deadline().since(self.now)
    }

    fn is_busy(&mut self) -> bool {
        std::mem::take(&mut self.driver.env_mut().replies) >= BUSY_REPLIES
    }

    fn round(&mut self) -> Next<Self::End> {
        while let Ok(command) = self.commands.try_recv() {
            self.handle_command(command);
        }
        // Client requests arrive on this thread, so none can arrive after the clock has been read.
        self.now = self.read_clock();
        let messages = self.inbox.take().into_iter().filter_map(|event| {
            let MemberEvent::Message { inbound, body, .. } = event else { return None };
            let message = Message::from_bytes(&body).map_err(|reason| inbound.refuse(reason));
            Some((inbound.member(), message.ok()?))
        });
        self.driver.round(self.now, messages).transpose().map_or(Next::Wait, Next::End)
    }
}

struct Environment<'a, F> {
    setup: &'a Setup,
    members: Members,
    adapter: F,
    completions: Mailbox<Completion>,
    /// The number of replies sent to clients in this round.
    replies: usize,
}

impl<F: ChainAdapter> ChainEnvironment for Environment<'_, F> {
    type Service = F::Service;
    type Disk = RealDisk;
    type Requests = Option<<F::Service as Service>::Request>;
    type Backup = oneshot::Sender<io::Result<File>>;

    fn open_directory(&mut self) -> io::Result<LogDirectory<RealDisk>> {
        let Setup { directory, connector, config, waker, .. } = self.setup;
        let (path, identity) = (directory.log(), directory.open(connector.identity())?);
        self.completions = Mailbox::new(waker.clone());
        let (delay, completions) = (config.disk_delay_file.as_deref(), self.completions.clone());
        let disk = RealDisk::delayed(&path, delay, move |it| completions.push(it))?;
        Ok(LogDirectory { disk, identity, path: path.display().to_string() })
    }

    fn quarantine(&mut self, reason: &str) -> io::Result<()> {
        self.setup.directory.quarantine(reason)
    }

    fn take_completions(&mut self) -> Vec<Completion> {
        self.completions.take()
    }

    fn start_service(&mut self) -> io::Result<(F::Service, Nonce)> {
        Ok((self.adapter.start_service(random_u64()?), Nonce(random_u64()? << 32)))
    }

    fn is_busy(service: &F::Service) -> bool {
        F::is_busy(service)
    }

    fn take_requests(&mut self) -> Self::Requests {
        self.adapter.take_request()
    }

    fn reply(&mut self, reply: <F::Service as Service>::Reply) {
        self.replies += 1;
        self.adapter.reply(reply);
    }

    fn flush_replies(&mut self) {
        self.adapter.flush();
    }

    fn send(&mut self, to: NodeId, message: Message<<F::Service as Service>::Message>) {
        self.members.push(to, self.setup.name.group, &message);
    }

    fn flush_messages(&mut self) {
        self.members.flush();
    }

    fn ask_views(&mut self, request: ViewServerRequest) {
        _ = self.setup.views.try_send(request);
    }

    fn finish_backup(&mut self, answer: Self::Backup, file: &str) {
        _ = answer.send(File::open(self.setup.directory.log().join(file)));
    }

    fn unix_ms(&self, _: Time) -> i64 {
        unix_ms().cast_signed()
    }

    fn report(&self, now: Time, replica: &Replica<F::Service>) {
        self.adapter.report(now, replica);
    }

    fn notice(&self, notice: Notice<'_>) {
        let chain = self.setup.name.name;
        match notice {
            Notice::ViewChanged(view) => {
                let (ViewStatus { serving, joining, .. }, epoch) =
                    (ViewStatus::new(chain, view), view.epoch);
                tracing::info!(chain, %epoch, ?serving, ?joining, "the chain has changed");
            }
            Notice::ViewProposed(reason) if reason.is_fault() => tracing::warn!(chain, "{reason}"),
            Notice::ViewProposed(reason) => tracing::info!(chain, "{reason}"),
            Notice::Transfer(transfer) => tracing::info!(chain, "{transfer}"),
            Notice::AlarmChanged(findings) => crate::status::log_alarm(&chain, findings),
            Notice::SnapshotAbandoned(reason) => {
                tracing::warn!(chain, %reason, "snapshot abandoned")
            }
            Notice::DiskFull(lack) => {
                tracing::warn!(chain, %lack, "the disk is full: free some space");
            }
        }
    }
}
