//! Does for simulated nodes what the runtime's `roles` and `workers` do: nodes register, measure
//! silences, change their roles, and the system group's leader proposes what `Replacer` decides.
//!
//! A worker runs no Raft, so its simulated server is down. Reports and questions travel at once, but
//! only between nodes that can reach each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{Incarnation, NodeId, Time};
use quorate_roster::{
    Change, Edit, Placement, Policy, Promotion, Registration, Replacer, Report, RoleChange, Roster,
    Silences, Survey, TableEdit,
};

use super::cluster::Cluster;
use super::{FOUNDERS, SERVERS, member};
use crate::Failure;

const EVERY: Duration = Duration::from_millis(100);
const REGISTER_EVERY: Duration = Duration::from_millis(500);

/// A worker's state.
struct Worker {
    is_up: bool,
    roster: Roster,
}

/// What a member's process loses in a crash.
#[derive(Default)]
struct Process {
    generation: u64,
    silences: Silences,
    replacer: Replacer,
}

pub(super) struct Nodes {
    delay: Duration,
    workers: BTreeMap<NodeId, Worker>,
    processes: BTreeMap<NodeId, Process>,
    /// When the first node last heard the second, in true time. Only the checks use it.
    heard_at: BTreeMap<(NodeId, NodeId), Time>,
    act_at: Time,
    register_at: Time,
}

fn all() -> impl Iterator<Item = NodeId> {
    (1..=SERVERS).map(NodeId)
}

fn registration(node: NodeId) -> Registration {
    let (incarnation, address) = (Incarnation(node.0), member(node, true).address);
    let rack = format!("r{}", node.0 % 3);
    Registration { incarnation, address, rack, is_eligible: true, ..Registration::default() }
}

impl Nodes {
    pub(super) fn new(cluster: &mut Cluster, delay: Duration) -> Self {
        let mut workers = BTreeMap::new();
        for node in all().filter(|node| node.0 > FOUNDERS) {
            cluster.servers.crash(node, true);
            workers.insert(node, Worker { is_up: true, roster: Roster::default() });
        }
        let (processes, heard_at) = Default::default();
        Self { delay, workers, processes, heard_at, act_at: Time::ZERO, register_at: Time::ZERO }
    }

    pub(super) fn is_worker(&self, node: NodeId) -> bool {
        self.workers.contains_key(&node)
    }

    pub(super) fn crash(&mut self, cluster: &mut Cluster, node: NodeId) {
        match self.workers.get_mut(&node) {
            Some(worker) => worker.is_up = false,
            None => cluster.servers.crash(node, false),
        }
    }

    pub(super) fn restart(&mut self, cluster: &mut Cluster, node: NodeId) {
        match self.workers.get_mut(&node) {
            Some(worker) => worker.is_up = true,
            None => cluster.servers.restart(node),
        }
    }

    pub(super) fn tick(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        if cluster.now() < self.act_at {
            return Ok(());
        }
        self.act_at = cluster.now() + EVERY;
        for node in all() {
            self.listen(cluster, node);
        }
        for node in all() {
            if self.is_worker(node) {
                self.follow_voters(cluster, node)?;
            } else if cluster.servers.is_awake(node) {
                self.lead(cluster, node)?;
                self.ask_for_release(cluster, node)?;
            }
        }
        Ok(())
    }

    /// The running members that a node can exchange messages with.
    fn reached(cluster: &Cluster, node: NodeId) -> impl Iterator<Item = NodeId> {
        let servers = &cluster.servers;
        all().filter(move |it| {
            servers.is_awake(*it) && !servers.is_cut(node, *it) && !servers.is_cut(*it, node)
        })
    }

    fn listen(&mut self, cluster: &Cluster, node: NodeId) {
        let servers = &cluster.servers;
        if !servers.is_awake(node) {
            return;
        }
        let process = self.processes.entry(node).or_default();
        if process.generation != servers.generation(node) {
            *process = Process { generation: servers.generation(node), ..Process::default() };
        }
        let is_heard = |it: &NodeId| servers.is_awake(*it) && !servers.is_cut(*it, node);
        let heard: BTreeSet<NodeId> = all().filter(is_heard).chain([node]).collect();
        process.silences.record(servers.clock(node), &cluster.roster(node), &heard);
        self.heard_at.extend(heard.into_iter().map(|it| ((node, it), cluster.now())));
    }

    /// A worker that finds itself in a voter's roster restarts as a member.
    fn follow_voters(&mut self, cluster: &mut Cluster, node: NodeId) -> Result<(), Failure> {
        let Some(worker) = self.workers.get_mut(&node).filter(|it| it.is_up) else { return Ok(()) };
        let rosters = Self::reached(cluster, node).map(|voter| cluster.roster(voter));
        let newer = rosters.filter(|roster| roster.version > worker.roster.version);
        let Some(roster) = newer.max_by_key(|roster| roster.version) else { return Ok(()) };
        worker.roster = roster.clone();
        if roster.members.contains_key(&node) {
            cluster.say(node, || "restarts as a member".into());
            self.workers.remove(&node);
            cluster.servers.restart(node);
            cluster.servers.take_roster(node, roster)?;
        }
        Ok(())
    }

    /// A member that another one releases discards its log and restarts as a worker.
    fn ask_for_release(&mut self, cluster: &mut Cluster, node: NodeId) -> Result<(), Failure> {
        let own = cluster.roster(node);
        let released = Self::reached(cluster, node).filter(|it| *it != node).find_map(|other| {
            let (placement, is_through) = (cluster.placement(other)?, cluster.is_through(other));
            let releases = placement.releases(node, registration(node).incarnation, is_through);
            (releases && own.accepts_release(&placement.roster)).then_some(placement.roster)
        });
        let Some(roster) = released else { return Ok(()) };
        if let Some(group) = cluster.group_that_counts(node) {
            let what = format!("{node} becomes a worker, but is a voter of group {group}");
            return Err(Failure::safety("no voter discards its log", what));
        }
        cluster.say(node, || "restarts as a worker".into());
        cluster.servers.crash(node, true);
        cluster.servers.replace(node);
        self.workers.insert(node, Worker { is_up: true, roster });
        Ok(())
    }

    fn report(&self, cluster: &Cluster, node: NodeId) -> Option<(NodeId, Report)> {
        let silences = &self.processes.get(&node)?.silences;
        let silent_ms = silences.durations_ms(cluster.servers.clock(node));
        let (version, is_through) = (cluster.roster(node).version, cluster.is_through(node));
        Some((node, Report { version, is_through, silent_ms }))
    }

    /// Any node that believes to lead the system group decides, also a deposed one.
    fn lead(&mut self, cluster: &mut Cluster, leader: NodeId) -> Result<(), Failure> {
        let Some(placement) = cluster.placement(leader).filter(|_| cluster.leads(leader)) else {
            return Ok(());
        };
        self.register(cluster, leader, &placement)?;
        let members = Self::reached(cluster, leader).chain([leader]);
        let members = members.filter(|it| placement.roster.members.contains_key(it));
        let reports = &members.filter_map(|it| self.report(cluster, it)).collect();
        let linked = self.workers.iter().filter(|(id, it)| {
            it.is_up
                && !cluster.servers.is_cut(leader, **id)
                && !cluster.servers.is_cut(**id, leader)
        });
        let linked = &linked.map(|(id, _)| *id).collect();
        let survey = Survey { leader, placement: &placement, reports, linked };
        let policy = Policy { delay: Some(self.delay), ..Policy::default() };
        let replacer = &mut self.processes.entry(leader).or_default().replacer;
        let Some(change) = replacer.next(cluster.servers.clock(leader), policy, survey) else {
            return Ok(());
        };
        self.check(cluster, &placement.roster, change)?;
        cluster.say(leader, || format!("proposes {change:?}"));
        let from = Some(placement.roster.version);
        Ok(cluster.change(leader, Change { from, edit: Edit::Role(change) })?)
    }

    /// Compares a decision with what has really happened.
    fn check(&self, cluster: &Cluster, roster: &Roster, change: RoleChange) -> Result<(), Failure> {
        match change {
            RoleChange::Begin(Promotion { replaces: Some(old), .. }) => {
                let has_just_heard = |voter: &NodeId| {
                    self.heard_at.get(&(*voter, old)).is_some_and(|at| *at == cluster.now())
                };
                let deaf = roster.voters().into_iter().filter(|it| !has_just_heard(it)).count();
                if deaf <= roster.voters().len() / 2 {
                    let what = format!("{old} is replaced, though a majority hears it");
                    return Err(Failure::safety("only a dead voter is replaced", what));
                }
            }
            RoleChange::Finish(candidate) if !cluster.has_every_log(candidate) => {
                let what = format!("{candidate} is promoted before it has every group's log");
                return Err(Failure::safety("a new voter has caught up", what));
            }
            _ => {}
        }
        Ok(())
    }

    /// Proposes the rows that the table lacks.
    fn register(
        &mut self,
        cluster: &mut Cluster,
        leader: NodeId,
        placement: &Placement,
    ) -> Result<(), Failure> {
        if cluster.now() < self.register_at {
            return Ok(());
        }
        self.register_at = cluster.now() + REGISTER_EVERY;
        for node in all().filter(|node| !placement.table.nodes.contains_key(node)) {
            let edit = match Box::new(registration(node)) {
                new if self.is_worker(node) => TableEdit::RegisterWorkers([(node, *new)].into()),
                registration => TableEdit::RegisterMember { node, registration, groups: [].into() },
            };
            cluster.change(leader, Change { from: None, edit: Edit::Table(edit) })?;
        }
        Ok(())
    }
}
