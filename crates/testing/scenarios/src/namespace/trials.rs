//! Each trial injects one kind of fault, waits until it has taken effect, and then requires recovery.

use std::time::Duration;

use quorate_contracts::{DiskSpace, LogIndex, NodeId};
use quorate_files::Master;
use quorate_raft::Replica;
use quorate_sim::{Damage, LinkProfile, NetworkOptions};

use super::clients::Counts;
use super::disks::SMALLEST;
use super::{DIRECTORIES, Load, Masters, PHASES};
use crate::Failure;
use crate::pages::require;
use crate::pages::volume::Faults;
use crate::simulation::{Checked, Simulation};

const ALWAYS: u32 = 1_000_000;
const CONVERTS: &str = "the conversion survives kills";
const PROGRESS: &str = "edits are served";
const STEP: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

impl Simulation<Masters> {
    pub(super) fn trials(&mut self) -> Checked {
        let victim = self.workload.victim.expect("the faults had a victim");
        self.wait_for(PROGRESS, Load::Mixed, |run| {
            run.workload.clients.present.len() >= DIRECTORIES
                && run.replicas().all(|it| it.raft().base().index > LogIndex::ZERO)
        })?;
        if let Some(node) = self.workload.in_memory.get() {
            self.kill_conversion(node)?;
        }
        // This also clears any undetected damage from the fault phase.
        self.damage_stopped(victim, Damage::Missing)?;
        let node = self.workload.any_node(&self.cluster);
        self.damage_stopped(node, Damage::Garbled)?;
        self.damage_running(SMALLEST)?;
        self.damage_running(self.other_than(SMALLEST))?;
        for steps in 5..12 {
            self.kill_in_checkpoint(node, steps * STEP)?;
        }
        self.converge(PROGRESS)?;
        self.fail_sync()?;
        self.transfer_with_loss()?;
        self.block_leader()?;
        self.fill_leader()?;
        self.fill_followers()?;
        self.fill_logs()?;
        self.cluster.ids().into_iter().for_each(|node| self.reboot(node));
        self.converge("the group survives a blackout")
    }

    fn replica(&self, node: NodeId) -> Option<&Replica<Master>> {
        self.cluster.replica(&self.workload.group, node)
    }

    fn replicas(&self) -> impl Iterator<Item = &Replica<Master>> {
        self.cluster.replicas(&self.workload.group)
    }

    /// Runs a load in steps until a condition holds. Returns false if it does not hold within `limit`.
    fn run_load(
        &mut self,
        load: Load,
        step: Duration,
        limit: Duration,
        holds: impl Fn(&Self) -> Result<bool, Failure>,
    ) -> Result<bool, Failure> {
        let end = self.cluster.now() + limit;
        self.workload.load = load;
        let mut has_held = holds(self)?;
        while !has_held && self.cluster.now() < end {
            self.run_for(step)?;
            has_held = holds(self)?;
        }
        self.workload.load = Load::Idle;
        Ok(has_held)
    }

    /// Resets the clients' counts, and runs until a condition holds.
    fn wait_for(&mut self, property: &str, load: Load, holds: impl Fn(&Self) -> bool) -> Checked {
        self.workload.clients.counts = Counts::default();
        let has_held = self.run_load(load, PHASES.tick, PHASES.recovery, |run| Ok(holds(run)))?;
        if has_held { Ok(()) } else { Err(self.workload.overdue(&self.cluster, property)) }
    }

    fn converge(&mut self, property: &str) -> Checked {
        let holds = |run: &Self| run.workload.has_converged(&run.cluster, property);
        let has_held = self.run_load(Load::Idle, PHASES.tick, PHASES.recovery, holds)?;
        if has_held { Ok(()) } else { Err(self.workload.overdue(&self.cluster, property)) }
    }

    fn other_than(&self, node: NodeId) -> NodeId {
        NodeId(node.0 % self.script.profile.nodes + 1)
    }

    fn reboot(&mut self, node: NodeId) {
        self.cluster.crash(node, true);
        self.cluster.restart(node);
    }

    fn elect(&mut self, node: NodeId) -> Checked {
        for _ in 0..30 {
            match self.cluster.leader() {
                Some(leader) if leader == node => return Ok(()),
                Some(leader) => self.cluster.transfer(leader, Some(node))?,
                None => {}
            }
            self.run_for(SECOND)?;
        }
        Err(self.workload.overdue(&self.cluster, "a sound replica can lead"))
    }

    /// Runs until a node begins a checkpoint. Returns false if it begins none in that many steps.
    fn begins_checkpoint(&mut self, node: NodeId, load: Load, steps: u32) -> Result<bool, Failure> {
        let syncs = |run: &Self| run.workload.disks.of(node).lock().syncs;
        let before = syncs(self);
        self.run_load(load, STEP, steps * STEP, |run| Ok(syncs(run) > before))
    }

    /// Kills a node this long after its next checkpoint has begun.
    fn kill_in_checkpoint(&mut self, node: NodeId, delay: Duration) -> Checked {
        if !self.begins_checkpoint(node, Load::Mixed, 60_000)? {
            return Err(self.workload.overdue(&self.cluster, "checkpoints are taken"));
        }
        self.run_for(delay)?;
        self.reboot(node);
        Ok(())
    }

    /// Makes a node convert its namespace to pages, and kills it during its first checkpoint, a millisecond
    /// later in each attempt. The loop ends once the node starts from a checkpoint, because it then takes no
    /// new one.
    fn kill_conversion(&mut self, node: NodeId) -> Checked {
        self.converge(PROGRESS)?;
        self.workload.in_memory.set(None);
        for steps in 0..200 {
            self.reboot(node);
            if !self.begins_checkpoint(node, Load::Idle, 10_000)? {
                require(steps > 0, CONVERTS, "no checkpoint has begun")?;
                return self.converge(CONVERTS);
            }
            self.run_for(steps * STEP)?;
        }
        Err(Failure::liveness(CONVERTS, "no checkpoint is finished".into()))
    }

    /// Damages a stopped node. No client reads the pages, so startup or the scrub must detect the damage.
    fn damage_stopped(&mut self, node: NodeId, damage: Damage) -> Checked {
        self.converge(PROGRESS)?;
        self.run_for(3 * SECOND)?;
        self.cluster.crash(node, true);
        self.workload.disks.of(node).lock().crash();
        self.workload.disks.of(node).lock().damage(damage, ALWAYS);
        self.cluster.restart(node);
        self.expect_repair(node, Load::Idle, ".pages")
    }

    /// Damages the running node with the smallest cache, which cannot mask the damage, while `leader` leads.
    fn damage_running(&mut self, leader: NodeId) -> Checked {
        self.elect(leader)?;
        self.run_for(2 * SECOND)?;
        self.workload.disks.of(SMALLEST).lock().damage(Damage::Garbled, ALWAYS);
        self.expect_repair(SMALLEST, Load::Mixed, "cannot be read")
    }

    fn fail_sync(&mut self) -> Checked {
        let node = self.workload.any_node(&self.cluster);
        self.workload.disks.of(node).lock().faults.sync_failure_ppm = ALWAYS;
        self.expect_repair(node, Load::Mixed, "cannot be synced")
    }

    fn expect_repair(&mut self, node: NodeId, load: Load, cause: &str) -> Checked {
        self.workload.victim = Some(node);
        self.wait_for("a disk's fault is noticed", load, |run| {
            run.workload.failure_of(&run.cluster, node).is_some_and(|it| it.contains(cause))
        })?;
        self.workload.disks.clear_faults();
        self.converge("a damaged replica is repaired")?;
        self.workload.victim = None;
        self.reboot(node);
        self.converge("a repair is durable")
    }

    /// A node misses entries that all others have compacted, so it needs an export.
    fn transfer_with_loss(&mut self) -> Checked {
        let node = self.workload.any_node(&self.cluster);
        let last = self.replica(node).expect("all nodes are up").raft().last().index;
        self.cluster.crash(node, true);
        self.wait_for("checkpoints compact the log", Load::Mixed, |run| {
            run.replicas().all(|it| it.raft().base().index > last)
        })?;
        let link =
            LinkProfile { loss_ppm: 150_000, duplicate_ppm: 100_000, ..LinkProfile::default() };
        self.cluster.make_network(NetworkOptions::both(link));
        self.cluster.restart(node);
        self.converge("a transfer survives losses")?;
        self.cluster.stop_faults();
        self.run_for(2 * SECOND)
    }

    /// The leader cannot write any page. At first, the others have no more room for growth than it has.
    fn block_leader(&mut self) -> Checked {
        for node in self.cluster.ids() {
            self.workload.disks.of(node).lock().fill(0, 1 << 30);
        }
        self.run_for(2 * SECOND)?;
        self.elect(self.other_than(SMALLEST))?;
        self.elect(SMALLEST)?;
        self.workload.disks.of(SMALLEST).lock().faults =
            Faults { capacity: Some(0), ..Faults::default() };
        self.wait_for("a blocked leader hands over", Load::Delete, |run| {
            run.cluster.leader().is_some_and(|leader| leader != SMALLEST)
        })?;
        self.workload.disks.clear_faults();
        self.workload.disks.of(SMALLEST).lock().faults =
            Faults { capacity: Some(0), ..Faults::default() };
        let applied = |run: &Self| run.replica(SMALLEST).map(|it| it.applied());
        let before = applied(self);
        self.wait_for(PROGRESS, Load::Create, |run| run.workload.clients.counts.created >= 40)?;
        require(applied(self) == before, "memory is bounded", "a blocked replica applies entries")?;
        self.workload.disks.clear_faults();
        self.converge("a blocked replica continues")
    }

    fn fill_leader(&mut self) -> Checked {
        self.elect(SMALLEST)?;
        self.workload.disks.of(SMALLEST).lock().fill(0, 1 << 30);
        self.wait_for("one full disk does not stop growth", Load::Create, |run| {
            run.cluster.leader().is_some_and(|leader| leader != SMALLEST)
                && run.workload.clients.counts.created >= 10
        })?;
        self.workload.disks.clear_faults();
        self.converge(PROGRESS)
    }

    /// The leader has room, so only the followers' reports can stop the growth.
    fn fill_followers(&mut self) -> Checked {
        for node in self.cluster.ids().into_iter().filter(|it| Some(*it) != self.cluster.leader()) {
            self.workload.disks.of(node).lock().fill(2_000, 256 << 10);
        }
        let refuses = "a full majority refuses growth";
        self.wait_for(
            refuses,
            Load::Create,
            |Self { workload: Masters { clients, .. }, .. }| {
                clients.counts.refused_by_limit > 0 || clients.counts.created > 1_000
            },
        )?;
        require(
            self.workload.clients.counts.refused_by_limit > 0,
            refuses,
            "the namespace still grows",
        )?;
        let present = self.workload.clients.present.len() as u64;
        self.wait_for("a full volume allows deletion", Load::Delete, |run| {
            run.workload.clients.counts.deleted >= present
        })?;
        self.wait_for("space comes back", Load::Create, |run| {
            run.workload.clients.counts.created >= 10
        })?;
        self.converge("space comes back")?;
        self.workload.disks.clear_faults();
        Ok(())
    }

    /// Only the real storage can run out of room.
    fn fill_logs(&mut self) -> Checked {
        let ids = self.cluster.ids().into_iter();
        let disks = Vec::from_iter(ids.filter_map(|node| self.cluster.disk(node).cloned()));
        if disks.is_empty() {
            return Ok(());
        }
        disks.iter().for_each(|disk| disk.set_capacity(0));
        self.wait_for("a full log refuses growth", Load::Create, |run| {
            run.workload.clients.counts.refused_by_log > 0
        })?;
        let with_room = self.replicas().filter(|it| it.raft().room() >= DiskSpace::Little);
        if with_room.count() == disks.len() {
            self.wait_for("a nearly full log takes deletions", Load::Delete, |run| {
                run.workload.clients.counts.deleted > 0
            })?;
        }
        disks.iter().for_each(|disk| disk.set_capacity(u64::MAX));
        self.wait_for(PROGRESS, Load::Create, |run| run.workload.clients.counts.created >= 10)
    }
}
