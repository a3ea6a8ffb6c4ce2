//! Maintains the rows of all instances. Every voter runs the planner, so that each has up-to-date timers, but
//! only one should commit its plans. It is safe if several do, because each edit is a compare-and-set.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_roster::Role;
use quorate_views::Epoch;

use super::admission::Memory;
use super::{ChainsRole, Cluster, Instance, Instances, Shard, balancing};
use crate::Planner;
use crate::placement::planner::Facts;

/// Balancing waits until no view has changed for this long.
const QUIET_FOR: Duration = Duration::from_secs(3);
/// The maximum number of instances that one plan changes, so that it fits in one transaction of records.
const CHANGES_MAX: usize = 60;
/// How long retired chains are kept. It is longer than a gateway tries to resume a connection.
const RETIRED_FOR: Duration = Duration::from_secs(30);

/// One node's planner for all instances. It keeps only timers, which start again with the node.
#[derive(Debug, Default)]
pub struct InstancePlanner {
    /// The timers of each chain, by its name.
    chains: BTreeMap<String, Planner>,
    /// The chains' epochs at the last plan. `quiet_since` is reset when they change.
    epochs: Vec<Option<Epoch>>,
    quiet_since: Time,
    /// When this node first saw each record of retired chains.
    retired_at: BTreeMap<String, Time>,
}

impl Cluster<'_> {
    /// The node that should store its plans: the first voter with the service that is up.
    pub fn planner(&self) -> Option<NodeId> {
        let nodes = self.reachable.iter().filter(|it| self.key.can_run(self.placement, **it));
        let members = nodes.filter_map(|it| Some((self.placement.role(*it)?, *it)));
        members.min().filter(|(role, _)| *role != Role::Worker).map(|(_, node)| node)
    }
}

impl InstancePlanner {
    /// Returns the instances with their next rows. Call this about once a second, and only while the
    /// node follows the views. Another node replaces a replica that has been out of its chain for
    /// `replace_after`.
    pub fn plan(
        &mut self,
        now: Time,
        instances: &Instances,
        cluster: &Cluster<'_>,
        replace_after: Duration,
    ) -> Instances {
        let mut next = instances.clone();
        let mut memory = Memory::new(cluster, instances);
        let mut earlier = std::mem::take(&mut self.chains);
        for (name, instance) in &mut next.live {
            if instance.is_first_chain(name) {
                instance.mirror_first_chain(cluster);
                continue;
            }
            for number in 0..instance.shards.len() {
                let chain = instance.chain(name, number);
                let new = || Planner::new(cluster.key, replace_after);
                let mut planner = earlier.remove(&chain).unwrap_or_else(new);
                planner.set_replace_after(replace_after);
                let facts = cluster.facts(&chain);
                keep_placed(now, &mut planner, facts, instance, number, &mut memory);
                record_view(&mut instance.shards[number], instance.replicas, facts, cluster);
                self.chains.insert(chain, planner);
            }
        }
        if self.is_quiet(now, instances, cluster) && next == *instances {
            balancing::move_replicas(&mut next, cluster, &self.chains);
        }
        if self.is_quiet(now, instances, cluster) && next == *instances {
            balancing::move_heads(&mut next, cluster);
        }
        let changed = instances.live.iter().filter(|(name, old)| next.live[*name] != **old);
        let later: Vec<_> = changed.skip(CHANGES_MAX).collect();
        next.live.extend(later.into_iter().map(|(name, old)| (name.clone(), old.clone())));
        self.delete_retired(now, &mut next);
        next
    }

    /// Deletes retired chains after their grace period, one record in each call.
    fn delete_retired(&mut self, now: Time, instances: &mut Instances) {
        let keys = instances.live.keys().filter(|key| ChainsRole::of(key).1 == ChainsRole::Retired);
        let since = |key: &String| (key.clone(), self.retired_at.get(key).copied().unwrap_or(now));
        self.retired_at = keys.map(since).collect();
        if let Some((key, _)) =
            self.retired_at.iter().find(|(_, at)| now.since(**at) >= RETIRED_FOR)
        {
            instances.delete_record(key);
        }
    }

    /// Whether no view has changed lately, and no replica or instance is moving.
    fn is_quiet(&mut self, now: Time, instances: &Instances, cluster: &Cluster<'_>) -> bool {
        let epochs = self.chains.keys().map(|chain| cluster.views.get(chain).map(|it| it.epoch));
        let epochs = Vec::from_iter(epochs);
        let is_moving = |(_, instance, shard): (_, &Instance, &Shard)| {
            shard.leaving.is_some() || shard.nodes.len() > instance.replicas as usize
        };
        let is_resharding = instances.current().count() < instances.live.len();
        if epochs != self.epochs || is_resharding || instances.chains().any(is_moving) {
            self.epochs = epochs;
            self.quiet_since = now;
        }
        now.since(self.quiet_since) >= QUIET_FOR
    }
}

/// Replaces the nodes of a shard that have failed, are draining or have left the cluster.
fn keep_placed(
    now: Time,
    planner: &mut Planner,
    facts: Facts<'_>,
    instance: &mut Instance,
    number: usize,
    memory: &mut Memory<'_>,
) {
    let step = planner.advance(now);
    if facts.is_down(&instance.shards[number].nodes) {
        return;
    }
    planner.count_absences(now, step, facts, &instance.shards[number].nodes);
    let nodes = memory.choose(planner, facts, instance, &instance.shards[number]);
    let shard = &mut instance.shards[number];
    if nodes.len() <= instance.replicas as usize {
        shard.leaving = None;
    }
    if !nodes.is_empty() {
        memory.place(shard, nodes, instance.replica_bytes);
    }
}

/// Copies the serving members and the primary from the view into the row, for the nodes that do not have the
/// view.
pub(super) fn record_view(
    shard: &mut Shard,
    replicas: u32,
    facts: Facts<'_>,
    cluster: &Cluster<'_>,
) {
    if let Some(view) = facts.view {
        shard.serving = view.serving().map(|member| member.node).collect();
    }
    shard.step_down = shard.step_down.filter(|it| facts.view.is_some_and(|view| view.epoch == *it));
    let could_need = shard.nodes.len().min(replicas as usize).min(2) as u32;
    let has_served_twice = shard.serving.len() > 1;
    shard.writes_min = if has_served_twice { could_need } else { could_need.min(shard.writes_min) };
    // Any node can forward clients, so if the chain is down, any running node can act as its primary.
    let mut order = shard.serving.clone();
    let is_down = !shard.serving.is_empty();
    if is_down || shard.nodes.contains(&shard.primary) {
        order.push(shard.primary);
    }
    order.extend(&shard.nodes);
    if is_down {
        order.extend(cluster.nodes());
    }
    let is_up =
        |it: &NodeId| facts.reachable.contains(it) && cluster.key.can_run(facts.placement, *it);
    shard.primary = order.into_iter().find(is_up).unwrap_or(shard.primary);
}
