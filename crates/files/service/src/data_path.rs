//! How other threads and the data thread's tasks reach the data driver. Gateways such as
//! WebHDFS make typed calls to the master, and run uploads and downloads.

use std::cell::{RefCell, RefMut};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_files::{
    DataDriver, Error, FromVoter, Health, Input, Output, PIECE_BYTES_MAX, Removal, Replicas, Reply,
    Request, Ticket, ToVoter, Topology, Transfer,
};
use quorate_namespace::{Answer, ChunkId, Edit, Extent, Outcome, Query};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::net::Detached;
use quorate_runtime::os::file_date_ms;
use quorate_runtime::threads::sync::lock;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::buffers::Buffers;
use super::http::redirects::Redirects;
use super::io::Io;
use super::master_queue::MasterQueue;
use super::neighbours::Neighbours;
use super::status::{Activity, State};

/// A message for the data thread.
pub(super) enum Command {
    Replies(Vec<Reply>),
    VoterConnected(NodeId),
    VoterSent(NodeId, FromVoter),
    VoterLost(NodeId),
    Connection(NodeId, Box<Detached>),
}

pub(super) type Commands = mpsc::UnboundedReceiver<Command>;
pub(super) type FromDataThread = mpsc::UnboundedReceiver<ToControl>;

/// A message from the data thread to the control thread.
pub(super) enum ToControl {
    /// The data thread starts, on first use or after a failure.
    Started,
    /// A client's connection has closed during the shutdown.
    Closed,
    Voter(NodeId, ToVoter),
}

/// The state shared by the control thread, the master's thread and the data thread.
pub(super) struct Shared {
    /// A worker has no master.
    pub(super) master: Option<Arc<MasterQueue>>,
    /// Why the master does not serve, and how often that has begun or changed.
    outage: Mutex<(Option<String>, u64)>,
    commands: mpsc::UnboundedSender<Command>,
    activity: Mutex<Activity>,
    /// The newest topology.
    pub(super) topology: watch::Sender<Option<Arc<Topology>>>,
    is_started: AtomicBool,
    /// Whether the data thread has failed, and is waiting for its restart.
    is_down: AtomicBool,
    redirects: Mutex<Redirects>,
    /// Wakes the data thread's event loop.
    pub(super) waker: Arc<Notify>,
    /// Starts the data thread.
    pub(super) needed: Notify,
    /// Whether the node is shutting down.
    pub(super) closing: watch::Sender<bool>,
    /// The service's table, with the cluster's newest values.
    pub(super) config: watch::Sender<crate::Config>,
}

impl Shared {
    /// Calls `apply` with the settings and the cluster's level, at once and after each change of either.
    pub(super) async fn follow_settings(
        &self,
        level: ClusterLevel,
        apply: impl Fn(&crate::Config, u32),
    ) {
        let mut config = self.config.subscribe();
        loop {
            let known = level.get();
            apply(&config.borrow_and_update(), known);
            tokio::select! {
                _ = config.changed() => {}
                () = level.risen_above(known) => {}
            }
        }
    }

    pub(super) fn new(master: Option<Arc<MasterQueue>>) -> (Arc<Self>, Commands) {
        let (commands, receiver) = mpsc::unbounded_channel();
        let (activity, topology, is_started, redirects, waker, needed, closing) =
            Default::default();
        (
            Arc::new(Self {
                master,
                outage: Mutex::default(),
                commands,
                activity,
                topology,
                is_started,
                is_down: AtomicBool::new(false),
                redirects,
                waker,
                needed,
                closing,
                config: watch::Sender::default(),
            }),
            receiver,
        )
    }

    pub(super) fn send(&self, command: Command) {
        _ = self.commands.send(command);
        self.waker.notify_one();
    }

    pub(super) fn set_topology(&self, topology: Arc<Topology>) {
        self.topology.send_replace(Some(topology));
        self.waker.notify_one();
    }

    pub(super) fn set_outage(&self, new: Option<String>) {
        let (outage, count) = &mut *lock(&self.outage);
        *count += u64::from(new.is_some() && new != *outage);
        *outage = new;
    }

    /// The explanation for clients, if the master that this node uses does not serve.
    pub(super) fn outage(&self) -> Option<String> {
        let is_stalled = self.master.as_ref().is_some_and(|master| master.is_stalled());
        let stall = is_stalled.then(|| "the service is stalled on this node".to_owned());
        lock(&self.outage).0.clone().or(stall)
    }

    pub(super) fn outage_count(&self) -> u64 {
        lock(&self.outage).1
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    pub(super) fn set_started(&self) {
        self.is_started.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Relaxed)
    }

    pub(super) fn state(&self, is_on: bool, is_used: bool) -> State {
        match () {
            () if self.is_down.load(Ordering::Relaxed) => State::Failed,
            () if !is_on => State::Off,
            () if is_used => State::Serving,
            () => State::Unused,
        }
    }

    pub(super) fn redirects(&self) -> MutexGuard<'_, Redirects> {
        lock(&self.redirects)
    }

    pub(super) fn activity(&self) -> MutexGuard<'_, Activity> {
        lock(&self.activity)
    }

    /// Logs the first refusal that a malformed value has caused, and keeps it for the status.
    fn note_refusal(&self, error: &quorate_namespace::Error) {
        if error.is_malformed()
            && self.activity().malformed_value.replace(error.message.clone()).is_none()
        {
            tracing::error!(%error, "the namespace refuses requests that depend on this value");
        }
    }
}

/// The state shared by the data thread's tasks.
pub(super) struct DataPath {
    pub(super) shared: Arc<Shared>,
    pub(super) buffers: Buffers,
    pub(super) neighbours: Neighbours,
    pub(super) driver: RefCell<DataDriver<Io>>,
    pub(super) to_control: mpsc::UnboundedSender<ToControl>,
}

impl DataPath {
    pub(super) fn new(
        driver: DataDriver<Io>,
        neighbours: Neighbours,
        shared: Arc<Shared>,
        to_control: mpsc::UnboundedSender<ToControl>,
    ) -> Rc<Self> {
        Rc::new(Self {
            shared,
            buffers: Buffers::default(),
            neighbours,
            driver: RefCell::new(driver),
            to_control,
        })
    }

    /// Borrows the driver to give it work, and schedules a round.
    pub(super) fn wake(&self) -> RefMut<'_, DataDriver<Io>> {
        self.shared.waker.notify_one();
        self.driver.borrow_mut()
    }

    /// Applies a command once, retrying across elections.
    pub(super) fn change(&self, command: quorate_namespace::Command) -> impl Call<Outcome> {
        let unpack = |reply| if let Reply::Changed(_, it) = reply { Some(it) } else { None };
        self.call(|ticket| Request::Change(ticket, command), unpack)
    }

    /// Reads the namespace linearizably.
    pub(super) fn query(
        &self,
        query: Query,
    ) -> impl Call<Result<Answer, quorate_namespace::Error>> {
        let unpack = |reply| if let Reply::Answered(_, it) = reply { Some(it) } else { None };
        self.call(|ticket| Request::Query(ticket, query), unpack)
    }

    /// Lists the known replicas of each chunk.
    pub(super) fn locate(&self, chunks: Vec<ChunkId>) -> impl Call<Vec<Replicas>> {
        let unpack = |reply| if let Reply::Located(_, it) = reply { Some(it) } else { None };
        self.call(|ticket| Request::Locate(ticket, chunks), unpack)
    }

    pub(super) fn health(&self) -> impl Call<Health> {
        let unpack = |reply| if let Reply::Health(_, it) = reply { Some(it) } else { None };
        self.call(Request::Health, unpack)
    }

    /// Starts or stops moving all chunks off a node. Returns whether it is a known chunkserver.
    pub(super) fn drain(&self, node: NodeId, draining: bool) -> impl Call<bool> {
        let unpack = |reply| if let Reply::Draining(_, it) = reply { Some(it) } else { None };
        self.call(move |ticket| Request::Drain(ticket, node, draining), unpack)
    }

    /// Whether the leaving nodes hold the only readable replica of any chunk.
    pub(super) fn would_lose_data(&self, removal: Removal) -> impl Call<bool> {
        let unpack = |reply| if let Reply::WouldLoseData(_, it) = reply { Some(it) } else { None };
        self.call(move |ticket| Request::WouldLoseData(ticket, removal), unpack)
    }

    /// Sends the request at once, so that the future does not have to hold it.
    fn call<T>(
        &self,
        request: impl FnOnce(Ticket) -> Request,
        unpack: fn(Reply) -> Option<T>,
    ) -> impl Call<T> {
        let (caller, reply) = oneshot::channel();
        self.wake().request(caller, request);
        async move {
            let reply = reply.await.map_err(|_| Error::Unknown)?;
            if let Reply::Changed(_, Err(error)) | Reply::Answered(_, Err(error)) = &reply {
                self.shared.note_refusal(error);
            }
            match reply {
                Reply::Failed(_, error) => Err(error),
                reply => Ok(unpack(reply).expect("a reply has the kind of its request")),
            }
        }
    }

    pub(super) fn upload(self: &Rc<Self>, replication: u16) -> Upload {
        Upload { transfer: TransferHandle::new(self), replication }
    }

    /// Verifies one server's replica of a range.
    pub(super) async fn check(self: &Rc<Self>, range: Extent, node: NodeId) -> Result<(), Error> {
        let mut download = self.download(vec![range]);
        download.only = Some(node);
        while download.bytes_left > 0 {
            download.next(PIECE_BYTES_MAX).await?;
        }
        Ok(())
    }

    pub(super) fn download(self: &Rc<Self>, extents: Vec<Extent>) -> Download {
        Download {
            transfer: TransferHandle::new(self),
            bytes_left: Extent::total(&extents),
            extents,
            only: None,
        }
    }
}

/// A pending call to the master.
pub(super) trait Call<T>: Future<Output = Result<T, Error>> {}

impl<T, F: Future<Output = Result<T, Error>>> Call<T> for F {}

/// An upload, which has no effect unless it is committed.
pub(super) struct Upload {
    transfer: TransferHandle,
    replication: u16,
}

impl Upload {
    /// Writes bytes and waits until there is room for more. Breaks if the upload has ended early.
    pub(super) async fn write(&mut self, bytes: Bytes) -> ControlFlow<Result<Outcome, Error>> {
        let replication = self.replication;
        match self.transfer.step(|id| Input::Write { id, replication, bytes }).await {
            Output::Written(_, result) => ControlFlow::Break(result),
            _ => ControlFlow::Continue(()),
        }
    }

    /// Writes the last bytes, and applies the edit once all bytes are durable.
    pub(super) async fn commit(mut self, bytes: Bytes, edit: Box<Edit>) -> Result<Outcome, Error> {
        let replication = self.replication;
        let edit = Box::new(Edit { unix_ms: file_date_ms(edit.unix_ms), ..*edit });
        match self.transfer.step(|id| Input::Commit { id, replication, bytes, edit }).await {
            Output::Written(_, result) => result,
            other => unreachable!("a commit ends its upload: {other:?}"),
        }
    }
}

/// Reads a list of extents.
pub(super) struct Download {
    transfer: TransferHandle,
    /// The list is emptied by the first read.
    extents: Vec<Extent>,
    /// The server to read a single extent from, instead of the nearest one.
    only: Option<NodeId>,
    pub(super) bytes_left: u64,
}

impl Download {
    /// Sets the extents of a download that has not started.
    pub(super) fn set(&mut self, extents: Vec<Extent>) {
        self.bytes_left = Extent::total(&extents);
        self.extents = extents;
    }

    /// Returns the next verified bytes, at most `bytes_max`. There must be bytes left.
    pub(super) async fn next(&mut self, bytes_max: u32) -> Result<Bytes, Error> {
        let extents = std::mem::take(&mut self.extents);
        let only = self.only;
        let read = |id| match (extents.first(), only) {
            (None, _) => Input::Next(id, bytes_max),
            (Some(range), Some(node)) => Input::Check(id, *range, node),
            (Some(_), None) => Input::Read(id, extents, bytes_max),
        };
        let Output::Data(_, bytes) = self.transfer.step(read).await else {
            unreachable!("a download gets only data")
        };
        bytes.inspect(|bytes| self.bytes_left -= bytes.len() as u64)
    }
}

/// An upload or a download. Dropping it aborts the rest of the transfer.
struct TransferHandle {
    id: Transfer,
    outputs: mpsc::UnboundedReceiver<Box<Output>>,
    data_path: Rc<DataPath>,
}

impl TransferHandle {
    fn new(data_path: &Rc<DataPath>) -> Self {
        let (client, outputs) = mpsc::unbounded_channel();
        let id = data_path.driver.borrow_mut().begin_transfer(client);
        Self { id, outputs, data_path: data_path.clone() }
    }

    /// Submits an input and waits for the result. If the transfer has already failed, returns that
    /// failure instead.
    async fn step(&mut self, input: impl FnOnce(Transfer) -> Input) -> Output {
        if self.outputs.is_empty() {
            self.data_path.wake().input(input(self.id));
        }
        let output = *self.outputs.recv().await.expect("the driver keeps the sender");
        if let Output::Written(_, Ok(Err(error))) = &output {
            self.data_path.shared.note_refusal(error);
        }
        output
    }
}

impl Drop for TransferHandle {
    fn drop(&mut self) {
        self.data_path.wake().end_transfer(self.id);
    }
}
