//! Imports into a running group under all fault types: into ZooKeeper on even seeds, and into etcd on odd
//! ones. Two commands compete with different items. They are killed, rerun and aborted, and their old steps
//! arrive late.
//!
//! On every replica, a destination is fenced, empty, or has all items of one import. No zxid or
//! revision goes back. In the end, an abort leaves no fence, and a further import completes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::load::{Action, Import, Next, Reply, Step};
use quorate_contracts::{GroupId, NodeId, RaftService, Random, Time};
use quorate_etcd::messages::mvccpb::KeyValue;
use quorate_etcd::server as etcd;
use quorate_sim::{Cluster, Groups, Handle, WorldOptions};
use quorate_zookeeper::command::{AclEntry, AclList};
use quorate_zookeeper::import::ImportedZnode;
use quorate_zookeeper::server as zk;
use quorate_zookeeper::tree::{anyone, encode_item, perms};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "loads";

const REPEAT_AFTER: Duration = Duration::from_millis(300);
/// The number of items of each command.
const SIZES: [usize; 2] = [7, 12];

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).without_ledger();
    let script =
        Script::draw(NAME.to_string(), seed, profile).without(plan::Action::changes_members);
    if seed.is_multiple_of(2) {
        script::run(script, options, |script, keep| simulation(script, keep, crate::zk::service))
    } else {
        script::run(script, options, |script, keep| {
            simulation(script, keep, crate::kv::run::service(seed))
        })
    }
}

/// A service that accepts bulk loads.
trait Loads: RaftService + 'static {
    /// An import of `count` items, which the destination counts.
    fn import(top: &str, above: u64, count: usize) -> Import;
    fn request(call: u64, step: Step) -> Self::Request;
    fn answer(reply: Self::Reply) -> Option<(u64, Reply)>;
    /// The number of items, unless they are fenced.
    fn count(machine: &Self::Machine, top: &str) -> Option<usize>;
    /// The zxid or the revision.
    fn position(machine: &Self::Machine) -> u64;
}

impl Loads for zk::Server {
    fn import(top: &str, above: u64, count: usize) -> Import {
        let acl = Some(AclList::from([AclEntry { perms: perms::ALL, identity: anyone() }]));
        let znode = ImportedZnode { acl, ..Default::default() };
        let items =
            (1..count).map(|at| encode_item(&format!("{top}{at}").replace('-', "-/"), &znode));
        Import::new(top, above, items.collect(), Some(encode_item(top, &znode)))
    }

    fn request(call: u64, step: Step) -> zk::ClientRequest {
        zk::ClientRequest::Load { connection: zk::ConnectionId(call), step: Box::new(step) }
    }

    fn answer(reply: zk::ClientReply) -> Option<(u64, Reply)> {
        let zk::ClientReply::Loaded { connection, reply } = reply else { return None };
        Some((connection.0, *reply))
    }

    fn count(tree: &Self::Machine, top: &str) -> Option<usize> {
        Some(tree.subtree(top).ok()?.znodes.len())
    }

    fn position(tree: &Self::Machine) -> u64 {
        tree.last_zxid().0 as u64
    }
}

impl Loads for etcd::Server {
    fn import(top: &str, above: u64, count: usize) -> Import {
        let item = |at: usize| -> Bytes {
            let found = KeyValue {
                create_revision: 1,
                version: 3,
                lease: above as i64,
                ..Default::default()
            };
            let ttl = at.is_multiple_of(3).then_some(1_000_000);
            quorate_etcd::store::encode_item(format!("{top}{at}").as_bytes(), &found, ttl)
        };
        Import::new(top, above, (0..count).map(item).collect(), None)
    }

    fn request(call: u64, step: Step) -> etcd::ClientRequest {
        etcd::ClientRequest::Load { call: etcd::CallId(call), step: Box::new(step) }
    }

    fn answer(reply: etcd::ClientReply) -> Option<(u64, Reply)> {
        let etcd::ClientReply::Loaded { call, reply } = reply else { return None };
        Some((call.0, *reply?))
    }

    fn count(store: &Self::Machine, top: &str) -> Option<usize> {
        Some(store.items(top.as_bytes(), b"").ok()?.0.len())
    }

    fn position(store: &Self::Machine) -> u64 {
        store.revision().0 as u64
    }
}

/// One run of `quorate import`.
struct Command {
    import: Import,
    round: u64,
    step: Step,
    call: u64,
    send_at: Time,
}

struct Importers<S: Loads> {
    group: Handle<S>,
    random: Random,
    /// Each round has a destination of its own, and ends when an import is complete.
    round: u64,
    commands: [Option<Command>; 2],
    calls: u64,
    old_steps: Vec<Step>,
    /// The highest position of each process.
    positions: BTreeMap<(NodeId, u64), u64>,
    is_stormy: bool,
}

fn top(round: u64) -> String {
    format!("/{round}-")
}

/// The zxid or revision of the import's source. Each round uses a later epoch.
fn above(round: u64) -> u64 {
    (3 * round) << 32
}

fn simulation<S: Loads>(
    script: Script,
    keep: Keep,
    service: impl FnMut(NodeId, u64) -> (S::Machine, S) + 'static,
) -> Simulation<Importers<S>> {
    let options = WorldOptions { wall_clock: true, ..script.profile.world(keep.trace) };
    let mut groups = Groups::default();
    let importers = Importers {
        group: groups.add(GroupId(1), service),
        random: Random::new(script.seed).derive("loads"),
        round: 1,
        commands: Default::default(),
        calls: 0,
        old_steps: Vec::new(),
        positions: BTreeMap::new(),
        is_stormy: true,
    };
    let cluster = script.cluster(keep, options, groups);
    Simulation::new(script, Phases::USUAL, cluster, importers).with_epilogue(import_after_abort)
}

fn import_after_abort<S: Loads>(run: &mut Simulation<Importers<S>>) -> Checked {
    run.workload.round += 1;
    let round = run.workload.round;
    run.workload.start(0, false);
    run.wait(Phases::USUAL.recovery, REPEAT_AFTER, |it| it.workload.recover(&mut it.cluster))?;
    let failed = || Failure::liveness("an import after an abort completes", top(round));
    (run.workload.round > round).then_some(()).ok_or_else(failed)
}

impl<S: Loads> Importers<S> {
    fn start(&mut self, which: usize, aborts: bool) {
        let round = self.round;
        let import = match aborts {
            true => Import::aborted(&top(round), "aborted"),
            false => S::import(&top(round), above(round), SIZES[which]),
        };
        let step = import.first();
        self.commands[which] = Some(Command { import, round, step, call: 0, send_at: Time::ZERO });
    }

    fn send(&mut self, cluster: &mut Cluster, mut step: Step) -> Result<u64, Failure> {
        // Short batches give an import many steps.
        if let Action::Add(items) = &mut step.action {
            items.truncate(self.random.between(1, 4) as usize);
        }
        let node = cluster.any_member(&mut self.random);
        self.calls += 1;
        self.old_steps.push(step.clone());
        cluster.request(&self.group, node, S::request(self.calls, step))?;
        Ok(self.calls)
    }

    fn act(&mut self, cluster: &mut Cluster) -> Checked {
        let now = cluster.now();
        for which in 0..SIZES.len() {
            if self.is_stormy && self.random.chance_ppm(15_000) {
                let aborts = self.random.chance_ppm(200_000);
                self.start(which, aborts);
            }
            if let Some(command) = self.commands[which].take_if(|it| it.send_at <= now) {
                let call = self.send(cluster, command.step.clone())?;
                self.commands[which] =
                    Some(Command { call, send_at: now + REPEAT_AFTER, ..command });
            }
        }
        if self.is_stormy && !self.old_steps.is_empty() && self.random.chance_ppm(50_000) {
            let age = self.random.below(self.old_steps.len().min(8) as u64) as usize;
            self.send(cluster, self.old_steps[self.old_steps.len() - 1 - age].clone())?;
        }
        Ok(())
    }

    fn receive(&mut self, cluster: &Cluster) -> Checked {
        for (node, reply) in self.group.take_replies() {
            let Some((call, reply)) = S::answer(reply) else { continue };
            let is_asker = |it: &Option<Command>| it.as_ref().is_some_and(|it| it.call == call);
            let Some(which) = self.commands.iter().position(is_asker) else { continue };
            let Some(mut command) = self.commands[which].take() else { continue };
            match command.import.next(&reply) {
                Next::Send(step) => {
                    self.commands[which] = Some(Command { step, send_at: Time::ZERO, ..command });
                }
                Next::Complete => self.complete(cluster, node, command.round, SIZES[which])?,
                Next::Failed(_) => {}
            }
        }
        Ok(())
    }

    fn complete(&mut self, cluster: &Cluster, node: NodeId, round: u64, size: usize) -> Checked {
        self.round = self.round.max(round + 1);
        // The node may have restarted since its reply.
        let replica = cluster.replica(&self.group, node).map(|replica| replica.machine());
        let Some(machine) = replica.filter(|it| S::position(it) > above(round)) else {
            return Ok(());
        };
        match S::count(machine, &top(round)) {
            Some(count) if count != size && count > 0 => {
                let what = format!("{node} has {count} items in {}, not {size}", top(round));
                Err(Failure::safety("a complete import has its own items", what))
            }
            _ => Ok(()),
        }
    }

    fn check_replicas(&mut self, cluster: &Cluster) -> Checked {
        for node in cluster.ids() {
            let Some(machine) = cluster.replica(&self.group, node).map(|it| it.machine()) else {
                continue;
            };
            let position = S::position(machine);
            let highest = self.positions.entry((node, cluster.generation(node))).or_default();
            if position < std::mem::replace(highest, position) {
                return Err(Failure::safety(
                    "positions only rise",
                    format!("{node} is at {position}"),
                ));
            }
            for round in self.round.saturating_sub(1).max(1)..=self.round {
                let is_whole = |count: &usize| SIZES.contains(count) && position > above(round);
                if let Some(count) =
                    S::count(machine, &top(round)).filter(|it| *it > 0 && !is_whole(it))
                {
                    let what =
                        format!("{node} shows {count} items in {} at {position}", top(round));
                    return Err(Failure::safety("all of an import or nothing", what));
                }
            }
        }
        Ok(())
    }
}

impl<S: Loads> Workload for Importers<S> {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.receive(cluster)?;
        self.check_replicas(cluster)?;
        self.act(cluster)
    }

    /// Kills both commands, and aborts their unfinished imports.
    fn stop_faults(&mut self, _: &mut Cluster) {
        self.is_stormy = false;
        self.commands = Default::default();
        self.start(0, true);
    }

    fn recover(&mut self, _: &mut Cluster) -> Awaited {
        let failure = || Failure::liveness("a command ends", format!("in {}", top(self.round)));
        Ok(self.commands[0].is_some().then(failure))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_import_is_whole_or_absent() {
        crate::must_pass(super::run, 1..=20);
    }
}
