//! Tests the coordination service under all fault types. Clients use pipelining, watches, ephemeral
//! znodes and the ready-file protocol, while the simulator injects disconnections, crashes, pauses
//! and partitions.
//!
//! Replies are checked against ZooKeeper's guarantees (`history`, `client`): total write order
//! (ZK-5), FIFO client order (ZK-6), monotonic reads (ZK-7), sync and linearizable reads (ZK-8),
//! sequence numbers (ZK-2), versions (ZK-3) and watch ordering (ZK-12). Raft's properties are
//! checked after every step, and the checker verifies the data histories at the end (`seen`). Once
//! faults stop, all clients must be served, all servers must have the same tree, and no watch may
//! be lost. Ephemeral znodes must exist exactly as long as their sessions (ZK-11).

mod client;
mod connections;
mod history;
mod recorder;

use std::time::Duration;

use quorate_contracts::{NodeId, Random, RequestId, StateMachine, Time};
use quorate_sim::{Cluster, World, WorldOptions};
use quorate_zk::server::{Server, ServerConfig};
use quorate_zk::tree::Tree;

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{self, Action, Planned};
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};
pub(crate) use client::Workload;
use client::{COUNTER, Client, ClientAction};
pub use connections::packets;
use connections::{Arrived, Connections};
use history::{ClientId, History};

/// The scenario's name.
pub const NAME: &str = "zk";
/// The name of the variant that runs only the ready-file protocol (ZK-12).
pub const READY_FILE: &str = "ready-file";

/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);
const CLIENTS: usize = 6;

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_with(NAME, Workload::All, seed, options)
}

/// Runs one seed of the ready-file protocol. If a client sees the ready file and the watch on that
/// file does not fire, the client must have read a single consistent configuration (ZK-12).
pub fn run_ready_file(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    run_with(READY_FILE, Workload::ReadyFile, seed, options)
}

fn run_with(
    name: &str,
    workload: Workload,
    seed: u64,
    options: &RunOptions,
) -> Result<Summary, Box<Report>> {
    let profile = FaultProfile::of_seed(seed).with_room();
    let script = Script::draw(name.to_string(), seed, profile);
    script::run(script, options, |script, keep| Run::new(script, workload, keep))
}

/// Builds a server's initial tree and service.
pub(crate) fn service(node: NodeId, seed: u64) -> (Tree, Server) {
    (Tree::new(), Server::new(ServerConfig::new(node, RequestId::first(seed))))
}

pub(crate) struct Run {
    script: Script,
    pub(crate) world: World<Server>,
    connections: Connections,
    clients: Vec<Client>,
    /// When each client acts next.
    act_at: Vec<Time>,
    pace: Random,
    history: History,
}

impl Run {
    fn new(script: Script, workload: Workload, keep: Keep) -> Self {
        let options = WorldOptions { wall_clock: true, ..script.profile.world(keep.trace) };
        let mut world = World::new(script.seed, options, service);
        script.prepare(keep, &mut world);
        Self::over(script, workload, world)
    }

    /// Creates a run on servers that were built with [`service`].
    pub(crate) fn over(script: Script, workload: Workload, world: World<Server>) -> Self {
        let random = Random::new(script.seed);
        let mut connections = Connections::new(random.derive("cables"));
        let client =
            |id: usize| Client::new(ClientId(id), workload, random.derive(&format!("client {id}")));
        (0..CLIENTS).for_each(|id| connections.want(Time::ZERO, ClientId(id)));
        Self {
            script,
            world,
            connections,
            clients: (0..CLIENTS).map(client).collect(),
            act_at: vec![Time::ZERO; CLIENTS],
            pace: random.derive("pace"),
            history: History::default(),
        }
    }

    /// Runs the servers, connections and clients until the given time.
    pub(crate) fn live_until(&mut self, until: Time) -> Result<(), Failure> {
        loop {
            let acts = self.act_at.iter().copied().min();
            let next = [self.connections.next_at(), acts].into_iter().flatten().min();
            let next = next.map_or(until, |next| next.min(until)).max(self.world.now());
            self.world.run_until_reply(next)?;
            let replies = self.world.take_replies();
            let now = self.world.now();
            if !replies.is_empty() {
                replies.into_iter().for_each(|(_, reply)| self.connections.reply(now, reply));
                continue;
            }
            if self.connections.next_at().is_some_and(|at| at <= now) {
                if let Some((client, arrived)) = self.connections.arrive(&mut self.world)? {
                    self.arrived(client, arrived)?;
                }
            } else if acts.is_some_and(|at| at <= now) {
                self.act(now);
            } else if now >= until {
                return Ok(());
            }
        }
    }

    fn act(&mut self, now: Time) {
        self.history.seen.clock(now);
        for nth in 0..CLIENTS {
            if self.act_at[nth] <= now {
                self.act_at[nth] = now + Duration::from_millis(self.pace.between(1, 40));
                self.clients[nth].act(now, &mut self.history);
                self.grant(nth);
            }
        }
    }

    fn arrived(&mut self, id: ClientId, arrived: Arrived) -> Result<(), Failure> {
        let now = self.world.now();
        self.history.seen.clock(now);
        let client = &mut self.clients[id.0];
        match arrived {
            Arrived::Wanted => self.connections.connect(&self.world, id),
            Arrived::Made(server) => client.connected(now, server),
            Arrived::Gone => client.lost(&mut self.history),
            Arrived::Packet(packet) => client.received(now, &packet, &mut self.history)?,
        }
        self.grant(id.0);
        Ok(())
    }

    /// Performs a client's requested actions.
    fn grant(&mut self, nth: usize) {
        let now = self.world.now();
        let id = ClientId(nth);
        for action in std::mem::take(&mut self.clients[nth].actions) {
            match action {
                ClientAction::Connect => self.connections.want(now, id),
                ClientAction::Send(packet) => self.connections.send(now, id, packet),
                ClientAction::HangUp => self.connections.hang_up(now, id),
            }
        }
    }

    pub(crate) fn perform(&mut self, action: &Action) -> Result<(), Failure> {
        action.inject_fault(&mut self.world, &self.script.profile)?;
        self.connections.notice_deaths(&self.world);
        self.ephemerals_have_owners()
    }

    /// Runs the final checks on the client history.
    pub(crate) fn judge(&mut self) -> Result<(), Failure> {
        self.history.adds_up(self.script.checker_steps)
    }

    /// ZK-11: checks that every ephemeral znode on every server belongs to an existing session.
    fn ephemerals_have_owners(&self) -> Result<(), Failure> {
        for replica in self.world.up() {
            let tree = replica.machine();
            let owned: usize =
                tree.sessions().map(|(id, _)| tree.ephemerals_of(id, "/").len()).sum();
            if owned as u64 != tree.ephemerals() {
                let node = replica.raft().node();
                let all = tree.ephemerals();
                let what =
                    format!("{node} has {all} ephemeral znodes, of which sessions own {owned}");
                return Err(Failure::safety("ZK-11: ephemeral znodes have owners", what));
            }
        }
        Ok(())
    }

    /// Stops the faults, waits for pending requests to finish, and checks that the final state is
    /// consistent.
    pub(crate) fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.world.stop_faults();
        self.world.restart_all();
        let end = self.world.now() + RECOVERY_TIMEOUT;
        let answered = self.history.answers;
        // Keep the workload running, to show that new requests are served too.
        let some_time = self.world.now() + Duration::from_secs(12);
        self.live_until(some_time)?;
        self.clients.iter_mut().for_each(|client| client.quiet = true);
        loop {
            let soon = self.world.now() + Duration::from_millis(100);
            self.live_until(soon)?;
            self.world.restore_refused();
            self.world.restart_all();
            let all_vote = plan::everybody_votes(&mut self.world)?;
            let why_not_idle = self.why_not_idle().or_else(|| {
                (self.history.answers == answered).then(|| "nothing was answered".to_string())
            });
            match why_not_idle {
                None if all_vote => break,
                None if self.world.now() >= end => {
                    let what = "the members are not what was asked for".to_string();
                    return Err(Failure::liveness("changes of members come about", what));
                }
                Some(what) if self.world.now() >= end => {
                    return Err(Failure::liveness("everybody is served again", what));
                }
                _ => {}
            }
        }
        self.sessions_and_ephemerals()?;
        self.check_watches_fired()?;
        self.counter_adds_up()
    }

    fn why_not_idle(&self) -> Option<String> {
        if let Some(client) = self.clients.iter().find(|client| !client.is_at_rest()) {
            return Some(format!("{:?} is not at rest", client.id));
        }
        let Some(leader) = self.world.leader() else { return Some("nobody leads".to_string()) };
        let expected = self.world.replica(leader).map(|r| (r.applied(), r.machine().digest()));
        let differs =
            self.world.up().find(|r| Some((r.applied(), r.machine().digest())) != expected);
        differs.map(|replica| format!("{} has another state than {leader}", replica.raft().node()))
    }

    fn tree(&self) -> Option<&Tree> {
        self.world.up().next().map(|replica| replica.machine())
    }

    /// ZK-11: checks that live sessions still have all their acknowledged ephemeral znodes, and
    /// that sessions that have ended left none behind.
    fn sessions_and_ephemerals(&self) -> Result<(), Failure> {
        let Some(tree) = self.tree() else { return Ok(()) };
        let broken = |what: String| {
            Err(Failure::safety("ZK-11: ephemeral znodes live as long as their session", what))
        };
        for client in &self.clients {
            if let Some(lost) = client.ephemerals.iter().find(|path| tree.znode(path).is_none()) {
                return broken(format!("{:?} lives, and {lost} is gone", client.id));
            }
            if let Some(left) = client.gone.iter().find(|path| tree.znode(path).is_some()) {
                return broken(format!(
                    "a session of {:?} is over, and {left} is there",
                    client.id
                ));
            }
        }
        Ok(())
    }

    /// ZK-12: checks that, once the servers have caught up, clients have been notified of every
    /// triggered watch.
    fn check_watches_fired(&self) -> Result<(), Failure> {
        for client in self.clients.iter().filter(|client| client.session().is_some()) {
            for (path, watch) in client.watches() {
                if let Some(change) = self.history.written_between(path, watch.set_at, i64::MAX) {
                    let what = format!(
                        "{:?} watches {path} since {:#x} and was never told of {change:#x}",
                        client.id, watch.set_at
                    );
                    return Err(Failure::safety("ZK-12: no watch is lost", what));
                }
            }
        }
        Ok(())
    }

    /// ZK-3: conditional writes are neither lost nor duplicated.
    fn counter_adds_up(&self) -> Result<(), Failure> {
        let Some(counter) = self.tree().and_then(|tree| tree.znode(COUNTER)) else { return Ok(()) };
        let version = counter.stat().version;
        let sure = self.history.incremented;
        let at_most = sure + self.history.perhaps_incremented;
        if (sure..=at_most).contains(&version) {
            return Ok(());
        }
        let what = format!("{sure} to {at_most} increments were told of; the version is {version}");
        Err(Failure::safety("ZK-3: conditional writes lose nothing", what))
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.live_until(at)?;
            self.perform(&action)?;
        }
        self.live_until(Time::ZERO + STORM)?;
        self.heal_and_recover()?;
        self.judge()
    }

    fn cluster(&self) -> &Cluster {
        &self.world
    }

    fn history(&self) -> Option<String> {
        Some(self.history.seen.lines())
    }

    fn setting(&self, profile: String) -> String {
        format!("{CLIENTS} clients; {profile}")
    }
}

#[cfg(test)]
mod tests {
    use quorate_sim::TraceEventKind;

    use super::*;

    /// ZK-12: runs only the ready-file protocol, to exercise it more often. Some reads must succeed despite the faults.
    #[test]
    fn the_ready_file_recipe_stays_consistent_under_random_faults() {
        for seed in 1..=10 {
            let options = RunOptions { trace: true, ..Default::default() };
            crate::passed(run_ready_file(seed, &options));
        }
        let profile = FaultProfile::of_seed(1);
        let script = Script { plan: Vec::new(), ..Script::draw("calm".to_string(), 1, profile) };
        let mut run = Run::new(script, Workload::ReadyFile, Keep::default());
        run.run().expect("without faults it goes well");
        let read = run.history.configurations;
        assert!(read > 100, "{read} configurations were read whole");
    }

    /// The counter's history needs a search, which one step cannot finish.
    #[test]
    fn a_run_that_exceeds_the_checkers_budget_is_undecided_and_is_not_shrunk() {
        let options = RunOptions { trace: true, history: false, shrink_runs: 10, checker_steps: 1 };
        let Err(report) = run(1, &options) else { panic!("the run passed") };
        assert!(report.failure.is_undecided() && report.shrunk.is_none(), "{report}");
        let last = report.trace.last().map(|event| &event.what);
        assert!(matches!(last, Some(TraceEventKind::Undecided { .. })), "{last:?}");
    }

    /// ZK-2, ZK-3, ZK-5 to ZK-8, ZK-11, ZK-12: runs a few seeds. Use `quorate sim` to run
    /// thousands.
    #[test]
    fn zk_invariants_hold_under_random_faults() {
        for seed in 1..=20 {
            crate::passed(run(seed, &RunOptions { trace: true, ..Default::default() }));
        }
    }
}
