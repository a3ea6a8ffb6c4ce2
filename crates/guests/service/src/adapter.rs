//! Connects the registry's Raft group to the workers' links, and to the calls and supervisors on the
//! control thread.

use quorate_contracts::RequestId;
use quorate_guests::{Guests, Notice, Registrar, Rejection, Request};
use quorate_node::ClientAdapter;
use quorate_raft::{Outage, Replica};
use quorate_runtime::budget::DemandGauge;
use quorate_runtime::catalog::query::PendingQuery;
use quorate_runtime::groups::{GroupLink, GroupQueue, Inspect};
use quorate_runtime::members::LinkEvent;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use tokio::sync::mpsc;

use super::messages;

/// A message from the group to the control thread.
pub(super) enum RegistryEvent {
    Guests(Guests),
    Outcome(RequestId, Result<(), Rejection>),
    NewLeader,
    /// The replica has replayed its log.
    Open,
    Outage(Option<Outage>),
    Query(PendingQuery),
}

pub(super) struct GuestsAdapter {
    queue: GroupQueue<Request>,
    link: GroupLink,
    control: mpsc::UnboundedSender<RegistryEvent>,
    /// The newest list of guests, if the control thread lacks it. A replay produces many in a row.
    guests: Option<Guests>,
    /// During an outage, no list is passed on, because the node would delete the guests that are missing from
    /// it.
    is_down: bool,
    demand: DemandGauge,
}

impl GuestsAdapter {
    pub(super) fn new(
        queue: GroupQueue<Request>,
        link: GroupLink,
        control: mpsc::UnboundedSender<RegistryEvent>,
        demand: DemandGauge,
    ) -> Self {
        Self { queue, link, control, guests: None, is_down: false, demand }
    }

    fn send_guests(&mut self) {
        if let Some(guests) = self.guests.take_if(|_| !self.is_down) {
            _ = self.control.send(RegistryEvent::Guests(guests));
        }
    }

    /// Sends an event, after any earlier list of guests.
    fn send(&mut self, event: RegistryEvent) {
        self.send_guests();
        _ = self.control.send(event);
    }
}

impl ClientAdapter<Registrar> for GuestsAdapter {
    fn observe(&self, replica: &Replica<Registrar>) {
        self.demand.observe(replica, || is_used(replica).then_some(0));
    }

    fn requests(&mut self, requests: &mut Vec<Request>) {
        requests.extend(self.queue.take());
        requests.extend(self.link.take().into_iter().filter_map(|event| match event {
            LinkEvent::Connected(worker) => Some(Request::Linked(worker, true)),
            LinkEvent::Lost(worker) => Some(Request::Linked(worker, false)),
            LinkEvent::Message(worker, body) => {
                messages::decode(worker, &body, || self.link.close(worker)).map(Request::Forwarded)
            }
        }));
    }

    fn reply(&mut self, notice: Notice) {
        match notice {
            Notice::Guests(guests) => self.guests = Some(guests),
            Notice::Send(worker, excerpt) => self.link.send(worker, &messages::encode(&excerpt)),
            Notice::Outcome(..) | Notice::NewLeader if self.is_down => {}
            Notice::Outcome(id, outcome) => self.send(RegistryEvent::Outcome(id, outcome)),
            Notice::NewLeader => self.send(RegistryEvent::NewLeader),
        }
    }

    fn flush(&mut self) {
        self.send_guests();
        self.link.flush();
    }

    fn open(&mut self) {
        self.send(RegistryEvent::Open);
    }

    fn set_outage(&mut self, outage: Option<Outage>) {
        self.is_down = outage.is_some();
        self.link.set_paused(self.is_down);
        self.send(RegistryEvent::Outage(outage));
    }

    fn reject_during_outage(&mut self, request: Request, _: Outage) -> Option<Request> {
        match request {
            Request::Propose(id, _) | Request::CatchUp(id) => {
                self.send(RegistryEvent::Outcome(id, Err(Rejection::Unavailable)));
                None
            }
            Request::Forwarded(_) => None,
            Request::Nodes(_) | Request::Linked(..) => Some(request),
        }
    }
}

fn is_used(replica: &Replica<Registrar>) -> bool {
    !replica.machine().records().is_empty()
}

impl Inspect<Registrar> for GuestsAdapter {
    fn report(&self, replica: &Replica<Registrar>, status: &mut NodeStatus) {
        if is_used(replica) {
            status.groups.push(GroupStatus::new("guests", &replica.status()));
        }
    }

    fn query(&mut self, _: &Replica<Registrar>, pending: PendingQuery) {
        self.send(RegistryEvent::Query(pending));
    }
}
