//! Represents a replica in the node's event loop, as if it were a group. It exchanges notices with the other
//! nodes, lets the replica follow the placement table, and delays a graceful shutdown until the process has
//! exited. The decisions are those of `quorate_chain::Placer`.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_chain::ViewKnowledge;
use quorate_contracts::{GroupId, Malformed, NodeId, Time, WireFormat};
use quorate_node::{Event, Hosted};
use quorate_roster::{GroupRow, Placement, Replicas, TableEdit};

use super::notices::Notices;
use super::protocol::MemberNotice;
use super::supervisor::{ReplicaSupervisor, Task};
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::groups::{Administered, Shared};
use quorate_runtime::members::{Link, LinkEvent, PlacementWatch};
use quorate_runtime::service::StartContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::tasks::spawn_essential;

pub(super) struct Proxy {
    supervisor: Rc<ReplicaSupervisor>,
    link: Link,
    placement: PlacementWatch,
    membership: MembershipHandle,
    /// Whether an edit of the table is in flight.
    is_editing: Rc<Cell<bool>>,
}

impl Proxy {
    pub(super) fn new(
        node: &StartContext<'_>,
        supervisor: Rc<ReplicaSupervisor>,
        link: Link,
    ) -> Self {
        let placement = node.placement.clone();
        let membership = node.membership.clone();
        Self { supervisor, link, placement, membership, is_editing: Rc::default() }
    }

    fn is_stopping(&self) -> bool {
        self.supervisor.lifecycle.borrow().is_stopping()
    }

    fn run_task(&mut self, now: Time, task: Task, shared: &Shared) {
        match task {
            Task::Announce(notice) => self.notices(shared).announce(notice),
            Task::MarkUsed => {
                let is_new = self.supervisor.placer.borrow_mut().mark_used(now);
                if is_new {
                    self.refresh(now, shared);
                }
            }
            Task::Refresh => self.refresh(now, shared),
            Task::Link(LinkEvent::Message(from, body)) => match MemberNotice::from_bytes(&body) {
                Ok(notice) => self.receive(from, notice, shared),
                Err(_) => self.link.close(from),
            },
            Task::Link(_) => {}
        }
    }

    fn refresh(&mut self, now: Time, shared: &Shared) {
        let placement = self.placement.borrow().clone();
        self.follow_table(now, &placement, shared);
        if self.supervisor.is_abandoned() {
            return self.clear_row(&placement);
        }
        if self.is_stopping() {
            return;
        }
        if self.supervisor.placer.borrow().must_ask_for_row(&placement) {
            self.notices(shared).announce(MemberNotice::Used);
        }
        if !self.is_editing.get() {
            self.plan(now, &placement, shared);
        }
    }

    fn follow_table(&self, now: Time, placement: &Placement, shared: &Shared) {
        let ReplicaSupervisor { placer, directory, .. } = &*self.supervisor;
        let view = self.supervisor.view();
        placer.borrow_mut().follow(now, placement, view.as_ref(), || directory.exists());
        pass_decisions(&self.supervisor, placement, shared);
    }

    fn plan(&self, now: Time, placement: &Placement, shared: &Shared) {
        let ReplicaSupervisor { name, views, placer, .. } = &*self.supervisor;
        placer.borrow_mut().set_replace_after(self.supervisor.limits.borrow().replace_after);
        let view = views.latest(name.name);
        let views = ViewKnowledge { view: view.as_ref(), is_current: views.is_current() };
        let connected = || shared.known.heard().into_iter().chain(self.link.peers()).collect();
        let Some(edit) = placer.borrow_mut().plan(now, placement, views, connected) else { return };
        self.edit_table(edit);
    }

    /// Takes all nodes out of the row of a chain that has been deleted. It then counts as unused.
    fn clear_row(&self, placement: &Placement) {
        let group = self.id();
        let Some(row) = placement.table.groups.get(&group) else { return };
        if let Replicas::Chain { length, nodes } = &row.replicas
            && !nodes.is_empty()
            && !self.supervisor.is_worker
            && !self.is_editing.get()
        {
            let replicas = Replicas::Chain { length: *length, nodes: Default::default() };
            let to = GroupRow { replicas, ..row.clone() };
            self.edit_table(TableEdit::PlaceGroup { group, from: Some(row.clone()), to });
        }
    }

    fn edit_table(&self, edit: TableEdit) {
        let chain = self.supervisor.name.name;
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

    fn notices<'a>(&'a self, shared: &'a Shared) -> Notices<'a> {
        Notices { supervisor: &self.supervisor, group: self.id(), link: &self.link, shared }
    }

    fn receive(&self, from: NodeId, notice: MemberNotice, shared: &Shared) {
        self.notices(shared).receive(from, notice, &self.placement.borrow());
    }
}

/// Passes the decisions of a chain's placer to its process, with the addresses of its peers.
pub(super) fn pass_decisions(
    supervisor: &ReplicaSupervisor,
    placement: &Placement,
    shared: &Shared,
) {
    let mut members = shared.members.addresses();
    if let Some(peers) = supervisor.placer.borrow().peers() {
        let find = |it: &NodeId| Some((*it, members.get(it).or(address(placement, *it))?.clone()));
        members = peers.iter().filter_map(find).collect();
    }
    supervisor.follow(members);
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
        _: Time,
        from: NodeId,
        body: &Bytes,
        shared: &mut Shared,
    ) -> Result<(), Malformed> {
        self.receive(from, MemberNotice::from_bytes(body)?, shared);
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
