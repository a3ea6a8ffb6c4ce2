//! Describes a chain of Redis in which no replica serves.

use std::collections::BTreeMap;

use quorate_chain::Instances;
use quorate_contracts::NodeId;
use quorate_runtime::status::names;

use crate::{NodeStatus, REDIS_CHAIN, RedisLastEntry, RedisState, ViewStatus};

/// A chain that is down.
pub struct ChainOutage<'a> {
    /// Its newest view.
    pub view: &'a ViewStatus,
    /// The replicas that run, by their nodes. Some may be former members, or have no data.
    pub replicas: BTreeMap<NodeId, IdleReplica<'a>>,
}

/// A replica that is running, but not serving.
pub struct IdleReplica<'a> {
    /// Its node.
    pub node: &'a NodeStatus,
    /// The epoch of its view.
    pub epoch: u64,
    /// The last entry in its log.
    pub last_entry: RedisLastEntry,
}

impl<'a> ChainOutage<'a> {
    /// Returns `None` if the chain has no view, or a replica on one of these nodes serves or lacks only
    /// its lease.
    pub fn find(nodes: impl Iterator<Item = &'a NodeStatus>, chain: &str) -> Option<Self> {
        let nodes = Vec::from_iter(nodes);
        let views = nodes.iter().flat_map(|node| &node.views).filter(|view| view.name == chain);
        let view = views.max_by_key(|view| view.epoch)?;
        let mut replicas = BTreeMap::new();
        for node in nodes {
            let redis = &node.services.redis;
            let (state, process, epoch, last_entry) =
                match redis.instances.iter().find(|it| it.chain == chain) {
                    Some(it) => (it.state, &it.process, it.epoch, it.last_entry),
                    None if chain != REDIS_CHAIN.name => continue,
                    None => (redis.state, &redis.process, redis.epoch, redis.last_entry),
                };
            if matches!(state, RedisState::Serving | RedisState::NoLease) {
                return None;
            }
            if process.pid.is_some() {
                replicas.insert(node.id, IdleReplica { node, epoch, last_entry });
            }
        }
        Some(Self { view, replicas })
    }

    /// The members of the view whose replicas do not run.
    pub fn absent(&self) -> Vec<NodeId> {
        self.view.serving.iter().copied().filter(|id| !self.replicas.contains_key(id)).collect()
    }

    /// Advice for an operator on how to end the outage.
    pub(super) fn advice(&self) -> String {
        let instance = Instances::parse_chain(&self.view.name);
        let instance = instance.map_or("default", |it| it.0);
        let recover = format!("`quorate redis recover {instance}`");
        match &self.absent()[..] {
            [] => format!("its replicas may be starting; if this lasts, see {recover}"),
            absent => format!(
                "start {}, which may have the last writes; if the disks are lost, see {recover}",
                names(absent)
            ),
        }
    }
}
