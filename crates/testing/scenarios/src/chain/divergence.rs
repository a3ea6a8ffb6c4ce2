//! Silently changes the state of a chain's replicas, under all other faults. The checks are those
//! of [`divergence`](crate::divergence).
//!
//! In the final round, the replicas of a minority must discard their directories, and no others.

use std::time::Duration;

use quorate_chain::Config;
use quorate_checker::HistoryOf;
use quorate_checker::models::Kv;
use quorate_contracts::{Incarnation, NodeId, Random, Time};

use super::clients::{ChainClients, Route};
use super::hosts::Hosts;
use super::run::{Run, start};
use super::setting::{MAIN, Setting};
use crate::divergence::tally::{self, INTERVAL, Request, TallyServer, Witness};
use crate::faults::chains::ChainAction;
use crate::faults::plan::Action;
use crate::simulation::Checked;
use crate::{Failure, Report, RunOptions, Summary, script};

/// The scenario's name.
pub const NAME: &str = "chain-divergence";

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut setting = Setting { reports_intact: true, ..Setting::of_seed(seed) };
    setting.config.digest_interval = Some(INTERVAL);
    setting.rates.corrupt = 2_000;
    let mut script = setting.script(NAME, seed);
    let changes = Random::new(seed).derive("changes").below(3);
    let mut count = 0..;
    script.plan.retain(|planned| match planned.action {
        Action::Chain { action: ChainAction::Corrupt(_), .. } => count.next() < Some(changes),
        _ => true,
    });
    script::run(script, options, |script, keep| {
        start(setting, script, keep).with_epilogue(final_round)
    })
}

/// Clients that send writes to random nodes, and never retry.
struct Adders {
    random: Random,
    witness: Witness,
    is_stopped: bool,
    writes: u64,
    history: HistoryOf<Kv>,
}

impl ChainClients for Adders {
    type Service = TallyServer;

    const DIVERGES: bool = true;

    fn new(random: Random, _: &Setting) -> Self {
        let (witness, history) = Default::default();
        Self { random, witness, is_stopped: false, writes: 0, history }
    }

    fn service(config: &Config, generation: u64) -> TallyServer {
        TallyServer::new(config.node, generation)
    }

    fn is_busy(_: &TallyServer) -> bool {
        false
    }

    fn perform(&mut self, _: Time, action: ChainAction) -> Option<Request> {
        let ChainAction::Corrupt(error) = action else { return None };
        Some(Request::Corrupt(error))
    }

    fn act(&mut self, _: Time, route: Route<'_>) -> Vec<(NodeId, Request)> {
        let writes = !self.is_stopped && self.random.chance_ppm(300_000);
        Vec::from_iter(writes.then(|| (route(), Request::Add(self.random.next_u64()))))
    }

    fn receive(&mut self, _: Time, (): ()) -> Result<(), Failure> {
        self.writes += 1;
        Ok(())
    }

    fn observe(&mut self, hosts: &Hosts<Self>) -> Checked {
        hosts.replicas(MAIN).for_each(|(id, replica)| self.witness.record(id, replica.machine()));
        hosts.replicas(MAIN).try_for_each(|(id, it)| self.witness.check(id, it.findings(), 2))
    }

    fn set_stopped(&mut self, is_stopped: bool) {
        self.is_stopped = is_stopped;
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

fn errors(hosts: &Hosts<Adders>) -> Vec<u64> {
    hosts.replicas(MAIN).map(|(_, replica)| replica.machine().error()).collect()
}

fn incarnations(hosts: &Hosts<Adders>) -> Vec<Incarnation> {
    hosts.setting.members().map(|id| hosts.volume(id, MAIN).incarnation).collect()
}

/// Writes for a while, and then waits until the chain has settled.
fn converge(run: &mut Run<Adders>) -> Checked {
    let began = run.cluster.now();
    let adders = &mut run.workload.chains.clients[MAIN];
    adders.is_stopped = false;
    let writes = adders.writes;
    run.wait(RECOVERY_TIMEOUT, Duration::from_millis(5), |run| {
        let adders = &mut run.workload.chains.clients[MAIN];
        adders.is_stopped = run.cluster.now().since(began) >= INTERVAL && adders.writes > writes;
        let hosts = &run.workload.chains.hosts;
        let errors = errors(hosts);
        let mut replicas = hosts.replicas(MAIN).map(|(_, replica)| replica);
        if adders.is_stopped
            && hosts.serve(MAIN, hosts.setting.members())
            && replicas.all(|it| tally::is_settled(it.findings(), it.status().last.index, &errors))
        {
            return Ok(None);
        }
        let findings = Vec::from_iter(hosts.replicas(MAIN).map(|(_, it)| it.findings()));
        let what = format!("errors {errors:x?}, {findings:?}");
        Ok(Some(Failure::liveness("divergence is noticed", what)))
    })
}

fn final_round(run: &mut Run<Adders>) -> Checked {
    converge(run)?;
    let hosts = &run.workload.chains.hosts;
    let nodes: Vec<NodeId> = hosts.setting.members().collect();
    let mut planted = errors(hosts);
    let before = incarnations(hosts);
    let random = &mut Random::new(run.script.seed).derive("divergence");
    for (node, error) in tally::draw_errors(random, &nodes) {
        run.perform(&Action::Chain { node, chain: MAIN, action: ChainAction::Corrupt(error) })?;
        nodes.iter().zip(&mut planted).filter(|(id, _)| **id == node).for_each(|it| *it.1 = error);
    }
    let expected = tally::after_rebuilds(&planted);
    converge(run)?;
    let hosts = &run.workload.chains.hosts;
    let were_wrong = planted.iter().zip(&expected).map(|(was, is)| was != is);
    let were_rebuilt = before.into_iter().zip(incarnations(hosts)).map(|(was, is)| was != is);
    if errors(hosts) == expected && were_wrong.eq(were_rebuilt) {
        return Ok(());
    }
    let what = format!("errors {planted:x?} became {:x?}", errors(hosts));
    Err(Failure::safety("only a majority stops a replica", what))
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
