//! The chains with their clients: the recovery, the final checks, and the answers to the controller.

use std::time::Duration;

use quorate_chain::{Recovery, Status, ViewKnowledge};
use quorate_checker::formats::json_lines;
use quorate_checker::models::Kv;
use quorate_contracts::{NodeId, Random, StateMachine, Time};
use quorate_roster::{Departure, Registration};
use quorate_sim::Cluster;

use super::clients::ChainClients;
use super::control::Control;
use super::hosts::{ClientEvent, Hosts};
use super::node::Command;
use super::setting::{Layout, MAIN};
use crate::report::ensure;
use crate::simulation::{Awaited, Checked, Workload};
use crate::{CHECKER_STEPS, Failure, check_history};

pub(super) struct Chains<C: ChainClients> {
    pub(super) hosts: Hosts<C>,
    /// The planners and supervisors. Without them, every node has a replica of every chain.
    pub(super) control: Option<Control>,
    /// The clients of each chain.
    pub(super) clients: Vec<C>,
    /// The part of the workload that spans several chains, if any.
    pub(super) spanning: Option<Box<dyn Spanning<C>>>,
    /// Whether the clients still send requests and take replies.
    pub(super) has_clients: bool,
    /// The number of writes that each chain must acknowledge after the faults.
    pub(super) final_writes: u64,
    pub(super) checker_steps: u64,
    /// When the faults stopped, and the writes that each chain had by then.
    stopped: Option<(Time, Vec<u64>)>,
    /// Whether the chains have served since the faults stopped. The clients then only finish their pending
    /// calls.
    has_healed: bool,
    random: Random,
}

/// A part of the workload that uses several chains. Its methods are like those of [`Workload`].
pub(super) trait Spanning<C: ChainClients> {
    fn tick(&mut self, cluster: &mut Cluster, chains: &mut Chains<C>) -> Checked;

    fn stop_faults(&mut self);

    /// Returns the recovery condition that is still unmet after the faults, as a failure.
    fn awaited(&mut self) -> Option<Failure>;

    fn check(&self, checker_steps: u64) -> Checked;

    /// The number of acknowledged writes.
    fn writes(&self) -> u64;
}

impl<C: ChainClients> Chains<C> {
    pub(super) fn new(hosts: Hosts<C>, cluster: &mut Cluster, seed: u64) -> Self {
        let setting = hosts.setting;
        let random = Random::new(seed).derive("clients");
        let is_placed = setting.layout == Layout::Placed;
        Self {
            hosts,
            control: is_placed.then(|| Control::new(&setting, cluster, seed)),
            clients: setting.names.iter().map(|it| C::new(random.derive(it), &setting)).collect(),
            spanning: None,
            has_clients: true,
            final_writes: 20,
            checker_steps: CHECKER_STEPS,
            stopped: None,
            has_healed: false,
            random,
        }
    }

    /// The numbers of the chains that exist.
    fn existing(&self) -> impl Iterator<Item = usize> {
        (0..self.clients.len()).filter(|it| self.control.as_ref().is_none_or(|c| c.exists(*it)))
    }

    /// For how long the chains have failed to serve since the faults stopped.
    pub(super) fn healing_for(&self, now: Time) -> Duration {
        match &self.stopped {
            Some((since, _)) if !self.has_healed => now.since(*since),
            _ => Duration::ZERO,
        }
    }

    /// The first chain that is not in its place, or not served by all its nodes.
    pub(super) fn misplacement(&self, cluster: &Cluster) -> Option<Failure> {
        (0..self.clients.len()).find_map(|chain| match &self.control {
            Some(control) => control.misplacement(cluster, &self.hosts, chain),
            None if self.hosts.serve(chain, self.hosts.setting.members()) => None,
            None => Some(self.unmet("the chain heals", chain)),
        })
    }

    fn unmet(&self, property: &str, chain: usize) -> Failure {
        let status = |id| format!("{id}: {:?}", self.hosts.status(id, chain));
        let statuses = Vec::from_iter(self.hosts.setting.members().map(status)).join("; ");
        Failure::liveness(property, format!("{} has {statuses}", self.hosts.setting.names[chain]))
    }

    /// Whether all replicas have applied the same entries, and no replica's service is still busy with a
    /// write.
    fn have_replicas_converged(&self, chain: usize) -> bool {
        let first = self.hosts.replicas(chain).next().map(|(_, it)| it.status().last);
        self.hosts.replicas(chain).all(|(_, replica)| {
            let Status { applied, last, .. } = replica.status();
            applied == last && Some(last) == first && !C::is_busy(replica.service())
        })
    }

    /// Only a failed sync may end a replica with an error. Without a supervisor, its node then exits.
    fn check_ends(&self, cluster: &mut Cluster) -> Checked {
        let syncs_fail = self.hosts.setting.disk_faults.sync_failure_ppm > 0;
        for id in self.hosts.setting.members() {
            let Some(node) = self.hosts.node(id) else { continue };
            for error in (0..self.clients.len()).filter_map(|chain| node.error(chain)) {
                let text = error.to_string();
                ensure(
                    syncs_fail && text.starts_with("the disk failed"),
                    "the log survives",
                    || text,
                )?;
            }
            if self.control.is_none() && node.replica(MAIN).is_none() {
                node.error(MAIN).inspect(|error| cluster.annotate(Some(id), || error.to_string()));
                cluster.crash(id, true);
            }
        }
        Ok(())
    }

    fn run_clients(&mut self, cluster: &mut Cluster) -> Checked {
        let Self { hosts, control, clients, random, .. } = self;
        let now = cluster.now();
        for (chain, event) in hosts.events.drain(..) {
            match event {
                ClientEvent::Reply(reply) => clients[chain].receive(now, reply)?,
                ClientEvent::Running(node, is_running) => {
                    clients[chain].set_running(node, is_running)
                }
            }
        }
        for (chain, clients) in clients.iter_mut().enumerate() {
            if control.as_ref().is_some_and(|it| !it.exists(chain)) {
                continue;
            }
            let mut route = || {
                let index = random.below(hosts.setting.nodes) as usize;
                let node = hosts.setting.members().nth(index).expect("it is one of them");
                let has_replica = hosts.replica(node, chain).is_some();
                control.as_mut().map_or(node, |it| it.route(now, node, chain, has_replica))
            };
            for (node, request) in clients.act(now, &mut route) {
                hosts.command(cluster, node, chain, Command::Client(request));
            }
            clients.observe(hosts)?;
        }
        Ok(())
    }
}

/// Simulates `quorate redis recover`: restarts the main chain from the longest log of any running replica,
/// unless one of them is serving.
pub(super) fn order_recovery<C: ChainClients>(hosts: &mut Hosts<C>, cluster: &mut Cluster) {
    let running = Vec::from_iter(hosts.replicas(MAIN).map(|(id, it)| (id, it.status())));
    let longest = running.iter().max_by_key(|(_, it)| (it.last.term, it.last.index));
    let Some(&(node, _)) = longest else { return };
    let epoch = hosts.invariants.epoch(MAIN);
    let idle = running.iter().filter(|(_, it)| !it.serving && it.epoch == epoch);
    let idle = idle.map(|(id, _)| *id).collect();
    hosts.command(cluster, node, MAIN, Command::Recover(Recovery { epoch, idle }));
}

impl<C: ChainClients> Workload for Chains<C> {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        self.hosts.poll(cluster)?;
        self.control.iter_mut().for_each(|control| control.poll(cluster, &mut self.hosts));
        Ok(())
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        // Another workload may have stopped a host in its own tick.
        self.poll(cluster)?;
        self.hosts.tick(cluster)?;
        self.check_ends(cluster)?;
        self.control.iter_mut().try_for_each(|it| it.tick(cluster, &mut self.hosts))?;
        if let Some(mut spanning) = self.spanning.take() {
            spanning.tick(cluster, self)?;
            self.spanning = Some(spanning);
        }
        if self.has_clients { self.run_clients(cluster) } else { Ok(()) }
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.hosts.stop_faults(cluster);
        self.spanning.iter_mut().for_each(|it| it.stop_faults());
        let now = cluster.now();
        self.control.iter_mut().for_each(|it| it.requests.retain(|(at, _)| *at <= now));
        self.stopped = Some((now, self.clients.iter().map(C::writes).collect()));
    }

    /// Waits until every chain is in place and takes writes, and then until every call is answered.
    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        if let Some(failure) =
            self.misplacement(cluster).or_else(|| self.spanning.as_mut()?.awaited())
        {
            return Ok(Some(failure));
        }
        if let (Some((_, before)), false) = (&self.stopped, self.has_healed) {
            let is_stuck =
                |it: &usize| self.clients[*it].writes() < before[*it] + self.final_writes;
            if let Some(chain) = self.existing().find(is_stuck) {
                return Ok(Some(self.unmet("the chain heals", chain)));
            }
            self.has_healed = true;
            self.clients.iter_mut().for_each(|clients| clients.set_stopped(true));
        }
        for chain in self.existing() {
            if !self.clients[chain].are_idle() || !self.have_replicas_converged(chain) {
                return Ok(Some(self.unmet("every call is answered", chain)));
            }
            let digests = self.hosts.replicas(chain).map(|(_, it)| it.machine().digest());
            let digests = Vec::from_iter(digests);
            ensure(
                C::DIVERGES || digests.iter().all(|it| *it == digests[0]),
                "one history",
                || format!("states differ: {digests:x?}"),
            )?;
        }
        Ok(None)
    }

    fn check(&mut self, _: &mut Cluster) -> Checked {
        let check = |it| check_history::linearizable(&Kv::default(), it, self.checker_steps);
        self.spanning.iter().try_for_each(|it| it.check(self.checker_steps))?;
        self.clients.iter().map(C::history).try_for_each(check)
    }

    fn history(&self) -> Option<String> {
        Some(json_lines::write(&Kv::default(), self.clients[MAIN].history()))
    }

    fn register(&self, node: NodeId, registration: &mut Registration) {
        self.control.iter().for_each(|control| control.register(node, registration));
    }

    fn holdings(
        &self,
        cluster: &Cluster,
        voter: NodeId,
        node: NodeId,
    ) -> Vec<(&'static str, Option<u64>)> {
        let known = self.hosts.views_at(cluster, voter).zip(self.control.as_ref());
        let count = known.and_then(|((views, is_current), control)| {
            let count = |(chain, name): (usize, &&str)| {
                let views = ViewKnowledge { view: views.all().get(*name), is_current };
                Some(control.placer(voter, chain)?.replicas_on(node, views))
            };
            // A node that has just started has no placers until its first tick.
            control.placer(voter, MAIN)?;
            self.hosts.setting.names.iter().enumerate().filter_map(count).sum()
        });
        vec![("Redis replicas", count)]
    }

    fn check_removal(
        &self,
        cluster: &Cluster,
        voter: NodeId,
        departure: &Departure,
    ) -> Option<String> {
        let control = self.control.as_ref()?;
        let known = self.hosts.views_at(cluster, voter);
        let view = |(chain, name): (usize, &&str)| {
            control.placer(voter, chain)?;
            Some((name.to_string(), known?.0.all().get(*name)?.clone()))
        };
        let views = Vec::from_iter(self.hosts.setting.names.iter().enumerate().filter_map(view));
        quorate_chain::check_removal(
            departure,
            &views,
            known.is_some_and(|(_, is_current)| is_current),
        )
    }

    fn shortfall(&self, cluster: &Cluster, node: NodeId) -> Option<String> {
        let control = self.control.as_ref()?;
        let lacks_replica = |chain: &usize| {
            let Some(placer) = control.placer(node, *chain) else { return false };
            let replica = self.hosts.replica(node, *chain);
            let status = replica.map(|it| it.status()).filter(|it| it.serving);
            let is_serving = match status {
                Some(status) => Some(cluster.clock(node) < status.present_until),
                None => placer.must_run().then_some(false),
            };
            let missing =
                placer.assignment().zip(replica).map(|(row, it)| row.missing_from(it.view()));
            quorate_chain::lacks_replica(is_serving, &missing.unwrap_or_default())
        };
        let chain = (0..self.clients.len()).find(lacks_replica)?;
        Some(format!("a replica of the chain {} does not serve", self.hosts.setting.names[chain]))
    }
}
