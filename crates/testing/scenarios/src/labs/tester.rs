//! The test harness. It corresponds to the labs' `config.go` and enforces the same limits, but runs
//! in virtual time.
//!
//! This harness does not need the labs' applier routines. The simulator already compares applied
//! commands after every step, and replicas assert that no command is skipped.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{EntryKind, LogIndex, NodeId, Random, Term, Time};
use quorate_sim::World;

use super::service::{Command, LabRequest, Starter};
use crate::Failure;

/// The time that the tester allows for an election, independent of the servers' timers.
pub(crate) const ELECTION: Duration = Duration::from_millis(1_000);
/// The time limit for a test.
pub(crate) const TEST_MAX: Duration = Duration::from_secs(120);
/// The time limit for one agreement.
const ONE_MAX: Duration = Duration::from_secs(10);

/// The result of a test step.
pub(crate) type Checked<T = ()> = Result<T, Failure>;

/// Fails a lab assertion.
pub(crate) fn failed<T>(what: impl Into<String>) -> Checked<T> {
    Err(Failure::liveness("the lab's assertion", what.into()))
}

/// Checks a lab assertion.
pub(crate) fn check(holds: bool, what: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { failed(what()) }
}

/// The index at which an accepted command is expected to commit, and the term of the leader that
/// accepted it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Started {
    pub(crate) index: u64,
    pub(crate) term: Term,
}

/// A client that runs concurrently with the test.
pub(crate) trait Actor {
    /// The time of its next action, or `None` if it has finished.
    fn at(&self) -> Option<Time>;
    /// Performs the next action.
    fn act(&mut self, lab: &mut Lab) -> Checked;
}

/// A cluster controlled by the labs' test harness.
pub(crate) struct Lab {
    pub(crate) world: World<Starter>,
    /// The test's random stream.
    pub(crate) random: Random,
    connected: BTreeSet<NodeId>,
    servers: u64,
}

impl Lab {
    pub(crate) fn new(world: World<Starter>, random: Random) -> Self {
        let ids = world.ids();
        let servers = ids.len() as u64;
        Self { world, random, connected: ids.into_iter().collect(), servers }
    }

    /// All servers.
    pub(crate) fn servers(&self) -> Vec<NodeId> {
        self.world.ids()
    }

    /// The server `by` positions after `node`, wrapping around.
    pub(crate) fn after(&self, node: NodeId, by: u64) -> NodeId {
        NodeId((node.0 - 1 + by) % self.servers + 1)
    }

    pub(crate) fn any_server(&mut self) -> NodeId {
        NodeId(1 + self.random.below(self.servers))
    }

    /// Returns a random command (`rand.Int()`).
    pub(crate) fn any(&mut self) -> u64 {
        self.random.next_u64() >> 1
    }

    pub(crate) fn sleep(&mut self, duration: Duration) -> Checked {
        Ok(self.world.run_for(duration)?)
    }

    pub(crate) fn sleep_ms(&mut self, millis: u64) -> Checked {
        self.sleep(Duration::from_millis(millis))
    }

    /// Runs the actors until the given time or until all have finished.
    pub(crate) fn act(&mut self, actors: &mut [&mut dyn Actor], until: Time) -> Checked {
        loop {
            let next = actors.iter().filter_map(|actor| actor.at()).min();
            let Some(at) = next.filter(|at| *at <= until) else { break };
            self.world.run_until(at)?;
            for actor in &mut *actors {
                if actor.at().is_some_and(|at| at <= self.world.now()) {
                    actor.act(self)?;
                }
            }
        }
        let busy = actors.iter().any(|actor| actor.at().is_some());
        if busy || actors.is_empty() { Ok(self.world.run_until(until)?) } else { Ok(()) }
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.connected.contains(&node)
    }

    pub(crate) fn disconnect(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            self.connected.remove(&node);
            self.world.isolate(node);
        }
    }

    pub(crate) fn connect(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes {
            for other in self.connected.clone().into_iter().filter(|other| *other != node) {
                self.world.join(node, other);
            }
            self.connected.insert(node);
        }
    }

    pub(crate) fn crash(&mut self, node: NodeId) {
        self.disconnect([node]);
        self.world.crash(node, false);
    }

    /// Restarts a server from its disk, leaving it disconnected.
    pub(crate) fn restart_disconnected(&mut self, node: NodeId) {
        self.crash(node);
        self.world.restart(node);
    }

    /// Restarts a server and connects it.
    pub(crate) fn revive(&mut self, node: NodeId) {
        self.restart_disconnected(node);
        self.connect([node]);
    }

    /// The labs' `Start`. A leader appends the command and returns its index; other servers refuse.
    pub(crate) fn start(&mut self, node: NodeId, value: u64) -> Checked<Option<Started>> {
        self.start_command(node, Command { value, padding: 0 })
    }

    /// Submits a random command, like [`Self::start`].
    pub(crate) fn start_any(&mut self, node: NodeId) -> Checked<Option<Started>> {
        let value = self.any();
        self.start(node, value)
    }

    /// Submits random commands, whether or not the server accepts them.
    pub(crate) fn start_many(&mut self, node: NodeId, count: u64) -> Checked {
        (0..count).try_for_each(|_| self.start_any(node).map(drop))
    }

    /// Whether a server is up and considers itself the leader.
    pub(crate) fn leads(&self, node: NodeId) -> bool {
        self.world.replica(node).is_some_and(|replica| replica.raft().is_leader())
    }

    fn start_command(&mut self, node: NodeId, command: Command) -> Checked<Option<Started>> {
        if !self.leads(node) || !self.world.request(node, LabRequest::Start(command))? {
            return Ok(None);
        }
        let Some(replica) = self.world.replica(node) else { return Ok(None) };
        let raft = replica.raft();
        let applied = replica.applied().index;
        let unapplied = (applied.0 + 1..=raft.last().index.0).map(LogIndex);
        let is_command = |index| raft.entry(index).is_some_and(|e| e.kind == EntryKind::Command);
        let index =
            replica.machine().as_slice().len() + unapplied.filter(|i| is_command(*i)).count();
        Ok(Some(Started { index: index as u64, term: raft.term() }))
    }

    /// Waits up to about five seconds for a leader among the connected servers (`checkOneLeader`).
    pub(crate) fn leader(&mut self) -> Checked<NodeId> {
        for _ in 0..10 {
            let millis = 450 + self.random.below(100);
            self.sleep_ms(millis)?;
            let leading = self.leading();
            for pair in leading.windows(2) {
                check(pair[0].0 != pair[1].0, || format!("two leaders of term {}", pair[0].0))?;
            }
            if let Some((_, node)) = leading.last() {
                return Ok(*node);
            }
        }
        failed("expected one leader, got none")
    }

    /// Returns the term and id of each connected server that considers itself the leader, sorted by
    /// term.
    fn leading(&self) -> Vec<(Term, NodeId)> {
        let up = self.world.up().map(|replica| replica.raft());
        let leading = up.filter(|raft| raft.is_leader() && self.is_connected(raft.node()));
        let mut leading: Vec<_> = leading.map(|raft| (raft.term(), raft.node())).collect();
        leading.sort_unstable();
        leading
    }

    pub(crate) fn check_no_leader(&self) -> Checked {
        let leading = self.leading();
        check(leading.is_empty(), || format!("expected no leader, but {leading:?} lead"))
    }

    /// The term on which all connected servers agree (`checkTerms`).
    pub(crate) fn term(&self) -> Checked<Term> {
        let up = self.world.up().map(|replica| replica.raft());
        let terms: BTreeSet<Term> =
            up.filter(|raft| self.is_connected(raft.node())).map(|raft| raft.term()).collect();
        match terms.iter().next() {
            Some(term) if terms.len() == 1 => Ok(*term),
            _ => failed(format!("servers disagree on the term: {terms:?}")),
        }
    }

    /// Returns how many servers have applied this index, and the command stored there
    /// (`nCommitted`).
    pub(crate) fn committed(&self, index: u64) -> Checked<(usize, Option<u64>)> {
        let found = self.world.up().filter_map(|replica| replica.machine().at(index));
        let found: Vec<u64> = found.collect();
        let alike = found.windows(2).all(|pair| pair[0] == pair[1]);
        check(alike, || format!("index {index} holds different commands: {found:?}"))?;
        Ok((found.len(), found.first().copied()))
    }

    pub(crate) fn check_committed(&self, index: u64, servers: usize) -> Checked {
        let (count, _) = self.committed(index)?;
        check(count == servers, || format!("{count} servers have what was committed at {index}"))
    }

    pub(crate) fn check_not_committed(&self, index: u64) -> Checked {
        let (count, _) = self.committed(index)?;
        check(count == 0, || format!("{count} committed {index}, but there is no majority"))
    }

    /// Waits until `count` servers have applied an index. Returns `None` if a server moves past `term` first.
    pub(crate) fn wait(
        &mut self,
        index: u64,
        count: usize,
        term: Option<Term>,
    ) -> Checked<Option<u64>> {
        let mut pause = Duration::from_millis(10);
        for _ in 0..30 {
            if self.committed(index)?.0 >= count {
                break;
            }
            self.sleep(pause)?;
            pause = (2 * pause).min(Duration::from_millis(1_280));
            let newest = self.world.up().map(|replica| replica.raft().term()).max();
            if term.is_some() && newest > term {
                return Ok(None);
            }
        }
        let (found, value) = self.committed(index)?;
        check(found >= count, || format!("only {found} committed {index}, wanted {count}"))?;
        Ok(value)
    }

    /// Submits a command to the leader and waits until `servers` servers have applied it. Returns its index.
    pub(crate) fn one(&mut self, value: u64, servers: usize, retry: bool) -> Checked<u64> {
        self.one_command(Command { value, padding: 0 }, servers, retry)
    }

    /// Commits a random command, retrying if necessary.
    pub(crate) fn one_any(&mut self, servers: usize) -> Checked<u64> {
        let value = self.any();
        self.one(value, servers, true)
    }

    /// Commits `count` random commands, one after another.
    pub(crate) fn agree_on_many(&mut self, count: u64, servers: usize) -> Checked {
        (0..count).try_for_each(|_| self.one_any(servers).map(drop))
    }

    pub(crate) fn one_command(
        &mut self,
        command: Command,
        servers: usize,
        retry: bool,
    ) -> Checked<u64> {
        let mut one = One::new(self, command, servers, retry);
        let until = self.world.now() + 2 * ONE_MAX;
        self.act(&mut [&mut one], until)?;
        one.agreed.map_or_else(|| failed("no agreement, and no end to it"), Ok)
    }
}

/// An agreement in progress (`one()`).
pub(crate) struct One {
    command: Command,
    servers: usize,
    retry: bool,
    /// The server to ask next.
    ask: NodeId,
    until: Time,
    /// The index that a leader assigned to the command, and the time by which the command must be
    /// committed.
    started: Option<(u64, Time)>,
    at: Option<Time>,
    agreed: Option<u64>,
}

impl One {
    pub(crate) fn new(lab: &Lab, command: Command, servers: usize, retry: bool) -> Self {
        let now = lab.world.now();
        let ask = NodeId(1);
        let until = now + ONE_MAX;
        Self { command, servers, retry, ask, until, started: None, at: Some(now), agreed: None }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.agreed.is_some()
    }

    /// Tries each connected server until one accepts the command.
    fn propose(&mut self, lab: &mut Lab) -> Checked {
        let now = lab.world.now();
        for _ in lab.servers() {
            self.ask = lab.after(self.ask, 1);
            if lab.is_connected(self.ask)
                && let Some(started) = lab.start_command(self.ask, self.command)?
            {
                self.started = Some((started.index, now + Duration::from_secs(2)));
                self.at = Some(now);
                return Ok(());
            }
        }
        self.at = Some(now + Duration::from_millis(50));
        Ok(())
    }

    fn poll(&mut self, lab: &Lab, index: u64, until: Time) -> Checked {
        let now = lab.world.now();
        let (count, value) = lab.committed(index)?;
        if count >= self.servers && value == Some(self.command.value) {
            self.agreed = Some(index);
            self.at = None;
        } else if now >= until {
            check(self.retry, || self.what())?;
            self.started = None;
        } else {
            self.at = Some(now + Duration::from_millis(20));
        }
        Ok(())
    }

    fn what(&self) -> String {
        format!("{} did not reach agreement on {} servers", self.command.value, self.servers)
    }
}

impl Actor for One {
    fn at(&self) -> Option<Time> {
        self.at
    }

    fn act(&mut self, lab: &mut Lab) -> Checked {
        if let Some((index, until)) = self.started {
            return self.poll(lab, index, until);
        }
        check(lab.world.now() < self.until, || self.what())?;
        self.propose(lab)
    }
}
