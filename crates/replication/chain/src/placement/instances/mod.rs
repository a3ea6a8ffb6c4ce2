//! Named instances of a service. Each is a record in the system group, and each of its shards is a
//! chain.
//!
//! The record holds the rows of the instance's chains. So one compare-and-set creates an instance,
//! places its replicas and reserves their memory. The rules of the parent module protect the data.
//!
//! A chain's name ends with its instance's random id, so an instance that is created again shares no view and
//! no file with the old one. A node deletes a chain's files only if the id is listed as deleted. A missing
//! record is not enough, because the node's copy of the records may be old.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the records |
//! | `admission` | places a new or changed instance, or says why it does not fit |
//! | `planner` | maintains the rows: records the views, and replaces failed and draining nodes |
//! | `balancing` | balances memory and heads across the nodes |
//! | `resharding` | replaces an instance's chains |
//! | `first_chain` | the record of the instance `default`, while the placement table has its chain |

mod admission;
mod balancing;
mod first_chain;
mod planner;
mod resharding;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, WireFormat, WireReader, WireWriter, wire_format};
use quorate_roster::{MalformedRecord, RecordEdit, Records, Section};
use quorate_views::Epoch;

use crate::Durability;
pub use admission::{Cluster, NoRoom};
pub use first_chain::DEFAULT_INSTANCE;
pub use planner::InstancePlanner;
pub use resharding::{ChainsRole, Duty, Resharding};

/// The maximum number of shards of one instance.
pub const SHARDS_MAX: usize = 64;
/// The maximum number of chains of all instances. It is limited because every lease is sent with all views.
pub const CHAINS_MAX: usize = 128;

/// The key of the record with the deleted ids. No instance can have this name.
const DELETED: &str = ".deleted";
/// The number of deleted ids to remember. A node that is down while more instances than this are deleted
/// never removes the files of the oldest ones.
const DELETED_MAX: usize = 4_096;
const VERSION: u8 = 1;
/// A record of this version is followed by the instance's [`Resharding`].
const RESHARDED: u8 = 2;

/// A named instance.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Instance {
    /// A random number that no other instance has had.
    pub id: u32,
    /// The number of replicas that each chain keeps, as far as the cluster has nodes for them.
    pub replicas: u32,
    /// The memory that each replica reserves on its node.
    pub replica_bytes: u64,
    /// When a write counts as durable.
    pub durability: Durability,
    /// The rows of its chains.
    pub shards: Vec<Shard>,
    /// The service's own settings.
    pub settings: String,
    /// The state of its resharding.
    pub resharding: Resharding,
}

/// The row of one chain.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Shard {
    /// The nodes that must run a replica.
    pub nodes: BTreeSet<NodeId>,
    /// The serving members of the last view that a planner has seen, from head to tail.
    pub serving: Vec<NodeId>,
    /// The node that clients are sent to, which is the head if that is up. It creates a new chain.
    pub primary: NodeId,
    /// The number of serving replicas that a write needs.
    pub writes_min: u32,
    /// The node whose replica moves to a node with more room.
    pub leaving: Option<NodeId>,
    /// If set, the head of the view with this epoch must leave, and rejoin as the tail.
    pub step_down: Option<Epoch>,
}

wire_format!(struct Shard { nodes, serving, primary, writes_min, leaving, step_down });

/// All named instances.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Instances {
    /// The valid records, by their keys. They include new and retired chains; [`Self::current`] leaves those
    /// out.
    pub live: BTreeMap<String, Instance>,
    /// The ids of deleted instances, oldest first.
    deleted: Vec<u32>,
    /// The keys of the records that do not decode.
    malformed: BTreeSet<String>,
}

impl Instance {
    /// The name of a shard's chain, which is also that of its view and of its directories. `key` is the key
    /// of this record.
    pub fn chain(&self, key: &str, shard: usize) -> String {
        format!("{}-{shard}-{:08x}", ChainsRole::of(key).0, self.id)
    }

    fn encode(&self) -> Vec<u8> {
        let Self { id, replicas, replica_bytes, durability, shards, settings, resharding } = self;
        let is_resharded = *resharding != Resharding::default();
        let mut bytes = vec![if is_resharded { RESHARDED } else { VERSION }];
        WireWriter::append(&mut bytes, |out| {
            out.put(id);
            out.put(replicas);
            out.put(replica_bytes);
            out.put(durability);
            out.put(shards);
            out.put(settings);
            if is_resharded {
                out.put(resharding);
            }
        });
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let input = &mut WireReader::from_slice(bytes);
        let version = input.u8().ok().filter(|it| [VERSION, RESHARDED].contains(it))?;
        let instance = Self {
            id: input.get().ok()?,
            replicas: input.get().ok()?,
            replica_bytes: input.get().ok()?,
            durability: input.get().ok()?,
            shards: input.get().ok()?,
            settings: input.get().ok()?,
            resharding: if version == RESHARDED {
                input.get().ok()?
            } else {
                Resharding::default()
            },
        };
        input.is_empty().then_some(instance)
    }
}

impl Shard {
    /// Whether a node may create the chain, when it has no view. Disaster recovery discards the views, and
    /// the chain must then start from a node that has served in it.
    pub(crate) fn may_create(
        &self,
        node: NodeId,
        had_files: bool,
        is_in_cluster: impl Fn(NodeId) -> bool,
    ) -> bool {
        let holders = Vec::from_iter(self.serving.iter().copied().filter(|it| is_in_cluster(*it)));
        match holders[..] {
            [] => had_files || node == self.primary,
            [only] => only == node,
            _ => had_files && holders.contains(&node),
        }
    }
}

impl Instances {
    /// Reads the records, and sets the malformed ones aside.
    pub fn read(records: &Records) -> Self {
        let mut all = Self::default();
        for (key, record) in records.list(Section::INSTANCES) {
            let decoded = match key {
                DELETED => decode(&record.value).map(|ids| all.deleted = ids),
                _ => Instance::decode(&record.value)
                    .map(|it| _ = all.live.insert(key.to_owned(), it)),
            };
            if decoded.is_none() {
                all.set_aside(key);
            }
        }
        all
    }

    /// Reads the records, for work that must not overlook any instance.
    pub fn read_all(records: &Records) -> Result<Self, MalformedRecord> {
        let all = Self::read(records);
        let first = all.malformed().next();
        first.map_or(Ok(all), Err)
    }

    /// Marks a record as malformed. Its instance does not run, and keeps its record and its files.
    pub fn set_aside(&mut self, name: &str) {
        self.live.remove(name);
        self.malformed.insert(name.to_owned());
    }

    /// The records that are set aside.
    pub fn malformed(&self) -> impl Iterator<Item = MalformedRecord> {
        self.malformed.iter().map(|key| MalformedRecord::new(Section::INSTANCES, key))
    }

    /// Looks up an instance.
    pub fn get(&self, name: &str) -> Result<Option<&Instance>, MalformedRecord> {
        self.malformed().find(|it| it.key == name).map_or(Ok(self.live.get(name)), Err)
    }

    /// Whether there is no instance, not even a malformed one.
    pub fn is_empty(&self) -> bool {
        self.live.is_empty() && self.malformed.is_empty()
    }

    /// Returns the edits that turn `records` into these instances, unless they have changed since.
    ///
    /// Edits that reserve more memory also rewrite the services' claims. So they conflict with each
    /// other, and with a service that borrows the same bytes.
    pub fn edits(&self, records: &Records) -> Vec<RecordEdit> {
        let old = Self::read(records);
        let changed = self.live.iter().filter(|(name, it)| old.live.get(*name) != Some(it));
        let put =
            |(name, it): (&String, &Instance)| records.put(Section::INSTANCES, name, it.encode());
        let gone = old.live.keys().filter(|name| self.get(name) == Ok(None));
        let mut edits = Vec::from_iter(changed.map(put));
        edits.extend(gone.map(|name| records.delete(Section::INSTANCES, name)));
        if self.deleted != old.deleted {
            edits.push(records.put(Section::INSTANCES, DELETED, encode(&self.deleted)));
        }
        let before = old.reserved();
        if self.reserved().iter().any(|(node, bytes)| before.get(node) < Some(bytes)) {
            let claims = records.list(Section::MEMORY);
            edits.extend(
                claims.map(|(key, it)| records.put(Section::MEMORY, key, it.value.clone())),
            );
        }
        edits
    }

    /// Deletes an instance with all its chains, and returns it.
    pub fn delete(&mut self, name: &str) -> Option<Instance> {
        let instance = self.delete_record(name)?;
        for key in Vec::from_iter(self.records_of(name).map(|(key, _)| key.clone())) {
            self.delete_record(&key);
        }
        Some(instance)
    }

    fn delete_record(&mut self, key: &str) -> Option<Instance> {
        let instance = self.live.remove(key)?;
        self.deleted.drain(..self.deleted.len().saturating_sub(DELETED_MAX - 1));
        self.deleted.push(instance.id);
        Some(instance)
    }

    /// Whether an instance has or has had this id.
    pub fn has_used(&self, id: u32) -> bool {
        self.deleted.contains(&id) || self.live.values().any(|it| it.id == id)
    }

    /// The first id from this one on that no instance has had.
    pub fn unused_id(&self, from: u32) -> u32 {
        (from..=u32::MAX).chain(0..from).find(|id| !self.has_used(*id)).unwrap_or(from)
    }

    /// Whether a chain's instance is known to have been deleted.
    pub fn is_deleted(&self, chain: &str) -> bool {
        Self::parse_chain(chain).is_some_and(|(.., id)| self.deleted.contains(&id))
    }

    /// Splits a chain's name into the instance's name, the shard and the instance's id.
    pub fn parse_chain(chain: &str) -> Option<(&str, usize, u32)> {
        let (rest, id) = chain.rsplit_once('-').filter(|(_, id)| id.len() == 8)?;
        let (name, shard) = rest.rsplit_once('-')?;
        Some((name, shard.parse().ok()?, u32::from_str_radix(id, 16).ok()?))
    }

    /// Each chain's name, with its instance and its row. The first chain of `default` is left out.
    pub fn chains(&self) -> impl Iterator<Item = (String, &Instance, &Shard)> {
        self.live.iter().filter(|(key, it)| !it.is_first_chain(key)).flat_map(|(name, instance)| {
            let shards = instance.shards.iter().enumerate();
            shards.map(move |(number, shard)| (instance.chain(name, number), instance, shard))
        })
    }

    /// The memory that the replicas reserve on each node. A replica that is moving away counts as long as it
    /// serves.
    pub fn reserved(&self) -> BTreeMap<NodeId, u64> {
        let mut reserved = BTreeMap::new();
        for instance in self.live.values() {
            for shard in &instance.shards {
                let leaving = shard.serving.iter().filter(|node| !shard.nodes.contains(node));
                for node in shard.nodes.iter().chain(leaving) {
                    let bytes: &mut u64 = reserved.entry(*node).or_default();
                    *bytes = bytes.saturating_add(instance.replica_bytes);
                }
            }
        }
        reserved
    }

    /// The number of shards of which each node is the primary.
    fn primaries(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for shard in self.current().flat_map(|(_, instance)| &instance.shards) {
            *counts.entry(shard.primary).or_default() += 1;
        }
        counts
    }
}

fn encode(value: &impl WireFormat) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    value.append_to(&mut bytes);
    bytes
}

fn decode<T: WireFormat>(bytes: &[u8]) -> Option<T> {
    T::from_slice(bytes.strip_prefix(&[VERSION])?).ok()
}
