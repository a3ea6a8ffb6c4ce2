//! Connects the coordinator's Raft group to the HTTP handlers, the worker's thread and the links.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_admin::ApiError;
use quorate_contracts::GroupId;
use quorate_jobs::{Answer, Call, Event, Rejection, Reply, Request, Server};
use quorate_node::ClientAdapter;
use quorate_raft::{Outage, Replica};
use quorate_runtime::budget::{DemandGauge, Meter};
use quorate_runtime::catalog::query::{PendingQuery, Query};
use quorate_runtime::cluster::users::UserWatch;
use quorate_runtime::disk::DiskGauge;
use quorate_runtime::groups::{GroupLink, GroupQueue, Inspect};
use quorate_runtime::status::{GroupStatus, NodeStatus};
use tokio::sync::{Mutex, Notify, oneshot};

use super::budget::Meters;
use super::links::decode;
use super::revocation::{RunningJob, may_run};
use super::status::Status;
use super::worker::{Command, LogRequest, WorkerThread};

/// The coordinator's Raft group.
pub(super) const GROUP: GroupId = GroupId(6);

type Caller = oneshot::Sender<Result<Answer, Rejection>>;

/// A query from an HTTP handler, or from the node itself.
pub(super) enum JobsQuery {
    Call(Call, Caller),
    /// A call of the node itself, which is served also where the service is off.
    OwnCall(Call, Caller),
    RunningUsers(oneshot::Sender<Vec<RunningJob>>),
    Log(LogRequest),
    HandlerLimits(oneshot::Sender<HandlerLimits>),
}

/// The reply to an accepted query is sent on the query's own channel.
impl Query for JobsQuery {
    type Answer = ApiError;
}

/// What the HTTP handlers share.
#[derive(Clone)]
pub(super) struct HandlerLimits {
    /// The memory of submissions and of large replies.
    pub(super) memory: Meter,
    /// Only one list of attempts is built at a time, because it is as large as its job.
    pub(super) listing: Arc<Mutex<()>>,
}

pub(super) struct JobsAdapter {
    queue: GroupQueue<Request>,
    link: GroupLink,
    worker: Arc<WorkerThread>,
    slots: Option<u32>,
    callers: BTreeMap<u64, Caller>,
    calls: u64,
    state_memory: Meter,
    demand: DemandGauge,
    room: HandlerLimits,
    users: UserWatch,
    disk: DiskGauge,
    disk_hangs: Cell<bool>,
    /// Whether the group has been parked during the current outage.
    was_parked: bool,
    /// The status as of the last report outside an outage.
    status: RefCell<Status>,
    /// Notified on every reply from the coordinator.
    pub(super) activity: Arc<Notify>,
}

impl JobsAdapter {
    pub(super) fn new(
        queue: GroupQueue<Request>,
        link: GroupLink,
        worker: Arc<WorkerThread>,
        slots: Option<u32>,
        meters: Meters,
        users: UserWatch,
        disk: DiskGauge,
    ) -> Self {
        let room = HandlerLimits { memory: meters.requests, listing: Arc::default() };
        Self {
            queue,
            link,
            worker,
            slots,
            callers: BTreeMap::new(),
            calls: 0,
            state_memory: meters.state,
            demand: meters.demand,
            room,
            users,
            disk,
            disk_hangs: Cell::new(false),
            was_parked: false,
            status: RefCell::new(Status { slots, ..Status::default() }),
            activity: Arc::default(),
        }
    }
}

impl ClientAdapter<Server> for JobsAdapter {
    fn observe(&self, replica: &Replica<Server>) {
        self.demand.observe(replica, || (replica.machine().submitted() > 0).then_some(0));
        let hangs = self.disk.busy_for() >= DiskGauge::HANGS_AFTER;
        if self.disk_hangs.replace(hangs) != hangs {
            self.queue.push(Request::DiskHangs(hangs));
        }
    }

    fn requests(&mut self, requests: &mut Vec<Request>) {
        requests.extend(self.queue.take());
        for event in self.link.take() {
            let (node, input) = decode(event, |node| self.link.close(node));
            requests.push(Request::Link(node, input));
        }
    }

    fn reply(&mut self, reply: Reply) {
        self.activity.notify_one();
        match reply {
            Reply::Answer(call, answer) => {
                if matches!(answer, Err(Rejection::NoMemory { .. })) {
                    self.state_memory.count_refusal();
                }
                _ = self.callers.remove(&call).map(|it| it.send(answer));
            }
            Reply::Action(action) => self.worker.send(Command::Act(action)),
            Reply::Send(node, update) => self.link.send(node, &*update),
        }
    }

    fn flush(&mut self) {
        self.link.flush();
    }

    fn set_outage(&mut self, outage: Option<Outage>) {
        self.was_parked |= matches!(outage, Some(Outage::Parked(_)));
        if outage.is_some() {
            // Dropping the reply channels makes each caller report an unknown outcome.
            self.callers.clear();
        } else if std::mem::take(&mut self.was_parked) {
            self.queue.push(Request::Unparked);
        }
        self.link.set_paused(outage.is_some());
    }

    /// Drops calls and progress reports during an outage, and keeps all other requests. Their number is
    /// bounded, because the links are paused and each remaining event answers one action.
    fn reject_during_outage(&mut self, request: Request, _: Outage) -> Option<Request> {
        match request {
            Request::Call(..) | Request::Event(_, Event::Progress(_)) => None,
            request => Some(request),
        }
    }
}

impl Inspect<Server> for JobsAdapter {
    fn report(&self, replica: &Replica<Server>, status: &mut NodeStatus) {
        if replica.outage().is_some() {
            return status.services.set(self.status.borrow().clone());
        }
        let jobs = replica.machine();
        self.state_memory.set(jobs.active_memory_bytes());
        self.status.replace(Status {
            is_full: self.state_memory.used() >= self.state_memory.limit() / 100 * 99,
            slots: self.slots,
            busy_slots: replica.service().busy_slots(),
            running: jobs.unfinished() as u64,
            submitted: jobs.submitted(),
            failed: jobs.failed(),
        });
        status.services.set(self.status.borrow().clone());
        if jobs.submitted() > 0 {
            status.groups.push(GroupStatus::new("jobs", &replica.status()));
        }
    }

    fn query(&mut self, replica: &Replica<Server>, mut pending: PendingQuery) {
        if let Some(outage) = replica.outage() {
            let error = ApiError::unavailable(outage);
            return pending.answer(|_: JobsQuery| Some(error.with_code(outage.code())));
        }
        let Some((query, _)) = pending.take::<JobsQuery>() else { return };
        let is_internal = matches!(query, JobsQuery::OwnCall(..) | JobsQuery::RunningUsers(_));
        match query {
            _ if self.slots.is_none() && !is_internal => {}
            // An admin of `[admin_access]` can name any user.
            JobsQuery::Call(Call::Submit(spec), caller)
                if self.users.is_enforced() && !may_run(&self.users.current(), &spec.user) =>
            {
                let cause = format!("the job's user {:?} lacks the grant `jobs`", spec.user);
                _ = caller.send(Err(Rejection::Invalid(cause)));
            }
            JobsQuery::Call(call, caller) | JobsQuery::OwnCall(call, caller) => {
                self.calls += 1;
                self.callers.insert(self.calls, caller);
                self.queue.push(Request::Call(self.calls, call));
            }
            JobsQuery::RunningUsers(answer) => {
                let running = replica.machine().running_users();
                let running = running.map(|(id, user)| RunningJob { id, user: user.into() });
                _ = answer.send(running.collect());
            }
            JobsQuery::Log(request) => self.worker.send(Command::Log(request)),
            JobsQuery::HandlerLimits(answer) => _ = answer.send(self.room.clone()),
        }
    }
}
