//! Runs the nodes' real management, `quorate_manager`, on a cluster with all its Raft groups and with files. An operator
//! makes random requests while nodes crash, links are cut, clocks are wrong and builds are mixed. The scenarios
//! `cluster` and `replacement` use the same hosts.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the scenario |
//! | `plan` | the kinds of requests, and when they are made |
//! | `operator`, `joining`, `removing`, `users` | make the requests |
//! | `checks` | the invariants, besides Raft's properties, which rule out two majorities |
//! | `calm` | the liveness checks, once the faults have stopped |
//! | `silent_voter` | removals beside a silent voter, with which the scenario `replacement` ends |
//! | `site`, `host`, `effects` | drive a manager on each host |
//! | `authority` | stands in for cryptography |

mod authority;
mod calm;
mod checks;
mod effects;
mod host;
mod joining;
mod operator;
pub(crate) mod plan;
mod removing;
pub(crate) mod silent_voter;
mod site;
mod users;

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, LOWEST_LEVEL, NodeId, RaftService, Random, RequestId};
use quorate_roster::node_name;
use quorate_sim::{Cluster, Groups, Handle, WorldOptions};
use quorate_views::{LeaseTerms, ViewServer};

use crate::agreement::follows_roster;
use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{Action, TICK};
use crate::roster::ledgers::{CONVERGENCE, LedgerWriters};
use crate::roster::{FOUNDERS, member};
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary, files};
use authority::Authority;
pub(crate) use calm::QUIET;
use plan::{Request, Theme, themes};
pub(crate) use site::{Setup, Site};

/// The scenario's name.
pub const NAME: &str = "management";

/// The founders, and the hosts that may join.
const SERVERS: u64 = 8;
const ROUND: Duration = Duration::from_millis(200);
const THEMES: &[Theme] = &[
    themes::JOINS,
    themes::RESTARTS,
    themes::UPGRADES,
    themes::ROTATIONS,
    themes::DRAINS,
    themes::PROMOTIONS,
    themes::TIME,
];

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).with_room().over(Some(SERVERS));
    script::run(plan::draw(NAME, seed, profile, THEMES), options, |script, keep| {
        let (mut groups, registry) = system_group();
        let mut services = vec![registry];
        add_idle_groups(&mut groups, &mut services);
        // Group 4 is the Redis chain on a real node. A chain is not a Raft group, so the id is free here.
        services.push(Box::new(LedgerWriters::new(&mut groups, GroupId(4))));
        let masters = files::for_cluster::add_groups(&mut groups);
        let mut cluster = script.cluster(keep, world(&script, keep), groups);
        services.push(files::for_cluster::new(masters, &mut cluster, seed));
        operated(script, cluster, services, FOUNDERS)
    })
}

/// The system group of three founders, and the check that it follows its own list.
pub(crate) fn system_group() -> (Groups, Box<dyn Workload>) {
    let mut groups = Groups::default();
    let founders = (1..=FOUNDERS).map(NodeId).map(|id| (id, member(id, true)));
    let registry = groups.add_registry(founders.collect());
    (groups, Box::new(Idle(registry)))
}

/// All servers but the founders begin as workers.
pub(crate) fn world(script: &Script, keep: Keep) -> WorldOptions {
    WorldOptions {
        workers: script.profile.nodes - FOUNDERS,
        threads: script.seed.is_multiple_of(3),
        is_upgraded: true,
        ..script.profile.world(keep.trace)
    }
}

/// A run on a cluster that `init` has created, and that has this many hosts at first.
pub(crate) fn operated(
    script: Script,
    mut cluster: Cluster,
    services: Vec<Box<dyn Workload>>,
    hosts: u64,
) -> Simulation<Site> {
    let mut random = Random::new(script.seed).derive("management");
    let delay = Duration::from_millis(random.between(2_000, 8_000));
    let setup = Setup {
        hosts,
        is_enrolled: true,
        replacement_delay: random.chance_ppm(500_000).then_some(delay),
    };
    let begins_held = random.chance_ppm(250_000);
    let mut site = Site::new(&mut cluster, services, &setup, random);
    site.operator.upgrades = plan::has(&script, Request::Upgrade);
    site.operator.replaces = plan::has(&script, Request::Replace);
    if site.operator.upgrades && begins_held {
        site.hosts.values_mut().take(FOUNDERS as usize).for_each(|host| host.has_hold_file = true);
        site.checks.held = Some(LOWEST_LEVEL);
    }
    let phases = Phases { tick: TICK, storm: plan::STORM, recovery: Duration::from_secs(600) };
    Simulation::new(script, phases, cluster, site)
}

/// A group without clients, which must still follow the member list.
struct Idle<S: RaftService>(Handle<S>);

impl<S: RaftService + 'static> Workload for Idle<S> {
    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        Ok(follows_roster(cluster, &self.0).err().map(|what| Failure::liveness(CONVERGENCE, what)))
    }
}

fn add_idle_groups(groups: &mut Groups, services: &mut Vec<Box<dyn Workload>>) {
    let terms = LeaseTerms { length: Duration::from_secs(1), drift_ppm: 100_000 };
    let views = move |node, seed| {
        (Default::default(), ViewServer::new(node, terms, RequestId::first(seed)))
    };
    let jobs = |node, session| {
        let config = quorate_jobs::Config {
            node,
            session,
            slots: 0,
            worker_timeout: Duration::from_secs(3),
        };
        (Default::default(), quorate_jobs::Server::new(config, u64::MAX))
    };
    let guests = |node, _| (Default::default(), quorate_guests::Registrar::new(node));
    services.push(Box::new(Idle(groups.add(GroupId(1), crate::zk::service))));
    services.push(Box::new(Idle(groups.add(GroupId(2), crate::kv::run::service(0)))));
    services.push(Box::new(Idle(groups.add(GroupId(3), views))));
    services.push(Box::new(Idle(groups.add(GroupId(6), jobs))));
    services.push(Box::new(Idle(groups.add(GroupId(7), guests))));
}

impl Site {
    /// The work that runs outside the managers, a few times per second.
    fn round(&mut self, cluster: &mut Cluster) -> Checked {
        self.block_links(cluster);
        let newest = self.newest(cluster);
        for node in self.ids() {
            // The operator switches off the hosts that have been removed, or whose reservation has expired.
            let is_revoked = newest.records.is_revoked(&node_name(node));
            let is_out =
                self.is_enrolled && (newest.placement.table.has_removed(node) || is_revoked);
            if is_out && self.operator.unconfirmed_removals.contains(&node) {
                self.repeat_removal(cluster, node);
            } else if is_out {
                self.lose(cluster, node);
            } else if cluster.is_awake(node) {
                self.follow_services(cluster, node)?;
                if self.operator.users.are_in_use() && self.random.chance_ppm(300_000) {
                    self.log_in(cluster, node)?;
                }
            }
        }
        if self.is_enrolled
            && Authority::read(&newest.records).is_none()
            && let Some(leader) = cluster.leader().filter(|it| cluster.is_awake(*it))
        {
            cluster.propose(leader, self.first_records(cluster), |_, _| {})?;
        }
        self.check_state(&newest)
    }

    /// Notifies a manager when its services' published data or memory demand changes.
    fn follow_services(&mut self, cluster: &mut Cluster, node: NodeId) -> Checked {
        let registration = self.registration(node, self.hosts[&node].build());
        let demand = (
            self.operator.demand_bytes,
            cluster.raft(GroupId::SYSTEM, node).is_some_and(|it| it.is_leader()),
        );
        let Some(process) = self.process(node) else { return Ok(()) };
        if *process.registration == registration && process.demand == demand {
            return Ok(());
        }
        if *process.registration != registration {
            process.registration = Arc::new(registration);
        }
        process.demand = demand;
        process.demand_changes += 1;
        self.since = cluster.now();
        self.input(cluster, node, None)
    }
}

impl Workload for Site {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        self.services.poll(cluster)?;
        self.take_mail(cluster)
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.services.tick(cluster)?;
        if cluster.now() < self.round_at {
            return Ok(());
        }
        self.round_at = cluster.now() + ROUND;
        self.round(cluster)
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        self.since = cluster.now();
        if let Action::Custom { name, node, pick } = *action
            && let Some(request) = Request::ALL.iter().find(|it| it.name() == name)
        {
            return self.make_request(cluster, *request, node, &mut Random::new(pick));
        }
        self.services.perform(cluster, action)
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.end_faults(cluster);
        self.services.stop_faults(cluster);
    }

    /// The services recover last, so their checks also cover the operator's final steps.
    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        self.since = cluster.now();
        match self.next_stage(cluster)? {
            None => self.services.recover(cluster),
            awaited => Ok(awaited),
        }
    }

    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        self.services.check(cluster)
    }

    fn setting(&self, profile: String) -> String {
        let replacement = self.lookups.0.get();
        let lag = self.lag_max;
        self.services.setting(format!("{profile}; proposals lag by up to {lag:?}; dead voters are replaced after {replacement:?}"))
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
