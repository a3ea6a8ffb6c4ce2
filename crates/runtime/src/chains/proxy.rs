//! Stands for a replica among the node's groups. It exchanges notices with the other nodes, lets the
//! replica follow the placement table, and delays a graceful shutdown until the process has exited.
//!
//! Members tell each other directly. A worker has links only to the voters, so they pass on the
//! notices between it and the other workers and learners of the chain.

use std::rc::Rc;

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, NodeId, Time, WireFormat};
use quorate_node::{Event, Hosted};
use quorate_roster::Role;

use super::placing::Placing;
use super::protocol::{MemberNotice, NodeMessage};
use super::supervisor::{Supervisor, Task};
use crate::groups::{Administered, Shared};
use crate::level::{BOUNDED_WORK, WORKERS};
use crate::members::{Link, LinkEvent};
use crate::status::NodeStatus;

pub(super) struct Proxy {
    pub(super) supervisor: Rc<Supervisor>,
    pub(super) placing: Placing,
    pub(super) link: Link,
    pub(super) is_stopping: bool,
}

impl Proxy {
    fn run_task(&mut self, now: Time, task: Task, shared: &Shared) {
        match task {
            Task::Announce(notice) => self.announce(notice, shared),
            Task::MarkUsed if self.placing.mark_used(now) => self.refresh(now, shared),
            Task::Refresh => self.refresh(now, shared),
            Task::Link(LinkEvent::Message(from, body)) => match MemberNotice::from_bytes(&body) {
                Ok(notice) => self.receive(now, from, notice, shared),
                Err(_) => self.link.close(from),
            },
            Task::MarkUsed | Task::Link(_) => {}
        }
    }

    fn refresh(&mut self, now: Time, shared: &Shared) {
        self.placing.follow(now, shared.members.addresses());
        if self.is_stopping {
            return;
        }
        let reachable =
            || shared.members.connected().into_iter().chain(self.link.peers()).collect();
        if !self.placing.plan(now, reachable) && self.placing.waits_for_row() {
            self.announce(MemberNotice::Used, shared);
        }
    }

    /// Tells the other nodes about this node's replica.
    fn announce(&self, notice: MemberNotice, shared: &Shared) {
        let state = self.supervisor.state.borrow();
        if state.level >= if notice == MemberNotice::Used { WORKERS } else { BOUNDED_WORK } {
            for member in shared.members.connected() {
                shared.members.push(member, self.id(), &notice);
            }
        }
        let peers = match self.placing.is_worker {
            true => self.link.peers(),
            false => state.members.keys().copied().collect(),
        };
        peers.into_iter().for_each(|peer| _ = self.link.send(peer, &notice));
    }

    fn receive(&mut self, now: Time, from: NodeId, notice: MemberNotice, shared: &Shared) {
        match notice {
            MemberNotice::Busy => {
                self.receive(now, from, MemberNotice::BusyAt(from), shared);
                return;
            }
            MemberNotice::BusyAt(node) => self.supervisor.offer(&NodeMessage::MemberIsBusy(node)),
            MemberNotice::Fatal(operation) => self.supervisor.pass_fatal(operation),
            MemberNotice::Used => return self.run_task(now, Task::MarkUsed, shared),
        }
        self.relay(from, notice, shared);
    }

    /// Passes a notice to the chain's nodes that its sender does not reach.
    fn relay(&self, from: NodeId, notice: MemberNotice, shared: &Shared) {
        let (placement, state) = (self.placing.placement.borrow(), self.supervisor.state.borrow());
        for &to in state.members.keys().filter(|to| ![from, self.placing.node].contains(to)) {
            match (placement.role(from), placement.role(to)) {
                (Some(Role::Worker | Role::Learner), Some(Role::Worker)) => {
                    self.link.send(to, &notice);
                }
                (Some(Role::Worker), Some(Role::Learner)) => {
                    shared.members.push(to, self.id(), &notice);
                }
                _ => {}
            }
        }
    }
}

impl Hosted<Shared> for Proxy {
    fn id(&self) -> GroupId {
        self.supervisor.name.group
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn step(&mut self, now: Time, event: Event, shared: &mut Shared) {
        match event {
            Event::Second { .. } => self.refresh(now, shared),
            Event::Requests => {
                self.supervisor
                    .tasks
                    .take()
                    .into_iter()
                    .for_each(|it| self.run_task(now, it, shared));
            }
            Event::HandOver => {
                self.supervisor.stop();
                self.is_stopping = true;
            }
            _ => {}
        }
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        shared: &mut Shared,
    ) -> Result<(), Malformed> {
        self.receive(now, from, MemberNotice::from_bytes(body)?, shared);
        Ok(())
    }

    fn is_busy(&self) -> bool {
        self.is_stopping && self.supervisor.has_process()
    }
}

impl Administered for Proxy {
    fn report(&self, status: &mut NodeStatus) {
        self.supervisor.report(status);
    }
}
