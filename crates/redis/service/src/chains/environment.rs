//! The sockets, files and clock that a chain's driver (`quorate_chain::ChainDriver`) gets in the
//! replica's process.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quorate_chain::{ChainEnvironment, LogDirectory, Message, Notice, Replica};
use quorate_contracts::{NodeId, Service, Time};
use quorate_storage::{Completion, Identity};
use quorate_views::{Nonce, ViewServerRequest};
use tokio::sync::{Notify, oneshot};

use super::memory::Memory;
use super::protocol::{Report, Start};
use super::{ChainName, Directory};
use crate::adapter::RedisAdapter;
use quorate_redis::Server;
use quorate_runtime::disk::RealDisk;
use quorate_runtime::members::Members;
use quorate_runtime::net::child::ChildSocket;
use quorate_runtime::os::{random_u64, unix_ms};
use quorate_runtime::status::{ViewStatus, log_alarm, numbers};
use quorate_runtime::threads::event_loop::Mailbox;

pub(super) struct Environment {
    pub(super) name: ChainName,
    pub(super) start: Start,
    pub(super) identity: Identity,
    pub(super) directory: Directory,
    pub(super) node: Rc<ChildSocket>,
    pub(super) waker: Arc<Notify>,
    pub(super) members: Members,
    pub(super) adapter: RedisAdapter,
    pub(super) completions: Mailbox<Completion>,
    pub(super) memory: RefCell<Memory>,
    /// The number of replies sent to clients in this round.
    pub(super) replies: usize,
}

impl ChainEnvironment for Environment {
    type Service = Server;
    type Disk = RealDisk;
    type Requests = Option<<Server as Service>::Request>;
    type Backup = oneshot::Sender<io::Result<File>>;

    fn open_directory(&mut self) -> io::Result<LogDirectory<RealDisk>> {
        let path = self.directory.log();
        let identity = self.directory.open(self.identity)?;
        self.completions = Mailbox::new(self.waker.clone());
        let delay = self.start.disk_delay_file();
        let completions = self.completions.clone();
        let disk = RealDisk::delayed(&path, delay, move |it| completions.push(it))?;
        disk.make_all_urgent();
        Ok(LogDirectory { disk, identity, path: path.display().to_string() })
    }

    fn quarantine(&mut self, reason: &str) -> io::Result<()> {
        self.directory.quarantine(reason)
    }

    fn take_completions(&mut self) -> Vec<Completion> {
        self.completions.take()
    }

    fn start_service(&mut self) -> io::Result<(Server, Nonce)> {
        Ok((self.adapter.start_service(random_u64()?), Nonce(random_u64()? << 32)))
    }

    fn must_sync(command: &[u8]) -> bool {
        quorate_redis::must_sync(command)
    }

    fn is_busy(service: &Server) -> bool {
        service.has_writes_in_flight()
    }

    fn take_requests(&mut self) -> Self::Requests {
        self.adapter.take_request()
    }

    fn reply(&mut self, reply: <Server as Service>::Reply) {
        self.replies += 1;
        self.adapter.reply(reply);
    }

    fn flush_replies(&mut self) {
        self.adapter.flush();
    }

    fn send(&mut self, to: NodeId, message: Message<<Server as Service>::Message>) {
        self.members.push(to, self.name.group, &message);
    }

    fn flush_messages(&mut self) {
        self.members.flush();
    }

    fn ask_views(&mut self, request: ViewServerRequest) {
        Report::of_request(request).inspect(|report| self.node.offer(report, Vec::new()));
    }

    fn finish_backup(&mut self, answer: Self::Backup, file: &str) {
        _ = answer.send(quorate_bulk::open_pinned(&self.directory.log().join(file)));
    }

    fn unix_ms(&self, _: Time) -> i64 {
        unix_ms().cast_signed()
    }

    fn report(&self, now: Time, replica: &Replica<Server>) {
        let data_bytes = RedisAdapter::data_bytes(replica);
        let memory_limit = self.memory.borrow_mut().update(&replica.status(), data_bytes);
        let status = self.adapter.status(now, replica);
        self.node.offer(&Report::Status { memory_limit, status }, Vec::new());
    }

    fn notice(&self, notice: Notice<'_>) {
        let chain = self.name.name;
        match notice {
            Notice::ViewChanged(view) => {
                let status = ViewStatus::new(chain, view);
                let serving = numbers(&status.serving);
                let joining = numbers(&status.joining);
                let epoch = view.epoch;
                tracing::info!(chain, %epoch, ?serving, ?joining, "the chain has changed");
            }
            Notice::ViewProposed(reason) if reason.is_fault() => tracing::warn!(chain, "{reason}"),
            Notice::ViewProposed(reason) => tracing::info!(chain, "{reason}"),
            Notice::Transfer(transfer) => tracing::info!(chain, "{transfer}"),
            Notice::AlarmChanged(findings) => log_alarm(&chain, findings),
            Notice::SnapshotAbandoned(reason) => {
                tracing::warn!(chain, %reason, "snapshot abandoned")
            }
            Notice::DiskFull(lack) => {
                tracing::warn!(chain, %lack, "the disk is full: free some space");
            }
        }
    }
}
