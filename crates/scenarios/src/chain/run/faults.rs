//! Injects the faults of one tick.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_sim::Happening;
use quorate_views::Member;

use super::Run;
use crate::chain::server::{KEEPER, Request, Server};
use crate::chain::workload::Workload;

impl<W: Workload> Run<W> {
    fn any_node(&mut self) -> NodeId {
        NodeId(2 + self.random.below(self.weather.nodes))
    }

    fn any_server(&mut self) -> NodeId {
        NodeId(1 + self.random.below(1 + self.weather.nodes))
    }

    pub(super) fn harm(&mut self) {
        let weather = self.weather;
        let (node, server, other) = (self.any_node(), self.any_server(), self.any_server());
        let mut chance = |ppm| self.random.chance_ppm(ppm);
        let [crash, blackout, restart, pause, resume, one_way, heal, remove, jump] = [
            weather.crash_ppm,
            weather.blackout_ppm,
            weather.restart_ppm,
            weather.pause_ppm,
            weather.resume_ppm,
            weather.one_way_ppm,
            weather.heal_ppm,
            weather.remove_ppm,
            weather.jump_ppm,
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
            self.say(server, "stands still".to_owned());
            self.peers.pause(server);
        }
        if resume {
            self.peers.resume(server);
        }
        if one_way && server != other {
            self.tell(Happening::Link { from: server, to: other, cut: true });
            self.peers.network().cut_one_way(server, other);
            self.is_cut = true;
        }
        if heal && std::mem::take(&mut self.is_cut) {
            self.tell(Happening::Healed);
            self.peers.network().heal();
        }
        if remove && (weather.disk_loss_ppm == 0 || self.others_serve(node)) {
            self.say(other, format!("is told to take {node} out of the chain"));
            self.peers.request(other, Request::Remove(node));
        }
        if jump {
            let by = Duration::from_millis(self.random.between(1, 3_000));
            self.peers.jump_clock(node, by);
        }
        self.harm_disk(node);
        self.lose_disk(node);
        self.cut_off(server);
    }

    pub(in crate::chain) fn crash(&mut self, node: NodeId) {
        if self.peers.process(node).is_some() {
            self.down_since.insert(node, self.peers.now());
            self.tell(Happening::Crashed { node, noticed: false });
            self.peers.crash(node);
            self.clients.set_running(node, false);
        }
    }

    pub(in crate::chain) fn restart(&mut self, node: NodeId) {
        if self.peers.process(node).is_none() {
            self.down_since.remove(&node);
            self.tell(Happening::Restarted { node });
            self.peers.restart(node);
            self.announce_start(node);
        }
    }

    fn harm_disk(&mut self, node: NodeId) {
        if self.random.chance_ppm(self.weather.slow_disk_ppm) {
            let by = Duration::from_millis(self.random.below(1_500));
            self.peers.slow_disk(node, by);
        }
        if self.random.chance_ppm(self.weather.full_disk_ppm) {
            let is_full = self.random.chance_ppm(400_000);
            self.peers.fill_disk(node, is_full);
        }
    }

    /// Occasionally wipes a crashed node's disk. The chain can survive this as long as one other
    /// replica is serving. The node must also have been down long enough for earlier view proposals
    /// to arrive, because one of those proposals could make the node the only member.
    fn lose_disk(&mut self, node: NodeId) {
        const ARRIVED: Duration = Duration::from_millis(1_200);
        let down = self.down_since.get(&node).map(|since| self.peers.now().since(*since));
        let may_lose = down.is_some_and(|down| down > ARRIVED) && self.others_serve(node);
        if self.random.chance_ppm(self.weather.disk_loss_ppm) && may_lose {
            self.say(node, "loses its disk".to_owned());
            self.peers.replace_disk(node);
        }
    }

    /// Whether another replica is serving in the current view.
    fn others_serve(&self, node: NodeId) -> bool {
        let Some(Server::Keeper(keeper)) = self.peers.process(KEEPER) else { return false };
        let Some(view) = keeper.view() else { return false };
        let serves = |member: &Member| {
            let status = self.status(member.node).filter(|status| status.epoch == view.epoch);
            member.node != node && status.is_some_and(|status| status.serving)
        };
        view.serving().any(serves)
    }

    /// Occasionally partitions the servers into two groups.
    fn cut_off(&mut self, server: NodeId) {
        if !self.random.chance_ppm(self.weather.partition_ppm) {
            return;
        }
        self.is_cut = true;
        let sides: Vec<bool> =
            (0..=self.weather.nodes).map(|_| self.random.below(2) == 0).collect();
        let side = |id: NodeId| id == server || sides[id.0 as usize - 1];
        for a in (1..=1 + self.weather.nodes).map(NodeId) {
            for b in (1..a.0).map(NodeId).filter(|b| side(a) != side(*b)) {
                self.tell(Happening::Link { from: a, to: b, cut: true });
                self.tell(Happening::Link { from: b, to: a, cut: true });
                self.peers.network().cut(a, b);
            }
        }
    }
}
