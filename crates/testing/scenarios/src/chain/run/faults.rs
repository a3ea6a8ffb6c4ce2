//! Injects the faults of one tick. Crashes, pauses and partitions hit a whole host: its chain replica
//! and, if the run has a `views` group, its member of that group. Clock jumps, full disks and disk
//! losses hit only the replica, which has its own directory.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_sim::TraceEventKind;
use quorate_views::{Member, View};

use super::Run;
use crate::Failure;
use crate::chain::node::{Command, Hold};
use crate::chain::server::{Server, VIEW_SERVER};
use crate::chain::views_group::{LeaderFault, ViewsGroup};
use crate::chain::workload::Workload;

impl<W: Workload> Run<W> {
    fn any_node(&mut self) -> NodeId {
        self.setting.any_member(&mut self.random)
    }

    fn any_server(&mut self) -> NodeId {
        NodeId(1 + self.random.below(self.setting.server_count()))
    }

    /// The `views` group, if the node is a member of one.
    fn group_of(&mut self, node: NodeId) -> impl Iterator<Item = &mut ViewsGroup> {
        self.group.as_mut().filter(|_| !self.setting.is_worker(node)).into_iter()
    }

    pub(in crate::chain) fn inject_faults(&mut self) {
        let profile = self.profile;
        let node = self.any_node();
        let server = self.any_server();
        let other = self.any_server();
        let mut chance = |ppm| self.random.chance_ppm(ppm);
        let [crash, blackout, restart, pause, resume, one_way, heal, remove, jump] = [
            profile.crash_ppm,
            profile.blackout_ppm,
            profile.restart_ppm,
            profile.pause_ppm,
            profile.resume_ppm,
            profile.one_way_ppm,
            profile.heal_ppm,
            profile.remove_ppm,
            profile.jump_ppm,
        ]
        .map(&mut chance);
        if crash {
            self.crash(server);
        }
        if blackout {
            self.setting.members().for_each(|id| self.crash(id));
        }
        if restart {
            self.restart(server);
        }
        if pause {
            self.annotate(server, "stands still".to_owned());
            self.peers.pause(server);
            self.group_of(server).for_each(|group| group.pause(server));
        }
        if resume {
            self.peers.resume(server);
        }
        if one_way && server != other {
            self.cut_one_way(server, other);
        }
        if heal && self.stranded_until.is_none() && std::mem::take(&mut self.is_cut) {
            self.heal();
        }
        if remove && (!profile.loses_nodes() || self.others_serve(node)) {
            self.annotate(other, format!("is told to take {node} out of the chain"));
            self.command(other, Command::Remove(node));
        }
        if jump {
            let by = Duration::from_millis(self.random.between(1, 3_000));
            self.peers.jump_clock(node, by);
        }
        self.damage_disk(node);
        self.lose_disk(node);
        self.cut_off(server);
        self.operate(node);
        self.strand(node, other);
    }

    /// Occasionally removes a node that cannot learn of it for longer than a lease. Either the node
    /// is isolated, or its requests arrive but its updates are delayed.
    fn strand(&mut self, node: NodeId, other: NodeId) {
        let now = self.peers.now();
        if self.stranded_until.is_some_and(|until| until <= now) {
            self.end_stranding();
        }
        if self.operator.chance_ppm(self.profile.strand_ppm) && self.others_serve(node) {
            self.stranded_until = Some(now + self.setting.terms.length * 3 / 2);
            if self.operator.chance_ppm(300_000) {
                self.annotate(node, "gets no updates".to_owned());
                self.command(node, Command::Hold(Hold::Updates));
            } else {
                self.partition(|id| id == node);
            }
            self.annotate(other, format!("is told to take {node} out of the chain"));
            self.command(other, Command::Remove(node));
        }
    }

    pub(super) fn end_stranding(&mut self) {
        self.stranded_until = None;
        self.heal();
        self.setting.members().for_each(|id| self.command(id, Command::Hold(Hold::Nothing)));
    }

    /// Occasionally shuts a node down gracefully, or takes a backup.
    fn operate(&mut self, node: NodeId) {
        if self.operator.chance_ppm(self.profile.stop_ppm)
            && self.replica(node).is_some()
            && (!self.profile.loses_nodes() || self.others_serve(node))
        {
            self.annotate(node, "is told to stop".to_owned());
            self.stopping.insert(node);
            self.command(node, Command::Stop);
        }
        if self.operator.chance_ppm(self.profile.backup_ppm) {
            self.command(node, Command::BackUp);
        }
    }

    /// Occasionally replaces the leader of the `views` group right after it has changed the view.
    pub(super) fn fail_views_leader(&mut self) -> Result<(), Failure> {
        let Some(group) = &mut self.group else { return Ok(()) };
        match group.draw_leader_fault() {
            Some((leader, LeaderFault::Crash)) => self.crash(leader),
            Some((leader, LeaderFault::Isolate)) => self.partition(|id| id == leader),
            Some((leader, LeaderFault::Transfer)) => group.world.transfer(leader, None)?,
            None => {}
        }
        Ok(())
    }

    /// Crashes a server. Usually it loses power, and sometimes only its process dies.
    pub(in crate::chain) fn crash(&mut self, node: NodeId) {
        if self.peers.process(node).is_some() {
            self.down_since.insert(node, self.peers.now());
            self.add_to_trace(TraceEventKind::Crashed { node, noticed: false });
            self.peers.crash(node);
            self.stopping.remove(&node);
            let loses_power = self.operator.chance_ppm(750_000);
            for volume in self.volumes.get(&node).into_iter().flatten() {
                let disk = &volume.borrow().disk;
                if loses_power { disk.crash() } else { disk.kill() }
            }
            self.group_of(node).for_each(|group| group.crash(node));
            self.placing.iter_mut().for_each(|placing| placing.crash(node));
            self.clients.set_running(node, false);
        }
    }

    pub(in crate::chain) fn restart(&mut self, node: NodeId) {
        let stays_down = self.placing.as_ref().is_some_and(|placing| placing.stays_down(node));
        if self.peers.process(node).is_none() && !stays_down {
            self.down_since.remove(&node);
            self.add_to_trace(TraceEventKind::Restarted { node });
            self.peers.restart(node);
            self.group_of(node).for_each(|group| group.world.restart(node));
            self.announce_start(node);
        }
    }

    fn damage_disk(&mut self, node: NodeId) {
        if self.random.chance_ppm(self.profile.slow_disk_ppm) {
            let by = Duration::from_millis(self.random.below(1_500));
            self.volume(node).slower_by = by;
            self.group_of(node).for_each(|group| group.slow_disk(node, by));
        }
        if self.random.chance_ppm(self.profile.full_disk_ppm) {
            let is_full = self.random.chance_ppm(400_000);
            self.volume(node).fill(is_full);
        }
    }

    /// Occasionally wipes a crashed node's disk.
    fn lose_disk(&mut self, node: NodeId) {
        if self.random.chance_ppm(self.profile.disk_loss_ppm) && self.may_lose_disk(node) {
            self.annotate(node, "loses its disk".to_owned());
            self.volume(node).wipe();
        }
    }

    /// The chain survives the loss of a disk as long as one other replica is serving. The node must
    /// also have been down long enough for earlier view proposals to arrive, because one of those
    /// proposals could make the node the only member.
    pub(super) fn may_lose_disk(&self, node: NodeId) -> bool {
        const ARRIVED: Duration = Duration::from_millis(1_200);
        let down = self.down_since.get(&node).map(|since| self.peers.now().since(*since));
        down.is_some_and(|down| down > ARRIVED) && self.others_serve(node)
    }

    /// Whether another replica is serving in the current view.
    fn others_serve(&self, node: NodeId) -> bool {
        let Some(view) = self.committed_view() else { return false };
        let serves = |member: &Member| {
            let status = self.status(member.node).filter(|status| status.epoch == view.epoch);
            member.node != node && status.is_some_and(|status| status.serving)
        };
        view.serving().any(serves)
    }

    pub(super) fn committed_view(&self) -> Option<&View> {
        match (&self.group, self.peers.process(VIEW_SERVER)) {
            (Some(group), _) => group.stable_view(),
            (None, Some(Server::Keeper(view_server))) => view_server.view(),
            (None, _) => None,
        }
    }

    /// Occasionally partitions the servers into two groups.
    fn cut_off(&mut self, server: NodeId) {
        if self.random.chance_ppm(self.profile.partition_ppm) {
            let sides: Vec<bool> =
                self.setting.servers().map(|_| self.random.below(2) == 0).collect();
            self.partition(|id| id == server || sides[id.0 as usize - 1]);
        }
    }

    /// Cuts all links between servers on different sides.
    fn partition(&mut self, side: impl Fn(NodeId) -> bool) {
        self.is_cut = true;
        for a in self.setting.servers() {
            for b in (1..a.0).map(NodeId).filter(|b| side(a) != side(*b)) {
                self.cut_one_way(a, b);
                self.cut_one_way(b, a);
            }
        }
    }

    fn cut_one_way(&mut self, from: NodeId, to: NodeId) {
        self.is_cut = true;
        self.add_to_trace(TraceEventKind::Link { from, to, cut: true });
        self.peers.network().cut_one_way(from, to);
        if !self.setting.is_worker(from) {
            self.group_of(to).for_each(|group| group.world.cut_one_way(from, to));
        }
    }

    pub(super) fn heal(&mut self) {
        self.add_to_trace(TraceEventKind::Healed);
        self.peers.network().heal();
        self.group.iter_mut().for_each(|group| group.world.heal());
    }
}
