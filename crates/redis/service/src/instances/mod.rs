//! The instances. `quorate_chain::Instances` holds their records, and `chains` runs their chains.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | an instance's stored settings, its memory, and the settings of its processes |
//! | `options` | checks what an operator asks for, and creates or changes an instance |
//! | `api`, `routes` | the admin port's routes, and their handlers |
//! | `first_chain` | the instance `default`, until its first change of shards |
//! | `grants` | ends the grants for an instance that is deleted |
//! | `programs` | records which programs are cluster clients |
//! | `resharding` | runs the attempts of a change of the number of shards |
//! | `slot_rules` | refuses shards for an instance whose clients cross slots or use other databases |
//! | `status` | the replicas' status and metrics |

pub mod api;
mod first_chain;
mod grants;
mod options;
pub(crate) mod programs;
pub(crate) mod resharding;
mod routes;
mod slot_rules;
mod status;

use std::collections::BTreeMap;

use crate::chains::{ChainObserver, ReplicaSettings};
use quorate_chain::{ChainsRole, DEFAULT_INSTANCE, Instance, Instances};
use quorate_contracts::NodeId;
use quorate_redis::{ClientKind, Program, Slots};
use quorate_roster::{MalformedRecord, Placement, Section};
use quorate_runtime::cluster::users::UserWatch;
use serde::{Deserialize, Serialize};

use crate::limits::ProcessLimits;
use crate::replica::{InstanceSettings, KnownMaster, Settings};
pub(crate) use first_chain::FirstChain;
pub use options::{Described, DescribedChange, DescribedShard, Options};
pub(crate) use routes::{Manager, backup_routes, routes};
pub use status::InstanceStatus;
pub(crate) use status::add_metrics;

/// The key under which a node publishes its address for clients.
pub(crate) const ADDRESS: &str = "redis.address";

/// The service's part of an instance's record. Its JSON is a stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Stored {
    /// The limit on the data of all shards together.
    pub(crate) maxmemory: u64,
    /// The eviction policy that an operator has last set, and how often one has.
    pub(crate) policy: Option<String>,
    pub(crate) policy_version: u32,
    /// Whether the instance speaks Redis Cluster's protocol.
    pub(crate) is_cluster: bool,
    /// The password, in a cluster without users.
    pub(crate) password: Option<String>,
    /// Whether an import or a restore is under way, or was interrupted.
    pub(crate) is_loading: bool,
    /// The programs that have asked for the slot map or declared their kind, from level 15 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) client_kinds: BTreeMap<Program, ClientKind>,
    /// The instance's own port, from level 15 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
}

impl Stored {
    pub(crate) fn of(name: &str, instance: &Instance) -> Result<Self, MalformedRecord> {
        serde_json::from_str(&instance.settings)
            .map_err(|_| MalformedRecord::new(Section::INSTANCES, name))
    }

    /// Whether the instance follows Redis Cluster's rules. One without shards does so while it gets some.
    pub(crate) fn has_slots(&self, instance: &Instance) -> bool {
        self.is_cluster || instance.resharding.is_changing
    }

    fn set_policy(&mut self, policy: Option<&String>) {
        if let Some(policy) = policy {
            self.policy = Some(policy.clone());
            self.policy_version += 1;
        }
    }

    fn set_port(&mut self, port: Option<u16>) {
        match port {
            Some(0) => self.port = None,
            Some(port) => self.port = Some(port),
            None => {}
        }
    }

    /// The limits of each replica's process.
    pub(crate) fn limits(&self, instance: &Instance) -> ProcessLimits {
        ProcessLimits::for_data(self.maxmemory / instance.shards.len().max(1) as u64)
    }
}

/// The name of the grant for an instance.
pub(crate) fn grant_name(instance: &str) -> String {
    match instance {
        DEFAULT_INSTANCE => crate::CHAIN.name.into(),
        _ => format!("{}@{instance}", crate::CHAIN.name),
    }
}

/// The nodes' addresses for clients.
pub(crate) fn client_addresses(placement: &Placement) -> BTreeMap<NodeId, String> {
    let rows = placement.table.nodes.iter();
    rows.filter_map(|(node, row)| Some((*node, row.registration.published.get(ADDRESS)?.clone())))
        .collect()
}

/// The instances, for the Sentinel clients of the default one.
fn masters(instances: &Instances, placement: &Placement) -> Vec<KnownMaster> {
    let addresses = client_addresses(placement);
    let located = |node: &NodeId| Some((*node, addresses.get(node)?.clone()));
    let master = |(name, instance): (&String, &Instance)| {
        let shard = instance.shards.first()?;
        let others = shard.serving.iter().filter(|node| **node != shard.primary);
        let replicas = others.filter_map(located).collect();
        Some(KnownMaster { name: name.clone(), primary: located(&shard.primary)?, replicas })
    };
    instances.current().filter(|(name, _)| *name != DEFAULT_INSTANCE).filter_map(master).collect()
}

/// The information about the other instances that the processes of `default` receive.
fn neighbours(instances: &Instances, placement: &Placement) -> InstanceSettings {
    InstanceSettings {
        other_masters: masters(instances, placement),
        has_neighbours: instances.has_had_other_chains(),
        ..InstanceSettings::default()
    }
}

/// Adds the settings from an instance's record to those of one shard's process.
fn with_record(
    base: InstanceSettings,
    (key, instance): (&str, &Instance),
    shard: usize,
) -> Result<InstanceSettings, MalformedRecord> {
    let (name, role) = ChainsRole::of(key);
    let stored = Stored::of(key, instance)?;
    let Slots { first, last } = Slots::of_shard(shard, instance.shards.len());
    Ok(InstanceSettings {
        name: name.into(),
        slots: stored.has_slots(instance).then_some([first, last]),
        cancelled_attempts: instance.cancelled_attempts(),
        is_retired: role == ChainsRole::Retired,
        policy: stored.policy.map(|policy| (stored.policy_version, policy)),
        ..base
    })
}

/// Derives the processes of instances from that of the default one.
pub(crate) struct Processes {
    pub(crate) default: Settings,
    pub(crate) users: UserWatch,
}

impl Processes {
    /// The settings of a shard's process. They are asked for again whenever the record with this key changes.
    pub(crate) fn settings(
        &self,
        (key, instance): (&str, &Instance),
        shard: usize,
        all: &Instances,
        placement: &Placement,
    ) -> Result<ReplicaSettings, MalformedRecord> {
        let (name, _) = ChainsRole::of(key);
        let stored = Stored::of(key, instance)?;
        let limits = stored.limits(instance);
        let mut settings =
            Settings { durability: instance.durability, limits, ..self.default.clone() };
        if name == DEFAULT_INSTANCE {
            settings.instance = neighbours(all, placement);
        } else {
            settings.master_name = Some(name.into());
            settings.password = stored.password.map(String::into_bytes);
        }
        settings.instance = with_record(settings.instance, (key, instance), shard)?;
        let service = serde_json::to_vec(&settings).unwrap_or_default();
        Ok(ReplicaSettings { memory_bytes: limits.memory_bytes, service })
    }

    /// The part of a shard's replica that stays in the node.
    pub(crate) fn observer(
        &self,
        key: &str,
        instance: &Instance,
        shard: usize,
    ) -> Box<dyn ChainObserver> {
        let (name, _) = ChainsRole::of(key);
        Box::new(status::Observer::new(name, instance, shard, self.users.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_of_the_settings_opens() {
        let settings = r#"{"maxmemory":8,"policy":"allkeys-lru","policy_version":2,"is_cluster":true,"password":"p","is_loading":true}"#;
        let instance = Instance { settings: settings.into(), ..Instance::default() };
        let stored = Stored::of("shop", &instance).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), settings);
    }

    #[test]
    fn the_settings_with_a_port_open() {
        let settings = r#"{"maxmemory":8,"policy":null,"policy_version":0,"is_cluster":false,"password":null,"is_loading":false,"port":6400}"#;
        let instance = Instance { settings: settings.into(), ..Instance::default() };
        let stored = Stored::of("shop", &instance).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), settings);
    }

    #[test]
    fn the_settings_with_client_kinds_open() {
        let settings = r#"{"maxmemory":8,"policy":null,"policy_version":0,"is_cluster":true,"password":null,"is_loading":false,"client_kinds":{"7":"plain","8":"undecided","4000000000":"cluster"}}"#;
        let instance = Instance { settings: settings.into(), ..Instance::default() };
        let stored = Stored::of("shop", &instance).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), settings);
    }
}
