//! One node's work for the instance, based on its own copy of the records: it routes clients, configures its
//! replicas, and performs its part of a resharding.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_chain::{ChainsRole, Duty, Instance, Instances};
use quorate_contracts::{NodeId, Time};
use quorate_redis::{
    GatewayConfig, Guards, InstanceConfig, MoveFailure, MoveStep, Mover, MoverConfig, Request,
    Router, ShardNodes, SlotMap, Slots,
};
use quorate_roster::Section;
use quorate_sim::Cluster;

use super::links::{Links, Owner};
use super::{INSTANCE, Names, Shard};
use crate::chain::control::Control;

/// A resharding attempt, on the node that runs its mover.
pub(super) struct Attempt {
    /// The id of the chains that it replaces, and its number.
    id: u32,
    number: u32,
    mover: Mover,
    /// The chains, by the numbers of their links.
    pub(super) chains: Vec<usize>,
    pub(super) outcome: Result<MoveStep, MoveFailure>,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) names: Names,
    pub(super) generation: u64,
    version: u64,
    pub(super) instances: Instances,
    pub(super) router: Option<Router>,
    /// The chains, by the numbers of the router's links.
    pub(super) linked_chains: BTreeMap<usize, usize>,
    /// The settings that its running replicas have, by their chains.
    pub(super) configs: BTreeMap<usize, InstanceConfig>,
    pub(super) attempt: Option<Attempt>,
    pub(super) is_editing: Rc<Cell<bool>>,
}

impl Node {
    pub(super) fn read_records(&mut self, cluster: &Cluster, node: NodeId) {
        let records = cluster.records(node);
        let version = records.section_version(Section::INSTANCES);
        if std::mem::replace(&mut self.version, version) != version {
            self.learn(cluster.now(), node, Instances::read(records));
        }
    }

    /// Tells the node's replicas their settings, and its router their routes.
    pub(super) fn configure(&mut self, node: NodeId, control: &Control, shards: &mut [Shard]) {
        for (key, instance) in self.instances.records_of(INSTANCE) {
            let role = ChainsRole::of(key).1;
            for shard in 0..instance.shards.len() {
                let chain = self.names.chain_of(instance, shard);
                let config = InstanceConfig {
                    slots: Some(Slots::of_shard(shard, instance.shards.len())),
                    cancelled_attempts: instance.cancelled_attempts(),
                    is_retired: role == ChainsRole::Retired,
                    ..InstanceConfig::default()
                };
                if shards[chain].running.contains(&node)
                    && self.configs.get(&chain) != Some(&config)
                {
                    shards[chain].submit(node, Request::Instance(Box::new(config.clone())));
                    self.configs.insert(chain, config);
                }
                if let (ChainsRole::Current, Some(router), Some(placer)) =
                    (role, &mut self.router, control.placer(node, chain))
                {
                    let route = placer.route();
                    router.set_replicas(
                        shard,
                        route.replicas.clone(),
                        route.is_local.then_some(node),
                    );
                }
            }
        }
    }

    /// Takes newer records. The router's map has no addresses, so no client is redirected.
    pub(super) fn learn(&mut self, now: Time, node: NodeId, instances: Instances) {
        self.instances = instances;
        let Some(instance) = self.instances.live.get(INSTANCE) else { return };
        let shards = instance
            .shards
            .iter()
            .map(|it| ShardNodes { primary: it.primary, serving: it.serving.clone() });
        let switches = instance.resharding.switches;
        let map = SlotMap { node, switches, shards: shards.collect(), ..SlotMap::default() };
        let link = |shard| (map.link_number(shard), self.names.chain_of(instance, shard));
        self.linked_chains.extend((0..map.shards.len()).map(link));
        let config =
            GatewayConfig { guards: Guards::default(), input_bytes: 1 << 20, reply_bytes: 1 << 20 };
        self.router.get_or_insert_with(|| Router::new(config, map.clone())).set_map(now, map);
    }

    /// Starts, runs and drops this node's mover.
    pub(super) fn run_mover(
        &mut self,
        now: Time,
        node: NodeId,
        id: u64,
        links: &mut Links,
        shards: &mut [Shard],
    ) {
        let owner = Owner::Mover(node);
        if self
            .attempt
            .take_if(|it| !self.instances.is_running(INSTANCE, it.id, it.number))
            .is_some()
        {
            links.forget(owner);
        }
        let Some((old, new)) = self.instances.live.get(INSTANCE).zip(self.instances.next(INSTANCE))
        else {
            return;
        };
        if old.resharding.mover != Some(node) {
            return;
        }
        let attempt = self.attempt.get_or_insert_with(|| Attempt::new(self.names, old, new, id));
        if attempt.outcome.as_ref().is_ok_and(|step| *step < MoveStep::Ready) {
            let mut actions = Vec::new();
            attempt.outcome = attempt.mover.step(
                now,
                links.inputs.remove(&owner).unwrap_or_default(),
                &mut actions,
            );
            for action in actions {
                links.perform(owner, action, |number| attempt.chains[number], shards);
            }
        } else {
            links.forget(owner);
        }
    }

    /// Makes the edit that this node's role in the resharding requires, if any. Returns the name of the
    /// edit's coverage counter.
    pub(super) fn do_duty(
        &self,
        instances: &mut Instances,
        node: NodeId,
        facts: &quorate_chain::Cluster<'_>,
    ) -> Option<&'static str> {
        let failure = match (
            instances.duty(INSTANCE, node, facts)?,
            self.attempt.as_ref().map(|it| &it.outcome),
        ) {
            (Duty::Begin, _) => {
                instances.begin_attempt(INSTANCE, node);
                return Some("begin an attempt to move keys");
            }
            (Duty::Move(_), Some(Ok(MoveStep::Ready))) => {
                instances.switch(INSTANCE);
                return Some(super::SWITCHED);
            }
            (Duty::Move(_), Some(Err(failure))) => failure.cause.as_str(),
            (Duty::Move(_), _) => return None,
            (Duty::Abandon(_), _) => "the mover's node has failed",
            (Duty::Replace, _) => "a new shard's node has failed",
        };
        let failed = instances.next(INSTANCE)?.id;
        let shards = |id| self.names.shards_with(id);
        let retry_id = Some(failed + 1).filter(|id| shards(*id) == shards(failed));
        instances.fail_attempt(INSTANCE, failure, retry_id, facts);
        Some("fail an attempt to move keys")
    }
}

impl Attempt {
    fn new(names: Names, old: &Instance, new: &Instance, id: u64) -> Self {
        let number = old.resharding.attempts;
        let mut mover = Mover::new(MoverConfig {
            attempt: number,
            id,
            guards: Guards::default(),
            sources: old.shards.len(),
            targets: new.shards.len(),
            freeze_from: Time::ZERO,
        });
        let mut chains = Vec::new();
        for instance in [old, new] {
            for (shard, row) in instance.shards.iter().enumerate() {
                mover.set_replicas(
                    chains.len(),
                    row.primary,
                    &Vec::from_iter(row.nodes.iter().copied()),
                );
                chains.push(names.chain_of(instance, shard));
            }
        }
        Self { id: old.id, number, mover, chains, outcome: Ok(MoveStep::Copying) }
    }
}
