//! Connects the master to the data thread and to the workers' links. Requests and replies are exchanged in batches, one per
//! event loop iteration.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Time, WireFormat};
use quorate_files::{FromVoter, Master, Reply, Request, Ticket, ToVoter};
use quorate_namespace::{Ask, Caller};
use quorate_node::ClientAdapter;
use quorate_raft::Replica;
use quorate_runtime::budget::Meter;
use quorate_runtime::event_loop::RequestQueue;
use quorate_runtime::groups::{Inbox, Incoming, Inspect};
use quorate_runtime::level::BOUNDED_WORK;
use quorate_runtime::members::{Link, LinkEvent};
use quorate_runtime::membership::RemovalGuard;
use quorate_runtime::os::file_expiry_ms;
use quorate_runtime::query::{PendingQuery, Query};
use quorate_runtime::service::StartContext;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use quorate_runtime::tasks::spawn_local;
use tokio::sync::mpsc;

use super::data_path::{Command, FromDataThread, Shared, ToControl};
use super::status::{Status, lacks_chunkservers};
use super::topology;
use crate::file_system::FileSystem;

pub(super) const GROUP: GroupId = GroupId(5);

/// The dashboard's request for a handle to the file system.
pub(super) struct HandleRequest(pub(super) mpsc::Sender<FileSystem>);

/// Asks whether any command was ever applied.
pub(super) struct IsUsed;

/// Asks for an answer after a read barrier.
struct CatchUp;

/// The tickets of [`CatchUp`] lie between those of the data path and those of other nodes.
const FIRST_TICKET: Ticket = 2 << 62;

/// Asks how many replicas keep a node in the cluster.
struct Holdings(NodeId);

const UNDRAINED: &str =
    "the member holds the only replica of some chunks; run `quorate fs drain ID` first";

/// Refuses to remove a running member that holds the only replica of a chunk.
pub(super) fn removal_guard(inbox: Inbox, file_system: FileSystem) -> RemovalGuard {
    Box::new(move |removed| {
        let (is_used, file_system) = (ask(&inbox, IsUsed), file_system.clone());
        Box::pin(async move {
            let loses = is_used.await == true
                && file_system.would_lose_data(removed).await.unwrap_or(false);
            loses.then_some(UNDRAINED)
        })
    })
}

/// The number of replicas that keep a node in the cluster, or `None` if that is not known yet.
pub(super) async fn holdings(inbox: &Inbox, node: NodeId) -> Option<u64> {
    ask(inbox, Holdings(node)).await.as_u64()
}

/// Waits until this master has every acknowledged write, without starting the data thread.
pub(super) async fn catch_up(inbox: &Inbox) -> bool {
    ask(inbox, CatchUp).await == true
}

fn ask<Q: Send + 'static>(
    inbox: &Inbox,
    query: Q,
) -> impl Future<Output = serde_json::Value> + use<Q> {
    let (pending, answer) = PendingQuery::at(Query::own(query));
    inbox.push(Incoming::Query(GROUP, pending));
    async { answer.await.unwrap_or_default() }
}

/// Passes the workers' messages to the master. The first one starts the file system on this node,
/// and from then on every worker is told to start.
fn open_link(
    node: &mut StartContext<'_>,
    shared: Arc<Shared>,
    queue: RequestQueue<Vec<Request>>,
) -> Link {
    let own = Rc::new(OnceCell::<Link>::new());
    let for_events = own.clone();
    let link = node.open_link(GROUP, move |event| {
        let Some(link) = for_events.get() else { return };
        match event {
            LinkEvent::Connected(worker) => {
                shared.redirects().linked.insert(worker);
                if shared.is_started() {
                    link.send(worker, &FromVoter::START);
                }
            }
            LinkEvent::Lost(worker) => {
                shared.redirects().linked.remove(&worker);
                if shared.is_started() {
                    queue.push(vec![Request::WorkerLost(worker)]);
                }
            }
            LinkEvent::Message(worker, bytes) => match ToVoter::from_bytes(&bytes) {
                Ok(message) => {
                    shared.needed.notify_one();
                    queue.push(vec![Request::Worker(worker, message)]);
                }
                Err(error) => {
                    tracing::warn!(%worker, %error, "closed a worker's link after a message for files");
                    link.close(worker);
                }
            },
        }
    });
    own.get_or_init(|| link).clone()
}

pub(super) struct MasterAdapter {
    queue: RequestQueue<Vec<Request>>,
    replies: Vec<Reply>,
    catching_up: BTreeMap<Ticket, PendingQuery>,
    link: Link,
    shared: Arc<Shared>,
    file_system: FileSystem,
    is_on: bool,
    address: String,
    /// The namespace's memory.
    meter: Meter,
    /// A cached reading of the group's clock, which is at most one second old.
    now: Cell<Time>,
}

impl MasterAdapter {
    pub(super) fn start(
        node: &mut StartContext<'_>,
        (config, address): (&crate::Config, String),
        shared: Arc<Shared>,
        mut requests: FromDataThread,
        file_system: FileSystem,
        meter: Meter,
    ) -> Self {
        let queue = node.inbox.requests(GROUP);
        let (producer, for_topology) = (queue.clone(), shared.clone());
        topology::follow(node, move |topology| {
            for_topology.set_topology(topology.clone());
            producer.push(vec![Request::Topology(topology)]);
        });
        if config.redirect_to_workers {
            let (mut placement, shared) = (node.placement.clone(), shared.clone());
            placement.mark_changed();
            spawn_local(async move {
                while placement.changed().await.is_ok() {
                    shared.redirects().follow(&placement.borrow_and_update());
                }
            });
        }
        let link = open_link(node, shared.clone(), queue.clone());
        let (producer, workers) = (queue.clone(), link.clone());
        spawn_local(async move {
            while let Some(message) = requests.recv().await {
                match message {
                    ToControl::Master(batch) => producer.push(batch),
                    ToControl::Started => workers
                        .peers()
                        .into_iter()
                        .for_each(|it| _ = workers.send(it, &FromVoter::START)),
                    ToControl::Voter(..) => {}
                }
            }
        });
        let (level, producer, limit) = (node.level.clone(), queue.clone(), meter.clone());
        let mut changes = shared.config.subscribe();
        spawn_local(async move {
            let mut logs_limit = false;
            loop {
                tokio::select! {
                    () = level.reached(BOUNDED_WORK), if !logs_limit => logs_limit = true,
                    Ok(()) = changes.changed() => {}
                    else => return,
                }
                let tuning = Request::Tune(Box::new(changes.borrow().tuning()));
                let limit = logs_limit.then(|| Request::Limit(limit.limit()));
                producer.push(limit.into_iter().chain([tuning]).collect());
            }
        });
        Self {
            queue,
            replies: Vec::new(),
            catching_up: BTreeMap::new(),
            shared,
            file_system,
            is_on: config.is_on(),
            address,
            link,
            meter,
            now: Cell::new(Time::ZERO),
        }
    }
}

impl ClientAdapter<Master> for MasterAdapter {
    fn requests(&mut self, requests: &mut Vec<Request>) {
        requests.extend(self.queue.take().into_iter().flatten());
    }

    fn reply(&mut self, reply: Reply) {
        match reply {
            Reply::Worker(worker, message) => _ = self.link.send(worker, &message),
            Reply::Answered(ticket, _) | Reply::Failed(ticket, _) if ticket >= FIRST_TICKET => {
                if let Some(pending) = self.catching_up.remove(&ticket) {
                    pending.answer(Some(matches!(reply, Reply::Answered(..)).into()));
                }
            }
            reply => self.replies.push(reply),
        }
    }

    fn flush(&mut self) {
        if !self.replies.is_empty() {
            self.shared.send(Command::Replies(std::mem::take(&mut self.replies)));
        }
    }

    fn facts(&self, replica: &Replica<Master>, uptime: Duration) -> Option<Request> {
        self.now.set(Time::ZERO + uptime);
        self.shared.activity().leader = replica.raft().leader();
        self.meter.set(replica.machine().namespace().memory_bytes());
        self.meter.set_refusals(replica.service().refusals());
        if replica.machine().is_used() {
            self.shared.needed.notify_one();
        }
        Some(Request::ExpiryTime(file_expiry_ms()))
    }

    fn is_busy(&self, _: &Replica<Master>) -> bool {
        self.shared.activity().connections > 0
    }
}

impl Inspect<Master> for MasterAdapter {
    fn report(&self, replica: &Replica<Master>, node: &mut NodeStatus) {
        let machine = replica.machine();
        let state = self.shared.state(self.is_on, machine.is_used());
        let mut status = Status { state, address: self.address.clone(), ..Status::default() };
        status.describe_disks(&self.shared.activity());
        if machine.is_used() {
            let health = replica.service().health(self.now.get(), machine);
            status.count(node.id, machine.namespace().usage(), &health);
            if replica.service().is_passive() {
                status.count_own(&self.shared.activity());
            }
            status.namespace_full = machine.namespace().memory_bytes() > self.meter.limit();
            status.lacks_chunkservers = replica.raft().leader() == Some(NodeId(node.id))
                && lacks_chunkservers(&health, self.shared.config.borrow().copies_needed());
            node.groups.push(GroupStatus::new("files", &replica.status()));
        }
        node.services.set(status);
    }

    fn query(&mut self, replica: &Replica<Master>, pending: PendingQuery) {
        let Query::Own(own) = &pending.query else { return };
        if own.is::<IsUsed>() {
            pending.answer(Some(replica.machine().is_used().into()));
        } else if own.is::<CatchUp>() {
            let ticket =
                self.catching_up.last_key_value().map_or(FIRST_TICKET, |(last, _)| last + 1);
            self.catching_up.insert(ticket, pending);
            let root = quorate_namespace::Query {
                caller: Caller::default(),
                path: "/".into(),
                ask: Ask::Status,
            };
            self.queue.push(vec![Request::Query(ticket, root)]);
        } else if let Some(&Holdings(node)) = own.downcast_ref() {
            let count = replica.service().holdings(self.now.get(), replica.machine(), node);
            pending.answer(count.map(Into::into));
        } else if let Some(HandleRequest(sender)) = own.downcast_ref()
            && replica.machine().is_used()
        {
            _ = sender.try_send(self.file_system.clone());
        }
    }
}
