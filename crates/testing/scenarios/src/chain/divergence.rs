//! Silently changes the state of a chain's replicas, under all other faults. The checks are those
//! of [`divergence`](crate::divergence).
//!
//! In the final round, the replicas of a minority must discard their directories, and no others.

use std::time::Duration;

use quorate_chain::Config;
use quorate_checker::HistoryOf;
use quorate_checker::models::Kv;
use quorate_contracts::{Incarnation, NodeId, Random, Time};

use super::fault_profile::FaultProfile;
use super::node::Command;
use super::run::Run;
use super::workload::Workload;
use crate::divergence::tally::{self, INTERVAL, Request, TallyServer, Witness};
use crate::{Failure, Report, RunOptions, Summary, guarded};

/// The scenario's name.
pub const NAME: &str = "chain-divergence";

const STORM: Duration = Duration::from_secs(8);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the scenario with one seed. Failures are not shrunk.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut profile = FaultProfile::of_seed(seed);
    profile.digest_interval = Some(INTERVAL);
    profile.reports_intact = true;
    let mut script = Script {
        run: Run::new(seed, profile),
        random: Random::new(seed).derive("divergence"),
        witness: Witness::default(),
    };
    if options.trace {
        script.run.start_trace();
    }
    let outcome = guarded(|| script.run());
    super::conclude(NAME, seed, &script.run, options, outcome)
}

/// Clients that write at random nodes, and never retry.
struct Adders {
    random: Random,
    nodes: Vec<NodeId>,
    is_stopped: bool,
    writes: u64,
    history: HistoryOf<Kv>,
}

impl Workload for Adders {
    type Service = TallyServer;

    const NAME: &str = NAME;
    const DIVERGES: bool = true;

    fn new(random: Random, profile: &FaultProfile) -> Self {
        let nodes = profile.setting().members().collect();
        Self { random, nodes, is_stopped: false, writes: 0, history: HistoryOf::<Kv>::default() }
    }

    fn service(config: &Config, generation: u64) -> TallyServer {
        TallyServer::new(config.node, generation)
    }

    fn is_busy(_: &TallyServer) -> bool {
        false
    }

    fn act(&mut self, _: Time) -> Vec<(NodeId, Request)> {
        let node = self.nodes[self.random.below(self.nodes.len() as u64) as usize];
        let writes = !self.is_stopped && self.random.chance_ppm(300_000);
        Vec::from_iter(writes.then(|| (node, Request::Add(self.random.next_u64()))))
    }

    fn receive(&mut self, _: Time, (): ()) -> Result<(), Failure> {
        self.writes += 1;
        Ok(())
    }

    fn stop(&mut self) {
        self.is_stopped = true;
    }

    fn are_idle(&self) -> bool {
        true
    }

    fn writes(&self) -> u64 {
        self.writes
    }

    fn history(&self) -> &HistoryOf<Kv> {
        &self.history
    }
}

struct Script {
    run: Run<Adders>,
    random: Random,
    witness: Witness,
}

impl Script {
    fn run(&mut self) -> Result<(), Failure> {
        let mut changes_left = self.random.below(3);
        while self.run.peers.now() < Time::ZERO + STORM {
            if changes_left > 0 && self.random.chance_ppm(2_000) {
                changes_left -= 1;
                let node = self.run.setting.any_member(&mut self.random);
                self.run.command(node, Command::Client(Request::Corrupt(self.random.next_u64())));
            }
            self.tick()?;
            self.run.inject_faults();
        }
        self.run.heal_and_recover()?;
        self.converge()?;
        self.final_round()
    }

    fn tick(&mut self) -> Result<(), Failure> {
        self.run.tick()?;
        let replicas =
            self.run.setting.members().filter_map(|id| Some((id, self.run.replica(id)?)));
        let replicas: Vec<_> = replicas.collect();
        replicas.iter().for_each(|(id, replica)| self.witness.record(*id, replica.machine()));
        replicas.iter().try_for_each(|(id, replica)| self.witness.check(*id, replica.findings(), 2))
    }

    fn errors(&self) -> Vec<u64> {
        let replicas = self.run.setting.members().filter_map(|id| self.run.replica(id));
        replicas.map(|replica| replica.machine().error()).collect()
    }

    fn incarnations(&self) -> Vec<Incarnation> {
        self.run.setting.members().map(|id| self.run.volume(id).incarnation).collect()
    }

    fn is_settled(&self) -> bool {
        let errors = self.errors();
        let mut replicas = self.run.setting.members().filter_map(|id| self.run.replica(id));
        self.run.is_whole()
            && replicas.all(|it| tally::is_settled(it.findings(), it.status().last.index, &errors))
    }

    /// Writes for a while, and then waits until the chain has settled.
    fn converge(&mut self) -> Result<(), Failure> {
        let began = self.run.peers.now();
        let writes = self.run.clients.writes;
        self.run.clients.is_stopped = false;
        while !self.run.clients.is_stopped || !self.is_settled() {
            let waited = self.run.peers.now().since(began);
            if waited >= RECOVERY_TIMEOUT {
                let findings = self.run.setting.members().filter_map(|id| self.run.replica(id));
                let findings: Vec<_> = findings.map(|replica| replica.findings()).collect();
                let what = format!("errors {:x?}, {findings:?}", self.errors());
                return Err(Failure::liveness("divergence is noticed", what));
            }
            self.tick()?;
            self.run.clients.is_stopped = waited >= INTERVAL && self.run.clients.writes > writes;
        }
        Ok(())
    }

    fn final_round(&mut self) -> Result<(), Failure> {
        let nodes: Vec<NodeId> = self.run.setting.members().collect();
        let mut errors = self.errors();
        let before = self.incarnations();
        for (node, error) in tally::draw_errors(&mut self.random, &nodes) {
            self.run.command(node, Command::Client(Request::Corrupt(error)));
            nodes
                .iter()
                .zip(&mut errors)
                .filter(|(id, _)| **id == node)
                .for_each(|it| *it.1 = error);
        }
        let expected = tally::after_rebuilds(&errors);
        self.converge()?;
        let were_wrong = errors.iter().zip(&expected).map(|(was, is)| was != is);
        let were_rebuilt = before.into_iter().zip(self.incarnations()).map(|(was, is)| was != is);
        if self.errors() == expected && were_wrong.eq(were_rebuilt) {
            return Ok(());
        }
        let what = format!("errors {errors:x?} became {:x?}", self.errors());
        Err(Failure::safety("only a majority stops a replica", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn a_diverged_replica_of_a_chain_is_noticed_and_rebuilt() {
        crate::must_pass(run, 1..=40);
    }
}
