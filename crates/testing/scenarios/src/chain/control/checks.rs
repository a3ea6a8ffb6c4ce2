//! Checks that replicas fit in their nodes, move without shortening their chain, and end up in place.

use std::collections::BTreeSet;

use quorate_chain::{LENGTH_DEFAULT, Placer, Reason};
use quorate_contracts::NodeId;
use quorate_roster::Placement;
use quorate_sim::Cluster;

use super::{Control, KEY, NodeControl, REPLICA_BYTES, Site, find_shard};
use crate::Failure;
use crate::chain::clients::ChainClients;
use crate::chain::hosts::Hosts;
use crate::chain::setting::Setting;
use crate::report::ensure;
use crate::simulation::Checked;

impl Control {
    /// Records a node's copies of the placement and the instances, if they are the newest seen so far.
    pub(super) fn observe(
        &mut self,
        setting: &Setting,
        placement: &Placement,
        own: &NodeControl,
    ) -> Checked {
        let version = |it: &Placement| (it.table.version, it.roster.version);
        if version(placement) > version(&self.placement) {
            let before = std::mem::replace(&mut self.placement, placement.clone());
            // A chain cannot be longer than the cluster. A draining node keeps its replica, but does not take
            // over a replica from a removed node.
            let is_removal = before.table.nodes.keys().any(|it| placement.role(*it).is_none());
            let counts = |it: &&_| {
                KEY.can_run(placement, **it) && !(is_removal && placement.is_draining(**it))
            };
            if KEY.row(placement).is_some() {
                let nodes = placement.table.nodes.keys().filter(counts);
                self.length_min = self.length_min.min(nodes.count() as u32);
            }
        }
        if own.version <= self.instances_version {
            return Ok(());
        }
        self.instances_version = own.version;
        self.instances = own.instances.clone();
        let shard = |name: &&str| find_shard(&own.instances, name).map(|(_, it)| it.clone());
        self.shards = setting.names.iter().map(shard).collect();
        setting.members().try_for_each(|node| {
            let count = self.shards.iter().flatten().filter(|it| it.nodes.contains(&node)).count();
            ensure(
                count as u64 * REPLICA_BYTES <= self.room,
                "the replicas fit in their node",
                || format!("{node} has {count} replicas, and {} bytes", self.room),
            )
        })
    }

    /// Checks that a serving replica proposes to move out only if the chain is long enough without it.
    pub(super) fn check_move<C: ChainClients>(&mut self, site: &Site<'_, C>) -> Checked {
        let Site { node, chain, .. } = *site;
        let has_proposed = site.volume().reasons.drain(..).any(|it| it == Reason::Moved);
        let Some(view) = site.hosts.replica(node, chain).map(|it| it.view()) else { return Ok(()) };
        // Only serving replicas are checked. A joining replica may leave at any time, and may have begun to
        // serve since it proposed to leave.
        let moves_out = has_proposed
            && view.serving().any(|it| it.node == node)
            && site.volume().proposed_from == Some(view.epoch);
        if !moves_out || !self.moves.insert(view.epoch) {
            return Ok(());
        }
        let others = view.serving().count() as u32 - 1;
        ensure(others >= self.length_min, "a move keeps the length", || {
            format!("{node} moves out of {}, which keeps {others} replicas", view.epoch)
        })
    }

    /// The nodes of the default chain's newest row.
    pub(in crate::chain) fn row(&self) -> BTreeSet<NodeId> {
        KEY.row(&self.placement).map(|(_, nodes)| nodes.clone()).unwrap_or_default()
    }

    /// Returns the first placement property that a settled chain violates. The chain must have its configured
    /// length, on nodes that are not draining. No other node may have its files, or serve its clients
    /// locally.
    pub(in crate::chain) fn misplacement<C: ChainClients>(
        &self,
        cluster: &Cluster,
        hosts: &Hosts<C>,
        chain: usize,
    ) -> Option<Failure> {
        let name = hosts.setting.names[chain];
        let is_living = |id: &NodeId| !cluster.is_off(*id) && KEY.can_run(&self.placement, *id);
        let living = || hosts.setting.members().filter(is_living);
        let holders = BTreeSet::from_iter(living().filter(|id| hosts.volume(*id, chain).has_files));
        let view = hosts.committed_view(cluster, chain);
        let named = find_shard(&self.instances, name);
        let (length, row) = match named {
            Some((length, shard)) => (length, shard.nodes.clone()),
            None => (self.length.unwrap_or(LENGTH_DEFAULT), self.row()),
        };
        let serving = Vec::from_iter(view.iter().flat_map(|it| it.serving()).map(|it| it.node));
        let fit = BTreeSet::from_iter(living().filter(|id| !self.placement.is_draining(*id)));
        let has_length = match fit.len() >= length as usize {
            true => row.len() == length as usize && row.is_subset(&fit),
            false => !row.is_empty() && row.is_superset(&fit),
        };
        let is_routed = |it: &Placer| it.route().is_local == it.must_run();
        let is_placed = has_length
            && view.is_some_and(|it| it.members.len() == row.len())
            && serving.len() == row.len()
            && hosts.serve(chain, row.iter().copied())
            && row == holders
            && living().filter_map(|id| self.placer(id, chain)).all(is_routed);
        let property = match named {
            None if self.is_default(chain) && !is_placed => "the chain heals",
            None if self.is_default(chain) => return None,
            None if view.is_some() || !holders.is_empty() => "a deleted instance leaves nothing",
            Some(_) if !is_placed => "each chain has its replicas",
            Some((_, shard)) if shard.writes_min != 2 => "writes need two replicas",
            Some((_, shard)) if shard.primary != serving[0] => "clients are sent to the head",
            _ => return None,
        };
        let what = format!("{name} is placed on {row:?}, with files on {holders:?} and {view:?}");
        Some(Failure::liveness(property, what))
    }
}
