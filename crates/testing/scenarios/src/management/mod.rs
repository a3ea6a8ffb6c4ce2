//! Runs the controller on a cluster with all its Raft groups. An operator makes random requests while
//! nodes crash, links are cut, clocks are wrong and builds are mixed. Each seed draws its own kinds of
//! requests, so that some runs have many of one kind.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the storm |
//! | `calm` | what must come to an end once the faults do |
//! | `operator` | the requests |
//! | `checks` | what must hold at all times, besides Raft's properties, which exclude two majorities |
//! | `silent_voter` | removals beside a silent voter, with which the scenario `replacement` ends |
//! | `site`, `host` | the hosts and their links. A certificate is an issuer, an address and a lifetime |
//! | `chores`, `leading` | what the nodes do with the controller's decisions |

mod calm;
mod checks;
mod chores;
mod host;
mod leading;
mod operator;
mod silent_voter;
mod site;

use std::time::Duration;

use quorate_contracts::{LOWEST_LEVEL, NodeId, Random, Time};
use quorate_controller::joining::Replaces;

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{self, Action, TICK};
use crate::roster::FOUNDERS;
use crate::roster::cluster::Cluster;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};
use host::DAY_S;
use operator::{JOINS_MAX, Operator, first_records};
pub(crate) use site::Site;

/// The scenario's name.
pub const NAME: &str = "management";

const STORM: Duration = Duration::from_secs(60);
/// Faults come in waves, between which operations can make progress.
const WAVE: Duration = Duration::from_secs(10);
const OPERATION_EVERY: Duration = Duration::from_millis(300);

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).with_room();
    let script = Script::draw(NAME.into(), seed, profile.over(Some(FOUNDERS + JOINS_MAX)));
    let plan = plan::draw(&script.profile, &Random::new(seed), Time::ZERO + STORM);
    script::run(Script { plan, ..script }, options, Run::new)
}

/// A kind of request, or of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Join,
    Restart,
    Upgrade,
    Rotate,
    Drain,
    Grow,
    PassTime,
    // A run has only one of the following. Together, they could cost the majority for good.
    Demote,
    Lose,
    Replace,
    Move,
}

struct Run {
    script: Script,
    site: Site,
    operator: Operator,
    kinds: Vec<Kind>,
    /// The builds before and after the upgrade.
    builds: [u32; 2],
    /// The number of voters that the operator has set.
    voters: Option<usize>,
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        use Kind::{
            Demote, Drain, Grow, Join, Lose, Move, PassTime, Replace, Restart, Rotate, Upgrade,
        };
        let mut random = Random::new(script.seed).derive("management");
        let cluster = Cluster::with_all_groups(script.seed, &script.profile, keep.trace);
        let delay = Duration::from_millis(random.between(2_000, 8_000));
        let delay = random.chance_ppm(500_000).then_some(delay);
        let mut site = Site::new(cluster, random, delay, 0);
        let mut kinds = vec![Join, Restart, Upgrade, Rotate, Drain, Grow, PassTime];
        kinds.retain(|kind| site.random.chance_ppm(if *kind == Join { 800_000 } else { 500_000 }));
        kinds.push(site.pick(&[Demote, Lose, Replace, Move]));
        let builds = [LOWEST_LEVEL, LOWEST_LEVEL + u32::from(kinds.contains(&Upgrade))];
        let operator = Operator::new(builds[0]);
        Self { script, site, operator, kinds, builds, voters: None }
    }

    fn tick(&mut self) -> Result<(), Failure> {
        let cluster = &mut self.site.cluster;
        cluster.run_for(TICK)?;
        cluster.take_changes();
        cluster.take_ledger_replies();
        self.site.tick()
    }

    fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.site.now() + duration;
        while self.site.now() < end {
            self.tick()?;
        }
        self.operator.listen(&mut self.site)
    }

    /// Brings the cluster to where `init` and two joins would have left it.
    fn bootstrap(&mut self) -> Result<(), Failure> {
        self.site.cluster.make_network(Default::default());
        for node in self.site.ids() {
            self.site.crash(node);
            self.site.cluster.upgrade(node);
            self.site.host(node).installed = self.builds[0];
            self.site.host(node).level = self.builds[0];
            self.site.start(node);
        }
        self.run_until("the cluster begins", |run| {
            // A disk's fault may have ended a node.
            run.site.ids().into_iter().for_each(|node| run.site.start(node));
            if run.site.newest().records.version() == 0 {
                let change = first_records(run.site.unix_s());
                run.site.submit(NodeId(1), change)?;
                return Ok(Some("it has no records".into()));
            }
            Ok(run.site.cluster.agreement().err())
        })?;
        if self.kinds.contains(&Kind::Upgrade) && self.site.random.chance_ppm(250_000) {
            self.site.hosts.values_mut().for_each(|host| host.has_hold_file = true);
            self.site.checks.held = Some(LOWEST_LEVEL);
        }
        self.site.cluster.make_network(self.script.profile.world(false).network);
        Ok(())
    }

    fn perform(&mut self, action: &Action, is_quiet: bool) -> Result<(), Failure> {
        match *action {
            Action::Write { node, value } => self.site.cluster.write(node, value)?,
            Action::Restart { node } => self.site.start(node),
            _ if is_quiet => {}
            Action::Crash { node, .. } if self.site.is_worker(node) => self.site.crash(node),
            _ => self.site.cluster.perform(action, &self.script.profile)?,
        }
        Ok(())
    }

    fn start_operation(&mut self) -> Result<(), Failure> {
        let site = &mut self.site;
        let newest = site.newest();
        let node = site.pick(&site.ids());
        site.move_chunks(&newest, node);
        let kind = site.pick(&self.kinds);
        let roll = site.random.below(100);
        let voters = newest.placement.roster.voters();
        // Builds without a controller decide by themselves, which is not simulated.
        let Some(at) = site.any_member() else { return self.upgrade(node, None, roll) };
        match (kind, roll) {
            (Kind::Join | Kind::Replace, ..15) => self.operator.invite(site, at),
            (Kind::Join, ..25) => self.operator.add_joiner(Replaces::Nothing),
            (Kind::Replace, ..20) if voters.len() > 2 => {
                self.operator.add_joiner(Replaces::Node(node))
            }
            (Kind::Join | Kind::Replace, _) => self.operator.join(site, at)?,
            (Kind::Restart, ..10) => site.hang_disk(node),
            (Kind::Restart, ..13) => site.host(node).has_broken_file ^= true,
            (Kind::Restart, ..16) => site.cancel_restart(at),
            (Kind::Restart, _) => {
                let timeout_s = site.pick(&[5, 600]);
                site.begin_restart(at, timeout_s);
            }
            (Kind::Upgrade, _) => return self.upgrade(node, Some(at), roll),
            (Kind::Rotate, ..25) => site.renew_user(at),
            (Kind::Rotate, _) => site.rotate(at, roll >= 95),
            (Kind::Drain, ..15) => site.drain(at, node),
            (Kind::Drain, _) => site.remove_worker(at, node)?,
            (Kind::Grow, ..10) => site.set_voters(at, *self.voters.get_or_insert(5)),
            (Kind::PassTime, ..10) => site.skipped_s += site.random.between(1, 100) * DAY_S,
            (Kind::PassTime, ..30) => site.host(node).clock_error_s = site.pick(&[0, 400 * DAY_S]),
            (Kind::Demote, ..30) if voters.len() > 2 => site.demote(at, node)?,
            (Kind::Lose, ..10) if site.hosts.values().all(|host| !host.is_lost) => site.lose(node),
            (Kind::Move, ..30) if self.has_settled_addresses() => match roll {
                ..8 => self.operator.renumber(&mut self.site),
                _ => self.operator.move_host(&mut self.site, node),
            },
            _ => {}
        }
        Ok(())
    }

    /// Whether all nodes know where all members are, and none is about to join them.
    fn has_settled_addresses(&self) -> bool {
        let newest = self.site.newest().placement;
        let mut hosts = self.site.hosts.values().filter(|host| !host.is_lost);
        self.operator.joiners.is_empty()
            && hosts.all(|host| host.is_announced && host.placement.roster == newest.roster)
    }

    /// Installs the new build on a host, or takes it back while the level is held.
    fn upgrade(&mut self, node: NodeId, at: Option<NodeId>, roll: u64) -> Result<(), Failure> {
        let [old, new] = self.builds;
        let site = &mut self.site;
        let build = match (at, roll) {
            (Some(at), ..10) if !self.operator.has_finished => {
                self.operator.hold(site, at);
                return Ok(());
            }
            (Some(at), ..13) => {
                self.operator.finish_upgrade(site, at);
                return Ok(());
            }
            (_, ..25) if site.checks.held == Some(old) => old,
            _ => new,
        };
        self.operator.build = new;
        if site.hosts[&node].build() != build {
            site.cluster.annotate(Some(node), || format!("restarts with a build of level {build}"));
            site.crash(node);
            site.host(node).installed = build;
            site.start(node);
        }
        Ok(())
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        self.bootstrap()?;
        let began = self.site.now();
        let mut plan = std::mem::take(&mut self.script.plan).into_iter().peekable();
        let mut was_quiet = false;
        while self.site.now() < began + STORM {
            let elapsed = self.site.now().since(began);
            let is_quiet = (elapsed.as_secs() / WAVE.as_secs()).is_multiple_of(2);
            if is_quiet && !was_quiet {
                self.site.cluster.heal();
                self.site.ids().into_iter().for_each(|node| self.site.start(node));
            }
            was_quiet = is_quiet;
            while let Some(planned) = plan.next_if(|planned| planned.at <= Time::ZERO + elapsed) {
                self.perform(&planned.action, is_quiet)?;
            }
            self.start_operation()?;
            self.run_for(OPERATION_EVERY)?;
        }
        self.heal_and_recover()
    }

    fn cluster(&self) -> &quorate_sim::Cluster {
        &self.site.cluster
    }

    fn setting(&self, profile: String) -> String {
        format!("{profile}; wishes: {:?}; builds: {:?}", self.kinds, self.builds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim management` to run thousands.
    #[test]
    fn operations_overlap_safely_and_end_once_the_faults_do() {
        crate::must_pass(run, 1..=6);
    }
}
