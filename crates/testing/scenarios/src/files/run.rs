//! Runs the scenario. After the fault phase and the recovery phase, one chunkserver fails under
//! load. The final checks follow.

use std::time::Duration;

use quorate_checker::models::Kv;
use quorate_contracts::{BUILD_LEVEL, LOWEST_LEVEL, NodeId, Random, Time};
use quorate_files::{Config, Liveness};
use quorate_sim::{Cluster, CoveragePoint};

use super::audit;
use super::clients::Clients;
use super::deployment::{DECODED, Deployment, ENCODED, coding_config, quick_config};
use super::faults::Losses;
use super::host::Host;
use super::model::BODY_BYTES_MAX;
use super::objects::Objects;
use crate::faults::data_path::{self, Targets};
use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{Action, TICK};
use crate::faults::workers::WorkerFault;
use crate::namespace::disks::Disks;
use crate::raft::STORM;
use crate::script::{Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, check_history};

const PHASES: Phases = Phases { tick: TICK, storm: STORM, recovery: Duration::from_secs(150) };
/// The master that provides the health report for the checks.
const OBSERVER: NodeId = NodeId(1);
/// The chunkserver that fails after recovery.
const VICTIM: NodeId = NodeId(3);

/// An action of the scenario with stripes, and the values that it chooses from.
const CHANGE_CODING: &str = "change the setting for coding";
const CODINGS: [&str; 5] = ["off", "auto", "auto", "2+2", "3+2"];

pub(super) struct FileSystem {
    site: Deployment,
    clients: Clients,
    objects: Option<Objects>,
    losses: Losses,
    /// When the last pause ends.
    awake_at: Time,
    ticks: u32,
    checker_steps: u64,
}

/// Generates a random configuration. Leases are short, so that a fault can make one expire at any
/// stage of a write.
fn draw_config(random: &mut Random) -> Config {
    Config {
        chunk_bytes: [30_000, 131_072, 200_000][random.below(3) as usize],
        piece_bytes: [20_000, 65_536, 100_000][random.below(3) as usize],
        lease: Duration::from_millis(random.between(600, 4_000)),
        dead_after: Duration::from_millis(random.between(1_200, 4_000)),
        // With the long timeout, the connection of a vanished node stays open until a new one replaces it.
        idle_after: Duration::from_secs(if random.derive("idle").chance_ppm(250_000) {
            3_600
        } else {
            1
        }),
        // Compaction uses different log entries while an upgrade holds the cluster at a lower level.
        level: if random.derive("level").chance_ppm(250_000) { LOWEST_LEVEL } else { BUILD_LEVEL },
        ..quick_config()
    }
}

fn draw_hosts(script: &Script) -> (Vec<Host>, Targets) {
    let mut random = Random::new(script.seed).derive("files");
    let mut config = draw_config(&mut random);
    let racks = 1 + random.below(3);
    let members = script.profile.nodes;
    let has_workers =
        script.name == super::WORKERS || (script.name == super::OBJECTS && script.seed % 2 == 1);
    let (with_disks, workers) = match has_workers {
        true => (random.below(3), random.between(3, 6)),
        false if script.name == super::CODED => {
            let Config { level, coding, coded_bytes_min, .. } = coding_config();
            let code_after = Duration::from_millis(random.below(3_000));
            let erase_within = Duration::from_secs(random.between(4, 30));
            config = Config { level, coding, coded_bytes_min, code_after, erase_within, ..config };
            (random.between(1, 3), random.between(5, 7))
        }
        false => (members.min(5 + random.below(2)), 0),
    };
    let hosts = Vec::from_iter((0..members + workers).map(|index| {
        let config = Config { rack: format!("r{}", index % racks), ..config.clone() };
        let disks = if index < with_disks || index >= members { 1 + random.below(2) } else { 0 };
        if index < members { Host::new(config, disks) } else { Host::worker(config, disks) }
    }));
    let chunkservers = (1..).map(NodeId).zip(&hosts).filter(|(_, host)| !host.volumes.is_empty());
    let chunkservers = Vec::from_iter(chunkservers.map(|(node, _)| node));
    let leaver = (chunkservers.len() > 3 && random.chance_ppm(400_000)).then(|| chunkservers[1]);
    (hosts, Targets { workers: members + 1..members + workers + 1, chunkservers, leaver })
}

/// Draws the faults. Raft's membership changes are left to the `roster` scenario.
pub(super) fn script(name: &str, seed: u64) -> Script {
    let profile = FaultProfile::of_seed(seed).without_ledger().with_workers_on_both_sides();
    let mut script = Script::draw(name.into(), seed, profile).without(Action::changes_members);
    if name == super::CODED && seed.is_multiple_of(2) {
        script = script.with_custom(CHANGE_CODING, 4_000);
    }
    let (_, targets) = draw_hosts(&script);
    script.with(data_path::draw(&mut Random::new(seed).derive("data faults"), &targets, STORM))
}

pub(super) fn simulation(script: Script, keep: Keep) -> Simulation<FileSystem> {
    let (hosts, Targets { workers, chunkservers, leaver }) = draw_hosts(&script);
    let mut random = Random::new(script.seed).derive("file clients");
    let mut options = script.profile.world(keep.trace);
    // Use larger snapshot pieces than the ledger scenario does. Otherwise, sending a namespace
    // would take too long.
    options.limits.snapshot_piece_bytes *= 16;
    options.wall_clock = true;
    options.contains_panics = script.profile.loss_of_file_ppm() > 0;
    let disks = Disks::new(&mut random.derive("pages"), script.profile.nodes);
    let state = move |node, seed| disks.start(node, seed);
    let (mut cluster, mut site) = Deployment::alone(script.seed, options, hosts, state);
    script.prepare(keep, &mut cluster);
    if script.name == super::CODED {
        cluster.require_counts([ENCODED, DECODED]);
    }
    site.message_fault_ppm = (random.below(2) * random.below(30_000)) as u32;
    let mut gateways = cluster.ids();
    if !workers.is_empty() {
        site.link_fault_ppm = (random.below(3) * random.below(10_000)) as u32;
        gateways.drain(1..script.profile.nodes as usize);
    }
    let start_ppm = random.between(100_000, 500_000) as u32;
    let replicas_min = if chunkservers.len() - usize::from(leaver.is_some()) >= 5 { 3 } else { 2 };
    let files = FileSystem {
        site,
        clients: Clients::new(random.derive("clients"), gateways, start_ppm, BODY_BYTES_MAX),
        objects: (script.name == super::OBJECTS).then(|| Objects::new(random.derive("objects"))),
        losses: Losses { replicas_min, wipes: 0, rotten: Default::default() },
        awake_at: Time::ZERO,
        ticks: 0,
        checker_steps: script.checker_steps,
    };
    Simulation::new(script, PHASES, cluster, files).with_epilogue(|run| {
        lose_a_chunkserver(run)?;
        run.heal_and_recover()?;
        run.workload.clients.read_everything();
        run.workload.objects.iter_mut().for_each(Objects::read_everything);
        run.wait(PHASES.recovery, TICK, |run| Ok(run.workload.finish_operations()))
    })
}

/// GFS-4: makes a chunkserver stop responding under load, and checks that clients of the other
/// nodes see no errors. The failed node is never the leader, because a leader that receives no
/// heartbeats would expire all leases. Before that, the workers' links break, which no client may notice.
fn lose_a_chunkserver(run: &mut Simulation<FileSystem>) -> Checked {
    let Simulation { cluster, workload: FileSystem { clients, .. }, .. } = run;
    let victim = if cluster.leader() == Some(VICTIM) { NodeId(2) } else { VICTIM };
    let victim = cluster.ids().into_iter().rfind(|it| cluster.is_worker(*it)).unwrap_or(victim);
    clients.gateways.retain(|node| *node != victim);
    clients.is_strict = true;
    clients.start_ppm = 500_000;
    for voter in cluster.member_ids() {
        run.run_for(Duration::from_millis(100))?;
        for worker in run.cluster.link_peers(voter) {
            run.workload.site.break_link(&mut run.cluster, worker, voter);
        }
    }
    run.workload.site.isolate(&mut run.cluster, victim);
    run.run_for(Duration::from_secs(1))?;
    run.wait(
        PHASES.recovery,
        Duration::from_millis(500),
        |Simulation { cluster, workload, .. }| {
            Ok(workload.finish_operations().or_else(|| {
                let what = audit::replication(cluster, &workload.site, OBSERVER).err()?;
                Some(Failure::liveness("lost replicas are replaced", what))
            }))
        },
    )
}

impl FileSystem {
    /// Checks that no master has failed, with one exception. After the loss of a snapshot file, a master may
    /// fall back to an older snapshot. If that snapshot's pages are deleted, it needs the leader's state.
    fn check_masters(&self, cluster: &Cluster) -> Checked {
        let is_excused = |cause: &str| {
            cause.ends_with("is missing or too short")
                && cluster.situations().count(CoveragePoint::SnapshotLost) > 0
        };
        let mut failures = cluster.replicas(&self.site.masters).map(|it| it.failures());
        let failed = failures.find(|it| it.count > 0 && !is_excused(&it.cause));
        failed.map_or(Ok(()), |it| Err(Failure::safety("no master fails", it.cause.clone())))
    }

    /// Stops starting operations, and waits for the running ones.
    fn finish_operations(&mut self) -> Option<Failure> {
        self.clients.finish().or_else(|| self.objects.as_ref()?.awaited())
    }

    /// Checks that a master is up to date and considers every disk healthy.
    fn sees_all(&self, cluster: &Cluster, node: NodeId) -> Result<(), String> {
        let Self { site, awake_at, .. } = self;
        let host = &site.hosts[&node];
        let master = if host.is_worker { OBSERVER } else { node };
        let is_running =
            host.disks_stalled_until.max(*awake_at) + host.config.stale_after < cluster.now();
        let health = site.current_master(cluster, master).and(site.health(cluster, master));
        let health = health.filter(|it| is_running && !it.loading);
        let mut disks = health.iter().flat_map(|it| &it.servers).flat_map(|server| &server.disks);
        let servers = health.iter().flat_map(|it| &it.servers);
        let live = servers.filter(|it| it.liveness == Liveness::Live).count();
        let is_well = live == site.hosts.values().filter(|it| !it.volumes.is_empty()).count()
            && disks.all(|disk| !disk.failed && !disk.full && !disk.hangs);
        is_well.then_some(()).ok_or(format!("{node} has not recovered"))
    }
}

impl Workload for FileSystem {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        loop {
            self.site.poll(cluster)?;
            if self.site.responses.is_empty() {
                return Ok(());
            }
            self.objects.iter_mut().try_for_each(|it| it.receive(&mut self.site))?;
            self.clients.receive(&mut self.site)?;
        }
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.poll(cluster)?;
        self.ticks += 1;
        self.check_masters(cluster)?;
        self.site.count_coding(cluster);
        if self.ticks.is_multiple_of(8) {
            audit::check_durability(cluster, &self.site, &self.losses)?;
        }
        audit::check_crashed(cluster, &mut self.site, &self.losses)?;
        let Clients { gateways, start_ppm, .. } = &self.clients;
        self.objects.iter_mut().try_for_each(|it| it.tick(&mut self.site, gateways, *start_ppm))?;
        self.clients.tick(&mut self.site)?;
        self.poll(cluster)
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        match *action {
            Action::Stop { duration, .. } => {
                self.awake_at = self.awake_at.max(cluster.now() + duration);
            }
            Action::Worker { node, fault: WorkerFault::Drain(is_draining) } => {
                self.site.set_draining(cluster, node, is_draining);
            }
            Action::DataPath { node, fault, pick } => {
                self.site.inject(cluster, &mut self.losses, node, fault, &mut Random::new(pick))?;
            }
            Action::Custom { name: CHANGE_CODING, pick, .. } => {
                let coding = CODINGS[pick as usize % CODINGS.len()];
                cluster.annotate(None, || format!("files.coding is {coding}"));
                self.site.tune(cluster, |config| config.coding = coding.parse().ok());
            }
            _ => {}
        }
        Ok(())
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.site.message_fault_ppm = 0;
        self.site.link_fault_ppm = 0;
        cluster.ids().into_iter().for_each(|node| self.site.repair(cluster, node));
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        Ok(self.finish_operations().or_else(|| {
            let seen = cluster.ids().into_iter().try_for_each(|node| self.sees_all(cluster, node));
            let tidy =
                seen.and_then(|()| audit::check_no_leftovers(cluster, &mut self.site, OBSERVER));
            if let Err(what) = tidy {
                return Some(Failure::liveness("repair and cleanup finish", what));
            }
            self.site.hosts[&OBSERVER].config.coding?;
            Some(Failure::liveness(
                "deleted bytes are erased",
                audit::check_erased(cluster, &self.site).err()?,
            ))
        }))
    }

    fn check(&mut self, _: &mut Cluster) -> Checked {
        let Some(Objects { history, .. }) = &self.objects else { return Ok(()) };
        check_history::linearizable(&Kv::default(), history, self.checker_steps)
    }
}
