//! Tests the replacement of dead voters under faults (RAFT-22). Three voters and three workers suffer
//! the usual crashes and partitions, and outages that last longer than the delay.
//!
//! The controller decides, on the hosts of the scenario `management`.
//! Raft's properties, which exclude two majorities, must hold in every group after each step. Every
//! roster must have three voters and at most one learner.
//!
//! After the faults, one voter dies, and sometimes the first candidate too. Three live voters must
//! return by themselves. When the dead come back they must become workers, and no acknowledged write
//! may be lost. Finally a voter falls silent, and an operator tries to remove another one.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};

use super::cluster::Cluster;
use super::{FOUNDERS, LEDGERS, RECOVERY_TIMEOUT, SERVERS, draw};
use crate::faults::plan::{Action, TICK};
use crate::management::Site;
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "replacement";

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    script::run(draw(NAME, seed), options, Run::new)
}

struct Run {
    script: Script,
    site: Site,
    random: Random,
    /// The nodes that do not restart, and until when.
    outages: BTreeMap<NodeId, Time>,
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        let mut random = Random::new(script.seed).derive("outages");
        let cluster = Cluster::new(script.seed, &script.profile, keep.trace, LEDGERS);
        let delay = Duration::from_millis(random.between(500, 3_000));
        let site = Site::new(cluster, random.derive("site"), Some(delay), SERVERS - FOUNDERS);
        Self { script, site, random, outages: BTreeMap::new() }
    }

    fn tick(&mut self) -> Result<(), Failure> {
        self.site.cluster.run_for(TICK)?;
        self.site.cluster.take_changes();
        self.site.cluster.take_ledger_replies();
        self.site.tick()?;
        let roster = self.site.cluster.newest();
        if roster.voters().len() != FOUNDERS as usize || roster.observers().len() > 1 {
            return Err(Failure::safety("one voter is replaced at a time", format!("{roster:?}")));
        }
        Ok(())
    }

    fn run_until(
        &mut self,
        property: &'static str,
        mut holds: impl FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), Failure> {
        let end = self.site.cluster.now() + RECOVERY_TIMEOUT;
        loop {
            self.tick()?;
            match holds(self) {
                Ok(()) => return Ok(()),
                Err(what) if self.site.cluster.now() >= end => {
                    return Err(Failure::liveness(property, what));
                }
                Err(_) => {}
            }
        }
    }

    fn perform(&mut self, action: &Action) -> Result<(), Failure> {
        match *action {
            Action::Restart { node } if self.outages.contains_key(&node) => {}
            Action::Restart { node } => self.site.start(node),
            Action::Crash { node, .. } if self.site.is_worker(node) => {
                self.site.crash(node);
            }
            _ => self.site.cluster.perform(action, &self.script.profile)?,
        }
        Ok(())
    }

    /// Ends the outages that are over, and sometimes begins one.
    fn cause_outages(&mut self) {
        let now = self.site.cluster.now();
        for (node, _) in self.outages.extract_if(.., |_, until| *until <= now) {
            self.site.start(node);
        }
        if self.random.chance_ppm(if self.outages.is_empty() { 30_000 } else { 1_000 }) {
            let node = self.any_member();
            self.outages.insert(node, now + Duration::from_millis(self.random.between(500, 6_000)));
            self.site.crash(node);
        }
    }

    fn any_member(&mut self) -> NodeId {
        let members: Vec<NodeId> = self.site.cluster.newest().members.into_keys().collect();
        members[self.random.below(members.len() as u64) as usize]
    }

    /// Checks that three voters run and agree, and that no promotion is under way.
    fn is_whole(&mut self) -> Result<(), String> {
        let learners = self.site.cluster.newest().observers();
        if !learners.is_empty() {
            return Err(format!("{learners:?} is still a learner"));
        }
        self.site.cluster.agreement()
    }

    /// Starts all nodes, and waits until those outside the roster are workers.
    fn converge(&mut self) -> Result<(), Failure> {
        for node in (1..=SERVERS).map(NodeId) {
            self.site.start(node);
        }
        // Pauses and late proposals end within this time.
        let quiet = self.site.cluster.now() + Duration::from_secs(12);
        while self.site.cluster.now() < quiet {
            self.tick()?;
        }
        self.run_until("every node has the role that the roster gives it", |run| {
            run.is_whole()?;
            let members = run.site.cluster.newest().members;
            let is_wrong = |id: &NodeId| run.site.is_worker(*id) == members.contains_key(id);
            let wrong = (1..=SERVERS).map(NodeId).find(is_wrong);
            wrong.map_or(Ok(()), |id| Err(format!("{id} has the wrong role for {members:?}")))
        })
    }

    /// Kills a voter, and in some runs the first candidate too.
    fn lose_a_voter(&mut self) -> Result<(), Failure> {
        let voter = self.any_member();
        let mut kills_candidate = self.random.chance_ppm(300_000);
        self.site.crash(voter);
        self.run_until("the number of voters returns", |run| {
            let learner = run.site.cluster.newest().observers().first().copied();
            if let Some(candidate) = learner.filter(|_| kills_candidate) {
                kills_candidate = false;
                run.site.crash(candidate);
            }
            run.is_whole()
        })
    }

    fn check_writes(&mut self) -> Result<(), Failure> {
        const LAST: u64 = 1 << 40;
        let member = self.any_member();
        self.site.cluster.write(member, LAST)?;
        self.run_until("progress", |run| {
            let is_done = run.site.cluster.has_written(LAST);
            is_done.then_some(()).ok_or_else(|| format!("{member} cannot write to every group"))
        })?;
        self.site.cluster.check_ledgers(member)
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        let mut plan = std::mem::take(&mut self.script.plan).into_iter().peekable();
        while self.site.cluster.now() < Time::ZERO + STORM {
            self.tick()?;
            while let Some(planned) = plan.next_if(|planned| planned.at <= self.site.cluster.now())
            {
                self.perform(&planned.action)?;
            }
            if self.site.cluster.now() > Time::from_millis(2_000) {
                self.cause_outages();
            }
        }
        self.site.cluster.stop_faults();
        self.converge()?;
        self.lose_a_voter()?;
        self.converge()?;
        self.check_writes()?;
        self.site.remove_beside_silent_voter()
    }

    fn cluster(&self) -> &quorate_sim::Cluster {
        &self.site.cluster
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RAFT-22: runs a few seeds. Use `quorate sim replacement` to run thousands.
    #[test]
    fn dead_voters_are_replaced_under_random_faults() {
        crate::must_pass(run, 1..=10);
    }
}
