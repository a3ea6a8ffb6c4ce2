//! Runs chains alone on a cluster, and performs the plan's actions on their replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Term, Time};
use quorate_sim::{Cluster, Groups, TraceEventKind};
use quorate_views::{Epoch, Member, Role};

use super::clients::ChainClients;
use super::hosts::{Hosts, add_views};
use super::node::{Command, Hold};
use super::operator::{Operator, founders};
use super::setting::{HEAL_MAX, Layout, MAIN, Setting, VIEW_SERVER};
use super::traces;
use super::workload::{Chains, order_recovery};
use crate::faults::chains::ChainAction;
use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Action;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};

/// Annotations for the trace. The first marks an election while the chain was reconfiguring.
pub(super) const DURING_VIEW_CHANGE: &str = ", during a view change";
pub(super) const DIES_FOR_GOOD: &str = "dies for good";

pub(super) type Run<C> = Simulation<ChainsAlone<C>>;

/// Runs a scenario that has no epilogue.
pub(super) fn run<C: ChainClients>(
    name: &str,
    seed: u64,
    setting: Setting,
    options: &RunOptions,
) -> Result<Summary, Box<Report>> {
    script::run(setting.script(name, seed), options, |script, keep| {
        start::<C>(setting, script, keep)
    })
}

/// Creates the cluster. Its first group is `views`, so the plan's leader faults target that group.
pub(super) fn start_hosts<C: ChainClients>(
    setting: Setting,
    script: &Script,
    keep: Keep,
) -> (Cluster, Hosts<C>) {
    let mut groups = Groups::default();
    // With this id, the group starts together with the cluster.
    let views = add_views(&mut groups, GroupId(1), setting.terms);
    if setting.layout == Layout::Placed {
        groups.add_registry(founders());
    }
    let mut cluster = script.cluster(keep, setting.world(script, keep), groups);
    if setting.has_one_voter() {
        cluster.trace_event(|| TraceEventKind::State(traces::blank(VIEW_SERVER, "Keeper")));
    }
    let mut hosts = Hosts::new(setting, views, &mut cluster, script.seed);
    hosts.is_traced = keep.trace;
    (cluster, hosts)
}

pub(super) fn start<C: ChainClients>(setting: Setting, script: Script, keep: Keep) -> Run<C> {
    let (mut cluster, hosts) = start_hosts(setting, &script, keep);
    for node in setting.members() {
        hosts.volume(node, MAIN).deletions_fail = setting.rates.hang > 0;
    }
    let mut chains = Chains::new(hosts, &mut cluster, script.seed);
    chains.checker_steps = script.checker_steps;
    let random = &mut Random::new(script.seed).derive("racks");
    let racks = if setting.names.len() == 1 { random.below(5) } else { 0 };
    let workload = ChainsAlone {
        chains,
        operator: Operator::new(&cluster, racks, random),
        profile: script.profile,
        stopping: BTreeMap::new(),
        paused_until: Time::ZERO,
        at_view_change: None,
        seen: (Epoch(0), Term(0)),
        doomed: None,
    };
    Simulation::new(script, setting.phases, cluster, workload)
}

pub(super) struct ChainsAlone<C: ChainClients> {
    pub(super) chains: Chains<C>,
    /// The operator, which acts only if planners place the chains.
    pub(super) operator: Operator,
    profile: FaultProfile,
    /// The nodes that were told to shut down, each with the generation of its process.
    stopping: BTreeMap<NodeId, u64>,
    /// When the last pause ends.
    paused_until: Time,
    at_view_change: Option<Action>,
    /// The newest epoch and term of the `views` group's leader.
    seen: (Epoch, Term),
    /// A worker that is switched off until the faults end, or permanently.
    doomed: Option<NodeId>,
}

impl<C: ChainClients> ChainsAlone<C> {
    /// Whether another replica is serving in the current view. A proposal may wait at a paused leader.
    fn others_serve(&self, cluster: &Cluster, node: NodeId) -> bool {
        let hosts = &self.chains.hosts;
        let Some(view) = hosts.committed_view(cluster, MAIN) else { return false };
        let serves = |member: &Member| {
            let status = hosts.status(member.node, MAIN).filter(|it| it.epoch == view.epoch);
            member.node != node && status.is_some_and(|status| status.serving)
        };
        cluster.now() > self.paused_until && view.serving().any(serves)
    }

    /// The chain survives the loss of a disk as long as one other replica is serving. The node must
    /// also have been down long enough for earlier view proposals to arrive, because one of those
    /// proposals could make the node the only member.
    fn may_lose_disk(&self, cluster: &Cluster, node: NodeId) -> bool {
        const ARRIVED: Duration = Duration::from_millis(1_200);
        self.chains.hosts.downtime(cluster, node) > ARRIVED && self.others_serve(cluster, node)
    }

    fn act(&mut self, cluster: &mut Cluster, node: NodeId, chain: usize, action: ChainAction) {
        let may_lose_disk = self.may_lose_disk(cluster, node);
        let Setting { rates, .. } = self.chains.hosts.setting;
        let may_leave = !rates.loses_nodes() || self.others_serve(cluster, node);
        let Chains { hosts, control, clients, .. } = &mut self.chains;
        let (to, command) = match (action, control) {
            (ChainAction::Jump(by), _) => (node, Command::Jump(by)),
            (ChainAction::HoldUpdates(true), _) => (node, Command::Hold(Hold::Updates)),
            (ChainAction::HoldUpdates(false), _) => (node, Command::Hold(Hold::Nothing)),
            (ChainAction::BackUp, _) => (node, Command::BackUp),
            (ChainAction::Remove { by }, _) if may_leave => (by, Command::Remove(node)),
            (ChainAction::Stop, control) if may_leave && hosts.replica(node, chain).is_some() => {
                control.iter_mut().for_each(|control| control.stop(node));
                self.stopping.insert(node, cluster.generation(node));
                (node, Command::Stop)
            }
            (ChainAction::SlowDisk(by), _) => return hosts.volume(node, chain).slower_by = by,
            (ChainAction::FillDisk(is_full), _) => return hosts.volume(node, chain).fill(is_full),
            (ChainAction::LoseDisk, _) if may_lose_disk => {
                cluster.annotate(Some(node), || "loses its disk".to_owned());
                return hosts.volume(node, chain).wipe();
            }
            (
                ChainAction::Kill | ChainAction::Hang { .. } | ChainAction::Break(_),
                Some(control),
            ) => {
                return control.harm(cluster, hosts, (node, chain), action);
            }
            (ChainAction::Length(length), Some(control)) => return control.set_length(length),
            (ChainAction::Drain(is_draining), _) => {
                self.operator.draining.remove(&node);
                return self.operator.draining.extend(is_draining.then_some(node));
            }
            (ChainAction::Doom, Some(control)) if !has_dead_node(cluster) => {
                self.doomed = control.row().into_iter().rfind(|id| cluster.is_worker(*id));
                return self.doomed.into_iter().for_each(|node| cluster.switch_off(node));
            }
            _ => match clients[chain].perform(cluster.now(), action) {
                Some(request) => (node, Command::Client(request)),
                None => return,
            },
        };
        cluster.annotate(Some(node), || action.to_string());
        hosts.command(cluster, to, chain, command);
    }

    /// Traces the elections of the `views` group, and injects the fault that waits for a view change.
    fn watch_leader(&mut self, cluster: &mut Cluster) -> Checked {
        let hosts = &self.chains.hosts;
        let Some(leader) = cluster.leader().and_then(|id| cluster.replica(&hosts.views, id)) else {
            return Ok(());
        };
        let node = leader.raft().node();
        let term = leader.raft().term();
        let Some(view) = leader.machine().all().get(hosts.setting.names[MAIN]) else {
            return Ok(());
        };
        let is_changing =
            !view.is_settled() || view.members.iter().any(|it| it.role == Role::Joining);
        let epoch = view.epoch;
        let before = self.seen;
        self.seen = (epoch.max(before.0), term.max(before.1));
        if term > before.1 {
            let note = if is_changing { DURING_VIEW_CHANGE } else { "" };
            cluster
                .annotate(Some(node), || format!("leads the views group in term {}{note}", term.0));
        }
        if let Some(action) = self.at_view_change.take_if(|_| epoch > before.0) {
            action.inject_fault(cluster, &self.profile)?;
        }
        Ok(())
    }
}

fn has_dead_node(cluster: &Cluster) -> bool {
    cluster.ids().into_iter().any(|id| cluster.is_off(id))
}

impl<C: ChainClients> Workload for ChainsAlone<C> {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        self.chains.poll(cluster)
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.watch_leader(cluster)?;
        self.chains.tick(cluster)?;
        if let Some(node) = self.doomed.filter(|node| self.may_lose_disk(cluster, *node)) {
            self.doomed = None;
            cluster.annotate(Some(node), || DIES_FOR_GOOD.to_owned());
        }
        self.chains.control.iter().try_for_each(|control| self.operator.tick(cluster, control))
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        match action {
            Action::Chain { node, chain, action } => self.act(cluster, *node, *chain, *action),
            Action::AtViewChange(action) => self.at_view_change = Some(*action.clone()),
            Action::Stop { node, duration } if !cluster.is_worker(*node) => {
                self.paused_until = self.paused_until.max(cluster.now() + *duration);
            }
            _ => {}
        }
        Ok(())
    }

    /// In a run with a single chain, one node keeps draining after the faults, if that leaves enough nodes
    /// for any chain length.
    fn stop_faults(&mut self, cluster: &mut Cluster) {
        let Setting { nodes, names, .. } = self.chains.hosts.setting;
        let kept = usize::from(nodes > 5 && names.len() == 1);
        self.operator.draining = self.operator.draining.iter().copied().take(kept).collect();
        self.at_view_change = None;
        self.doomed.take().into_iter().for_each(|node| cluster.switch_on(node));
        for node in self.chains.hosts.setting.members() {
            self.chains.hosts.volume(node, MAIN).deletions_fail = false;
            self.chains.hosts.command(cluster, node, MAIN, Command::Hold(Hold::Nothing));
        }
        self.chains.stop_faults(cluster);
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        let Chains { hosts, control, .. } = &self.chains;
        let is_stopping = self.stopping.iter().any(|(id, it)| cluster.generation(*id) == *it);
        let is_editing = control.as_ref().is_some_and(|it| !self.operator.is_done(it));
        // After a blackout that has torn the other members' logs, only an operator can end the wait
        // for a worker that never returns.
        let view = hosts.committed_view(cluster, MAIN);
        let waits_for_dead = view.is_some_and(|it| it.serving().any(|it| cluster.is_off(it.node)));
        let awaited = match is_stopping || is_editing {
            true => {
                Some(Failure::liveness("the chain heals", "an order is not carried out".into()))
            }
            false => self.chains.recover(cluster)?,
        };
        let waited = self.chains.healing_for(cluster.now());
        if waits_for_dead && waited >= HEAL_MAX / 2 {
            order_recovery(&mut self.chains.hosts, cluster);
        }
        match awaited {
            Some(failure) if waited >= self.chains.hosts.setting.phases.recovery / 2 => {
                Err(failure)
            }
            awaited => Ok(awaited),
        }
    }

    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        self.chains.check(cluster)
    }

    fn history(&self) -> Option<String> {
        self.chains.history()
    }

    fn setting(&self, profile: String) -> String {
        format!("{profile}; {}", self.chains.hosts.setting.describe())
    }

    fn summarize(&self, summary: &mut Summary) {
        let Chains { hosts, clients, spanning, .. } = &self.chains;
        summary.elections = (0..clients.len()).map(|chain| hosts.invariants.epoch(chain).0).sum();
        summary.committed =
            spanning.as_ref().map_or_else(|| clients.iter().map(C::writes).sum(), |it| it.writes());
    }
}
