//! Connects the coordinator's Raft group to the HTTP handlers and to the worker's thread.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_contracts::GroupId;
use quorate_jobs::{Answer, Call, Rejection, Reply, Request, Server};
use quorate_raft::Replica;
use quorate_roster::Roster;
use tokio::sync::oneshot;

use super::status::Status;
use super::worker::{LogRequest, Order, WorkerThread};
use crate::admin::{GroupStatus, NodeStatus};
use crate::dashboard::{Look, Looking};
use crate::group::{Front, Inspect};
use crate::inbox::Door;

/// The coordinator's Raft group.
pub(super) const GROUP: GroupId = GroupId(6);

type Caller = oneshot::Sender<Result<Answer, Rejection>>;

/// A query from an HTTP handler.
pub(super) enum Query {
    Call(Call, Caller),
    Log(LogRequest),
}

pub(super) struct JobsFront {
    door: Door<Request>,
    worker: Rc<WorkerThread>,
    slots: Option<u32>,
    callers: BTreeMap<u64, Caller>,
    calls: u64,
}

impl JobsFront {
    pub(super) fn new(door: Door<Request>, worker: Rc<WorkerThread>, slots: Option<u32>) -> Self {
        Self { door, worker, slots, callers: BTreeMap::new(), calls: 0 }
    }
}

impl Front<Server> for JobsFront {
    fn requests(&mut self, requests: &mut Vec<Request>) {
        requests.extend(self.door.take());
    }

    fn reply(&mut self, reply: Reply) {
        match reply {
            Reply::Answer(call, answer) => _ = self.callers.remove(&call).map(|it| it.send(answer)),
            Reply::Action(action) => self.worker.order(Order::Act(action)),
        }
    }

    fn members(&mut self, roster: &Roster) {
        self.worker.set_members(roster);
    }
}

impl Inspect<Server> for JobsFront {
    fn report(&self, replica: &Replica<Server>, status: &mut NodeStatus) {
        let jobs = replica.machine();
        status.services.jobs = Status {
            slots: self.slots,
            busy_slots: replica.service().busy_slots(),
            running: jobs.unfinished() as u64,
            submitted: jobs.submitted(),
            failed: jobs.failed(),
        };
        if jobs.submitted() > 0 {
            status.groups.push(GroupStatus::new("jobs", &replica.status()));
        }
    }

    fn look(&mut self, _: &Replica<Server>, looking: Looking) {
        let Look::Own(query) = looking.look else { return };
        let Ok(query) = query.downcast::<Query>() else { return };
        match *query {
            _ if self.slots.is_none() => {}
            Query::Call(call, caller) => {
                self.calls += 1;
                self.callers.insert(self.calls, caller);
                self.door.push(Request::Call(self.calls, call));
            }
            Query::Log(request) => self.worker.order(Order::Log(request)),
        }
    }
}
