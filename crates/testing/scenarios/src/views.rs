//! Tests the configuration service on a real Raft group under all fault types (CR-5). The view
//! changes constantly, while the nodes hold leases and act on the view that they know.
//!
//! Once a view is settled, a node that has lost its role must no longer act on an older view. At
//! the end, every node must hold a lease and know the same settled view.
//!
//! Replication within a view is tested separately, in [`chain`](crate::chain).

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{GroupId, Incarnation, NodeId, Random, RequestId};
use quorate_sim::{Cluster, Groups, Handle};
use quorate_views::{
    Change, Epoch, Holder, LeaseTerms, Member, Nonce, Role, View, ViewServer, ViewServerInput,
    ViewServerRequest, Views,
};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Action;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "views";

/// The name of the view that the scenario changes.
const VIEW: &str = "chain";
const PHASES: Phases = Phases { tick: Duration::from_millis(5), ..Phases::USUAL };

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    // The scenario `roster` covers Raft's membership changes.
    let script = Script::draw(NAME.to_string(), seed, profile).without(Action::changes_members);
    script::run(script, options, simulation)
}

fn simulation(script: Script, keep: Keep) -> Simulation<LeaseHolders> {
    let options = script.profile.world(keep.trace);
    let mut random = Random::new(script.seed).derive("views");
    let length = Duration::from_millis(random.between(200, 1_500));
    let terms = LeaseTerms { length, drift_ppm: options.drift_ppm_max as u32 + 1 };
    let mut groups = Groups::default();
    let group = groups.add(GroupId(1), move |node, seed| {
        (Views::default(), ViewServer::new(node, terms, RequestId::first(seed)))
    });
    let cluster = script.cluster(keep, options, groups);
    let change_ppm = random.between(2_000, 40_000) as u32;
    let workload = LeaseHolders { group, terms, random, change_ppm, holders: BTreeMap::new() };
    Simulation::new(script, PHASES, cluster, workload)
}

struct LeaseHolders {
    group: Handle<ViewServer>,
    terms: LeaseTerms,
    random: Random,
    /// The probability per tick that the view changes, in parts per million.
    change_ppm: u32,
    /// Each node's process generation and lease holder.
    holders: BTreeMap<NodeId, (u64, Holder)>,
}

impl LeaseHolders {
    /// Sends each node's lease requests. Requests from crashed nodes are dropped, and a restarted
    /// node begins without a lease.
    fn renew(&mut self, cluster: &mut Cluster) -> Checked {
        for node in cluster.ids() {
            let generation = cluster.generation(node);
            let now = cluster.clock(node);
            let new = || (generation, Holder::new(self.terms, Nonce(generation << 32)));
            let (known, holder) = self.holders.entry(node).or_insert_with(new);
            if *known != generation {
                (*known, *holder) = new();
            }
            if let Some(ask) = holder.wake(now) {
                let request = ViewServerInput::Local(ViewServerRequest::Ask(ask));
                cluster.request(&self.group, node, request)?;
            }
        }
        Ok(())
    }

    fn receive(&mut self, cluster: &Cluster) {
        for (_, (node, update)) in self.group.take_replies() {
            let generation = cluster.generation(node);
            let holder = self.holders.get_mut(&node).filter(|(known, _)| *known == generation);
            holder.into_iter().for_each(|(_, holder)| holder.receive(update.clone()));
        }
    }

    /// Occasionally proposes a new set of serving nodes.
    fn change(&mut self, cluster: &mut Cluster) -> Checked {
        let ids = cluster.ids();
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
            let request = ViewServerInput::Local(ViewServerRequest::Change(change));
            cluster.request(&self.group, node, request)?;
        }
        Ok(())
    }

    fn known(&self, node: NodeId) -> Option<&View> {
        self.holders.get(&node).and_then(|(_, holder)| holder.views().get(VIEW))
    }

    /// Whether the node's current view allows it to serve reads.
    fn acts(&self, cluster: &Cluster, node: NodeId) -> bool {
        let serves = |view: &View| view.serving().any(|member| member.node == node);
        let holds = |(generation, holder): &(u64, Holder)| {
            cluster.is_up(node)
                && *generation == cluster.generation(node)
                && cluster.clock(node) < holder.until()
        };
        self.holders.get(&node).is_some_and(holds) && self.known(node).is_some_and(serves)
    }

    fn check_one_view(&self, cluster: &Cluster) -> Checked {
        let views =
            cluster.replicas(&self.group).filter_map(|replica| replica.machine().all().get(VIEW));
        let settled = views.filter(|view| view.is_settled()).max_by_key(|view| view.epoch);
        let Some(settled) = settled else { return Ok(()) };
        for node in cluster.ids().into_iter().filter(|node| self.acts(cluster, *node)) {
            let known = self.known(node).map_or(Epoch(0), |view| view.epoch);
            let serves = settled.serving().any(|member| member.node == node);
            if known < settled.epoch && !serves {
                let what = format!("{node} acts on {known}, and {} is settled", settled.epoch);
                return Err(Failure::safety("one view at a time", what));
            }
        }
        Ok(())
    }
}

impl Workload for LeaseHolders {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.receive(cluster);
        self.check_one_view(cluster)?;
        self.renew(cluster)?;
        self.change(cluster)
    }

    fn stop_faults(&mut self, _: &mut Cluster) {
        self.change_ppm = 0;
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        let known: Vec<_> = cluster.ids().into_iter().map(|id| self.known(id)).collect();
        let has_lease = |node| {
            self.holders.get(&node).is_some_and(|(_, holder)| cluster.clock(node) < holder.until())
        };
        let has_recovered = cluster.ids().into_iter().all(has_lease)
            && known.iter().all(|view| *view == known[0])
            && known[0].is_none_or(View::is_settled);
        let failure = || Failure::liveness("all nodes learn the view", format!("{known:?}"));
        Ok((!has_recovered).then(failure))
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
