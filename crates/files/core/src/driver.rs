//! Drives a [`DataNode`], in the server and in the simulator. The driver makes all decisions about
//! batches, connections and disk queues. Its [`DataIo`] only moves bytes.
//!
//! The queues do not need size limits, because each client has at most one request in flight and
//! the protocol has its own flow control.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use rustc_hash::FxHashMap;

use crate::{
    Counters, DataNode, DiskJob, Input, Message, Output, Reply, Request, Ticket, Transfer,
};

/// Messages to a member are dropped once this many bytes are queued for it.
const BACKLOG_BYTES_MAX: usize = 128 << 20;
const REDIAL_PAUSE: Duration = Duration::from_millis(20);
/// The maximum number of reads that run on one disk at a time. Writes have a separate limit of the
/// same size, so reads never have to queue behind syncs.
const DISK_JOBS_MAX: usize = 4;

/// The sockets, disk threads and clients around a [`DataDriver`]. No method may block or call the
/// driver. A node writes to its outgoing connections and reads from its incoming ones.
pub trait DataIo {
    /// An incoming connection. Once it is dropped, it is closed and reports nothing more.
    type Reader;
    /// An outgoing connection. Once it is dropped, it is closed and reports nothing more.
    type Writer;
    /// The recipient of one reply from the master.
    type Caller;
    /// The recipient of a transfer's outputs.
    type Client;

    /// Starts to connect after `delay`. Report any failure to [`DataDriver::writer_closed`].
    fn connect(&mut self, to: NodeId, address: &str, delay: Duration) -> Self::Writer;
    /// The number of bytes that are queued on a connection.
    fn backlog(&self, writer: &Self::Writer) -> usize;
    /// Queues a message, even if the connection is not established yet.
    fn write(&mut self, writer: &Self::Writer, message: Message);
    /// Runs a job on its disk's [`Volume`](crate::Volume). Report the result as [`Input::Disk`].
    fn start_job(&mut self, job: DiskJob);
    /// Sends requests to a master, reliably and in order. Report to [`DataDriver::master_replied`].
    fn send_to_master(&mut self, batch: Vec<Request>);
    /// Completes a [`DataDriver::request`].
    fn reply(&mut self, caller: Self::Caller, reply: Reply);
    /// Delivers an [`Output::More`], [`Output::Written`] or [`Output::Data`].
    fn deliver(&mut self, client: &Self::Client, output: Output);
    /// Logs a warning for the operator.
    fn warn(&mut self, text: String);
}

/// Collects the inputs of a [`DataNode`], passes them on in rounds, and executes the outputs.
pub struct DataDriver<I: DataIo> {
    node: DataNode,
    inputs: VecDeque<Input>,
    outputs: Vec<Output>,
    /// The next batch for the master.
    requests: Vec<Request>,
    callers: FxHashMap<Ticket, I::Caller>,
    transfers: FxHashMap<Transfer, I::Client>,
    last_id: u64,
    peers: BTreeMap<NodeId, Peer<I>>,
    /// Keyed by the disk, and by whether the jobs are reads.
    disk_queues: BTreeMap<(usize, bool), DiskQueue>,
}

struct Peer<I: DataIo> {
    address: String,
    reader: Option<I::Reader>,
    writer: Option<I::Writer>,
    /// The end of the pause after a failed connection, or `None` until a round starts the pause.
    redial_at: Option<Time>,
}

#[derive(Default)]
struct DiskQueue {
    running: usize,
    waiting: VecDeque<DiskJob>,
}

impl<I: DataIo> DataDriver<I> {
    /// Creates a driver that knows no members yet.
    pub fn new(node: DataNode) -> Self {
        let (inputs, outputs, requests, callers, transfers, peers, disk_queues) =
            Default::default();
        Self { node, inputs, outputs, requests, callers, transfers, last_id: 0, peers, disk_queues }
    }

    /// The totals since the node started.
    pub fn counters(&self) -> Counters {
        self.node.counters()
    }

    /// The number of uploads and downloads in progress.
    pub fn transfer_count(&self) -> usize {
        self.transfers.len()
    }

    /// A member's address.
    pub fn address(&self, member: NodeId) -> Option<&str> {
        Some(&self.peers.get(&member)?.address)
    }

    /// Queues a received message, a finished disk job or a step of a transfer for the next round.
    pub fn input(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Adds a request to the next batch for the master.
    pub fn request(&mut self, caller: I::Caller, request: impl FnOnce(Ticket) -> Request) {
        self.last_id += 1;
        self.callers.insert(self.last_id, caller);
        self.requests.push(request(self.last_id));
    }

    /// Passes a reply to whoever waits for it.
    pub fn master_replied(&mut self, reply: Reply, io: &mut I) {
        match reply {
            Reply::Data(message) => self.input(Input::Master(message)),
            Reply::Changed(ticket, _)
            | Reply::Answered(ticket, _)
            | Reply::Located(ticket, _)
            | Reply::Health(ticket, _)
            | Reply::Draining(ticket, _)
            | Reply::Failed(ticket, _) => {
                if let Some(caller) = self.callers.remove(&ticket) {
                    io.reply(caller, reply);
                }
            }
        }
    }

    /// Registers an upload or a download, and returns the id for its inputs.
    pub fn begin_transfer(&mut self, client: I::Client) -> Transfer {
        self.last_id += 1;
        self.transfers.insert(Transfer(self.last_id), client);
        Transfer(self.last_id)
    }

    /// Forgets a transfer, and aborts what is left of it.
    pub fn end_transfer(&mut self, id: Transfer) {
        self.transfers.remove(&id);
        self.input(Input::Abort(id));
    }

    /// Sets the members and their addresses. Call this at startup and whenever they change.
    pub fn set_members(&mut self, members: BTreeMap<NodeId, String>) {
        self.peers.retain(|member, _| members.contains_key(member));
        self.input(Input::Masters(members.keys().copied().collect()));
        for (member, address) in members {
            let new = Peer { address, reader: None, writer: None, redial_at: Some(Time::ZERO) };
            match self.peers.get_mut(&member) {
                None => _ = self.peers.insert(member, new),
                Some(peer) if peer.address == new.address => {}
                Some(peer) => {
                    peer.address = new.address;
                    self.writer_closed(member);
                }
            }
        }
    }

    /// Reads from a member's new connection and stops reading from its old one, so that messages
    /// stay in order. Connections from removed members are ignored, because their replicas would
    /// otherwise still count as live.
    pub fn accept(&mut self, member: NodeId, start_reading: impl FnOnce() -> I::Reader) {
        let Some(peer) = self.peers.get_mut(&member) else { return };
        if peer.reader.replace(start_reading()).is_some() {
            self.input(Input::Lost(member));
        }
    }

    /// Reports that the connection from a member has ended.
    pub fn reader_closed(&mut self, member: NodeId) {
        if self.peers.get_mut(&member).and_then(|peer| peer.reader.take()).is_some() {
            self.input(Input::Lost(member));
        }
    }

    /// Reports that the connection to a member has failed. Its backlog is dropped, and the next
    /// message opens a new connection.
    pub fn writer_closed(&mut self, member: NodeId) {
        if let Some(peer) = self.peers.get_mut(&member).filter(|peer| peer.writer.is_some()) {
            (peer.writer, peer.redial_at) = (None, None);
            self.input(Input::Lost(member));
        }
    }

    /// Returns the time of the next round, which may be in the past.
    pub fn deadline(&self) -> Option<Time> {
        let is_idle = self.inputs.is_empty() && self.requests.is_empty();
        if is_idle { self.node.deadline() } else { Some(Time::ZERO) }
    }

    /// Passes the queued inputs to the node before it is woken, so that they share messages and
    /// syncs. Then sends all requests to the master in one batch. Inputs that arise during the round
    /// wait for the next one, so that the sockets get their turn.
    pub fn round(&mut self, now: Time, io: &mut I) {
        for _ in 0..self.inputs.len() {
            let Some(input) = self.inputs.pop_front() else { break };
            match &input {
                Input::Disk(done) => self.disk_queue(&done.job).finish(io),
                Input::Lost(member) => _ = self.peers.get_mut(member).map(|peer| peer.pause(now)),
                _ => {}
            }
            self.step(now, input, io);
        }
        if self.node.deadline().is_some_and(|deadline| deadline <= now) {
            self.step(now, Input::Wake, io);
        }
        if !self.requests.is_empty() {
            io.send_to_master(std::mem::take(&mut self.requests));
        }
    }

    fn step(&mut self, now: Time, input: Input, io: &mut I) {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.node.step(now, input, &mut outputs);
        for output in outputs.drain(..) {
            match output {
                Output::Send(to, message) => self.send(now, to, message, io),
                Output::Master(message) => self.requests.push(Request::Data(message)),
                Output::Disk(job) => self.disk_queue(&job).submit(job, io),
                Output::More(id) | Output::Written(id, _) | Output::Data(id, _) => {
                    if let Some(client) = self.transfers.get(&id) {
                        io.deliver(client, output);
                    }
                }
                Output::Warning(text) => io.warn(text),
            }
        }
        self.outputs = outputs;
    }

    /// Queues a message, and connects if necessary. The node learns of each message that is dropped.
    fn send(&mut self, now: Time, to: NodeId, message: Message, io: &mut I) {
        let writer = self.peers.get_mut(&to).map(|peer| {
            let delay = peer.pause(now);
            peer.writer.get_or_insert_with(|| io.connect(to, &peer.address, delay))
        });
        match writer {
            Some(writer) if io.backlog(writer) < BACKLOG_BYTES_MAX => io.write(writer, message),
            _ => self.input(Input::Lost(to)),
        }
    }

    fn disk_queue(&mut self, job: &DiskJob) -> &mut DiskQueue {
        self.disk_queues.entry((job.disk(), job.is_read())).or_default()
    }
}

impl<I: DataIo> Peer<I> {
    /// Starts the pause if a connection has just failed, and returns what is left of it.
    fn pause(&mut self, now: Time) -> Duration {
        self.redial_at.get_or_insert(now + REDIAL_PAUSE).since(now)
    }
}

impl DiskQueue {
    fn submit(&mut self, job: DiskJob, io: &mut impl DataIo) {
        if self.running < DISK_JOBS_MAX {
            self.running += 1;
            io.start_job(job);
        } else {
            self.waiting.push_back(job);
        }
    }

    fn finish(&mut self, io: &mut impl DataIo) {
        match self.waiting.pop_front() {
            Some(job) => io.start_job(job),
            None => self.running -= 1,
        }
    }
}
