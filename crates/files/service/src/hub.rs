//! The input queues of the data thread's event loop. They are filled by the control thread and by
//! the data thread's own tasks.
//!
//! The queues do not need size limits, because each connection has at most one request in flight
//! and the protocol has its own flow control.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_contracts::NodeId;
use quorate_files::{Error, Input, Output, Reply, Request, Ticket, Transfer};
use quorate_runtime::net::Detached;
use quorate_runtime::sync::lock;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::buffers::Buffers;
use super::status::Activity;

/// A message from the control thread to the data thread.
pub(super) enum Command {
    Replies(Vec<Reply>),
    Members(BTreeMap<NodeId, String>),
    Connection(NodeId, Box<Detached>),
}

pub(super) type Commands = mpsc::UnboundedReceiver<Command>;
pub(super) type ToMaster = mpsc::UnboundedSender<Vec<Request>>;

/// The state shared by the control thread and the data thread.
pub(super) struct Shared {
    orders: mpsc::UnboundedSender<Command>,
    activity: Mutex<Activity>,
    /// Wakes the data thread's event loop.
    pub(super) waker: Arc<Notify>,
    /// Starts the data thread.
    pub(super) needed: Notify,
    /// Whether the node is shutting down.
    pub(super) closing: watch::Sender<bool>,
}

impl Shared {
    pub(super) fn new() -> (Arc<Self>, Commands) {
        let (orders, receiver) = mpsc::unbounded_channel();
        let (activity, waker, needed, closing) = Default::default();
        (Arc::new(Self { orders, activity, waker, needed, closing }), receiver)
    }

    pub(super) fn order(&self, order: Command) {
        _ = self.orders.send(order);
        self.waker.notify_one();
    }

    pub(super) fn has_failed(&self) -> bool {
        self.orders.is_closed()
    }

    pub(super) fn activity(&self) -> MutexGuard<'_, Activity> {
        lock(&self.activity)
    }
}

/// The state shared by the data thread's tasks.
pub(super) struct Hub {
    pub(super) shared: Arc<Shared>,
    pub(super) buffers: Buffers,
    /// The address of each member.
    pub(super) members: RefCell<BTreeMap<NodeId, String>>,
    pub(super) inputs: RefCell<Vec<Input>>,
    /// The next batch of requests for the master.
    pub(super) requests: RefCell<Vec<Request>>,
    to_master: ToMaster,
    tickets: RefCell<FxHashMap<Ticket, oneshot::Sender<Reply>>>,
    transfers: RefCell<FxHashMap<Transfer, mpsc::UnboundedSender<Box<Output>>>>,
    last_id: Cell<u64>,
}

impl Hub {
    pub(super) fn new(shared: Arc<Shared>, to_master: ToMaster) -> Rc<Self> {
        let (buffers, members, inputs, requests, tickets, transfers, last_id) = Default::default();
        Rc::new(Self {
            shared,
            buffers,
            members,
            inputs,
            requests,
            to_master,
            tickets,
            transfers,
            last_id,
        })
    }

    pub(super) fn input(&self, input: Input) {
        self.inputs.borrow_mut().push(input);
        self.shared.waker.notify_one();
    }

    /// Sends a request to this node's master and waits for the reply.
    pub(super) async fn ask(&self, request: impl FnOnce(Ticket) -> Request) -> Reply {
        let (ticket, (sender, reply)) = (self.next_id(), oneshot::channel());
        self.tickets.borrow_mut().insert(ticket, sender);
        self.requests.borrow_mut().push(request(ticket));
        self.shared.waker.notify_one();
        reply.await.unwrap_or(Reply::Failed(ticket, Error::Unknown))
    }

    /// Sends the batch of requests. Even an empty batch wakes the control thread.
    pub(super) fn flush(&self) {
        _ = self.to_master.send(self.requests.take());
    }

    pub(super) fn answer(&self, ticket: Ticket, reply: Reply) {
        if let Some(asker) = self.tickets.borrow_mut().remove(&ticket) {
            _ = asker.send(reply);
        }
    }

    pub(super) fn begin_transfer(self: &Rc<Self>) -> Transferring {
        let (id, (sender, outputs)) = (Transfer(self.next_id()), mpsc::unbounded_channel());
        self.transfers.borrow_mut().insert(id, sender);
        Transferring { id, outputs, hub: self.clone() }
    }

    pub(super) fn transfer_count(&self) -> usize {
        self.transfers.borrow().len()
    }

    pub(super) fn deliver(&self, id: Transfer, output: Output) {
        if let Some(transfer) = self.transfers.borrow().get(&id) {
            _ = transfer.send(Box::new(output));
        }
    }

    fn next_id(&self) -> u64 {
        self.last_id.set(self.last_id.get() + 1);
        self.last_id.get()
    }
}

/// An upload or a download. Dropping it aborts the rest of the transfer.
pub(super) struct Transferring {
    id: Transfer,
    outputs: mpsc::UnboundedReceiver<Box<Output>>,
    hub: Rc<Hub>,
}

impl Transferring {
    /// Submits an input and waits for the result. If the transfer has already failed, returns that
    /// failure instead.
    pub(super) async fn step(&mut self, input: impl FnOnce(Transfer) -> Input) -> Output {
        if self.outputs.is_empty() {
            self.hub.input(input(self.id));
        }
        *self.outputs.recv().await.expect("the hub keeps the sender")
    }
}

impl Drop for Transferring {
    fn drop(&mut self) {
        self.hub.transfers.borrow_mut().remove(&self.id);
        self.hub.input(Input::Abort(self.id));
    }
}
