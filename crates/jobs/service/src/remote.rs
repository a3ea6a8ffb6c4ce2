//! The job service on a node without Raft state. It connects `quorate_jobs::RemoteWorker` to the
//! links and to the worker's thread.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use axum::http::StatusCode;
use quorate_admin::ApiError;
use quorate_contracts::Time;
use quorate_jobs::{RemoteOutput, RemoteWorker, Request};
use quorate_runtime::catalog::query::PendingQuery;
use quorate_runtime::groups::{RemoteGroup, name_voter};
use quorate_runtime::members::{Link, LinkEvent, PlacementWatch};
use quorate_runtime::os::Uptime;
use quorate_runtime::service::StartContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::event_loop::{Mailbox, Queue};
use quorate_runtime::threads::tasks::spawn_essential;
use tokio::sync::Notify;
use tokio::time::timeout_at;

use crate::Status;
use crate::adapter::{GROUP, JobsQuery};
use crate::links::decode;
use crate::worker::{Command, Setup, WorkerThread};

/// Starts to run the attempts that the leader assigns to this node. `slots` is `None` if the service
/// is off.
pub(super) fn start(
    node: &mut StartContext<'_>,
    service: RemoteWorker,
    setup: Setup,
    slots: Option<u32>,
) -> Arc<WorkerThread> {
    let waker = Arc::new(Notify::new());
    let events = Mailbox::new(waker.clone());
    let link_events = Queue::new(waker.clone());
    let for_worker = events.clone();
    let worker = Arc::new(WorkerThread::new(setup, move |event| for_worker.push(event)));
    let for_link = link_events.clone();
    let link = node.open_link(GROUP, move |event| {
        if slots.is_some() {
            for_link.push(event);
        }
    });
    let busy_slots = Rc::new(Cell::new(0));
    let placement = node.placement.clone();
    let remote =
        RemoteJobs { slots, busy_slots: busy_slots.clone(), link: link.clone(), placement };
    node.groups.add_remote(GROUP, remote);
    let driver =
        RemoteDriver { service, link, link_events, events, worker: worker.clone(), busy_slots };
    spawn_essential("jobs of a worker", driver.run(waker));
    worker
}

struct RemoteDriver {
    service: RemoteWorker,
    link: Link,
    link_events: Queue<LinkEvent>,
    events: Mailbox<Request>,
    worker: Arc<WorkerThread>,
    busy_slots: Rc<Cell<u32>>,
}

impl RemoteDriver {
    async fn run(mut self, waker: Arc<Notify>) {
        let mut uptime = Uptime::start();
        loop {
            self.step(uptime.read());
            match self.service.deadline().map(|at| uptime.instant(at).into()) {
                Some(deadline) => _ = timeout_at(deadline, waker.notified()).await,
                None => waker.notified().await,
            }
        }
    }

    fn step(&mut self, now: Time) {
        for event in self.link_events.take() {
            let (voter, input) = decode(event, |voter| self.link.close(voter));
            self.service.link(voter, input);
        }
        for request in self.events.take() {
            if let Request::Event(id, event) = request {
                self.service.handle(now, id, event);
            }
        }
        if self.service.deadline().is_some_and(|at| at <= now) {
            for output in self.service.poll(now) {
                match output {
                    RemoteOutput::Send(voter, message) => _ = self.link.send(voter, &message),
                    RemoteOutput::Action(action) => self.worker.send(Command::Act(action)),
                }
            }
            self.busy_slots.set(self.service.busy_slots());
        }
    }
}

struct RemoteJobs {
    slots: Option<u32>,
    busy_slots: Rc<Cell<u32>>,
    link: Link,
    placement: PlacementWatch,
}

impl RemoteGroup for RemoteJobs {
    fn report(&self, status: &mut NodeStatus) {
        let slots = self.slots;
        let busy_slots = self.busy_slots.get();
        status.services.set(Status { slots, busy_slots, ..Status::default() });
    }

    fn query(&mut self, mut pending: PendingQuery) {
        let voter = name_voter(&self.placement.borrow(), &self.link);
        let cause = format!("this node is a worker, and holds no records of jobs; ask {voter}");
        pending.answer(|_: JobsQuery| Some(ApiError::new(StatusCode::MISDIRECTED_REQUEST, cause)));
    }
}
