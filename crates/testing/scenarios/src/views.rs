//! Tests the configuration service on a real Raft group under all fault types (CR-5). The view
//! changes constantly, while the nodes hold leases and act on the view that they know.
//!
//! Once a view is settled, a node that has lost its role must no longer act on an older view. At
//! the end, every node must hold a lease and know the same settled view.
//!
//! Replication within a view is tested separately, in [`chain`](crate::chain).

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{Incarnation, NodeId, Random, RequestId, Time};
use quorate_sim::{Cluster, World};
use quorate_views::{
    Change, Epoch, Holder, LeaseTerms, Member, Nonce, Role, View, ViewServer, ViewServerInput,
    ViewServerRequest, Views,
};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Planned;
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "views";

/// The name of the view that the scenario changes.
const VIEW: &str = "chain";
const TICK: Duration = Duration::from_millis(5);
/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    script::run(Script::draw(NAME.to_string(), seed, profile), options, Run::new)
}

struct Run {
    script: Script,
    world: World<ViewServer>,
    terms: LeaseTerms,
    random: Random,
    /// The probability per tick that the view changes, in parts per million.
    change_ppm: u32,
    /// Each node's process generation and lease holder.
    holders: BTreeMap<NodeId, (u64, Holder)>,
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        let options = script.profile.world(keep.trace);
        let mut random = Random::new(script.seed).derive("views");
        let length = Duration::from_millis(random.between(200, 1_500));
        let terms = LeaseTerms { length, drift_ppm: options.drift_ppm_max as u32 + 1 };
        let mut world = World::new(script.seed, options, move |node, seed| {
            (Views::default(), ViewServer::new(node, terms, RequestId::first(seed)))
        });
        script.prepare(keep, &mut world);
        let change_ppm = random.between(2_000, 40_000) as u32;
        Self { script, world, terms, random, change_ppm, holders: BTreeMap::new() }
    }

    fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        while self.world.now() < end {
            self.renew()?;
            self.change()?;
            let next = (self.world.now() + TICK).min(end);
            self.world.run_until(next)?;
            self.receive();
            self.check()?;
        }
        Ok(())
    }

    /// Sends each node's lease requests. Requests from crashed nodes are dropped, and a restarted
    /// node begins without a lease.
    fn renew(&mut self) -> Result<(), Failure> {
        for node in self.world.ids() {
            let generation = self.world.generation(node);
            let now = self.world.clock(node);
            let new = || (generation, Holder::new(self.terms, Nonce(generation << 32)));
            let (known, holder) = self.holders.entry(node).or_insert_with(new);
            if *known != generation {
                (*known, *holder) = new();
            }
            if let Some(ask) = holder.wake(now) {
                self.world.request(node, ViewServerInput::Local(ViewServerRequest::Ask(ask)))?;
            }
        }
        Ok(())
    }

    fn receive(&mut self) {
        for (_, (node, update)) in self.world.take_replies() {
            let generation = self.world.generation(node);
            let holder = self.holders.get_mut(&node).filter(|(known, _)| *known == generation);
            holder.into_iter().for_each(|(_, holder)| holder.receive(update.clone()));
        }
    }

    /// Occasionally proposes a new set of serving nodes.
    fn change(&mut self) -> Result<(), Failure> {
        let ids = self.world.ids();
        let node = ids[self.random.below(ids.len() as u64) as usize];
        let mut members: Vec<Member> = ids
            .iter()
            .map(|node| {
                let serves = self.random.chance_ppm(600_000);
                let role = if serves { Role::Serving } else { Role::Joining };
                Member { node: *node, incarnation: Incarnation(1), role }
            })
            .collect();
        members.retain(|_| self.random.chance_ppm(800_000));
        if self.random.chance_ppm(self.change_ppm) {
            let from = self.known(node).map_or(Epoch(0), |view| view.epoch);
            let change = Change { name: VIEW.to_owned(), from, members };
            self.world.request(node, ViewServerInput::Local(ViewServerRequest::Change(change)))?;
        }
        Ok(())
    }

    fn known(&self, node: NodeId) -> Option<&View> {
        self.holders.get(&node).and_then(|(_, holder)| holder.views().get(VIEW))
    }

    /// Whether the node's current view allows it to serve reads.
    fn acts(&self, node: NodeId) -> bool {
        let serves = |view: &View| view.serving().any(|member| member.node == node);
        let holds = |(generation, holder): &(u64, Holder)| {
            self.world.is_up(node)
                && *generation == self.world.generation(node)
                && self.world.clock(node) < holder.until()
        };
        self.holders.get(&node).is_some_and(holds) && self.known(node).is_some_and(serves)
    }

    fn check(&self) -> Result<(), Failure> {
        let views = self.world.up().filter_map(|replica| replica.machine().all().get(VIEW));
        let settled = views.filter(|view| view.is_settled()).max_by_key(|view| view.epoch);
        let Some(settled) = settled else { return Ok(()) };
        for node in self.world.ids().into_iter().filter(|node| self.acts(*node)) {
            let known = self.known(node).map_or(Epoch(0), |view| view.epoch);
            let serves = settled.serving().any(|member| member.node == node);
            if known < settled.epoch && !serves {
                let what = format!("{node} acts on {known}, and {} is settled", settled.epoch);
                return Err(Failure::safety("one view at a time", what));
            }
        }
        Ok(())
    }

    /// Stops faults and view changes, then waits for recovery.
    fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.world.stop_faults();
        self.change_ppm = 0;
        let end = self.world.now() + RECOVERY_TIMEOUT;
        while !self.is_well() {
            if self.world.now() >= end {
                let known: Vec<_> = self.world.ids().iter().map(|id| self.known(*id)).collect();
                return Err(Failure::liveness("everybody knows the view", format!("{known:?}")));
            }
            self.world.restore_refused();
            self.world.restart_all();
            let next = self.world.now() + Duration::from_millis(100);
            self.run_until(next)?;
        }
        Ok(())
    }

    fn is_well(&self) -> bool {
        let ids = self.world.ids();
        let first = self.known(ids[0]);
        ids.iter().all(|node| {
            let holds = |(_, holder): &(u64, Holder)| self.world.clock(*node) < holder.until();
            self.holders.get(node).is_some_and(holds) && self.known(*node) == first
        }) && first.is_none_or(View::is_settled)
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.run_until(at)?;
            // Skip Raft membership changes, because the `roster` scenario covers them.
            if !action.changes_members() {
                action.inject_fault(&mut self.world, &self.script.profile)?;
            }
        }
        self.run_until(Time::ZERO + STORM)?;
        self.heal_and_recover()
    }

    fn cluster(&self) -> &Cluster {
        &self.world
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CR-5: runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn no_node_acts_on_a_superseded_view() {
        crate::must_pass(run, 1..=30);
    }
}
