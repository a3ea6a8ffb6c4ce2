//! Each trial causes one kind of trouble, waits until that has had its effect, and requires recovery.

use std::time::Duration;

use quorate_contracts::{DiskSpace, LogIndex, NodeId};
use quorate_sim::{Damage, LinkProfile, NetworkOptions};

use super::disks::SMALLEST;
use super::{DIRECTORIES, Load, Run};
use crate::Failure;
use crate::pages::require;
use crate::pages::volume::Faults;

const ALWAYS: u32 = 1_000_000;
const CONVERTS: &str = "the conversion survives kills";
const PROGRESS: &str = "edits are served";
const STEP: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

impl Run {
    pub(super) fn trials(&mut self) -> Result<(), Failure> {
        let victim = self.victim.expect("the faults had a victim");
        self.wait_for(PROGRESS, Load::Mixed, |run| {
            run.clients.present.len() >= DIRECTORIES
                && run.world.up().all(|it| it.raft().base().index > LogIndex::ZERO)
        })?;
        if let Some(node) = self.in_memory.get() {
            self.kill_conversion(node)?;
        }
        // This also ends any damage that the faults have left unnoticed.
        self.damage_stopped(victim, Damage::Missing)?;
        let node = self.any_node();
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
        self.world.ids().into_iter().for_each(|node| self.reboot(node));
        self.converge("the group survives a blackout")
    }

    fn other_than(&self, node: NodeId) -> NodeId {
        NodeId(node.0 % self.script.profile.nodes + 1)
    }

    fn reboot(&mut self, node: NodeId) {
        self.world.crash(node, true);
        self.world.restart(node);
    }

    fn elect(&mut self, node: NodeId) -> Result<(), Failure> {
        for _ in 0..30 {
            match self.world.leader() {
                Some(leader) if leader == node => return Ok(()),
                Some(leader) => self.world.transfer(leader, Some(node))?,
                None => {}
            }
            self.advance(SECOND)?;
        }
        Err(Failure::liveness("a sound replica can lead", self.describe()))
    }

    /// Runs until a node begins a checkpoint. Returns false if it begins none in that many steps.
    fn begins_checkpoint(&mut self, node: NodeId, load: Load, steps: u32) -> Result<bool, Failure> {
        let syncs = self.disks.of(node).lock().syncs;
        for step in 0..steps {
            if step % 20 == 0 {
                self.advance(Duration::ZERO)?;
                self.send(load)?;
            }
            self.world.run_for(STEP)?;
            if self.disks.of(node).lock().syncs > syncs {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Kills a node this long after its next checkpoint has begun.
    fn kill_in_checkpoint(&mut self, node: NodeId, delay: Duration) -> Result<(), Failure> {
        if !self.begins_checkpoint(node, Load::Mixed, 60_000)? {
            return Err(Failure::liveness("checkpoints are taken", self.describe()));
        }
        self.advance(delay)?;
        self.reboot(node);
        Ok(())
    }

    /// Gives a node its pages, and kills it a millisecond later in each attempt at its first checkpoint.
    /// Once it starts from a checkpoint, it has no reason to take another.
    fn kill_conversion(&mut self, node: NodeId) -> Result<(), Failure> {
        self.converge(PROGRESS)?;
        self.in_memory.set(None);
        for steps in 0..200 {
            self.reboot(node);
            if !self.begins_checkpoint(node, Load::Idle, 10_000)? {
                require(steps > 0, CONVERTS, "no checkpoint has begun")?;
                return self.converge(CONVERTS);
            }
            self.advance(steps * STEP)?;
        }
        Err(Failure::liveness(CONVERTS, "no checkpoint is finished".into()))
    }

    /// No client asks for the pages, so the start or the scrub must find the damage.
    fn damage_stopped(&mut self, node: NodeId, damage: Damage) -> Result<(), Failure> {
        self.converge(PROGRESS)?;
        self.advance(3 * SECOND)?;
        self.world.crash(node, true);
        self.disks.of(node).lock().crash();
        self.disks.of(node).lock().damage(damage, ALWAYS);
        self.world.restart(node);
        self.expect_repair(node, Load::Idle, ".pages")
    }

    /// Damages the node whose cache hides nothing, while `leader` leads.
    fn damage_running(&mut self, leader: NodeId) -> Result<(), Failure> {
        self.elect(leader)?;
        self.advance(2 * SECOND)?;
        self.disks.of(SMALLEST).lock().damage(Damage::Garbled, ALWAYS);
        self.expect_repair(SMALLEST, Load::Mixed, "cannot be read")
    }

    fn fail_sync(&mut self) -> Result<(), Failure> {
        let node = self.any_node();
        self.disks.of(node).lock().faults.sync_failure_ppm = ALWAYS;
        self.expect_repair(node, Load::Mixed, "cannot be synced")
    }

    fn expect_repair(&mut self, node: NodeId, load: Load, cause: &str) -> Result<(), Failure> {
        self.victim = Some(node);
        self.wait_for("a disk's fault is noticed", load, |run| {
            run.failure_of(node).is_some_and(|it| it.contains(cause))
        })?;
        self.clear_volume_faults();
        self.converge("a damaged replica is repaired")?;
        self.victim = None;
        self.reboot(node);
        self.converge("a repair is durable")
    }

    /// A node misses entries that all others have compacted, so it needs an export.
    fn transfer_with_loss(&mut self) -> Result<(), Failure> {
        let node = self.any_node();
        let last = self.world.replica(node).expect("all nodes are up").raft().last().index;
        self.world.crash(node, true);
        self.wait_for("checkpoints compact the log", Load::Mixed, |run| {
            run.world.up().all(|it| it.raft().base().index > last)
        })?;
        let link =
            LinkProfile { loss_ppm: 150_000, duplicate_ppm: 100_000, ..LinkProfile::default() };
        self.world.make_network(NetworkOptions::both(link));
        self.world.restart(node);
        self.converge("a transfer survives losses")?;
        self.world.stop_faults();
        self.advance(2 * SECOND)
    }

    /// The leader cannot write any page. At first, the others have no more room for growth than it has.
    fn block_leader(&mut self) -> Result<(), Failure> {
        for node in self.world.ids() {
            self.disks.of(node).lock().fill(0, 1 << 30);
        }
        self.advance(2 * SECOND)?;
        self.elect(self.other_than(SMALLEST))?;
        self.elect(SMALLEST)?;
        self.disks.of(SMALLEST).lock().faults = Faults { capacity: Some(0), ..Faults::default() };
        self.wait_for("a blocked leader hands over", Load::Delete, |run| {
            run.world.leader().is_some_and(|leader| leader != SMALLEST)
        })?;
        self.clear_volume_faults();
        self.disks.of(SMALLEST).lock().faults = Faults { capacity: Some(0), ..Faults::default() };
        let applied = |run: &Self| run.world.replica(SMALLEST).map(|it| it.applied());
        let before = applied(self);
        self.wait_for(PROGRESS, Load::Create, |run| run.clients.counts.created >= 40)?;
        require(applied(self) == before, "memory is bounded", "a blocked replica applies entries")?;
        self.clear_volume_faults();
        self.converge("a blocked replica continues")
    }

    fn fill_leader(&mut self) -> Result<(), Failure> {
        self.elect(SMALLEST)?;
        self.disks.of(SMALLEST).lock().fill(0, 1 << 30);
        self.wait_for("one full disk does not stop growth", Load::Create, |run| {
            run.world.leader().is_some_and(|leader| leader != SMALLEST)
                && run.clients.counts.created >= 10
        })?;
        self.clear_volume_faults();
        self.converge(PROGRESS)
    }

    /// The leader has room, so only the followers' reports can stop the growth.
    fn fill_followers(&mut self) -> Result<(), Failure> {
        for node in self.world.ids().into_iter().filter(|it| Some(*it) != self.world.leader()) {
            self.disks.of(node).lock().fill(2_000, 256 << 10);
        }
        let refuses = "a full majority refuses growth";
        self.wait_for(refuses, Load::Create, |Self { clients, .. }| {
            clients.counts.refused_by_limit > 0 || clients.counts.created > 1_000
        })?;
        require(self.clients.counts.refused_by_limit > 0, refuses, "the namespace still grows")?;
        let present = self.clients.present.len() as u64;
        self.wait_for("a full volume allows deletion", Load::Delete, |run| {
            run.clients.counts.deleted >= present
        })?;
        self.wait_for("space comes back", Load::Create, |run| run.clients.counts.created >= 10)?;
        self.converge("space comes back")?;
        self.clear_volume_faults();
        Ok(())
    }

    /// Only the real storage can run out of room.
    fn fill_logs(&mut self) -> Result<(), Failure> {
        let ids = self.world.ids().into_iter();
        let disks = Vec::from_iter(ids.filter_map(|node| self.world.disk(node).cloned()));
        if disks.is_empty() {
            return Ok(());
        }
        disks.iter().for_each(|disk| disk.set_capacity(0));
        self.wait_for("a full log refuses growth", Load::Create, |run| {
            run.clients.counts.refused_by_log > 0
        })?;
        let with_room = self.world.up().filter(|it| it.raft().room() >= DiskSpace::Little);
        if with_room.count() == disks.len() {
            self.wait_for("a nearly full log takes deletions", Load::Delete, |run| {
                run.clients.counts.deleted > 0
            })?;
        }
        disks.iter().for_each(|disk| disk.set_capacity(u64::MAX));
        self.wait_for(PROGRESS, Load::Create, |run| run.clients.counts.created >= 10)
    }
}
