//! Runs the controller on each node that believes to lead the system group, also on a deposed one.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_controller::draining::successor;
use quorate_controller::{Policy, RunId, restarts};

use super::site::{Site, Then};
use crate::Failure;

impl Site {
    pub(super) fn lead(&mut self, node: NodeId) -> Result<(), Failure> {
        let known = self.knowledge(node);
        let now = self.cluster.clock(node);
        let delay = self.delay;
        let leads = self.cluster.leads(node);
        let is_busy = self.is_busy(node);
        let Some(process) = &mut self.host(node).process else { return Ok(()) };
        if !leads {
            process.controller.follow();
            return Ok(());
        }
        let silent_ms = process.silences.durations_ms(now).into_values().max().unwrap_or(0);
        let asked =
            process.controller.to_ask(known.view(), delay, Duration::from_millis(silent_ms));
        let Some(asked) = asked.filter(|_| !is_busy) else { return Ok(()) };
        let known = self.survey(node, |other| asked.contains(&other));
        let Some(process) = &mut self.host(node).process else { return Ok(()) };
        let policy = Policy { delay, ..Policy::default() };
        for step in process.controller.next(now, policy, known.survey()) {
            self.check_step(&known, &step)?;
            self.schedule(node, step, Then::Nothing);
        }
        Ok(())
    }

    pub(super) fn order_restart(
        &mut self,
        leader: NodeId,
        node: NodeId,
        run: RunId,
    ) -> Result<(), Failure> {
        let is_reached = node == leader || self.reached(leader).any(|it| it == node);
        if !is_reached || !restarts::is_granted(self.knowledge(node).view(), run) {
            return Ok(());
        }
        let stops_at = self.now() + Duration::from_millis(self.random.between(200, 1_500));
        let host = self.host(node);
        let Some(process) = host.process.as_mut().filter(|it| it.run == run) else { return Ok(()) };
        if !host.has_broken_file {
            process.stops_at.get_or_insert(stops_at);
            self.cluster.annotate(Some(node), || "agrees to restart".into());
        } else if let Some(change) = restarts::stop(self.knowledge(leader).view(), "a broken file")
        {
            self.submit(leader, change)?;
        }
        Ok(())
    }

    pub(super) fn restart_if_due(&mut self, node: NodeId) {
        let now = self.now();
        let host = &self.hosts[&node];
        if host.process.as_ref().and_then(|it| it.stops_at).is_some_and(|at| at <= now) {
            self.crash(node);
            let pause = Duration::from_millis(self.random.between(100, 2_000));
            self.host(node).starts_at = Some(now + pause);
        } else if host.starts_at.is_some_and(|at| at <= now) {
            self.start(node);
        }
    }

    pub(super) fn give_up_leadership(&mut self, node: NodeId) -> Result<(), Failure> {
        for group in self.groups_led(node) {
            let Some(raft) = self.cluster.raft(group, node) else { continue };
            let followers = raft.followers().into_iter().map(|it| (it.node, it.matched));
            let fit =
                |(id, _): &(NodeId, _)| raft.membership().is_voter(*id) && self.hears(node, *id);
            let followers = Vec::from_iter(followers.filter(fit));
            let host = self.host(node);
            let Some(process) = &mut host.process else { continue };
            let tried = process.successors.entry(group).or_default();
            if let Some(to) = successor(&host.placement, node, followers.into_iter(), tried) {
                self.cluster.transfer_in(group, node, Some(to))?;
            }
        }
        Ok(())
    }
}
