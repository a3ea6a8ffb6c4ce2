//! Makes a node's replica follow the placement table, and runs the chain's planner on voters.
//!
//! Until all members can read the table, every member runs a replica, as older builds do. The first
//! one connects to the others, which makes them start their own.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_chain::{Assignment, Planner};
use quorate_contracts::{NodeId, Time};
use quorate_roster::{Placement, Replicas, Role, TableEdit};
use quorate_views::View;

use super::ChainRoute;
use super::supervisor::Supervisor;
use crate::level::WORKERS;
use crate::members::PlacementWatch;
use crate::membership::MembershipHandle;
use crate::service::StartContext;
use crate::tasks::spawn_local;

/// The first clients wait this long for the chain's row, which says who must accept them.
const ROW_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Placing {
    pub(super) node: NodeId,
    pub(super) is_worker: bool,
    pub(super) placement: PlacementWatch,
    supervisor: Rc<Supervisor>,
    membership: MembershipHandle,
    planner: Planner,
    is_editing: Rc<Cell<bool>>,
    /// Whether the node had a replica's files when it started.
    had_files: bool,
    used_since: Option<Time>,
}

impl Placing {
    pub(super) fn new(node: &StartContext<'_>, supervisor: Rc<Supervisor>) -> Self {
        let replace_after = supervisor.limits.borrow().replace_after;
        Self {
            node: node.node(),
            is_worker: node.is_worker(),
            placement: node.placement.clone(),
            membership: node.membership.clone(),
            planner: Planner::new(supervisor.name.key(), replace_after),
            is_editing: Rc::default(),
            had_files: supervisor.directory.exists(),
            used_since: None,
            supervisor,
        }
    }

    /// Records that the chain is in use. Returns false if that was known.
    pub(super) fn mark_used(&mut self, now: Time) -> bool {
        self.planner.mark_used(now);
        let is_new = self.used_since.is_none();
        self.used_since.get_or_insert(now);
        is_new
    }

    pub(super) fn waits_for_row(&self) -> bool {
        self.used_since.is_some() && self.supervisor.state.borrow().assignment.is_none()
    }

    /// Tells the supervisor whether to run a replica and which nodes it connects to, and tells the
    /// service where its clients go. `members` are the addresses that this node's groups use.
    pub(super) fn follow(&self, now: Time, mut members: BTreeMap<NodeId, String>) {
        let (supervisor, placement) = (&self.supervisor, self.placement.borrow().clone());
        let assignment = supervisor.name.key().assignment(&placement, self.node, self.had_files);
        let view = supervisor.view();
        let must_run = match &assignment {
            Some(Assignment { nodes, .. }) => {
                let in_view = view.iter().flat_map(|view| &view.members).map(|it| it.node);
                let address =
                    |it| Some((it, members.get(&it).or(address(&placement, it))?.clone()));
                members = nodes.iter().copied().chain(in_view).filter_map(address).collect();
                nodes.contains(&self.node)
            }
            None => self.used_since.is_some() && supervisor.runs_everywhere(),
        };
        let route = self.route(now, assignment.as_ref(), view.as_ref());
        supervisor.follow(assignment, must_run, members);
        supervisor.route.send_if_modified(|known| std::mem::replace(known, route.clone()) != route);
    }

    fn route(&self, now: Time, assignment: Option<&Assignment>, view: Option<&View>) -> ChainRoute {
        let Some(Assignment { nodes, .. }) = assignment else {
            let has_waited = self.used_since.is_some_and(|since| since + ROW_WAIT <= now);
            let is_local = !has_waited || self.supervisor.has_replica();
            return ChainRoute { is_local, replicas: Vec::new() };
        };
        let serving = view.map(|view| view.serving().map(|it| it.node).collect::<Vec<_>>());
        // A gateway keeps its clients until the node's new replica has copied the data.
        let is_ready = self.supervisor.route.borrow().is_local
            || serving.as_ref().is_some_and(|serving| serving.contains(&self.node));
        let mut replicas = serving.unwrap_or_else(|| nodes.iter().copied().collect());
        replicas.retain(|node| *node != self.node);
        ChainRoute { is_local: is_ready && nodes.contains(&self.node), replicas }
    }

    /// Proposes the planner's next edit. Returns false if planning is left to other nodes.
    pub(super) fn plan(&mut self, now: Time, reachable: impl FnOnce() -> BTreeSet<NodeId>) -> bool {
        let (placement, Supervisor { name, views, .. }) =
            (self.placement.borrow().clone(), &*self.supervisor);
        if !self.is_planner(&placement) {
            return false;
        }
        // The first row needs no view, and clients wait for it.
        if self.is_editing.get() || (name.key().row(&placement).is_some() && !views.is_current()) {
            return true;
        }
        let (view, mut reachable) = (views.latest(name.name), reachable());
        reachable.insert(self.node);
        self.planner.set_replace_after(self.supervisor.limits.borrow().replace_after);
        if let Some(edit) = self.planner.plan(now, &placement, view.as_ref(), &reachable) {
            self.propose(edit);
        }
        true
    }

    /// Learners plan only if no voter has the service, because they do not see the workers.
    fn is_planner(&self, placement: &Placement) -> bool {
        let chain = self.supervisor.name.key();
        let mut voters = placement.roster.members.iter().filter(|(_, member)| member.votes);
        let is_fit = match placement.role(self.node) {
            Some(Role::Voter) => true,
            Some(Role::Learner) => !voters.any(|(voter, _)| chain.can_run(placement, *voter)),
            Some(Role::Worker) | None => false,
        };
        is_fit && !self.is_worker && self.supervisor.state.borrow().level >= WORKERS
    }

    fn propose(&self, edit: TableEdit) {
        let (membership, is_editing) = (self.membership.clone(), self.is_editing.clone());
        let chain = self.supervisor.name.name;
        is_editing.set(true);
        spawn_local(async move {
            if membership.edit_table(edit.clone()).await.is_ok()
                && let TableEdit::PlaceGroup { to, .. } = edit
                && let Replicas::Chain { length, nodes } = to.replicas
            {
                tracing::info!(chain, replicas = length, ?nodes, "placed the chain's replicas");
            }
            is_editing.set(false);
        });
    }
}

fn address(placement: &Placement, node: NodeId) -> Option<&String> {
    let of_worker = || placement.table.nodes.get(&node).map(|row| &row.registration.address);
    placement.roster.members.get(&node).map(|member| &member.address).or_else(of_worker)
}
