//! The instance `default` begins on the service's *first chain*, which has its row in the placement table.
//!
//! While it uses that chain, it needs no instance record. It gets one to store its policy, or for resharding,
//! and that record only mirrors the table. The first completed resharding permanently moves `default` to
//! chains like those of any other instance.

use super::planner::record_view;
use super::{ChainsRole, Cluster, Instance, Instances};

/// The name of the instance that every cluster has.
pub const DEFAULT_INSTANCE: &str = "default";

impl Instance {
    /// Whether the record with this key stands for the first chain. It may be a retired one.
    pub fn is_first_chain(&self, key: &str) -> bool {
        let (name, role) = ChainsRole::of(key);
        name == DEFAULT_INSTANCE && role != ChainsRole::Next && self.resharding.switches == 0
    }

    /// Copies the first chain's row and view into its record.
    pub fn mirror_first_chain(&mut self, cluster: &Cluster<'_>) {
        self.shards.resize(1, Default::default());
        if let Some((length, nodes)) = cluster.key.row(cluster.placement) {
            self.replicas = length;
            self.shards[0].nodes.clone_from(nodes);
        }
        let facts = cluster.facts(cluster.key.service);
        record_view(&mut self.shards[0], self.replicas, facts, cluster);
    }
}

impl Instances {
    /// The first chain's record, with its key.
    pub fn first_chain(&self) -> Option<(&String, &Instance)> {
        self.records_of(DEFAULT_INSTANCE).find(|(key, it)| it.is_first_chain(key))
    }

    /// Whether `default` has left its first chain.
    pub fn has_default_moved(&self) -> bool {
        self.live.get(DEFAULT_INSTANCE).is_some_and(|it| it.resharding.switches > 0)
    }

    /// Whether the first chain has no further use, not even as a retired one.
    pub fn is_first_chain_deleted(&self) -> bool {
        self.has_default_moved() && self.first_chain().is_none()
    }

    /// Whether the first chain is the only one, so that its process can take all clients.
    pub fn has_only_first_chain(&self) -> bool {
        self.malformed.is_empty() && self.live.iter().all(|(key, it)| it.is_first_chain(key))
    }

    /// Whether any other chain exists, or has existed.
    pub fn has_had_other_chains(&self) -> bool {
        !self.has_only_first_chain() || !self.deleted.is_empty()
    }
}
