//! Tests cluster time on one to five voters and a worker. Wall clocks jump by seconds to a year,
//! while nodes crash, reboot, pause and lose their links.
//!
//! | act | wrong clocks | what must hold |
//! | --- | --- | --- |
//! | twice | a minority of the voters, and the worker | every node that has heard a majority shows the true time, and expiry is not paused |
//! | then | any, by more than a day | no file expires early, and none is dated early |
//! | last | all, until an operator confirms the time | a new node does not end the pause; the confirmation reaches all, also a node that was off |
//!
//! After each act, all nodes must agree on the time, and files must expire by it.

mod server;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, WriteMark};
use quorate_node::clock::{BootId, Reading, Source, Stored, TOLERANCE, Timeline};
use quorate_sim::{
    Clock, LinkProfile, NetworkOptions, Peers, TraceEvent, TraceEventKind, TraceHash,
};

use crate::{Failure, Report, RunOptions, Summary, guarded};
use server::{Confirm, Server, Start};

/// The scenario's name.
pub const NAME: &str = "clocks";

const TICK: Duration = Duration::from_millis(100);
const STORM: Duration = Duration::from_secs(40);
/// Long enough for all answers from before to be forgotten.
const CALM: Duration = Duration::from_secs(12);
const DRIFT_PPM_MAX: u64 = 200;
const DAY_MS: i64 = 86_400_000;
const SMALL_ERRORS_MS: [i64; 2] = [3_000, 3_600_000];
const LARGE_ERRORS_MS: [i64; 3] = [0, 2 * DAY_MS, 365 * DAY_MS];
/// A time may be off by the tolerance when it is agreed, and by a slow round trip when it is passed on.
const ERROR_MS_MAX: i64 = 2 * TOLERANCE.as_millis() as i64;

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut run = Run::new(seed);
    let outcome = guarded(|| run.play());
    let setting = format!("{} voters, and the worker {}", run.voters.len(), run.worker());
    let summary = Summary {
        seed,
        events: run.peers.steps(),
        trace_hash: run.hash,
        trace: if options.trace || outcome.is_err() { run.trace } else { Vec::new() },
        ..Summary::default()
    };
    summary.conclude(NAME, setting, outcome, run.peers.now())
}

/// What outlives a node's process, apart from its disk.
#[derive(Default)]
struct Machine {
    boots: u128,
    runs: u64,
    /// Whether the next process finds no stored time, like a new node.
    is_new: bool,
}

/// Which clocks may be wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wrong {
    Minority,
    Any,
}

struct Run {
    peers: Peers<Server>,
    machines: Rc<RefCell<BTreeMap<NodeId, Machine>>>,
    voters: Vec<NodeId>,
    random: Random,
    wrong: Wrong,
    trace: Vec<TraceEvent>,
    hash: TraceHash,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed).derive("clocks");
        let count = [1, 2, 3, 3, 3, 4, 5][random.below(7) as usize];
        let voters: BTreeSet<NodeId> = (1..=count).map(NodeId).collect();
        let machines = Rc::new(RefCell::new(BTreeMap::<NodeId, Machine>::new()));
        let shared = machines.clone();
        let listed = voters.clone();
        let start = move |node: NodeId, records: &[Stored]| {
            let mut machines = shared.borrow_mut();
            let machine = machines.entry(node).or_default();
            machine.runs += 1;
            let is_new = std::mem::take(&mut machine.is_new);
            Server::new(Start {
                node,
                voters: listed.clone(),
                boot: BootId(machine.boots),
                run: machine.runs,
                stored: records.last().copied().filter(|_| !is_new),
                mark: WriteMark(records.len() as u64),
            })
        };
        Self {
            peers: Peers::new(seed, count + 1, NetworkOptions::default(), start),
            machines,
            voters: voters.into_iter().collect(),
            random,
            wrong: Wrong::Minority,
            trace: Vec::new(),
            hash: TraceHash::default(),
        }
    }

    fn worker(&self) -> NodeId {
        NodeId(self.voters.len() as u64 + 1)
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.voters.iter().copied().chain([self.worker()]).collect()
    }

    fn play(&mut self) -> Result<(), Failure> {
        for node in self.nodes() {
            self.peers.set_clock(node, Clock::draw(&mut self.random, DRIFT_PPM_MAX));
        }
        self.heal_and_recover()?;
        let errors_ms = [&SMALL_ERRORS_MS[..], &LARGE_ERRORS_MS].concat();
        for _ in 0..2 {
            let first = self.random.below(self.voters.len() as u64) as usize;
            let minority = self.voters.iter().cycle().skip(first).take((self.voters.len() - 1) / 2);
            let wrong: Vec<NodeId> = minority.copied().chain([self.worker()]).collect();
            self.storm(&wrong, &errors_ms)?;
            self.heal_and_recover()?;
        }
        self.wrong = Wrong::Any;
        self.storm(&self.nodes(), &LARGE_ERRORS_MS)?;
        self.heal_and_recover()?;
        self.confirm_a_jump()
    }

    fn storm(&mut self, wrong: &[NodeId], errors_ms: &[i64]) -> Result<(), Failure> {
        let link = LinkProfile {
            delay_max: Duration::from_millis(self.random.between(1, 300)),
            loss_ppm: self.random.below(200_000) as u32,
            duplicate_ppm: 20_000,
            late_ppm: 20_000,
            late_max: Duration::from_secs(8),
            ..LinkProfile::default()
        };
        self.peers.network().options = NetworkOptions { requests: link, replies: link };
        let fault_ppm = self.random.between(20_000, 200_000) as u32;
        let end = self.peers.now() + STORM;
        while self.peers.now() < end {
            if self.random.chance_ppm(40_000) {
                let node = self.pick(wrong);
                let error_ms = self.pick(errors_ms) * self.pick(&[-1, 1]);
                self.set_wall_clock(node, error_ms);
            }
            if self.random.chance_ppm(fault_ppm) {
                self.inject_fault();
            }
            self.run_for(TICK)?;
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let nodes = self.nodes();
        let node = self.pick(&nodes);
        let other = self.pick(&nodes);
        match self.random.below(8) {
            0 => self.crash(node),
            1 | 2 => self.reboot(node),
            3 => {
                self.add_to_trace(node, "is paused".to_owned());
                self.peers.pause(node);
            }
            4 if node != other => {
                self.note(TraceEventKind::Link { from: node, to: other, cut: true });
                self.peers.network().cut_one_way(node, other);
            }
            5 => {
                self.note(TraceEventKind::Healed);
                self.peers.network().heal();
            }
            _ => {
                self.add_to_trace(node, "is resumed, or started".to_owned());
                self.peers.resume(node);
                self.restart(node);
            }
        }
    }

    /// Ends all faults and sets all clocks right.
    fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.note(TraceEventKind::Healed);
        self.peers.network().heal();
        self.peers.network().options = NetworkOptions::default();
        for node in self.nodes() {
            self.peers.resume(node);
            self.set_wall_clock(node, 0);
            self.restart(node);
        }
        self.run_for(CALM)?;
        self.expect_expiry("expiry works once the clocks are right", 0)
    }

    /// Days pass while one node is off, if the others can do without it.
    fn confirm_a_jump(&mut self) -> Result<(), Failure> {
        let jump_ms = 3 * DAY_MS;
        let absent = if self.voters.len() > 2 { self.voters[0] } else { self.worker() };
        self.crash(absent);
        self.nodes().into_iter().for_each(|node| self.set_wall_clock(node, jump_ms));
        self.run_for(CALM)?;
        let last = self.voters[self.voters.len() - 1];
        let new = if self.voters.len() > 1 { last } else { self.worker() };
        self.machines.borrow_mut().entry(new).or_default().is_new = true;
        self.reboot(new);
        self.run_for(CALM)?;
        self.add_to_trace(last, "an operator confirms the time".to_owned());
        self.peers.request(last, Confirm(self.peers.true_unix_ms() + jump_ms));
        self.peers.run_for(CALM);
        self.reboot(absent);
        self.peers.run_for(CALM);
        self.expect_expiry("a confirmation reaches every node", jump_ms)
    }

    fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.peers.now() + duration;
        while self.peers.now() < end {
            self.peers.run_for(TICK);
            self.nodes().into_iter().try_for_each(|node| self.check(node))?;
        }
        Ok(())
    }

    fn check(&mut self, node: NodeId) -> Result<(), Failure> {
        let Some(reading) = self.reading(node) else { return Ok(()) };
        let error_ms = self.error_ms(node, reading.time);
        self.hash.mix(error_ms.cast_unsigned());
        let violated = |property| {
            let what = format!("{node} is {error_ms} ms ahead, and {:?}", reading.source);
            Err(Failure::safety(property, what))
        };
        if reading.file_expiry().is_some_and(|time| self.error_ms(node, time) > ERROR_MS_MAX) {
            return violated("no file expires early");
        }
        // After a reboot, a node may know only the time that it stored earlier in the run.
        let stale_ms = (self.peers.now().as_nanos() / 1_000_000).cast_signed();
        if self.error_ms(node, reading.file_date()) < -(ERROR_MS_MAX + stale_ms) {
            return violated("no file is dated early");
        }
        let is_moved = error_ms.abs() > ERROR_MS_MAX || reading.before_jump().is_some();
        if self.wrong == Wrong::Minority && reading.source != Source::Alone && is_moved {
            return violated("a minority does not move the time");
        }
        Ok(())
    }

    fn expect_expiry(&self, property: &str, ahead_ms: i64) -> Result<(), Failure> {
        for node in self.nodes() {
            let reading = self.reading(node);
            let expiry = reading.filter(Reading::is_certain).and_then(|it| it.file_expiry());
            // Wall clocks drift too.
            if expiry.is_none_or(|time| (self.error_ms(node, time) - ahead_ms).abs() > 50) {
                return Err(Failure::liveness(property, format!("{node} has {reading:?}")));
            }
        }
        Ok(())
    }

    fn reading(&self, node: NodeId) -> Option<Reading> {
        self.peers.process(node).and_then(Server::reading)
    }

    /// How far one of a node's timelines is ahead of the true time.
    fn error_ms(&self, node: NodeId, time: Timeline) -> i64 {
        time.unix_ms(self.peers.local_time(node)) - self.peers.true_unix_ms()
    }

    fn set_wall_clock(&mut self, node: NodeId, ahead_ms: i64) {
        self.add_to_trace(node, format!("has its wall clock set {ahead_ms} ms ahead"));
        self.peers.set_wall_clock(node, ahead_ms);
    }

    fn crash(&mut self, node: NodeId) {
        if self.peers.process(node).is_some() {
            self.note(TraceEventKind::Crashed { node, noticed: false });
        }
        self.peers.crash(node);
    }

    fn restart(&mut self, node: NodeId) {
        if self.peers.process(node).is_none() {
            self.note(TraceEventKind::Restarted { node });
        }
        self.peers.restart(node);
    }

    fn reboot(&mut self, node: NodeId) {
        self.add_to_trace(node, "reboots".to_owned());
        self.crash(node);
        self.machines.borrow_mut().entry(node).or_default().boots += 1;
        self.peers.set_clock(node, Clock::draw(&mut self.random, DRIFT_PPM_MAX));
        self.restart(node);
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len() as u64) as usize]
    }

    fn add_to_trace(&mut self, node: NodeId, text: String) {
        self.note(TraceEventKind::Note { node: Some(node), text });
    }

    fn note(&mut self, what: TraceEventKind) {
        self.trace.push(TraceEvent { at: self.peers.now(), what });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn wrong_clocks_expire_no_file_early() {
        crate::must_pass(run, 1..=100);
    }
}
