//! Runs the scenario. After the fault phase and the recovery phase, one chunkserver fails under
//! load. The final checks follow.

use std::time::Duration;

use quorate_checker::models::Kv;
use quorate_contracts::{NodeId, Random, Time};
use quorate_files::{Config, Liveness};
use quorate_sim::{Cluster, CoveragePoint};

use super::audit;
use super::clients::Clients;
use super::deployment::{Deployment, quick_config};
use super::faults::Faults;
use super::host::Host;
use super::objects::Objects;
use crate::faults::plan::{Action, Planned, TICK};
use crate::namespace::disks::Disks;
use crate::raft::STORM;
use crate::script::{Keep, Script, Scripted};
use crate::{Failure, check_history};

/// How long each step of recovery may take.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);
/// The master that provides the health report for the checks.
const OBSERVER: NodeId = NodeId(1);
/// The chunkserver that fails after recovery.
const VICTIM: NodeId = NodeId(3);

pub(super) struct Run {
    script: Script,
    site: Deployment,
    clients: Clients,
    objects: Option<Objects>,
    faults: Faults,
    ticks: u32,
}

/// Generates a random configuration. Leases are short, so that a fault can make one expire at any
/// stage of a write.
fn draw_config(random: &mut Random) -> Config {
    Config {
        chunk_bytes: [30_000, 131_072, 200_000][random.below(3) as usize],
        piece_bytes: [20_000, 65_536, 100_000][random.below(3) as usize],
        lease: Duration::from_millis(random.between(600, 4_000)),
        dead_after: Duration::from_millis(random.between(1_200, 4_000)),
        ..quick_config()
    }
}

impl Run {
    pub(super) fn new(script: Script, keep: Keep) -> Self {
        let mut random = Random::new(script.seed).derive("files");
        let config = draw_config(&mut random);
        let racks = 1 + random.below(3);
        let members = script.profile.nodes;
        let has_objects = script.name == super::OBJECTS;
        let has_workers = script.name == super::WORKERS || (has_objects && script.seed % 2 == 1);
        let (chunkservers, workers) = match has_workers {
            true => (random.below(3), random.between(3, 6)),
            false => (members.min(5 + random.below(2)), 0),
        };
        let hosts = (0..members + workers).map(|index| {
            let config = Config { rack: format!("r{}", index % racks), ..config.clone() };
            let disks =
                if index < chunkservers || index >= members { 1 + random.below(2) } else { 0 };
            if index < members { Host::new(config, disks) } else { Host::worker(config, disks) }
        });
        let mut options = script.profile.world(keep.trace);
        // Use larger snapshot pieces than the ledger scenario does. Otherwise, sending a namespace
        // would take too long.
        options.limits.snapshot_piece_bytes *= 16;
        options.wall_clock = true;
        options.contains_panics = script.profile.loss_of_file_ppm() > 0;
        let hosts = hosts.collect();
        let mut pages = random.derive("pages");
        let disks = Disks::new(&mut pages, members);
        let state = move |node, seed| disks.start(node, seed);
        let mut site = Deployment::with_states(script.seed, options, hosts, state);
        site.message_fault_ppm = (random.below(2) * random.below(30_000)) as u32;
        let mut gateways = site.ids();
        if workers > 0 {
            site.link_fault_ppm = (random.below(3) * random.below(10_000)) as u32;
            gateways.drain(1..members as usize);
        }
        script.prepare(keep, &mut site.world);
        let clients = Clients::new(random.derive("clients"), gateways);
        let faults = Faults::draw(random.derive("faults"), &site);
        let objects = has_objects.then(|| Objects::new(random.derive("objects")));
        Self { script, site, clients, objects, faults, ticks: 0 }
    }

    fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        while self.now() < end {
            let tick = Time::ZERO + TICK * self.ticks;
            self.site.run_until(end.min(tick))?;
            self.objects.iter_mut().try_for_each(|it| it.receive(&mut self.site))?;
            self.clients.receive(&mut self.site)?;
            if self.now() >= tick {
                self.tick()?;
            }
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), Failure> {
        self.ticks += 1;
        self.check_masters()?;
        if self.ticks.is_multiple_of(8) {
            audit::check_durability(&self.site, &self.faults)?;
        }
        self.faults.tick(&mut self.site);
        audit::check_crashed(&mut self.site, &self.faults)?;
        let Clients { gateways, start_ppm, .. } = &self.clients;
        self.objects.iter_mut().try_for_each(|it| it.tick(&mut self.site, gateways, *start_ppm))?;
        self.clients.tick(&mut self.site)
    }

    /// After the loss of a snapshot file, a master may find an older one whose pages are gone. It then
    /// needs the leader's state. Nothing else may fail it.
    fn check_masters(&self) -> Result<(), Failure> {
        let world = &self.site.world;
        let is_excused = |cause: &str| {
            cause.ends_with("is missing or too short")
                && world.situations().count(CoveragePoint::SnapshotLost) > 0
        };
        let failed =
            world.up().map(|it| it.failures()).find(|it| it.count > 0 && !is_excused(&it.cause));
        failed.map_or(Ok(()), |it| Err(Failure::safety("no master fails", it.cause.clone())))
    }

    fn inject_fault(&mut self, action: &Action) -> Result<(), Failure> {
        if let Action::Stop { node, duration } = *action {
            let end = self.now() + duration;
            let host = self.site.host(node);
            host.paused_until = host.paused_until.max(end);
        }
        // Skip Raft membership changes, which the `roster` scenario tests.
        if !action.changes_members() {
            action.inject_fault(&mut self.site.world, &self.script.profile)?;
        }
        self.site.follow_masters();
        Ok(())
    }

    fn wait_for(
        &mut self,
        property: &str,
        check: fn(&mut Self) -> Result<(), String>,
    ) -> Result<(), Failure> {
        let end = self.now() + RECOVERY_TIMEOUT;
        while let Err(what) = check(self) {
            if self.now() >= end {
                return Err(Failure::liveness(property, what));
            }
            self.site.world.restore_refused();
            self.site.ids().into_iter().for_each(|node| self.site.restart(node));
            self.run_until(self.now() + Duration::from_millis(500))?;
        }
        Ok(())
    }

    fn finish_operations(&mut self) -> Result<(), Failure> {
        self.clients.start_ppm = 0;
        self.wait_for("every request is answered", |run| {
            let are_idle = run.clients.are_idle() && run.objects.iter().all(Objects::are_idle);
            are_idle.then_some(()).ok_or("a client still waits".to_owned())
        })
    }

    fn recover(&mut self) -> Result<(), Failure> {
        self.site.world.stop_faults();
        self.faults.stop(&mut self.site);
        self.finish_operations()?;
        self.wait_for("repair and cleanup finish", |run| {
            run.site.ids().into_iter().try_for_each(|node| run.sees_all(node))?;
            audit::check_no_leftovers(&mut run.site, OBSERVER)
        })
    }

    /// Checks that a master is up to date and considers every disk healthy.
    fn sees_all(&self, node: NodeId) -> Result<(), String> {
        let world = &self.site.world;
        let host = &self.site.hosts[&node];
        let master = if host.is_worker { OBSERVER } else { node };
        let is_current = world
            .replica(master)
            .is_some_and(|it| it.applied().index >= world.safety().committed());
        let is_running =
            host.paused_until.max(host.disks_stalled_until) + host.config.stale_after < self.now();
        let health = self.site.health(master).filter(|it| is_current && is_running && !it.loading);
        let mut disks = health.iter().flat_map(|it| &it.servers).flat_map(|server| &server.disks);
        let servers = health.iter().flat_map(|it| &it.servers);
        let live = servers.filter(|it| it.liveness == Liveness::Live).count();
        let is_well = live == self.site.hosts.values().filter(|it| !it.volumes.is_empty()).count()
            && disks.all(|disk| !disk.failed && !disk.full && !disk.hangs);
        is_well.then_some(()).ok_or(format!("{node} has not recovered"))
    }

    /// GFS-4: makes a chunkserver stop responding under load, and checks that clients of the other
    /// nodes see no errors. The failed node is never the leader, because a leader that receives no
    /// heartbeats would expire all leases. Before that, the workers' links break, which no client may notice.
    fn lose_a_chunkserver(&mut self) -> Result<(), Failure> {
        let victim = if self.site.world.leader() == Some(VICTIM) { NodeId(2) } else { VICTIM };
        let worker = self.site.hosts.iter().rfind(|(_, host)| host.is_worker);
        let victim = worker.map_or(victim, |(worker, _)| *worker);
        self.clients.gateways.retain(|node| *node != victim);
        self.clients.is_strict = true;
        self.clients.start_ppm = 500_000;
        for voter in self.site.world.ids() {
            self.run_until(self.now() + Duration::from_millis(100))?;
            self.site.links_of(voter).into_iter().for_each(|link| self.site.break_link(link));
        }
        self.site.host(victim).is_isolated = true;
        self.run_until(self.now() + Duration::from_secs(1))?;
        self.finish_operations()?;
        self.wait_for("lost replicas are replaced", |run| audit::replication(&run.site, OBSERVER))
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.run_until(at)?;
            self.inject_fault(&action)?;
        }
        self.run_until(Time::ZERO + STORM)?;
        self.recover()?;
        self.lose_a_chunkserver()?;
        self.recover()?;
        self.clients.read_everything();
        self.objects.iter_mut().for_each(Objects::read_everything);
        self.finish_operations()?;
        let Some(Objects { history, .. }) = &self.objects else { return Ok(()) };
        check_history::linearizable(&Kv::default(), history, self.script.checker_steps)
    }

    fn cluster(&self) -> &Cluster {
        &self.site.world
    }
}
