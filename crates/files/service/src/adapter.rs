//! Connects the master to the data thread and to the workers' links. Requests and replies are exchanged in batches, one per
//! event loop iteration.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, Time, WireFormat};
use quorate_files::{
    Error, Master, OutageDisposition, Reply, Request, Ticket, ToVoter, Unanswered, VoterProgress,
};
use quorate_namespace::{Caller, QueryKind};
use quorate_node::ClientAdapter;
use quorate_raft::{Outage, Replica};
use quorate_runtime::catalog::query::PendingQuery;
use quorate_runtime::groups::{GroupLink, Inspect};
use quorate_runtime::members::LinkEvent;
use quorate_runtime::os::file_expiry_ms;
use quorate_runtime::service::StartContext;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use tokio::sync::oneshot;

use super::bucket_usage::BucketUsage;
use super::data_path::{Command, FromDataThread, Shared};
use super::master_inputs;
use super::master_queue::MasterQueue;
use super::queries::{Buckets, CatchUp, HandleRequest, HealthRequest, Holdings, IsUsed};
use super::status::Status;
use crate::file_system::FileSystem;
use crate::namespace_budget::NamespaceBudget;

pub(super) const GROUP: GroupId = GroupId(5);

/// The tickets of [`CatchUp`] lie between those of the data path and those of other nodes.
const FIRST_TICKET: Ticket = 2 << 62;
/// The interval for listing the buckets. Listing them for every status request would delay the master.
const BUCKETS_EVERY_S: u64 = 3;

pub(super) struct MasterAdapter {
    queue: Arc<MasterQueue>,
    unanswered: Unanswered,
    replies: Vec<Reply>,
    catching_up: BTreeMap<Ticket, oneshot::Sender<bool>>,
    next_ticket: Ticket,
    link: GroupLink,
    shared: Arc<Shared>,
    file_system: FileSystem,
    is_on: bool,
    address: String,
    budget: NamespaceBudget,
    /// A cached reading of the group's clock, which is at most one second old.
    now: Cell<Time>,
}

impl MasterAdapter {
    pub(super) fn start(
        node: &mut StartContext<'_>,
        config: &crate::Config,
        address: String,
        (shared, queue): (Arc<Shared>, Arc<MasterQueue>),
        from_data_thread: FromDataThread,
        file_system: FileSystem,
        budget: NamespaceBudget,
    ) -> Self {
        master_inputs::follow_nodes(node, config, &shared, queue.clone());
        master_inputs::follow_settings(node, shared.clone(), budget.clone(), queue.clone());
        Self {
            queue,
            unanswered: Unanswered::default(),
            replies: Vec::new(),
            catching_up: BTreeMap::new(),
            next_ticket: FIRST_TICKET,
            link: master_inputs::open_link(node, shared.clone(), from_data_thread),
            shared,
            file_system,
            is_on: config.is_on(),
            address,
            budget,
            now: Cell::new(Time::ZERO),
        }
    }

    fn decode(&mut self, event: LinkEvent) -> Option<Request> {
        match event {
            LinkEvent::Connected(_) => None,
            LinkEvent::Lost(worker) => Some(Request::WorkerLost(worker)),
            LinkEvent::Message(worker, bytes) => {
                let message = ToVoter::from_bytes(&bytes).inspect_err(|error| {
                    tracing::warn!(%worker, %error, "closed a worker's link after a message for files");
                    self.link.close(worker);
                });
                Some(Request::Worker(worker, message.ok()?))
            }
        }
    }

    fn deliver(&mut self, reply: Reply) {
        match reply {
            Reply::Worker(worker, message) => self.link.send(worker, &message),
            Reply::Answered(ticket, _) | Reply::Failed(ticket, _) if ticket >= FIRST_TICKET => {
                if let Some(caller) = self.catching_up.remove(&ticket) {
                    _ = caller.send(matches!(reply, Reply::Answered(..)));
                }
            }
            reply => self.replies.push(reply),
        }
    }
}

impl ClientAdapter<Master> for MasterAdapter {
    fn requests(&mut self, requests: &mut Vec<Request>) {
        requests.extend(self.queue.take().inspect(|request| self.unanswered.add(request)));
        requests.extend(self.link.take().into_iter().filter_map(|event| self.decode(event)));
    }

    fn reply(&mut self, reply: Reply) {
        if self.unanswered.complete(&reply) {
            self.deliver(reply);
        }
    }

    fn flush(&mut self) {
        if !self.replies.is_empty() {
            self.shared.send(Command::Replies(std::mem::take(&mut self.replies)));
        }
        self.link.flush();
    }

    fn set_outage(&mut self, outage: Option<Outage>) {
        self.shared.set_outage(outage.map(|it| it.to_string()));
        if outage.is_some() {
            self.shared.activity().leader = None;
            // Start the data thread even without a master, because it must report the outage to clients and
            // serve its replicas to other nodes.
            self.shared.needed.notify_one();
            self.unanswered.fail_all().for_each(|reply| self.deliver(reply));
        }
    }

    fn reject_during_outage(&mut self, request: Request, outage: Outage) -> Option<Request> {
        let is_parked = matches!(outage, Outage::Parked(_));
        match request
            .reject_during_outage(Error::NoLeader, is_parked.then(|| outage.to_string()).as_deref())
        {
            OutageDisposition::Refused(reply) => self.reply(reply),
            OutageDisposition::Dropped => {}
            OutageDisposition::Kept(request) => return Some(request),
        }
        None
    }

    fn observe(&self, replica: &Replica<Master>) {
        self.budget.report_demand(replica);
    }

    fn facts(&self, replica: &Replica<Master>, uptime: Duration) -> Option<Request> {
        self.now.set(Time::ZERO + uptime);
        self.shared.activity().leader = replica.raft().leader();
        self.budget.refresh(replica);
        if replica.machine().is_used() {
            self.shared.needed.notify_one();
            if uptime.as_secs().is_multiple_of(BUCKETS_EVERY_S) {
                let buckets = BucketUsage::list(replica.machine().namespace());
                self.shared.activity().full_buckets = BucketUsage::near_quota(&buckets);
            }
            if let Some(on_all_voters) = replica.raft().durable_on_all_voters() {
                let serial = replica.machine().namespace().last_serial();
                let progress =
                    VoterProgress { applied: replica.applied().index, serial, on_all_voters };
                self.queue.push(vec![Request::VoterProgress(progress)]);
            }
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
        let is_down = replica.outage().is_some();
        let state = self.shared.state(self.is_on, is_down || machine.is_used());
        let mut status = Status { state, address: self.address.clone(), ..Status::default() };
        status.add_activity(&self.shared.activity());
        if is_down {
            status.count_own(&self.shared.activity());
            node.groups.push(GroupStatus::new("files", &replica.status()));
        } else if machine.is_used() {
            let health = replica.service().health(self.now.get(), machine);
            status.count(node.id, machine.namespace().usage(), &health);
            status.full_buckets = self.shared.activity().full_buckets.clone();
            let origin = (status.missing > 0).then(|| machine.namespace().origin()).flatten();
            status.restored_from = origin.map(|(backup, _)| format!("{backup:016x}"));
            if replica.service().is_passive() {
                status.count_own(&self.shared.activity());
            }
            let limit = replica.service().limit(machine).unwrap_or(u64::MAX);
            status.namespace_full = machine.namespace().memory_bytes() > limit;
            let replication = self.shared.config.borrow().replication;
            let spare = replica.service().spare_servers(replication);
            status.lacks_chunkservers =
                replica.raft().leader() == Some(node.id) && spare.is_some_and(isize::is_negative);
            let most = replication.saturating_sub(1).into();
            status.spare_chunkservers =
                if health.loading { None } else { spare.map(|spare| spare.clamp(0, most) as u8) };
            node.groups.push(GroupStatus::new("files", &replica.status()));
        }
        node.services.set(status);
    }

    fn query(&mut self, replica: &Replica<Master>, mut pending: PendingQuery) {
        let state = replica.machine();
        let is_down = replica.outage().is_some();
        pending
            .answer(|HandleRequest| (is_down || state.is_used()).then(|| self.file_system.clone()));
        if is_down {
            return;
        }
        pending.answer(|IsUsed| Some(state.is_used()));
        pending.answer(|HealthRequest| Some(replica.service().health(self.now.get(), state)));
        pending.answer(|Buckets| state.is_used().then(|| BucketUsage::list(state.namespace())));
        pending.answer(|Holdings(node)| replica.service().holdings(self.now.get(), state, node));
        if let Some((_, caller)) = pending.take::<CatchUp>() {
            self.next_ticket += 1;
            self.catching_up.insert(self.next_ticket, caller);
            let root = quorate_namespace::Query {
                caller: Caller::default(),
                path: "/".into(),
                ask: QueryKind::Status,
            };
            self.queue.push(vec![Request::Query(self.next_ticket, root)]);
        }
    }
}
