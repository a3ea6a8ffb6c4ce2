//! Checks what an operator asks for, and creates or changes an instance.

use quorate_chain::{
    CHAINS_MAX, Cluster, DEFAULT_INSTANCE, Durability, Instance, Instances, LENGTH_DEFAULT,
    LENGTH_MAX, NoRoom, SHARDS_MAX, Shard,
};
use quorate_contracts::NodeId;
use quorate_redis::{POLICIES, Slots};
use quorate_roster::MalformedRecord;
use quorate_runtime::cluster::users::check_name;
use serde::{Deserialize, Serialize};

use super::Stored;

const MIB: u64 = 1 << 20;
/// The bounds of a shard's data, and its size if the operator names none.
const SHARD_BYTES_MIN: u64 = MIB;
const SHARD_BYTES_MAX: u64 = 1 << 44;
const SHARD_BYTES_DEFAULT: u64 = 256 * MIB;
/// On a small cluster, the default size is halved until it takes at most a quarter of the free memory, but
/// not below this.
const SHARD_BYTES_DEFAULT_MIN: u64 = 16 * MIB;
const PASSWORD_BYTES_MAX: usize = 512;
/// The number of nodes that a refusal lists.
const NODES_SHOWN: usize = 6;

/// What an operator asks for. In a change, a missing field keeps its value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The limit on the data of all shards together, in bytes.
    pub maxmemory: Option<u64>,
    /// The `maxmemory-policy`.
    pub policy: Option<String>,
    /// When a write counts as durable. It cannot be changed.
    pub durability: Option<Durability>,
    /// The replicas of each shard.
    pub replicas: Option<u32>,
    /// The number of shards, for Redis Cluster's protocol. A change to 0 removes them.
    pub shards: Option<usize>,
    /// The password, in a cluster without users. By default it is random. It cannot be changed.
    pub password: Option<String>,
    /// Whether only an import or a restore may log in.
    pub loading: Option<bool>,
    /// The instance's own port, for direct clients. A change to 0 closes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// An instance, as the admin port shows it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Described {
    /// Its name.
    pub name: String,
    /// See [`Options::maxmemory`].
    pub maxmemory: u64,
    /// The policy that an operator has last set, or Redis' default.
    pub policy: String,
    /// See [`Options::durability`].
    pub durability: Durability,
    /// See [`Options::replicas`].
    pub replicas: u32,
    /// Whether it speaks Redis Cluster's protocol.
    pub cluster: bool,
    /// See [`Options::loading`].
    pub loading: bool,
    /// See [`Options::port`].
    pub port: Option<u16>,
    /// Its shards. Without that protocol, it has one.
    pub shards: Vec<DescribedShard>,
    /// How often its shards have been replaced.
    pub switches: u32,
    /// The change of its shards that is under way.
    pub change: Option<DescribedChange>,
    /// Why the last attempt of that change, or of the last one, has failed.
    pub failure: Option<String>,
}

/// A change of the number of shards.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribedChange {
    /// The new number, or 0 for none.
    pub shards: usize,
    /// The names of the new chains.
    pub chains: Vec<String>,
}

/// A shard, as the admin port shows it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DescribedShard {
    /// The name of its chain, as in `quorate view list`.
    pub chain: String,
    /// Its first and its last slot.
    pub slots: [u16; 2],
    /// The nodes that must run a replica.
    pub placed: Vec<NodeId>,
    /// The nodes with a serving replica, from head to tail. This may be a second out of date.
    pub serving: Vec<NodeId>,
    /// The node that cluster and Sentinel clients are sent to.
    pub primary: NodeId,
}

impl Described {
    /// `next` has the chains that will replace the instance's.
    pub(super) fn new(
        name: &str,
        instance: &Instance,
        next: Option<&Instance>,
    ) -> Result<Self, MalformedRecord> {
        let change = |next: &Instance| {
            let chains = (0..next.shards.len()).map(|shard| next.chain(name, shard)).collect();
            Ok(DescribedChange { shards: Options::of(name, next)?.shards.unwrap_or(0), chains })
        };
        let Stored { maxmemory, policy, is_cluster, is_loading, port, .. } =
            Stored::of(name, instance)?;
        let describe = |(number, shard): (usize, &Shard)| {
            let Slots { first, last } = Slots::of_shard(number, instance.shards.len());
            DescribedShard {
                chain: match instance.is_first_chain(name) {
                    true => crate::CHAIN.name.into(),
                    false => instance.chain(name, number),
                },
                slots: [first, last],
                placed: shard.nodes.iter().copied().collect(),
                serving: shard.serving.clone(),
                primary: shard.primary,
            }
        };
        Ok(Self {
            name: name.into(),
            maxmemory,
            policy: policy.unwrap_or_else(|| "noeviction".into()),
            durability: instance.durability,
            replicas: instance.replicas,
            cluster: is_cluster,
            loading: is_loading,
            port,
            shards: instance.shards.iter().enumerate().map(describe).collect(),
            switches: instance.resharding.switches,
            change: next.map(change).transpose()?,
            failure: Some(instance.resharding.failure.clone()).filter(|it| !it.is_empty()),
        })
    }
}

impl Options {
    /// The options that create an instance again.
    pub(super) fn of(name: &str, instance: &Instance) -> Result<Self, MalformedRecord> {
        let Stored { maxmemory, policy, is_cluster, password, is_loading, port, .. } =
            Stored::of(name, instance)?;
        Ok(Self {
            maxmemory: Some(maxmemory),
            policy,
            durability: Some(instance.durability),
            replicas: Some(instance.replicas).filter(|count| *count != LENGTH_DEFAULT),
            shards: is_cluster.then_some(instance.shards.len()),
            password,
            loading: is_loading.then_some(true),
            port,
        })
    }

    pub(super) fn has_shards(&self) -> bool {
        self.shards.is_some_and(|count| count > 0)
    }

    /// Whether this takes `default` off its first chain. A restore does that even without shards, because only
    /// other chains can keep the applications out.
    pub(super) fn moves_default(&self) -> bool {
        self.has_shards() || (self.shards.is_some() && self.loading == Some(true))
    }

    /// Refuses a change that is invalid in any cluster.
    pub(super) fn check_change(&self, name: &str) -> Result<(), String> {
        let options = Self { shards: self.shards.filter(|count| *count > 0), ..self.clone() };
        if name == DEFAULT_INSTANCE { options.check_values() } else { options.check(name) }
    }

    /// Refuses a name or options that are invalid in any cluster.
    pub fn check(&self, name: &str) -> Result<(), String> {
        if name == DEFAULT_INSTANCE {
            return Err(
                "every cluster has the instance `default`; `quorate redis set` changes it".into()
            );
        }
        check_name(name).and_then(|()| self.check_values())
    }

    /// Like `check`, but without the checks that depend on the instance's name.
    pub fn check_values(&self) -> Result<(), String> {
        Err(match self {
            Self { policy: Some(policy), .. } if !POLICIES.contains(&policy.as_str()) => {
                format!("there is no policy {policy:?}; use {}", POLICIES.join(", "))
            }
            Self { replicas: Some(count), .. } if !(1..=LENGTH_MAX).contains(count) => {
                format!("an instance has 1 to {LENGTH_MAX} replicas")
            }
            Self { shards: Some(count), .. } if !(1..=SHARDS_MAX).contains(count) => {
                format!("an instance has 1 to {SHARDS_MAX} shards")
            }
            Self { port: Some(1..=1023), .. } => "a port is a number from 1024 to 65535".into(),
            Self { password: Some(text), .. }
                if !(1..=PASSWORD_BYTES_MAX).contains(&text.len())
                    || text.contains(char::is_control) =>
            {
                format!("a password has 1 to {PASSWORD_BYTES_MAX} bytes, and no control characters")
            }
            _ => return Ok(()),
        })
    }

    /// Adds an instance.
    pub(super) fn create(
        &self,
        name: &str,
        id: u32,
        instances: &mut Instances,
        cluster: &Cluster<'_>,
    ) -> Result<(), String> {
        let shards = self.shards.unwrap_or(1);
        if instances.live.contains_key(name) {
            return Err(format!("the instance {name} exists; `quorate redis set` changes it"));
        }
        check_chains(shards, instances)?;
        let mut instance = Instance {
            id: instances.unused_id(id),
            replicas: self.replicas.unwrap_or(LENGTH_DEFAULT),
            durability: self.durability.unwrap_or_default(),
            shards: vec![Shard::default(); shards],
            ..Instance::default()
        };
        let maxmemory = default_shard_bytes(&instance, instances, cluster) * shards as u64;
        let password = self.password.clone();
        let stored =
            Stored { maxmemory, is_cluster: self.shards.is_some(), password, ..Stored::default() };
        self.apply(stored, &mut instance, cluster)?;
        admit(name, instance, instances, cluster)
    }

    /// Changes an instance. New shards get chains with an unused id that is derived from `id`, if the
    /// cluster's level allows them.
    pub(super) fn change(
        &self,
        name: &str,
        id: Option<u32>,
        instances: &mut Instances,
        cluster: &Cluster<'_>,
    ) -> Result<(), String> {
        let mut instance = instances.live.get(name).ok_or_else(|| missing(name))?.clone();
        let old = Self::of(name, &instance).map_err(|it| it.to_string())?;
        for (what, differs) in [
            ("durability", self.durability.is_some() && self.durability != old.durability),
            ("password", self.password.is_some() && self.password != old.password),
        ] {
            if differs {
                return Err(format!(
                    "the {what} of an instance is fixed; copy its data into a new one with \
                     `quorate export redis` and `quorate import redis`"
                ));
            }
        }
        let present = old.shards.unwrap_or(0);
        if let Some(next) = instances.next(name) {
            let next = Self::of(name, next).map_err(|it| it.to_string())?;
            if self.is_met_by(&next) {
                return Ok(());
            }
            if self.shards != Some(present) {
                let present = old.shards.map_or("none".into(), |count| count.to_string());
                return Err(format!(
                    "its shards are being changed; wait for that, or cancel it with \
                     `quorate redis set {name} --shards {present}`"
                ));
            }
            instances.cancel_change(name);
            instance.resharding = instances.live[name].resharding.clone();
            instance.resharding.failure.clear();
        }
        let mut stored = Stored::of(name, &instance).map_err(|it| it.to_string())?;
        let is_first_chain = instance.is_first_chain(name);
        let is_new = |count: &usize| *count != present || (is_first_chain && self.moves_default());
        let Some(shards) = self.shards.filter(is_new) else {
            if is_first_chain {
                id.ok_or("the policy of `default` can be set from level 15 on, which starts when all nodes are upgraded")?;
                stored.set_policy(self.policy.as_ref());
                stored.set_port(self.port);
                instance.settings = serde_json::json!(stored).to_string();
                instances.live.insert(name.into(), instance);
                return Ok(());
            }
            self.apply(stored, &mut instance, cluster)?;
            return admit(name, instance, instances, cluster);
        };
        let id = id.ok_or("the number of shards can change from level 15 on, which starts when all nodes are upgraded")?;
        if stored.is_loading {
            return Err("its import or restore is unfinished".into());
        }
        check_chains(shards.max(1), instances)?;
        stored.is_cluster = shards > 0;
        let shards = vec![Shard::default(); shards.max(1)];
        let mut next = Instance { id: instances.unused_id(id), shards, ..instance };
        self.apply(stored, &mut next, cluster)?;
        let needs = describe_needs(&next, cluster);
        instances.begin_change(name, next, cluster).map_err(|no_room| {
            format!(
                "the new shards do not fit in the nodes' memory beside the old ones: {needs}, and {} free. Lower \
                 --maxmemory, or add nodes. The shards that an earlier change has replaced go after 30 s",
                describe_free(no_room)
            )
        })
    }

    /// Whether an instance with the options `all` satisfies the options in `self`.
    fn is_met_by(&self, all: &Self) -> bool {
        self.shards == Some(all.shards.unwrap_or(0))
            && self.maxmemory.is_none_or(|it| Some(it) == all.maxmemory)
            && self.replicas.is_none_or(|it| it == all.replicas.unwrap_or(LENGTH_DEFAULT))
            && (self.policy.is_none() || self.policy == all.policy)
            && self.port.is_none_or(|it| it == all.port.unwrap_or(0))
    }

    fn apply(
        &self,
        mut stored: Stored,
        instance: &mut Instance,
        cluster: &Cluster<'_>,
    ) -> Result<(), String> {
        let nodes = cluster.nodes().count();
        if let Some(replicas) = self.replicas.filter(|count| *count as usize > nodes) {
            return Err(format!(
                "{replicas} replicas need as many nodes with Redis, and the cluster has {nodes}"
            ));
        }
        instance.replicas = self.replicas.unwrap_or(instance.replicas);
        stored.maxmemory = self.maxmemory.unwrap_or(stored.maxmemory);
        if !(SHARD_BYTES_MIN..=SHARD_BYTES_MAX)
            .contains(&(stored.maxmemory / instance.shards.len() as u64))
        {
            return Err("maxmemory must give each shard from 1 MiB to 16 TiB".into());
        }
        stored.is_loading = self.loading.unwrap_or(stored.is_loading);
        stored.set_policy(self.policy.as_ref());
        stored.set_port(self.port);
        instance.replica_bytes = stored.limits(instance).reserved_bytes();
        instance.settings = serde_json::json!(stored).to_string();
        Ok(())
    }
}

pub(super) fn missing(name: &str) -> String {
    format!("there is no instance {name}; `quorate redis list` shows them")
}

fn default_shard_bytes(instance: &Instance, instances: &Instances, cluster: &Cluster<'_>) -> u64 {
    let free = cluster.free(instances);
    let replicas = instance.shards.len() * free.len().min(instance.replicas as usize);
    let allowed = free.values().sum::<u64>() / 4 / replicas.max(1) as u64;
    let sizes = std::iter::successors(Some(SHARD_BYTES_DEFAULT), |bytes| Some(bytes / 2));
    let mut sizes = sizes.take_while(|bytes| *bytes > SHARD_BYTES_DEFAULT_MIN);
    let fits =
        |bytes: &u64| crate::limits::ProcessLimits::for_data(*bytes).reserved_bytes() <= allowed;
    sizes.find(fits).unwrap_or(SHARD_BYTES_DEFAULT_MIN)
}

fn admit(
    name: &str,
    instance: Instance,
    instances: &mut Instances,
    cluster: &Cluster<'_>,
) -> Result<(), String> {
    let needs = describe_needs(&instance, cluster);
    instances.admit(name, instance, cluster).map_err(|no_room| {
        format!(
            "it does not fit in the nodes' memory: {needs}. Without this instance, {} free. Lower \
             --maxmemory, use more shards, or add nodes",
            describe_free(no_room)
        )
    })
}

fn check_chains(more: usize, instances: &Instances) -> Result<(), String> {
    match instances.chains().count() {
        chains if chains + more <= CHAINS_MAX => Ok(()),
        chains => Err(format!(
            "all instances together may have {CHAINS_MAX} shards, and they have {chains}"
        )),
    }
}

fn describe_needs(instance: &Instance, cluster: &Cluster<'_>) -> String {
    let shards = instance.shards.len();
    let replicas = cluster.nodes().count().clamp(1, instance.replicas as usize);
    let needed_mib = instance.replica_bytes.div_ceil(MIB);
    let each = if shards > 1 { format!(" of each of its {shards} shards") } else { String::new() };
    format!("each of the {replicas} replicas{each} needs {needed_mib} MiB, with its buffers")
}

fn describe_free(NoRoom { free }: NoRoom) -> String {
    let mut free = Vec::from_iter(free);
    free.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let shown = |(node, bytes): &(NodeId, u64)| format!("{node} has {} MiB", bytes / MIB);
    Vec::from_iter(free.iter().take(NODES_SHOWN).map(shown)).join(", ")
}
