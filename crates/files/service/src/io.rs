//! Runs the [`DataDriver`](quorate_files::DataDriver) on the data thread's event loop, with real
//! sockets and disks.

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_contracts::{NodeId, Time};
use quorate_files::{DataIo, DiskJob, Message, Output, Reply, Request, ToVoter, Topology};
use quorate_runtime::members::Connector;
use quorate_runtime::os::Uptime;
use quorate_runtime::threads::event_loop::{LoopDriver, Next};
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot, watch};

use super::data_path::{Command, Commands, DataPath, ToControl};
use super::disks::Disks;
use super::links::{self, Task, Writer};

const BUSY_TRANSFERS: usize = 8;
const SHRINK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Io {
    pub(super) data_path: Rc<DataPath>,
    pub(super) connector: Connector,
    pub(super) disks: Disks,
    pub(super) commands: OwnedMutexGuard<Commands>,
    pub(super) topology: watch::Receiver<Option<Arc<Topology>>>,
    pub(super) uptime: Uptime,
    /// When the buffer pool shrinks next, and the status is updated.
    pub(super) shrink_at: Time,
}

impl LoopDriver for Io {
    type End = Infallible;

    fn deadline(&mut self) -> Instant {
        let due = self.data_path.driver.borrow().deadline().unwrap_or(self.shrink_at);
        self.uptime.instant(due)
    }

    fn is_busy(&mut self) -> bool {
        self.data_path.driver.borrow().transfer_count() >= BUSY_TRANSFERS
    }

    fn round(&mut self) -> Next<Infallible> {
        let data_path = self.data_path.clone();
        let now = self.uptime.read();
        let mut driver = data_path.driver.borrow_mut();
        if self.topology.has_changed().unwrap_or(false) {
            let topology = self.topology.borrow_and_update().clone();
            topology.into_iter().for_each(|it| driver.set_topology(it));
        }
        while let Ok(command) = self.commands.try_recv() {
            match command {
                Command::Replies(all) => {
                    all.into_iter().for_each(|it| driver.master_replied(it, self))
                }
                Command::VoterConnected(voter) => driver.voter_connected(voter),
                Command::VoterSent(voter, message) => driver.voter_sent(voter, message),
                Command::VoterLost(voter) => driver.voter_lost(voter),
                Command::Connection(member, channel) => {
                    driver.accept(member, || links::read(data_path.clone(), member, *channel))
                }
            }
        }
        driver.round(now, self);
        if data_path.shared.master.is_none() {
            data_path.shared.set_outage(driver.parked().map(str::to_owned));
        }
        let mut activity = data_path.shared.activity();
        activity.counters = driver.counters();
        activity.scrub = driver.node().scrub_progress();
        drop(activity);
        if self.shrink_at <= now {
            self.shrink_at = now + SHRINK_EVERY;
            data_path.buffers.shrink();
            let mut activity = data_path.shared.activity();
            activity.replicas = driver.node().replica_count();
            activity.disks = driver.node().disks();
            activity.disk_problems = driver.node().disk_problems();
            activity.data_connections = driver.connection_count();
        }
        Next::Wait
    }
}

impl DataIo for Io {
    type Reader = Task;
    type Writer = Writer;
    type Caller = oneshot::Sender<Reply>;
    type Client = mpsc::UnboundedSender<Box<Output>>;

    fn connect(&mut self, to: NodeId, address: &str, delay: Duration) -> Writer {
        Writer::connect(
            self.data_path.clone(),
            self.connector.clone(),
            to,
            address.to_owned(),
            delay,
        )
    }

    fn backlog(&self, writer: &Writer) -> usize {
        writer.backlog()
    }

    fn write(&mut self, writer: &Writer, message: Message) {
        writer.push(&message);
    }

    fn start_job(&mut self, job: DiskJob) {
        self.disks.start(job, self.data_path.clone());
    }

    fn send_to_master(&mut self, batch: Vec<Request>) {
        let shared = &self.data_path.shared;
        let refusals = shared.master.as_ref().map(|master| master.offer(batch));
        if let Some(refusals) = refusals.filter(|it| !it.is_empty()) {
            shared.send(Command::Replies(refusals));
        }
    }

    fn send_to_voter(&mut self, voter: NodeId, message: ToVoter) {
        _ = self.data_path.to_control.send(ToControl::Voter(voter, message));
    }

    fn reply(&mut self, caller: Self::Caller, reply: Reply) {
        _ = caller.send(reply);
    }

    fn deliver(&mut self, client: &Self::Client, output: Output) {
        _ = client.send(Box::new(output));
    }

    fn warn(&mut self, text: String) {
        tracing::warn!(service = "files", "{text}");
    }
}
