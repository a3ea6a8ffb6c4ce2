//! Runs the [`DataDriver`](quorate_files::DataDriver) on the data thread's event loop, with real
//! sockets and disks.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_contracts::{NodeId, Time};
use quorate_files::{DataIo, DiskJob, Message, Output, Reply, Request};
use quorate_runtime::event_loop::{Driver, Next};
use quorate_runtime::members::Connector;
use tokio::sync::{mpsc, oneshot};

use super::disks::Disks;
use super::hub::{Command, Commands, Hub};
use super::links::{self, Task, Writer};

const BUSY_TRANSFERS: usize = 8;
const SHRINK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Io {
    pub(super) hub: Rc<Hub>,
    pub(super) connector: Connector,
    pub(super) disks: Disks,
    pub(super) commands: Commands,
    pub(super) started: Instant,
    /// When the buffer pool shrinks next.
    pub(super) shrink_at: Time,
}

impl Driver for Io {
    type End = Infallible;

    fn deadline(&mut self) -> Instant {
        let due = self.hub.driver.borrow().deadline().unwrap_or(self.shrink_at);
        self.started + due.since(Time::ZERO)
    }

    fn is_busy(&mut self) -> bool {
        self.hub.driver.borrow().transfer_count() >= BUSY_TRANSFERS
    }

    fn round(&mut self) -> Next<Infallible> {
        let (hub, now) = (self.hub.clone(), Time::ZERO + self.started.elapsed());
        let mut driver = hub.driver.borrow_mut();
        while let Ok(command) = self.commands.try_recv() {
            match command {
                Command::Replies(all) => {
                    all.into_iter().for_each(|it| driver.master_replied(it, self))
                }
                Command::Members(members) => driver.set_members(members),
                Command::Connection(member, channel) => {
                    driver.accept(member, || links::read(hub.clone(), member, *channel))
                }
            }
        }
        driver.round(now, self);
        hub.shared.activity().counters = driver.counters();
        if self.shrink_at <= now {
            self.shrink_at = now + SHRINK_EVERY;
            hub.buffers.shrink();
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
        Writer::connect(self.hub.clone(), self.connector.clone(), to, address.to_owned(), delay)
    }

    fn backlog(&self, writer: &Writer) -> usize {
        writer.backlog()
    }

    fn write(&mut self, writer: &Writer, message: Message) {
        writer.push(&message);
    }

    fn start_job(&mut self, job: DiskJob) {
        self.disks.start(job, self.hub.clone());
    }

    fn send_to_master(&mut self, batch: Vec<Request>) {
        _ = self.hub.to_master.send(batch);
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
