//! Injects the plan's faults of the data path. The number of destroyed replicas of a chunk always
//! stays below the number that a write requires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Random};
use quorate_files::{Request, file_name};
use quorate_namespace::ChunkId;
use quorate_sim::Cluster;

use super::deployment::Deployment;
use super::stock::chunk_of;
use super::volume::{Hang, SimVolume};
use crate::faults::data_path::DataFault;
use crate::simulation::Checked;

/// The replicas that faults have destroyed.
pub(super) struct Losses {
    /// The minimum number of replicas that an acknowledged write has.
    pub(super) replicas_min: usize,
    /// How many servers have lost their disks.
    pub(super) wipes: usize,
    /// The servers on which a bit was flipped, by file. A fragment also counts for its chunk.
    pub(super) rotten: BTreeMap<ChunkId, Vec<NodeId>>,
}

impl Losses {
    fn allow_wipe(&self) -> bool {
        self.wipes + self.rotten.values().map(Vec::len).max().unwrap_or(0) + 1 < self.replicas_min
    }
}

impl Deployment {
    pub(super) fn inject(
        &mut self,
        cluster: &mut Cluster,
        losses: &mut Losses,
        node: NodeId,
        fault: DataFault,
        random: &mut Random,
    ) -> Checked {
        cluster.annotate(Some(node), || format!("data path: {fault:?}"));
        let host = self.host(node);
        let disk = random.below(host.volumes.len().max(1) as u64) as usize;
        match fault {
            DataFault::Rot => {
                let Some((file, chunk)) = self.pick_file(cluster, node, disk, random) else {
                    return self.poll(cluster);
                };
                if losses.wipes + losses.rotten.get(&chunk).map_or(0, Vec::len) + 1
                    < losses.replicas_min
                {
                    for id in BTreeSet::from([file, chunk]) {
                        losses.rotten.entry(id).or_default().push(node);
                    }
                    self.host(node).volumes[disk].rot(&file_name(file), random.next_u64());
                }
            }
            DataFault::Wipe if losses.allow_wipe() => {
                losses.wipes += 1;
                self.reboot(cluster, node)?;
                self.host(node).volumes.fill_with(SimVolume::default);
            }
            DataFault::Wipe => {}
            DataFault::Fill => host.volumes[disk].is_full = true,
            DataFault::Break => host.volumes[disk].writes_until_failure = Some(random.below(10)),
            DataFault::Starve => host.volumes[disk].descriptors = Some(random.below(10)),
            DataFault::Hang => {
                let hang = [Hang::Writes, Hang::Everything][random.below(2) as usize];
                host.volumes[disk].hang = Some(hang);
            }
            DataFault::Unmount => host.volumes[disk].is_unmounted = true,
            DataFault::Stall => {
                let stall = Duration::from_millis(random.below(3_000));
                host.disks_stalled_until = cluster.now() + stall;
            }
            DataFault::Isolate => self.isolate(cluster, node),
            DataFault::Reboot => {
                let mut hosts = self.hosts.range(node..).chain(&self.hosts);
                let writer = hosts.find(|(_, host)| host.jobs.values().any(|job| !job.is_read()));
                self.reboot(cluster, writer.map_or(node, |(writer, _)| *writer))?;
            }
            DataFault::Reset | DataFault::Congest => {
                let connections = self.connections(node);
                match connections.get(random.below(connections.len() as u64 + 1) as usize) {
                    Some(it) if fault == DataFault::Congest => it.is_congested.set(true),
                    Some(it) => self.reset(cluster, it.clone(), random.chance_ppm(500_000)),
                    None => {}
                }
            }
            DataFault::Drain(leaver) => {
                self.request(node, 0, |ticket| Request::Drain(ticket, leaver, true));
            }
            DataFault::Repair => self.repair(cluster, node),
        }
        self.poll(cluster)
    }

    /// Picks a file on a disk. Returns its id, and that of the chunk that it belongs to.
    pub(super) fn pick_file(
        &self,
        cluster: &Cluster,
        node: NodeId,
        disk: usize,
        random: &mut Random,
    ) -> Option<(ChunkId, ChunkId)> {
        let host = &self.hosts[&node];
        let volume = &host.volumes[disk];
        let name = volume.names().nth(random.below(volume.names().count() as u64 + 1) as usize)?;
        let file = chunk_of(name)?;
        if host.config.coding.is_none() {
            return Some((file, file));
        }
        Some((file, self.namespace(cluster)?.stripe_with(file).map_or(file, |it| it.chunk)))
    }

    /// Cuts a chunkserver off. A worker also loses its links.
    pub(super) fn isolate(&mut self, cluster: &mut Cluster, node: NodeId) {
        self.host(node).is_isolated = true;
        if cluster.is_worker(node) {
            cluster.isolate(node);
        }
    }

    pub(super) fn repair(&mut self, cluster: &mut Cluster, node: NodeId) {
        self.connections(node).iter().for_each(|connection| connection.is_congested.set(false));
        let host = self.host(node);
        if std::mem::take(&mut host.is_isolated) && host.is_worker {
            cluster.ids().into_iter().for_each(|other| cluster.join(node, other));
        }
        for volume in &mut host.volumes {
            volume.is_full = false;
            volume.writes_until_failure = None;
            volume.descriptors = None;
            volume.is_unmounted = false;
            volume.hang = None;
        }
    }
}
