//! Drives a [`DataNode`], in the server and in the simulator. The driver makes all decisions about
//! batches and connections. Its [`DataIo`] only moves bytes.
//!
//! The queues do not need size limits, because each client has at most one request in flight and
//! the protocol has its own flow control.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};
use rustc_hash::FxHashMap;

use crate::connections::Connections;
use crate::link::{Call, FromMaster, Notice, ToMaster};
use crate::message::Head;
use crate::remote::{Down, FromVoter, RemoteMaster, ToVoter, Up};
use crate::topology::{Role, Topology};
use crate::{
    Counters, DataNode, DiskJob, Input, Message, Output, Reply, Request, Ticket, Transfer,
};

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
    /// Sends requests to this node's master, reliably and in order. Report to [`DataDriver::master_replied`].
    fn send_to_master(&mut self, batch: Vec<Request>);
    /// Sends a message on a worker's link to a voter. It is dropped if the link has ended.
    fn send_to_voter(&mut self, voter: NodeId, message: ToVoter);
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
    connections: Connections<I>,
    /// Whether the node has no master, and links to the voters.
    is_worker: bool,
    remote: RemoteMaster,
    /// The nodes that receive reports.
    masters: Vec<NodeId>,
    /// The learners that this node must still connect to, so that they start their data path.
    ungreeted: Vec<NodeId>,
    from_voters: Vec<(NodeId, FromVoter)>,
}

impl<I: DataIo> DataDriver<I> {
    /// Creates the driver of a voter or a learner. It knows no other nodes yet.
    pub fn new(node: DataNode) -> Self {
        Self::with(node, false)
    }

    /// Creates the driver of a worker. Report its links to [`Self::voter_connected`],
    /// [`Self::voter_sent`] and [`Self::voter_lost`].
    pub fn on_worker(node: DataNode) -> Self {
        Self::with(node, true)
    }

    fn with(mut node: DataNode, is_worker: bool) -> Self {
        let (inputs, outputs, requests, callers, transfers) = Default::default();
        let (masters, ungreeted, from_voters) = Default::default();
        let seed = node.serial();
        Self {
            connections: Connections::new(node.config()),
            remote: RemoteMaster::new(node.id(), node.config().clone(), seed, is_worker),
            node,
            inputs,
            outputs,
            requests,
            callers,
            transfers,
            // The master may still answer the requests of an earlier driver on this node.
            last_id: seed >> 2,
            is_worker,
            masters,
            ungreeted,
            from_voters,
        }
    }

    /// Tells this node's master that an earlier driver has failed, so that the master does not wait
    /// for the end of that driver's compaction step.
    pub fn report_restart(&mut self) {
        if !self.is_worker {
            self.requests.push(Request::Data(ToMaster(Call::Compacted { moved: false })));
        }
    }

    /// The chunkserver.
    pub fn node(&self) -> &DataNode {
        &self.node
    }

    /// The number of open data connections.
    pub fn connection_count(&self) -> usize {
        self.connections.count()
    }

    /// On a worker, the voter that last gave it instructions.
    pub fn leader(&self) -> Option<NodeId> {
        self.remote.leader
    }

    /// On a worker, the explanation that the voters send while their Raft group is parked.
    pub fn parked(&self) -> Option<&str> {
        self.remote.parked.as_ref().map(|(explanation, _)| explanation.as_str())
    }

    /// The totals since the node started.
    pub fn counters(&self) -> Counters {
        self.node.counters()
    }

    /// The number of uploads and downloads in progress.
    pub fn transfer_count(&self) -> usize {
        self.transfers.len()
    }

    /// The cluster's nodes.
    pub fn topology(&self) -> &Topology {
        &self.connections.topology
    }

    /// Queues a received message, a finished disk job or a step of a transfer for the next round.
    pub fn input(&mut self, input: Input) {
        if let Input::Received(from, _) = input {
            self.connections.heard(from);
        }
        match input {
            Input::Received(from, Message { head: Head::Goodbye, .. }) => {
                _ = self.connections.close_reader(from)
            }
            Input::Received(from, Message { head: Head::FromVoter { message }, .. }) => {
                self.voter_sent(from, *message);
            }
            input => self.inputs.push_back(input),
        }
    }

    /// Adds a request to the next batch for the master.
    pub fn request(&mut self, caller: I::Caller, request: impl FnOnce(Ticket) -> Request) {
        self.last_id += 1;
        self.callers.insert(self.last_id, caller);
        self.requests.push(request(self.last_id));
    }

    /// Delivers a reply from the master to the caller or component that sent the request.
    pub fn master_replied(&mut self, reply: Reply, io: &mut I) {
        if let Reply::Data(message) = reply {
            self.input(Input::Master(message));
        } else if let Some(caller) = reply.ticket().and_then(|ticket| self.callers.remove(&ticket))
        {
            io.reply(caller, reply);
        }
    }

    /// Reports that a worker's link to a voter has been established.
    pub fn voter_connected(&mut self, voter: NodeId) {
        self.remote.connected(voter);
        self.input(Input::Masters(self.masters.clone()));
    }

    /// Queues a message from a voter's master for the next round.
    pub fn voter_sent(&mut self, voter: NodeId, message: FromVoter) {
        self.from_voters.push((voter, message));
    }

    /// Reports that a worker's link to a voter has ended.
    pub fn voter_lost(&mut self, voter: NodeId) {
        self.remote.lost(voter);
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

    /// Sets the cluster's nodes. Call this at startup and whenever they change.
    pub fn set_topology(&mut self, topology: Arc<Topology>) {
        let masters = topology.masters();
        if self.topology().nodes.is_empty() && topology.role(self.node.id()) == Some(Role::Voter) {
            self.ungreeted =
                topology.nodes.keys().copied().filter(|it| topology.is_passive(*it)).collect();
        }
        if masters != self.masters {
            if !self.is_worker {
                self.masters
                    .iter()
                    .filter(|it| !masters.contains(it))
                    .for_each(|it| self.remote.lost(*it));
                let others = masters.iter().filter(|voter| **voter != self.node.id());
                others.for_each(|voter| self.remote.connected(*voter));
            }
            self.masters.clone_from(&masters);
            self.input(Input::Masters(masters));
        }
        self.connections
            .set_topology(topology)
            .into_iter()
            .for_each(|moved| self.writer_closed(moved));
    }

    /// Reads from a node's new connection and stops reading from its old one, so that messages
    /// stay in order. Connections from removed nodes are ignored, because their replicas would
    /// otherwise still count as live.
    pub fn accept(&mut self, node: NodeId, start_reading: impl FnOnce() -> I::Reader) {
        if self.connections.accept(node, start_reading) {
            self.input(Input::Lost(node));
        }
    }

    /// Reports that the connection from a node has ended.
    pub fn reader_closed(&mut self, node: NodeId) {
        if self.connections.close_reader(node) {
            self.input(Input::Lost(node));
        }
    }

    /// Reports that the connection to a node has ended. Its backlog is dropped, and the next
    /// message opens a new connection.
    pub fn writer_closed(&mut self, node: NodeId) {
        if self.connections.close_writer(node) {
            self.input(Input::Lost(node));
        }
    }

    /// Returns the time of the next round, which may be in the past.
    pub fn deadline(&self) -> Option<Time> {
        if !(self.inputs.is_empty() && self.requests.is_empty() && self.from_voters.is_empty()) {
            return Some(Time::ZERO);
        }
        [self.node.deadline(), self.remote.deadline(), self.connections.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Passes the queued inputs to the node before it is woken, so that they share messages and syncs. Then
    /// sends all requests to the master in one batch. Inputs that arise during the round wait for the next
    /// one, so that socket I/O is not starved.
    pub fn round(&mut self, now: Time, io: &mut I) {
        for (voter, FromVoter(message)) in std::mem::take(&mut self.from_voters) {
            self.receive_from_voter(now, voter, message, io);
        }
        for _ in 0..self.inputs.len() {
            let Some(input) = self.inputs.pop_front() else { break };
            if let Input::Lost(node) = input {
                self.connections.pause(now, node);
                if !self.is_worker {
                    self.remote.interrupted(now, node);
                }
            }
            self.step(now, input, io);
        }
        if self.node.deadline().is_some_and(|deadline| deadline <= now) {
            self.step(now, Input::Wake, io);
        }
        self.ask_voters(now, io);
        if !self.requests.is_empty() {
            io.send_to_master(std::mem::take(&mut self.requests));
        }
        self.ungreeted.drain(..).for_each(|learner| self.connections.greet(now, learner, io));
        self.connections.close_idle(now, io);
    }

    fn receive_from_voter(&mut self, now: Time, voter: NodeId, message: Down, io: &mut I) {
        match message {
            Down::Start => {}
            Down::Parked(explanation) => self.remote.park(now, explanation),
            Down::Orders(orders) => {
                if orders.fence.term > 0 {
                    self.remote.leader = Some(voter);
                    self.remote.parked = None;
                } else {
                    self.remote.leader.take_if(|leader| *leader == voter);
                }
                let head = Head::Orders { orders: *orders };
                self.input(Input::Received(voter, Message { head, payload: Bytes::new() }));
            }
            Down::Answer(id, result) => {
                self.remote.answered(now, voter, id, result);
                self.deliver_answers(io);
            }
            Down::Compact { extents, replication } => {
                self.input(Input::Master(FromMaster(Notice::Compact { extents, replication })));
            }
        }
    }

    /// Removes the queued requests that no local master can handle, and sends them to the voters.
    fn ask_voters(&mut self, now: Time, io: &mut I) {
        let is_passive = self.topology().is_passive(self.node.id());
        if self.is_worker || is_passive {
            let is_remote =
                |request: &mut Request| self.is_worker || is_about_chunkservers(request);
            self.requests
                .extract_if(.., is_remote)
                .for_each(|request| self.remote.request(now, request));
        }
        self.remote.wake(now);
        for (voter, message) in std::mem::take(&mut self.remote.messages) {
            if self.is_worker {
                io.send_to_voter(voter, message);
            } else {
                let head = Head::ToVoter { message: Box::new(message) };
                self.send(now, voter, Message { head, payload: Bytes::new() }, io);
            }
        }
        self.deliver_answers(io);
    }

    fn deliver_answers(&mut self, io: &mut I) {
        for reply in std::mem::take(&mut self.remote.replies) {
            self.master_replied(reply, io);
        }
    }

    fn step(&mut self, now: Time, input: Input, io: &mut I) {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.node.step(now, input, &mut outputs);
        for output in outputs.drain(..) {
            match output {
                Output::Send(to, message) => self.send(now, to, message, io),
                Output::Master(message) => self.requests.push(Request::Data(message)),
                Output::Disk(job) => io.start_job(job),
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
        match message.head {
            Head::Heartbeat { heartbeat } if self.is_worker => {
                if self.remote.is_connected(to) {
                    io.send_to_voter(to, ToVoter(Up::Heartbeat(Box::new(heartbeat))));
                }
            }
            head => {
                if !self.connections.send(now, to, Message { head, payload: message.payload }, io) {
                    self.input(Input::Lost(to));
                }
            }
        }
    }
}

/// Whether only a master that receives reports can handle a request.
fn is_about_chunkservers(request: &Request) -> bool {
    matches!(
        request,
        Request::Locate(..)
            | Request::Health(_)
            | Request::Drain(..)
            | Request::WouldLoseData(..)
            | Request::Data(ToMaster(Call::Allocate { .. } | Call::Locate(_)))
    )
}
