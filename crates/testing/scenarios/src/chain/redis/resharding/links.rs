//! The links from routers and movers to replicas. A link stalls while the network is cut between its hosts, and breaks
//! when the process at either end does.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, Random};
use quorate_redis::{ConnectionId, GatewayAction, Request, Response};
use quorate_sim::Cluster;

use super::Shard;
use crate::chain::redis::gateways::Direction;

/// The state that a shard's chain shares with the links.
#[derive(Default)]
pub(in crate::chain::redis) struct Wire {
    pub(in crate::chain::redis) responses: Vec<Response>,
    /// The nodes on which this chain's replica process has started or exited since the last tick.
    pub(super) restarted: BTreeSet<NodeId>,
    pub(in crate::chain::redis) ticks: u64,
}

impl Wire {
    pub(in crate::chain::redis) fn set_running(&mut self, node: NodeId) {
        self.restarted.insert(node);
    }
}

/// A node's router, or its mover.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Router(NodeId),
    Mover(NodeId),
}

struct ShardConnection {
    /// The link's owner and its id at the owner, or `None` if the owner has exited.
    owner: Option<(Owner, ConnectionId)>,
    from: NodeId,
    to: NodeId,
    chain: usize,
    up: Direction,
    down: Direction,
}

pub(super) struct Links {
    random: Random,
    /// The links, by their ids at the replicas.
    all: BTreeMap<ConnectionId, ShardConnection>,
    dials: u64,
    /// The next input of each owner.
    pub(super) inputs: BTreeMap<Owner, Vec<Request>>,
}

impl Links {
    pub(super) fn new(random: Random) -> Self {
        Self { random, all: BTreeMap::new(), dials: 0, inputs: BTreeMap::new() }
    }

    /// Performs an action if it is for a link, and returns it if it is for a client. `chain_of` maps a link's
    /// number to its chain.
    pub(super) fn perform(
        &mut self,
        owner: Owner,
        action: GatewayAction,
        chain_of: impl Fn(usize) -> usize,
        shards: &mut [Shard],
    ) -> Option<Response> {
        let (Owner::Router(from) | Owner::Mover(from)) = owner;
        match action {
            GatewayAction::Dial(id, to) => {
                let chain = chain_of(id.shard()?);
                self.dials += 1;
                let at_replica = ConnectionId(self.dials);
                let (up, down) = Default::default();
                let mut link =
                    ShardConnection { owner: Some((owner, id)), from, to, chain, up, down };
                match shards[chain].running.contains(&to) {
                    true => shards[chain].submit(to, Request::Gateway(at_replica)),
                    false => link.break_at_replica(),
                }
                self.all.insert(at_replica, link);
            }
            GatewayAction::Respond(Response::Send(id, bytes)) if id.shard().is_some() => {
                self.all.values_mut().find(|link| link.owner == Some((owner, id)))?.up.push(&bytes);
            }
            GatewayAction::Respond(Response::Close(id)) if id.shard().is_some() => {
                self.all.values_mut().find(|link| link.owner == Some((owner, id)))?.close();
            }
            GatewayAction::Respond(response) => return Some(response),
        }
        None
    }

    /// Closes the links of an owner that has exited. Data that it has already sent may still arrive.
    pub(super) fn forget(&mut self, owner: Owner) {
        self.inputs.remove(&owner);
        self.all
            .values_mut()
            .filter(|link| link.owner.is_some_and(|it| it.0 == owner))
            .for_each(ShardConnection::close);
    }

    /// Resets all connections to a replica. Call this when its process starts or exits.
    pub(super) fn break_at(&mut self, chain: usize, node: NodeId) {
        self.all
            .values_mut()
            .filter(|it| (it.chain, it.to) == (chain, node))
            .for_each(ShardConnection::break_at_replica);
    }

    pub(super) fn take_response(&mut self, response: Response) -> Option<()> {
        match response {
            Response::Send(id, bytes) => self.all.get_mut(&id)?.down.push(&bytes),
            Response::Close(id) => self.all.get_mut(&id)?.down.is_closed = true,
            _ => {}
        }
        Some(())
    }

    pub(super) fn deliver(&mut self, cluster: &Cluster, shards: &mut [Shard]) {
        let now = cluster.now();
        for (at_replica, link) in &mut self.all {
            if !cluster.is_cut(link.from, link.to)
                && let Some(request) = link.up.deliver(now, *at_replica, &mut self.random)
            {
                shards[link.chain].submit(link.to, request);
            }
            if let Some((owner, id)) = link.owner
                && !cluster.is_cut(link.to, link.from)
            {
                self.inputs.entry(owner).or_default().extend(link.down.deliver(
                    now,
                    id,
                    &mut self.random,
                ));
            }
        }
        self.all.retain(|_, link| !link.up.has_ended || link.owner.is_some());
    }
}

impl ShardConnection {
    fn close(&mut self) {
        self.owner = None;
        self.up.is_closed = true;
    }

    fn break_at_replica(&mut self) {
        self.up.has_ended = true;
        self.down.reset();
    }
}
