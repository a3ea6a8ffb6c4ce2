//! Stands for a replica among the node's groups. It exchanges notices with the other nodes, lets the
//! replica follow the placement table, and delays a graceful shutdown until the process has exited.
//! The decisions are those of `quorate_chain::Placer`.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_chain::{Path, ViewKnowledge};
use quorate_contracts::{GroupId, Malformed, NodeId, Time, WireFormat};
use quorate_node::{Event, Hosted};
use quorate_roster::{Placement, Replicas, TableEdit};

use super::protocol::{MemberNotice, NodeMessage};
use super::supervisor::{Supervisor, Task};
use crate::groups::{Administered, Shared};
use crate::level::{BOUNDED_WORK, WORKERS};
use crate::members::{Link, LinkEvent, PlacementWatch};
use crate::membership::MembershipHandle;
use crate::service::StartContext;
use crate::status::NodeStatus;
use crate::tasks::spawn_essential;

pub(super) struct Proxy {
    supervisor: Rc<Supervisor>,
    link: Link,
    placement: PlacementWatch,
    membership: MembershipHandle,
    /// Whether an edit of the table is on its way.
    is_editing: Rc<Cell<bool>>,
}

impl Proxy {
    pub(super) fn new(node: &StartContext<'_>, supervisor: Rc<Supervisor>, link: Link) -> Self {
        let placement = node.placement.clone();
        let membership = node.membership.clone();
        Self { supervisor, link, placement, membership, is_editing: Rc::default() }
    }

    fn is_stopping(&self) -> bool {
        self.supervisor.lifecycle.borrow().is_stopping()
    }

    fn run_task(&mut self, now: Time, task: Task, shared: &Shared) {
        match task {
            Task::Announce(notice) => self.announce(notice, shared),
            Task::MarkUsed => {
                let is_new = self.supervisor.placer.borrow_mut().mark_used(now);
                if is_new {
                    self.refresh(now, shared);
                }
            }
            Task::Refresh => self.refresh(now, shared),
            Task::Link(LinkEvent::Message(from, body)) => match MemberNotice::from_bytes(&body) {
                Ok(notice) => self.receive(now, from, notice, shared),
                Err(_) => self.link.close(from),
            },
            Task::Link(_) => {}
        }
    }

    fn refresh(&mut self, now: Time, shared: &Shared) {
        let placement = self.placement.borrow().clone();
        self.follow_table(now, &placement, shared);
        if self.is_stopping() {
            return;
        }
        if self.supervisor.placer.borrow().must_ask_for_row(&placement) {
            self.announce(MemberNotice::Used, shared);
        }
        if !self.is_editing.get() {
            self.plan(now, &placement, shared);
        }
    }

    fn follow_table(&self, now: Time, placement: &Placement, shared: &Shared) {
        let Supervisor { placer, directory, .. } = &*self.supervisor;
        let view = self.supervisor.view();
        placer.borrow_mut().follow(now, placement, view.as_ref(), || directory.exists());
        let mut members = shared.members.addresses();
        if let Some(peers) = placer.borrow().peers() {
            let find =
                |it: &NodeId| Some((*it, members.get(it).or(address(placement, *it))?.clone()));
            members = peers.iter().filter_map(find).collect();
        }
        self.supervisor.follow(members);
    }

    fn plan(&self, now: Time, placement: &Placement, shared: &Shared) {
        let Supervisor { name, views, placer, .. } = &*self.supervisor;
        placer.borrow_mut().set_replace_after(self.supervisor.limits.borrow().replace_after);
        let view = views.latest(name.name);
        let views = ViewKnowledge { view: view.as_ref(), is_current: views.is_current() };
        let connected =
            || shared.members.connected().into_iter().chain(self.link.peers()).collect();
        let Some(edit) = placer.borrow_mut().plan(now, placement, views, connected) else { return };
        let chain = name.name;
        let membership = self.membership.clone();
        let is_editing = self.is_editing.clone();
        is_editing.set(true);
        spawn_essential("chain placement edit", async move {
            if membership.edit_table(edit.clone()).await.is_ok()
                && let TableEdit::PlaceGroup { to, .. } = edit
                && let Replicas::Chain { length, nodes } = to.replicas
            {
                tracing::info!(chain, replicas = length, ?nodes, "placed the chain's replicas");
            }
            is_editing.set(false);
        });
    }

    /// Tells the other nodes about this node's replica.
    fn announce(&self, notice: MemberNotice, shared: &Shared) {
        let level = if notice == MemberNotice::Used { WORKERS } else { BOUNDED_WORK };
        let is_understood = self.supervisor.state.borrow().level >= level;
        let members: Vec<NodeId> =
            shared.members.connected().into_iter().filter(|_| is_understood).collect();
        let audience = self.supervisor.placer.borrow().audience(&members, &self.link.peers());
        self.send(audience, notice, shared);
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
        let relays = self.supervisor.placer.borrow().relays(&self.placement.borrow(), from);
        self.send(relays, notice, shared);
    }

    fn send(&self, receivers: Vec<(NodeId, Path)>, notice: MemberNotice, shared: &Shared) {
        for (to, path) in receivers {
            match path {
                Path::Members => _ = shared.members.push(to, self.id(), &notice),
                Path::Link => _ = self.link.send(to, &notice),
            }
        }
    }
}

fn address(placement: &Placement, node: NodeId) -> Option<&String> {
    let of_worker = || placement.table.nodes.get(&node).map(|row| &row.registration.address);
    placement.roster.members.get(&node).map(|member| &member.address).or_else(of_worker)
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
            Event::HandOver => self.supervisor.stop(),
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
        self.is_stopping() && self.supervisor.has_process()
    }
}

impl Administered for Proxy {
    fn report(&self, status: &mut NodeStatus) {
        self.supervisor.report(status);
    }
}
