//! Connects the master to the data thread. Requests and replies are exchanged in batches, one per
//! event loop iteration.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_files::{Master, Reply, Request};
use quorate_node::ClientAdapter;
use quorate_raft::Replica;
use quorate_roster::Roster;
use quorate_runtime::address::reachable;
use quorate_runtime::budget::Meter;
use quorate_runtime::event_loop::RequestQueue;
use quorate_runtime::groups::{Inbox, Incoming, Inspect};
use quorate_runtime::level::BOUNDED_WORK;
use quorate_runtime::membership::RemovalGuard;
use quorate_runtime::query::{PendingQuery, Query};
use quorate_runtime::service::StartContext;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use tokio::sync::mpsc;

use super::data_path::{Command, Shared};
use super::status::{State, Status, lacks_chunkservers};
use crate::file_system::FileSystem;

pub(super) const GROUP: GroupId = GroupId(5);

/// The dashboard's request for a handle to the file system.
pub(super) struct HandleRequest(pub(super) mpsc::Sender<FileSystem>);

/// Asks the master whether removing these members would lose data.
struct RemovalCheck(Vec<NodeId>);

const UNDRAINED: &str =
    "the member holds the only replica of some chunks; run `quorate fs drain ID` first";

/// Refuses to remove a running member that holds the only replica of a chunk.
pub(super) fn removal_guard(inbox: Inbox) -> RemovalGuard {
    Box::new(move |removed| {
        let (pending, answer) = PendingQuery::at(Query::own(RemovalCheck(removed)));
        inbox.push(Incoming::Query(GROUP, pending));
        Box::pin(async { answer.await.is_ok_and(|loses| loses == true).then_some(UNDRAINED) })
    })
}

pub(super) struct MasterAdapter {
    queue: RequestQueue<Vec<Request>>,
    replies: Vec<Reply>,
    shared: Arc<Shared>,
    file_system: FileSystem,
    is_on: bool,
    /// The replicas that a write of a file with the default replication needs.
    replicas_min: u8,
    address: String,
    /// The namespace's memory.
    meter: Meter,
    /// A cached reading of the group's clock, which is at most one second old.
    now: Cell<Time>,
}

impl MasterAdapter {
    pub(super) fn start(
        node: &StartContext<'_>,
        config: &crate::Config,
        shared: Arc<Shared>,
        mut requests: mpsc::UnboundedReceiver<Vec<Request>>,
        file_system: FileSystem,
        meter: Meter,
    ) -> Self {
        let queue = node.inbox.requests(GROUP);
        let producer = queue.clone();
        tokio::task::spawn_local(async move {
            while let Some(batch) = requests.recv().await {
                producer.push(batch);
            }
        });
        let (level, producer, limit) = (node.level.clone(), queue.clone(), meter.limit());
        tokio::task::spawn_local(async move {
            level.reached(BOUNDED_WORK).await;
            producer.push(vec![Request::Limit(limit)]);
        });
        let address = config.listen.zip(node.config.own_address());
        let address = address.map(|(listen, own)| reachable(&listen.to_string(), &own.member));
        Self {
            queue,
            replies: Vec::new(),
            shared,
            file_system,
            is_on: config.is_on(),
            replicas_min: config.min_replicas.min(config.replication),
            address: address.unwrap_or_default(),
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
        self.replies.push(reply);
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
        None
    }

    fn members(&mut self, roster: &Roster) {
        let addresses = roster.members.iter().map(|(id, member)| (*id, member.address.clone()));
        self.shared.send(Command::Members(addresses.collect()));
    }

    fn is_busy(&self, _: &Replica<Master>) -> bool {
        self.shared.activity().connections > 0
    }
}

impl Inspect<Master> for MasterAdapter {
    fn report(&self, replica: &Replica<Master>, node: &mut NodeStatus) {
        let machine = replica.machine();
        let state = match () {
            () if self.shared.has_failed() => State::Failed,
            () if !self.is_on => State::Off,
            () if machine.is_used() => State::Serving,
            () => State::Unused,
        };
        let mut status = Status { state, address: self.address.clone(), ..Status::default() };
        if machine.is_used() {
            let health = replica.service().health(self.now.get(), machine);
            status.count(node.id, machine.namespace().usage(), &health);
            status.namespace_full = machine.namespace().memory_bytes() > self.meter.limit();
            status.lacks_chunkservers = replica.raft().leader() == Some(NodeId(node.id))
                && lacks_chunkservers(&health, self.replicas_min);
            node.groups.push(GroupStatus::new("files", &replica.status()));
        }
        node.services.set(status);
    }

    fn query(&mut self, replica: &Replica<Master>, pending: PendingQuery) {
        let Query::Own(own) = &pending.query else { return };
        if let Some(RemovalCheck(removed)) = own.downcast_ref() {
            let loses = replica.service().would_lose_data(replica.machine(), removed);
            pending.answer(Some(loses.into()));
        } else if let Some(HandleRequest(sender)) = own.downcast_ref()
            && replica.machine().is_used()
        {
            _ = sender.try_send(self.file_system.clone());
        }
    }
}
