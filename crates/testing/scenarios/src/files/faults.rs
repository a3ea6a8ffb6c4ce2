//! Injects faults into the data path, in addition to the Raft faults. The number of destroyed
//! replicas of a chunk always stays below the number that a write requires.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Random};
use quorate_files::Request;

use super::deployment::Deployment;
use super::volume::{Hang, SimVolume};

#[derive(Clone, Copy, Debug)]
enum Fault {
    Rot,
    Wipe,
    Fill,
    Break,
    Stall,
    Isolate,
    Reboot,
    Blackout,
    Drain,
    Reset,
    Congest,
    Starve,
    Hang,
    Unmount,
    Unlink,
    Pause,
    Kill,
}

/// The fault types, each with its maximum probability per tick in parts per million.
const FAULTS: [(Fault, u64); 14] = [
    (Fault::Rot, 100_000),
    (Fault::Wipe, 4_000),
    (Fault::Fill, 8_000),
    (Fault::Break, 8_000),
    (Fault::Stall, 10_000),
    (Fault::Isolate, 10_000),
    (Fault::Reboot, 20_000),
    (Fault::Blackout, 4_000),
    (Fault::Drain, 2_000),
    (Fault::Reset, 40_000),
    (Fault::Congest, 20_000),
    (Fault::Starve, 8_000),
    (Fault::Hang, 8_000),
    (Fault::Unmount, 8_000),
];

/// The faults that need workers.
const WORKER_FAULTS: [(Fault, u64); 3] =
    [(Fault::Unlink, 200_000), (Fault::Pause, 10_000), (Fault::Kill, 10_000)];

pub(super) struct Faults {
    random: Random,
    chances: Vec<(Fault, u32)>,
    /// The only node that may be drained.
    leaver: Option<NodeId>,
    /// The minimum number of replicas that an acknowledged write has.
    pub(super) replicas_min: usize,
    /// How many servers have lost their disks.
    pub(super) wipes: usize,
    /// The servers on which a bit was flipped, by file name.
    pub(super) rotten: BTreeMap<String, Vec<NodeId>>,
}

impl Faults {
    pub(super) fn draw(mut random: Random, site: &Deployment) -> Self {
        let servers = || site.hosts.iter().filter(|(_, host)| !host.volumes.is_empty());
        let chunkservers = servers().count() as u64;
        let has_workers = servers().any(|(_, it)| it.is_worker);
        let chance = |(fault, ppm_max)| (fault, (random.below(2) * random.below(ppm_max)) as u32);
        let chances = FAULTS
            .into_iter()
            .chain(WORKER_FAULTS.into_iter().filter(|_| has_workers))
            .map(chance)
            .collect();
        let may_drain = chunkservers > 3 && random.chance_ppm(400_000);
        let leaver = servers().nth(1).filter(|_| may_drain).map(|(node, _)| *node);
        let replicas_min = if chunkservers - u64::from(leaver.is_some()) >= 5 { 3 } else { 2 };
        Self { random, chances, leaver, replicas_min, wipes: 0, rotten: BTreeMap::new() }
    }

    pub(super) fn tick(&mut self, site: &mut Deployment) {
        let node = NodeId(1 + self.random.below(site.hosts.len() as u64));
        if !self.chances.is_empty() && self.random.chance_ppm(40_000) {
            repair(site, node);
        }
        for (fault, ppm) in self.chances.clone() {
            let applies = match fault {
                Fault::Unlink => true,
                Fault::Pause | Fault::Kill => site.host(node).is_worker,
                _ => !site.host(node).volumes.is_empty(),
            };
            if self.random.chance_ppm(ppm) && applies {
                site.world.annotate(Some(node), || format!("data path: {fault:?}"));
                self.inject(site, node, fault);
            }
        }
    }

    fn inject(&mut self, site: &mut Deployment, node: NodeId, fault: Fault) {
        let now = site.world.now();
        let host = site.host(node);
        let disk = self.random.below(host.volumes.len().max(1) as u64) as usize;
        match fault {
            Fault::Rot => self.rot(node, &mut host.volumes[disk]),
            Fault::Wipe => self.wipe(site, node),
            Fault::Fill => host.volumes[disk].is_full = true,
            Fault::Break => host.volumes[disk].fuse = Some(self.random.below(10)),
            Fault::Starve => host.volumes[disk].descriptors = Some(self.random.below(10)),
            Fault::Hang => {
                let hang = [Hang::Writes, Hang::Everything][self.random.below(2) as usize];
                host.volumes[disk].hang = Some(hang);
            }
            Fault::Unmount => host.volumes[disk].is_unmounted = true,
            Fault::Stall => {
                host.disks_stalled_until = now + Duration::from_millis(self.random.below(3_000))
            }
            Fault::Pause => {
                host.paused_until =
                    host.paused_until.max(now + Duration::from_millis(self.random.below(5_000)))
            }
            Fault::Kill => site.crash(node),
            Fault::Unlink => {
                let links =
                    site.links_of(node).into_iter().filter(|_| self.random.chance_ppm(500_000));
                links.for_each(|link| site.break_link(link));
            }
            Fault::Isolate => host.is_isolated = true,
            Fault::Reboot => {
                // Prefer a node that is in the middle of a write.
                let mut hosts = site.hosts.range(node..).chain(&site.hosts);
                let writer = hosts.find(|(_, host)| host.jobs.values().any(|job| !job.is_read()));
                let victim = writer.map_or(node, |(writer, _)| *writer);
                site.world.annotate(Some(victim), || "data path: reboots".to_owned());
                reboot(site, victim);
            }
            Fault::Blackout => site.ids().into_iter().for_each(|node| reboot(site, node)),
            Fault::Drain if host.is_worker && self.random.chance_ppm(500_000) => site
                .change_topology(|topology| {
                    self.leaver
                        .and_then(|it| topology.nodes.get_mut(&it))
                        .into_iter()
                        .for_each(|it| it.is_draining = true);
                }),
            Fault::Drain => self
                .leaver
                .into_iter()
                .for_each(|it| site.request(node, 0, |ticket| Request::Drain(ticket, it, true))),
            Fault::Reset | Fault::Congest => self.disturb_connection(site, node, fault),
        }
    }

    fn disturb_connection(&mut self, site: &mut Deployment, node: NodeId, fault: Fault) {
        let connections = site.connections(node);
        match connections.get(self.random.below(connections.len() as u64 + 1) as usize) {
            Some(it) if matches!(fault, Fault::Congest) => it.is_congested.set(true),
            Some(it) => site.reset(it.clone(), self.random.chance_ppm(500_000)),
            None => {}
        }
    }

    fn rot(&mut self, node: NodeId, volume: &mut SimVolume) {
        let pick = self.random.below(volume.names().count() as u64 + 1) as usize;
        let Some(name) = volume.names().nth(pick).filter(|it| it.ends_with(".chunk")).cloned()
        else {
            return;
        };
        let nodes = self.rotten.entry(name.clone()).or_default();
        if self.wipes + nodes.len() + 1 < self.replicas_min {
            nodes.push(node);
            volume.rot(&name, self.random.next_u64());
        }
    }

    fn wipe(&mut self, site: &mut Deployment, node: NodeId) {
        if self.wipes + self.rotten.values().map(Vec::len).max().unwrap_or(0) + 1
            < self.replicas_min
        {
            self.wipes += 1;
            reboot(site, node);
            site.host(node).volumes.fill_with(SimVolume::default);
        }
    }

    pub(super) fn stop(&mut self, site: &mut Deployment) {
        self.chances.clear();
        site.message_fault_ppm = 0;
        site.link_fault_ppm = 0;
        site.ids().into_iter().for_each(|node| repair(site, node));
    }
}

pub(super) fn reboot(site: &mut Deployment, node: NodeId) {
    site.crash(node);
    site.restart(node);
}

fn repair(site: &mut Deployment, node: NodeId) {
    site.connections(node).iter().for_each(|connection| connection.is_congested.set(false));
    if site.host(node).is_worker {
        site.restart(node);
    }
    let host = site.host(node);
    host.is_isolated = false;
    for volume in &mut host.volumes {
        volume.is_full = false;
        volume.fuse = None;
        volume.descriptors = None;
        volume.is_unmounted = false;
        volume.hang = None;
    }
}
