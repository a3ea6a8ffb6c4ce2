//! Runs the production planners on a member, and carries out an operator's requests for instances.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use quorate_chain::{Instance, Instances, Shard, ViewKnowledge};
use quorate_contracts::NodeId;
use quorate_roster::{Change, Edit, Placement};
use quorate_sim::Cluster;

use super::{Control, KEY, NodeControl, Site, audience, heard};
use crate::chain::clients::ChainClients;
use crate::chain::node::Command;
use crate::chain::setting::MAIN;
use crate::simulation::Checked;

pub(in crate::chain) const REPLICA_BYTES: u64 = 1_000;

/// An operator's request. A new instance has three replicas.
#[derive(Clone, Copy)]
pub(in crate::chain) enum Request {
    Create { name: &'static str, id: u32, shards: usize },
    Resize { name: &'static str, replicas: u32 },
    Delete { name: &'static str, id: u32 },
}

impl Control {
    pub(super) fn plan_default<C: ChainClients>(
        &self,
        site: &mut Site<'_, C>,
        own: &mut NodeControl,
        placement: &Placement,
    ) -> Checked {
        if !self.has_default {
            return Ok(());
        }
        let Some(followed) = own.chains.get_mut(&MAIN) else {
            return Ok(());
        };
        let placer = &mut followed.placer;
        if placer.must_ask_for_row(placement) {
            let audience = audience(site.cluster, site.node, placer);
            self.notify(site.cluster, site.node, audience, MAIN, None);
        }
        let [is_editing, _] = &own.is_editing;
        if is_editing.get() {
            return Ok(());
        }
        // Always claim that the view is current, because the planner must be safe even if that is wrong.
        let views = ViewKnowledge { view: site.view(), is_current: true };
        let connected = || reachable(site.cluster, site.node);
        match placer.plan(site.cluster.now(), placement, views, connected) {
            Some(edit) => propose(site.cluster, site.node, Edit::Table(edit), None, is_editing),
            None => Ok(()),
        }
    }

    /// Calls `work` with what a node knows about the cluster, except for the views.
    pub(in crate::chain) fn with_facts<T>(
        &self,
        cluster: &Cluster,
        node: NodeId,
        work: impl FnOnce(&quorate_chain::Cluster<'_>) -> T,
    ) -> T {
        let placement = cluster.placement(node);
        let reachable = &reachable(cluster, node);
        let room = &placement.table.nodes.keys().map(|node| (*node, self.room)).collect();
        work(&quorate_chain::Cluster {
            key: KEY,
            placement,
            views: &Default::default(),
            reachable,
            room,
        })
    }

    /// Each voter handles a different subset of the requests, so that their proposals race.
    pub(super) fn plan_instances<C: ChainClients>(
        &self,
        site: &mut Site<'_, C>,
        own: &mut NodeControl,
        placement: &Placement,
    ) -> Checked {
        let Site { node, .. } = *site;
        let NodeControl { instances, planner, is_editing: [_, is_editing], .. } = own;
        let records = site.cluster.records(node);
        let is_informed = records.version() > 0 && !placement.table.nodes.is_empty();
        if self.requests.is_empty() || !is_informed || is_editing.get() {
            return Ok(());
        }
        let Some((views, true)) = site.hosts.views_at(site.cluster, node) else { return Ok(()) };
        let now = site.cluster.now();
        let views = views.all();
        let reachable = &reachable(site.cluster, node);
        let room = &placement.table.nodes.keys().map(|node| (*node, self.room)).collect();
        let facts = quorate_chain::Cluster { key: KEY, placement, views, reachable, room };
        let planned = planner.plan(now, instances, &facts, self.replace_after);
        let is_planner = facts.planner() == Some(node);
        let voters = placement.roster.members.iter().filter(|(_, it)| it.votes).map(|(id, _)| *id);
        let due =
            self.requests.iter().zip(voters.cycle()).filter(|(it, id)| it.0 <= now && *id == node);
        let requested = due.filter_map(|((_, request), _)| {
            Some((request.apply(instances, &facts)?, Some(request.name())))
        });
        let mut wanted = requested.chain(is_planner.then_some((planned, None)));
        let wanted = wanted.find(|(next, _)| next != instances);
        let edit = wanted.map(|(next, name)| (Edit::Records(next.edits(records)), name));
        let names = site.hosts.setting.names;
        let is_left = |name| is_planner && views.contains_key(name) && instances.is_deleted(name);
        for chain in Vec::from_iter((0..names.len()).filter(|chain| is_left(names[*chain]))) {
            site.hosts.command(site.cluster, node, chain, Command::RemoveView);
        }
        edit.map_or(Ok(()), |(edit, name)| propose(site.cluster, node, edit, name, is_editing))
    }
}

impl Request {
    /// The name of this request's coverage counter.
    pub(in crate::chain) fn name(self) -> &'static str {
        match self {
            Self::Create { .. } => "create a Redis instance",
            Self::Resize { .. } => "resize a Redis instance",
            Self::Delete { .. } => "delete a Redis instance",
        }
    }

    /// Returns the instances after the request, unless it is done or must wait.
    fn apply(self, instances: &Instances, facts: &quorate_chain::Cluster<'_>) -> Option<Instances> {
        let mut next = instances.clone();
        match self {
            Self::Create { name, id, .. } if next.has_used(id) || next.live.contains_key(name) => {
                return None;
            }
            Self::Create { name, id, shards } => {
                let shards = vec![Shard::default(); shards];
                let replica_bytes = REPLICA_BYTES;
                let instance =
                    Instance { id, replicas: 3, replica_bytes, shards, ..<_>::default() };
                next.admit(name, instance, facts).ok()?;
            }
            Self::Resize { name, replicas } => {
                let old = instances.live.get(name).filter(|it| it.replicas != replicas)?;
                next.admit(name, Instance { replicas, ..old.clone() }, facts).ok()?;
            }
            Self::Delete { name, id } => _ = next.delete(name).filter(|it| it.id == id)?,
        }
        Some(next)
    }
}

/// The nodes that are connected to a node, and that node itself.
fn reachable(cluster: &Cluster, node: NodeId) -> BTreeSet<NodeId> {
    heard(cluster, node).into_iter().chain(cluster.link_peers(node)).chain([node]).collect()
}

/// Proposes an edit. If it succeeds and has a name, the coverage counter of that name is incremented.
pub(in crate::chain) fn propose(
    cluster: &mut Cluster,
    node: NodeId,
    edit: Edit,
    name: Option<&'static str>,
    is_editing: &Rc<Cell<bool>>,
) -> Checked {
    let is_editing = is_editing.clone();
    is_editing.set(true);
    Ok(cluster.propose(node, Change { from: None, edit }, move |cluster, outcome| {
        is_editing.set(false);
        if let (Some(name), Ok(_)) = (name, outcome) {
            cluster.count(name);
        }
    })?)
}
