//! The routers and movers of all running hosts, with their links to the replicas.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Random, Time};
use quorate_redis::{Request, Response};
use quorate_sim::Cluster;

use super::links::{Links, Owner};
use super::node::Node;
use super::{Names, Shard};

pub(super) struct Nodes {
    names: Names,
    pub(super) all: BTreeMap<NodeId, Node>,
    pub(super) links: Links,
}

impl Nodes {
    pub(super) fn new(names: Names, random: Random) -> Self {
        Self { names, all: BTreeMap::new(), links: Links::new(random) }
    }

    /// Notices the hosts and the replicas' processes that have started or ended, and moves the links' bytes.
    /// Returns the hosts that have ended.
    pub(super) fn follow_processes(
        &mut self,
        cluster: &Cluster,
        shards: &mut [Shard],
    ) -> Vec<NodeId> {
        let has_ended = |id: &NodeId, node: &mut Node| {
            node.generation != cluster.generation(*id) || !cluster.is_up(*id)
        };
        let ended = Vec::from_iter(self.all.extract_if(.., has_ended).map(|(id, _)| id));
        for &id in &ended {
            self.links.forget(Owner::Router(id));
            self.links.forget(Owner::Mover(id));
        }
        for id in cluster.ids().into_iter().filter(|id| cluster.is_up(*id)) {
            let node = self.all.entry(id).or_default();
            (node.names, node.generation) = (self.names, cluster.generation(id));
        }
        for (chain, shard) in shards.iter_mut().enumerate() {
            let Some(wire) = &mut shard.wire else { continue };
            wire.ticks += 1;
            wire.responses.drain(..).for_each(|response| _ = self.links.take_response(response));
            for id in std::mem::take(&mut wire.restarted) {
                shard.requests.retain(|(to, _)| *to != id);
                self.links.break_at(chain, id);
                self.all.entry(id).and_modify(|node| _ = node.configs.remove(&chain));
            }
        }
        self.links.deliver(cluster, shards);
        ended
    }

    /// Queues what clients send to a node's router.
    pub(super) fn submit(&mut self, node: NodeId, requests: impl IntoIterator<Item = Request>) {
        self.links.inputs.entry(Owner::Router(node)).or_default().extend(requests);
    }

    /// Returns the responses to the router's clients, or `None` if the node has no router yet.
    pub(super) fn run_router(
        &mut self,
        now: Time,
        id: NodeId,
        shards: &mut [Shard],
    ) -> Option<Vec<Response>> {
        let Node { router, linked_chains, .. } = self.all.get_mut(&id)?;
        let owner = Owner::Router(id);
        let mut actions = Vec::new();
        let router = router.as_mut()?;
        router.step(now, self.links.inputs.remove(&owner).unwrap_or_default(), &mut actions);
        let perform = |action| self.links.perform(owner, action, |it| linked_chains[&it], shards);
        Some(actions.into_iter().filter_map(perform).collect())
    }
}
