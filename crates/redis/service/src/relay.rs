//! The pure part of an instance's gateway: a `Gateway` for one chain, or a `Router` for Redis Cluster's
//! protocol.

use crate::chains::ChainRoute;
use quorate_contracts::{NodeId, Time};
use quorate_redis::{
    Gateway, GatewayAction, GatewayConfig, ProgramRecord, Request, Router, SlotMap,
};

pub(super) enum Relay {
    Plain(Box<Gateway>),
    Cluster(Box<Router>),
}

impl Relay {
    /// Only an instance with Redis Cluster's protocol has a map.
    pub(super) fn new(config: GatewayConfig, node: NodeId, map: Option<SlotMap>) -> Self {
        match map {
            Some(map) => Self::Cluster(Box::new(Router::new(config, map))),
            None => Self::Plain(Box::new(Gateway::new(config, node.0))),
        }
    }

    pub(super) fn set_config(&mut self, config: GatewayConfig) {
        match self {
            Self::Plain(gateway) => gateway.set_config(config),
            Self::Cluster(router) => router.set_config(config),
        }
    }

    pub(super) fn set_map(&mut self, now: Time, map: Option<SlotMap>) {
        if let (Self::Cluster(router), Some(map)) = (self, map) {
            router.set_map(now, map);
        }
    }

    pub(super) fn set_closing(&mut self, now: Time, is_closing: bool) {
        match self {
            Self::Plain(gateway) => gateway.set_closing(now, is_closing),
            Self::Cluster(router) => router.set_closing(is_closing),
        }
    }

    pub(super) fn take_new_programs(&mut self) -> Vec<ProgramRecord> {
        match self {
            Self::Plain(_) => Vec::new(),
            Self::Cluster(router) => router.take_new_programs(),
        }
    }

    pub(super) fn set_route(&mut self, shard: usize, node: NodeId, route: ChainRoute) {
        let local = route.is_local.then_some(node);
        match self {
            Self::Plain(gateway) => {
                gateway.set_replicas(route.replicas);
                gateway.set_local(local);
            }
            Self::Cluster(router) => router.set_replicas(shard, route.replicas, local),
        }
    }

    pub(super) fn step(&mut self, now: Time, requests: Vec<Request>, out: &mut Vec<GatewayAction>) {
        match self {
            Self::Plain(gateway) => gateway.step(now, requests, out),
            Self::Cluster(router) => router.step(now, requests, out),
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self {
            Self::Plain(gateway) => gateway.deadline(),
            Self::Cluster(router) => router.deadline(),
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        match self {
            Self::Plain(gateway) => gateway.is_busy(),
            Self::Cluster(router) => router.is_busy(),
        }
    }

    pub(super) fn input_bytes(&self) -> usize {
        match self {
            Self::Plain(gateway) => gateway.input_bytes(),
            Self::Cluster(router) => router.input_bytes(),
        }
    }

    pub(super) fn allowance(&self) -> usize {
        match self {
            Self::Plain(gateway) => gateway.allowance(),
            Self::Cluster(router) => router.allowance(),
        }
    }

    /// How many connections have been moved to another replica.
    pub(super) fn resumed(&self) -> u64 {
        match self {
            Self::Plain(gateway) => gateway.resumed(),
            Self::Cluster(router) => router.resumed(),
        }
    }

    /// The replica that serves the clients, if there is only one.
    pub(super) fn replica(&self) -> Option<NodeId> {
        match self {
            Self::Plain(gateway) => gateway.replica(),
            Self::Cluster(_) => None,
        }
    }
}
