//! The invariants that every chain must satisfy at all times.

use std::collections::BTreeMap;
use std::io;

use quorate_chain::{Durability, Replica, Status};
use quorate_contracts::{
    ChainService, EntryId, LogIndex, NodeId, Progress, Service, Snapshottable,
};
use quorate_sim::Cluster;
use quorate_storage::SnapshotContent;
use quorate_views::Epoch;

use super::clients::ChainClients;
use super::hosts::Hosts;
use super::machine::Backup;
use super::setting::Setting;
use super::traces;
use crate::Failure;
use crate::report::ensure;
use crate::simulation::Checked;

pub(super) type StateOf<C> = <<C as ChainClients>::Service as Service>::Machine;

#[derive(Default)]
pub(super) struct Invariants {
    /// Whether a chain may lose entries, and reuse their indexes.
    pub(super) may_lose_entries: bool,
    chains: Vec<Observed>,
}

/// The observations of one chain's replicas so far.
#[derive(Default)]
struct Observed {
    /// The entry applied at each log index.
    applied: BTreeMap<LogIndex, EntryId>,
    /// The newest epoch that each node has adopted. It is kept across restarts.
    adopted: BTreeMap<NodeId, Epoch>,
    epoch: Epoch,
}

impl Invariants {
    pub(super) fn new(setting: &Setting) -> Self {
        let chains = setting.names.iter().map(|_| Observed::default()).collect();
        Self { may_lose_entries: setting.durability != Durability::Always, chains }
    }

    /// The newest epoch that any replica of a chain has had.
    pub(super) fn epoch(&self, chain: usize) -> Epoch {
        self.chains[chain].epoch
    }

    /// Allows the chains to lose entries once. Call this while no replica runs.
    pub(super) fn forget_applied(&mut self) {
        self.chains.iter_mut().for_each(|chain| chain.applied.clear());
    }

    /// CR-2: each replica's log is a prefix of its predecessor's, and all replicas apply the same entries.
    pub(super) fn check<C: ChainClients>(
        &mut self,
        cluster: &mut Cluster,
        hosts: &Hosts<C>,
    ) -> Checked {
        for (chain, observed) in self.chains.iter_mut().enumerate() {
            for (id, replica) in hosts.replicas(chain) {
                let status = replica.status();
                if status.epoch > observed.epoch {
                    observed.epoch = status.epoch;
                    let name = hosts.setting.names[chain];
                    cluster.annotate(Some(id), || traces::describe_view(name, replica.view()));
                }
                let applied = status.applied;
                let known = *observed.applied.entry(applied.index).or_insert(applied);
                ensure(known == applied || self.may_lose_entries, "one history", || {
                    format!("{id} applied {applied}, another one {known}")
                })?;
                if let Some(below) = status.successor.and_then(|it| hosts.status(it, chain)) {
                    compare_with_successor(id, replica, &status, &below)?;
                }
                observed.record_epoch(id, status.epoch)?;
                if let Some(index) = replica.findings().last_difference {
                    ensure(C::DIVERGES, "one history", || {
                        format!("{id} has another digest at {index} than a neighbour")
                    })?;
                }
            }
        }
        Ok(())
    }
}

impl Observed {
    /// Checks that a node's epoch never decreases, even across restarts. This matters because a
    /// restarted replica assumes that the first epoch it sees is at least as new as any epoch it
    /// took part in before.
    fn record_epoch(&mut self, id: NodeId, epoch: Epoch) -> Checked {
        if epoch == Epoch(0) {
            return Ok(());
        }
        let before = self.adopted.insert(id, epoch).unwrap_or(epoch);
        ensure(before <= epoch, "epochs never go back", || {
            format!("{id} adopted {epoch} after {before}")
        })
    }
}

fn compare_with_successor<S: ChainService>(
    id: NodeId,
    replica: &Replica<S>,
    status: &Status,
    below: &Status,
) -> Checked {
    // A replica that has just restarted is exempt from this check.
    if below.epoch != status.epoch || !status.serving || !below.serving {
        return Ok(());
    }
    let is_prefix = below.last.index <= status.last.index
        && replica.entry_at(below.last.index).is_none_or(|entry| entry == below.last);
    ensure(is_prefix, "Update Propagation", || {
        format!("{id} has {}, and its successor {}", status.last, below.last)
    })
}

/// Checks that a backup can be restored, and covers all entries that the replica had applied.
pub(super) fn restore<M: Snapshottable + Default>(
    node: NodeId,
    Backup { through, file }: Backup,
) -> Result<M, Failure> {
    let failure = |what| Failure::safety("a backup is complete", format!("at {node}: {what}"));
    let opened = file.and_then(|file| SnapshotContent::open(io::Cursor::new(file)));
    let (_, meta, mut content) = opened.map_err(|error| failure(error.to_string()))?;
    if meta.last.index < through {
        return Err(failure(format!("it ends with {}, before {through}", meta.last)));
    }
    let mut state = M::default();
    loop {
        match state.restore_slice(&mut content, usize::MAX) {
            Ok(Progress::More) => {}
            Ok(Progress::Done) => return Ok(state),
            Err(error) => return Err(failure(error.to_string())),
        }
    }
}
