//! Tests the replacement of dead voters under faults (RAFT-22). Three voters and three workers suffer
//! the usual crashes and partitions, and outages that last longer than the delay.
//!
//! The nodes' real management decides, as in the scenario `management`.
//! Raft's properties, which exclude two majorities, must hold in every group after each step. Every
//! roster must have three voters and at most one learner.
//!
//! After the faults, one voter dies, and sometimes the first candidate too. Three live voters must
//! return by themselves. When the dead come back they must become workers, and no acknowledged write
//! may be lost. Finally a voter falls silent, and an operator tries to remove another one.

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_sim::{Cluster, Handle};

use super::ledgers::LedgerWriters;
use super::{FOUNDERS, LEDGERS, RECOVERY_TIMEOUT, draw};
use crate::agreement::follows_roster;
use crate::faults::plan::{Action, TICK};
use crate::ledger::Clerk;
use crate::management::silent_voter::remove_beside_silent_voter;
use crate::management::{self, QUIET, Setup, Site};
use crate::report::ensure;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "replacement";

const OUTAGE: &str = "switch a member off for some seconds";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let script = draw(NAME, seed)
        .without(|action| action.changes_members() || action.harms_disk())
        .with_actions(OUTAGE, 6_000, |_, random| Action::Custom {
            name: OUTAGE,
            node: NodeId(0),
            pick: random.next_u64(),
        });
    script::run(script, options, simulation)
}

fn simulation(script: Script, keep: Keep) -> Simulation<Site> {
    let (mut groups, registry) = management::system_group();
    let ledgers =
        Vec::from_iter((1..=LEDGERS).map(|id| LedgerWriters::new(&mut groups, GroupId(id))));
    let ledger = ledgers[0].group.clone();
    let mut services: Vec<Box<dyn Workload>> = vec![registry];
    services.extend(ledgers.into_iter().map(|it| Box::new(it) as Box<dyn Workload>));
    services.push(Box::new(Outages::default()));
    let mut cluster = script.cluster(keep, management::world(&script, keep), groups);
    let mut random = Random::new(script.seed).derive("replacement");
    let delay = Duration::from_millis(random.between(500, 3_000));
    let setup =
        Setup { hosts: script.profile.nodes, is_enrolled: false, replacement_delay: Some(delay) };
    let site = Site::new(&mut cluster, services, &setup, random.derive("site"));
    Simulation::new(script, Phases::USUAL, cluster, site).with_epilogue(move |run| {
        lose_a_voter(run, &ledger, &mut random)?;
        // Remove `Outages` and its check, because from here on the operator lowers the number of voters.
        run.workload.services.pop();
        remove_beside_silent_voter(run, &ledger)
    })
}

/// The hosts that are switched off, and until when.
#[derive(Default)]
struct Outages(Vec<(NodeId, Time)>);

impl Workload for Outages {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        let now = cluster.now();
        self.0
            .extract_if(.., |(_, until)| *until <= now)
            .for_each(|(node, _)| cluster.switch_on(node));
        let roster = cluster.newest_roster();
        let is_orderly =
            roster.voters().len() == FOUNDERS as usize && roster.observers().len() <= 1;
        ensure(is_orderly, "one voter is replaced at a time", || format!("{roster:?}"))
    }

    /// A second outage at the same time is rare.
    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        if let Action::Custom { name: OUTAGE, pick, .. } = *action {
            let mut random = Random::new(pick);
            if self.0.is_empty() || random.chance_ppm(150_000) {
                let node = cluster.any_member(&mut random);
                cluster.switch_off(node);
                self.0.push((
                    node,
                    cluster.now() + Duration::from_millis(random.between(500, 6_000)),
                ));
            }
        }
        Ok(())
    }

    fn recover(&mut self, _: &mut Cluster) -> Awaited {
        Ok(None)
    }
}

/// Checks that three voters run and agree, and that no promotion is under way.
fn is_whole(cluster: &Cluster, ledger: &Handle<Clerk>) -> Result<(), String> {
    let roster = cluster.newest_roster();
    match roster.members.iter().find(|(id, member)| !member.votes || cluster.is_off(**id)) {
        Some((id, _)) => Err(format!("{id} is a learner, or dead")),
        None => follows_roster(cluster, ledger),
    }
}

/// Kills a voter, and in some runs the first candidate too. They come back once they have been replaced.
fn lose_a_voter(
    run: &mut Simulation<Site>,
    ledger: &Handle<Clerk>,
    random: &mut Random,
) -> Checked {
    let mut kills_candidate = random.chance_ppm(300_000);
    run.cluster.switch_off(run.cluster.any_member(random));
    run.wait(RECOVERY_TIMEOUT, TICK, |run| {
        if let Some(&candidate) = run.cluster.newest_roster().observers().first()
            && std::mem::take(&mut kills_candidate)
        {
            run.cluster.switch_off(candidate);
        }
        let missing = is_whole(&run.cluster, ledger).err();
        Ok(missing.map(|what| Failure::liveness("the number of voters returns", what)))
    })?;
    run.cluster.ids().into_iter().for_each(|node| run.cluster.switch_on(node));
    run.run_for(QUIET)?;
    run.wait(RECOVERY_TIMEOUT, TICK, |Simulation { cluster, .. }| {
        let members = &cluster.newest_roster().members;
        let wrong =
            cluster.ids().into_iter().find(|id| cluster.is_worker(*id) == members.contains_key(id));
        let missing = wrong.map(|id| format!("{id} has the wrong role for {members:?}"));
        let property = "every node has the role that the roster gives it";
        Ok(missing
            .or(is_whole(cluster, ledger).err())
            .map(|what| Failure::liveness(property, what)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RAFT-22: runs a few seeds. Use `quorate sim replacement` to run thousands.
    #[test]
    fn dead_voters_are_replaced_under_random_faults() {
        crate::must_pass(run, 1..=10);
    }

    #[test]
    fn nodes_that_were_away_while_all_voters_were_replaced_find_the_new_ones() {
        let empty = Script::empty(1);
        let mut run =
            simulation(Script { profile: empty.profile.over(Some(7)), ..empty }, Keep::default());
        let [voter, worker] = [1, 7].map(NodeId);
        run.run_for(QUIET).unwrap();
        for node in [7, 1, 2, 3] {
            run.cluster.switch_off(NodeId(node));
            run.run_for(3 * QUIET).unwrap();
        }
        let voters = [4, 5, 6].map(NodeId);
        assert_eq!(run.cluster.newest_roster().voters(), voters.into());
        for nodes in [[2, 3], [1, 7]] {
            nodes.into_iter().for_each(|node| run.cluster.switch_on(NodeId(node)));
            run.run_for(QUIET).unwrap();
        }
        assert!(run.cluster.is_worker(voter));
        assert_eq!([voter, worker].map(|it| run.cluster.link_peers(it)), [voters; 2]);
    }
}
