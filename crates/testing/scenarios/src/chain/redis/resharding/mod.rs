//! Tests changes of an instance's number of shards, on three voters and two workers. The clients of the
//! `redis` scenario connect to routers on all nodes, and must observe the same behaviour as with a single
//! chain.
//!
//! An operator begins one change after the other, and cancels some. Besides the plan's faults, a mover that reaches
//! its next step may lose its host, or be paused, or see a backup, or a total outage of one chain or of all hosts. Once the faults
//! have stopped, one more change must succeed. No attempt may find that the new keys differ from the old ones.
//!
//! | file | what is in it |
//! | --- | --- |
//! | here | the operator, the faults at the steps, and the checks |
//! | `node`, `nodes` | a node's router and mover, and those of all hosts |
//! | `links` | their links to the replicas |
//! | `one_key` | a change that a script outside this crate takes step by step |

mod links;
mod node;
mod nodes;
mod one_key;

use std::time::Duration;

use quorate_chain::{Instance, Instances, Shard as Row};
use quorate_checker::models::Kv;
use quorate_contracts::{NodeId, Random, Time};
use quorate_redis::MoveStep;
use quorate_roster::Edit;
use quorate_sim::Cluster;

use super::{Clients, Role};
use crate::chain::clients::ChainClients;
use crate::chain::control::{REPLICA_BYTES, Request, propose};
use crate::chain::node::Command;
use crate::chain::run::start;
use crate::chain::setting::{Layout, Setting};
use crate::chain::workload::{Chains, Spanning};
use crate::faults::chains::{ChainAction, ChainRates};
use crate::report::ensure;
use crate::simulation::{Checked, Phases};
use crate::{Failure, Report, RunOptions, Summary, check_history, script};
pub(super) use links::Wire;
use nodes::Nodes;
pub use one_key::{OneKey, Side};

/// The scenario's name.
pub const NAME: &str = "redis-reshard";

const INSTANCE: &str = "s";
/// All chains that the instance may get. Two ids in a row with the same number of shards allow a second attempt.
#[rustfmt::skip]
const NAMES: &[&str] = &[
    "s-0-00000001", "s-1-00000001",
    "s-0-00000002", "s-1-00000002", "s-2-00000002", "s-0-00000003", "s-1-00000003", "s-2-00000003",
    "s-0-00000004", "s-0-00000005",
    "s-0-00000006", "s-1-00000006", "s-0-00000007", "s-1-00000007",
    "s-0-00000008", "s-1-00000008", "s-2-00000008", "s-0-00000009", "s-1-00000009", "s-2-00000009",
    "s-0-0000000a", "s-1-0000000a", "s-2-0000000a",
];
/// The instance ids for the final change, after the faults, are `LAST_CHANGE..IDS_END`.
const LAST_CHANGE: u32 = 8;
const IDS_END: u32 = 0x10;
const SWITCHED: &str = "switch to new shards";
const TICK: Duration = Duration::from_millis(10);

/// The chain of one shard, as its clients see it.
type Shard = Clients<false>;

/// The names of a run's chains, by their numbers.
#[derive(Clone, Copy, Default)]
struct Names(&'static [&'static str]);

impl Names {
    fn shards_with(self, id: u32) -> usize {
        let chains = self.0.iter().filter_map(|name| Instances::parse_chain(name));
        chains.filter(|(name, _, found)| (*name, *found) == (INSTANCE, id)).count()
    }

    fn chain_of(self, instance: &Instance, shard: usize) -> usize {
        let name = instance.chain(INSTANCE, shard);
        self.0.iter().position(|it| *it == name).expect("the operator uses only the listed ids")
    }
}

/// How busy the operator and the clients are.
pub(in crate::chain) struct Pace {
    /// The longest pause between two changes.
    pub(in crate::chain) pause_ms: u64,
    /// The probability that an idle worker sends a pipeline in a tick.
    pub(in crate::chain) busy_ppm: u32,
}

/// Adds the instance, its clients and its operator to placed chains. Their names must include the instance's chains.
pub(in crate::chain) fn add(
    chains: &mut Chains<Shard>,
    cluster: &mut Cluster,
    pace: Pace,
    seed: u64,
) {
    let setting = chains.hosts.setting;
    cluster.require_counts([SWITCHED]);
    add_instance(chains);
    let random = Random::new(seed).derive("resharding");
    chains.spanning = Some(Box::new(Resharding::new(random, &setting, pace)));
}

/// Requests the creation of the instance, and reserves its chains for routers and movers.
fn add_instance(chains: &mut Chains<Shard>) {
    let names = Names(chains.hosts.setting.names);
    for (name, shard) in names.0.iter().zip(&mut chains.clients) {
        if Instances::parse_chain(name).is_some_and(|(instance, ..)| instance == INSTANCE) {
            shard.clients.clear();
            shard.wire = Some(Wire::default());
        }
    }
    let create = Request::Create { name: INSTANCE, id: 1, shards: names.shards_with(1) };
    chains.control.iter_mut().for_each(|control| control.requests.push((Time::ZERO, create)));
}

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let base = Setting::of_seed(seed);
    let mut setting = Setting {
        layout: Layout::Placed,
        nodes: 5,
        names: NAMES,
        reports_intact: true,
        phases: Phases {
            tick: TICK,
            storm: Duration::from_secs(15),
            recovery: Duration::from_secs(240),
        },
        rates: ChainRates {
            one_way: base.rates.one_way / 16,
            kill: 2_500,
            drain: 250,
            ..ChainRates::default()
        },
        disk_faults: Default::default(),
        ..base
    };
    let faults = &mut setting.faults;
    for ppm in [&mut faults.crash_ppm, &mut faults.stop_ppm, &mut faults.partition_ppm] {
        *ppm /= 16;
    }
    script::run(setting.script(NAME, seed), options, |script, keep| {
        let mut run = start::<Shard>(setting, script, keep);
        let chains = &mut run.workload.chains;
        add(chains, &mut run.cluster, Pace { pause_ms: 1_500, busy_ppm: 300_000 }, seed);
        if let Some(control) = &mut chains.control {
            control.plan_every = 10 * TICK;
            control.replace_after = Duration::from_secs(5);
        }
        run
    })
}

struct Resharding {
    random: Random,
    clients: Clients<false>,
    names: Names,
    nodes: Nodes,
    pause_ms: u64,
    /// The probability of a fault when a mover reaches a step, and of a cancellation in a tick.
    fault_ppm: u32,
    cancel_ppm: u32,
    /// When the operator begins the next change.
    change_at: Time,
    are_faults_over: bool,
    /// The newest record of the instance.
    newest: Instance,
}

impl Resharding {
    fn new(mut random: Random, setting: &Setting, pace: Pace) -> Self {
        let mut clients = Clients::new(random.derive("clients"), setting);
        let more = [Role::Worker, Role::Worker, Role::Worker, Role::Consumer, Role::Subscriber];
        clients.clients.extend(more.map(|role| (role, None)));
        (clients.uses_routers, clients.busy_ppm) = (true, pace.busy_ppm);
        let names = Names(setting.names);
        Self {
            clients,
            names,
            nodes: Nodes::new(names, random.derive("links")),
            pause_ms: pace.pause_ms,
            fault_ppm: [0, 100_000, 250_000][random.below(3) as usize],
            cancel_ppm: [0, 2_000][random.below(2) as usize],
            change_at: Time::from_millis(2_000),
            are_faults_over: false,
            newest: Instance::default(),
            random,
        }
    }

    /// The operator's next request, as an edit of a voter's copy of the records.
    fn operate(
        &mut self,
        now: Time,
        instances: &mut Instances,
        facts: &quorate_chain::Cluster<'_>,
    ) -> Option<&'static str> {
        let instance = instances.live.get(INSTANCE)?.clone();
        if instance.resharding.is_changing {
            self.change_at = now + Duration::from_millis(self.random.below(self.pause_ms));
            if self.are_faults_over || !self.random.chance_ppm(self.cancel_ppm) {
                return None;
            }
            instances.cancel_change(INSTANCE);
            return Some("cancel a change of shards");
        }
        let mut ids = if self.are_faults_over { LAST_CHANGE..IDS_END } else { 2..LAST_CHANGE };
        let is_free = |id: &u32| !instances.has_used(*id) && self.names.shards_with(*id) > 0;
        let id = ids.find(is_free)?;
        if now < self.change_at || instance.id >= LAST_CHANGE {
            return None;
        }
        let shards = vec![Row::default(); self.names.shards_with(id)];
        let next = Instance { id, shards, replica_bytes: REPLICA_BYTES, ..instance };
        instances.begin_change(INSTANCE, next, facts).ok().map(|()| "begin a change of shards")
    }

    /// Injects a fault into an attempt that has just reached a step.
    fn harm(
        &mut self,
        cluster: &mut Cluster,
        chains: &mut Chains<Shard>,
        mover: NodeId,
        in_use: &[usize],
    ) {
        let ids = cluster.ids();
        let chain = in_use[self.random.below(in_use.len() as u64) as usize];
        match self.random.below(6) {
            0 => cluster.crash(mover, self.random.chance_ppm(500_000)),
            1 => ids.into_iter().for_each(|id| cluster.crash(id, false)),
            2 => cluster.pause(mover, Duration::from_millis(self.random.between(200, 4_000))),
            3 => cluster
                .pause(ids[self.random.below(ids.len() as u64) as usize], Duration::from_secs(2)),
            4 => ids
                .into_iter()
                .for_each(|id| chains.hosts.command(cluster, id, chain, Command::BackUp)),
            _ => {
                let Chains { hosts, control: Some(control), .. } = chains else { return };
                ids.into_iter()
                    .for_each(|id| control.harm(cluster, hosts, (id, chain), ChainAction::Kill));
            }
        }
    }
}

impl Spanning<Shard> for Resharding {
    fn tick(&mut self, cluster: &mut Cluster, chains: &mut Chains<Shard>) -> Checked {
        let now = cluster.now();
        let ids = cluster.ids();
        for id in self.nodes.follow_processes(cluster, &mut chains.clients) {
            self.clients.set_running(id, false);
        }
        let mut route = || ids[self.random.below(ids.len() as u64) as usize];
        for (node, requests) in self.clients.act(now, &mut route) {
            if self.clients.running.contains(&node) {
                self.nodes.submit(node, requests);
            }
        }
        let mut harmed = None;
        let Chains { control: Some(control), clients: shards, .. } = chains else { return Ok(()) };
        self.newest = control.instances.live.get(INSTANCE).cloned().unwrap_or_default();
        for id in Vec::from_iter(ids.into_iter().filter(|id| cluster.is_awake(*id))) {
            let Some(mut node) = self.nodes.all.remove(&id) else { continue };
            node.read_records(cluster, id);
            node.configure(id, control, shards);
            let before = node.attempt.as_ref().map(|it| it.outcome.clone());
            node.run_mover(now, id, self.random.next_u64(), &mut self.nodes.links, shards);
            if let Some(attempt) =
                node.attempt.as_ref().filter(|it| Some(&it.outcome) != before.as_ref())
            {
                cluster
                    .annotate(Some(id), || format!("the mover has come to {:?}", attempt.outcome));
                let is_wrong = attempt
                    .outcome
                    .as_ref()
                    .is_err_and(|it| it.is_final || it.cause.contains("differ"));
                ensure(!is_wrong, "the new shards get the old keys", || {
                    format!("{:?}", attempt.outcome)
                })?;
                let is_ready = attempt.outcome == Ok(MoveStep::Ready);
                if !self.are_faults_over
                    && self.random.chance_ppm(self.fault_ppm << u8::from(is_ready))
                {
                    harmed = Some((id, attempt.chains.clone()));
                }
            }
            if !cluster.is_worker(id)
                && !node.is_editing.get()
                && !cluster.placement(id).table.nodes.is_empty()
            {
                let mut instances = node.instances.clone();
                let name = control.with_facts(cluster, id, |facts| {
                    let duty = node.do_duty(&mut instances, id, facts);
                    duty.or_else(|| self.operate(now, &mut instances, facts))
                });
                if name.is_some() {
                    let edit = Edit::Records(instances.edits(cluster.records(id)));
                    propose(cluster, id, edit, name, &node.is_editing)?;
                }
            }
            self.nodes.all.insert(id, node);
            if let Some(responses) = self.nodes.run_router(now, id, shards) {
                self.clients.running.insert(id);
                responses.into_iter().try_for_each(|it| self.clients.deliver(now, it))?;
            }
        }
        if let Some((mover, in_use)) = harmed {
            self.harm(cluster, chains, mover, &in_use);
        }
        Ok(())
    }

    fn stop_faults(&mut self) {
        self.are_faults_over = true;
    }

    fn awaited(&mut self) -> Option<Failure> {
        if self.newest.id < LAST_CHANGE {
            return Some(Failure::liveness(
                "a change of shards ends",
                format!("{:?}", self.newest),
            ));
        }
        if !self.clients.is_stopping {
            self.clients.set_stopped(true);
        }
        let waiting = || format!("the clients wait for {:?}", self.clients.record.unread);
        (!self.clients.are_idle()).then(|| Failure::liveness("every call is answered", waiting()))
    }

    fn check(&self, checker_steps: u64) -> Checked {
        check_history::linearizable(&Kv::default(), self.clients.history(), checker_steps)
    }

    fn writes(&self) -> u64 {
        self.clients.writes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a sample of seeds. Use `quorate sim` to run thousands.
    #[test]
    fn clients_see_one_history_while_the_shards_change() {
        crate::must_pass(run, 1..=4);
    }
}
