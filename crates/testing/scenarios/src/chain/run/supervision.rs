//! The part of a run that keeps the replicas' processes running. The production `Supervisor` decides,
//! and this file plays the operating system, injects faults into processes, and checks the decisions.

use std::time::Duration;

use quorate_chain::{Deletion, Exit, Needs, Supervisor, SupervisorAction, Verdict};
use quorate_contracts::{NodeId, Random, Time};

use super::{Run, TICK};
use crate::Failure;
use crate::chain::node::{Command, Hold};
use crate::chain::workload::Workload;

/// Notes in the trace.
pub(in crate::chain) const DELETES_FILES: &str = "deletes its files";
pub(in crate::chain) const KILLS_HUNG: &str = "kills its hanging process";
pub(in crate::chain) const BACKS_OFF: &str = "delays the next process";

const BUSY_MAX: Duration = Duration::from_millis(600);
const WATCHDOG_INTERVAL: Duration = Duration::from_millis(100);

/// What the manual promises: a process that has served for a second is restarted at once, and the
/// delay for others is between these bounds.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);
const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(10);
const SLACK: Duration = Duration::from_millis(20);

/// The probabilities of events on each node in each tick, in parts per million.
const KILL_PPM: u32 = 1_500;
const HANG_PPM: u32 = 1_000;
const BREAK_PPM: u32 = 300;
const DELETED_PPM: u32 = 50_000;

/// A running node's supervisor, and what really happens to its processes.
pub(super) struct Supervised {
    supervisor: Supervisor,
    random: Random,
    process: Option<Process>,
    /// Until then, no process can be started.
    broken_until: Time,
    has_retired: bool,
    /// When the last process ended, and how many in a row have failed within a second.
    ended_at: Time,
    quick_failures: u32,
    /// For how long a needed process has been missing, and for how long it may be.
    missing: Duration,
    missing_max: Duration,
}

struct Process {
    since: Time,
    is_serving: bool,
    is_killed: bool,
    round: Option<LongRound>,
}

struct LongRound {
    length: Duration,
    /// A round without an end is a hang.
    ends_after: Option<Duration>,
    is_working: bool,
}

/// The result of a supervisor's tick, which its node must act on.
pub(super) enum Outcome {
    Nothing,
    /// The other nodes must be told that the replica is busy.
    Busy,
    /// The node has shut down.
    Exit,
}

impl Supervised {
    pub(super) fn new(mut random: Random) -> Self {
        Self {
            supervisor: Supervisor::new(random.chance_ppm(100_000)),
            random,
            process: None,
            broken_until: Time::ZERO,
            has_retired: false,
            ended_at: Time::ZERO,
            quick_failures: 0,
            missing: Duration::ZERO,
            missing_max: Duration::ZERO,
        }
    }
}

impl<W: Workload> Run<W> {
    /// Runs a node's supervisor for one tick. `is_placed` is what the node's copy of the table says.
    pub(super) fn supervise(
        &mut self,
        node: NodeId,
        it: &mut Supervised,
        must_run: bool,
        is_placed: bool,
    ) -> Result<Outcome, Failure> {
        if self.stopping.contains(&node) {
            it.supervisor.stop();
        }
        let outcome = self.watch_process(node, it)?;
        let has_files = self.volume(node).has_files;
        let is_needed = (is_placed || has_files) && !self.stopping.contains(&node);
        match it.supervisor.next_action(self.peers.now(), Needs { must_run, has_files }) {
            SupervisorAction::Start => self.start_process(node, it, is_needed)?,
            SupervisorAction::Delete(deletion) => self.delete_files(node, it, deletion)?,
            SupervisorAction::Exit => return Ok(Outcome::Exit),
            SupervisorAction::Idle | SupervisorAction::Watch | SupervisorAction::Pause { .. } => {
                let is_missing = is_needed && it.process.is_none();
                it.missing = if is_missing { it.missing + TICK } else { Duration::ZERO };
            }
        }
        if it.missing > it.missing_max + SLACK {
            let what = format!("{node} has had no process for {:?}", it.missing);
            return Err(Failure::liveness("a needed replica is started in time", what));
        }
        Ok(outcome)
    }

    fn start_process(
        &mut self,
        node: NodeId,
        it: &mut Supervised,
        is_needed: bool,
    ) -> Result<(), Failure> {
        let now = self.peers.now();
        let violated = [
            (it.process.is_some(), "a directory has one process"),
            (it.has_retired, "a retired replica's files are deleted"),
            (!is_needed, "only a needed replica is started"),
            (it.quick_failures > 1 && now.since(it.ended_at) < DELAY_MIN, "restarts back off"),
        ];
        if let Some((_, property)) = violated.into_iter().find(|(is_violated, _)| *is_violated) {
            return Err(Failure::safety(property, format!("{node} starts a process")));
        }
        it.supervisor.started(now);
        it.missing = Duration::ZERO;
        let is_killed = now < it.broken_until;
        it.process = Some(Process { since: now, is_serving: false, is_killed, round: None });
        self.volume(node).has_retired = false;
        if !is_killed {
            self.command(node, Command::Start);
        }
        Ok(())
    }

    /// Passes the process's reports to the supervisor, and reaps the process once it has ended.
    fn watch_process(&mut self, node: NodeId, it: &mut Supervised) -> Result<Outcome, Failure> {
        let Some(process) = &mut it.process else { return Ok(Outcome::Nothing) };
        let Some(status) = self.status(node) else {
            self.reap(node, it);
            return Ok(Outcome::Nothing);
        };
        process.is_serving |= status.serving;
        it.supervisor.set_serving(process.is_serving);
        if process.round.take_if(|it| it.ends_after.is_some_and(|end| end <= it.length)).is_some() {
            self.command(node, Command::Hold(Hold::Nothing));
        }
        let Some(round) = &mut process.round else { return Ok(Outcome::Nothing) };
        self.command(node, Command::Hold(Hold::Everything));
        round.length += TICK;
        if !round.length.as_millis().is_multiple_of(WATCHDOG_INTERVAL.as_millis()) {
            return Ok(Outcome::Nothing);
        }
        let verdict = Verdict::of(round.length, round.is_working, BUSY_MAX);
        if (verdict == Verdict::Overdue) != (round.length > BUSY_MAX) {
            let what = format!("{node} finds a round of {:?} {verdict:?}", round.length);
            return Err(Failure::safety("a hanging process is killed, and no other", what));
        }
        match verdict {
            Verdict::Stalled => {}
            Verdict::Busy => {
                self.command(node, Command::Busy);
                return Ok(Outcome::Busy);
            }
            Verdict::Overdue => {
                process.is_killed = true;
                self.annotate(node, KILLS_HUNG.to_owned());
                self.command(node, Command::Kill);
            }
        }
        Ok(Outcome::Nothing)
    }

    fn reap(&mut self, node: NodeId, it: &mut Supervised) {
        let Some(process) = it.process.take() else { return };
        let error = self.node(node).and_then(|it| it.error(super::MAIN));
        it.has_retired = self.volume(node).has_retired;
        let exit = match process.is_killed || error.is_some() {
            _ if it.has_retired => Exit::Retired,
            true => Exit::Failed,
            false => Exit::Graceful,
        };
        it.ended_at = self.peers.now();
        let has_lasted = it.ended_at.since(process.since) >= HEALTHY_AFTER;
        let is_healthy = exit != Exit::Failed || (has_lasted && process.is_serving);
        it.missing_max = if is_healthy { Duration::ZERO } else { DELAY_MAX };
        it.quick_failures = if is_healthy || has_lasted { 0 } else { it.quick_failures + 1 };
        if it.supervisor.ended(it.ended_at, exit) > DELAY_MIN {
            self.annotate(node, BACKS_OFF.to_owned());
        }
    }

    /// A deletion takes a while, so a crash can interrupt it.
    fn delete_files(
        &mut self,
        node: NodeId,
        it: &mut Supervised,
        deletion: Deletion,
    ) -> Result<(), Failure> {
        if deletion == Deletion::Replica && (it.process.is_some() || !it.has_retired) {
            let what = format!("{node} deletes its files");
            return Err(Failure::safety("only a retired replica's files are deleted", what));
        }
        if !it.random.chance_ppm(DELETED_PPM) {
            return Ok(());
        }
        let fails = self.harms_processes() && it.random.chance_ppm(100_000);
        if std::mem::take(&mut it.has_retired) && !fails {
            self.annotate(node, DELETES_FILES.to_owned());
            self.volume(node).wipe();
        }
        it.missing_max = if fails { DELAY_MAX } else { Duration::ZERO };
        it.supervisor.deleted(self.peers.now(), !fails);
        Ok(())
    }

    fn harms_processes(&self) -> bool {
        self.profile.has_process_faults && self.peers.now() < Time::ZERO + super::STORM
    }

    /// Occasionally kills a node's process, holds it in a long round, or keeps it from starting.
    pub(super) fn harm_process(&mut self, node: NodeId, it: &mut Supervised) {
        if !self.harms_processes() {
            return;
        }
        let random = &mut it.random;
        let [kills, hangs, breaks] =
            [KILL_PPM, HANG_PPM, BREAK_PPM].map(|it| random.chance_ppm(it));
        if breaks {
            it.broken_until = self.peers.now() + Duration::from_millis(random.below(3_000));
        }
        let Some(process) = it.process.as_mut().filter(|_| self.replica(node).is_some()) else {
            return;
        };
        if kills || breaks {
            process.is_killed = true;
            self.annotate(node, "loses its process".to_owned());
            self.command(node, Command::Kill);
        } else if hangs && process.round.is_none() {
            let ends_after = random.chance_ppm(500_000).then(|| TICK * random.below(120) as u32);
            let is_working = random.chance_ppm(500_000);
            process.round = Some(LongRound { length: Duration::ZERO, ends_after, is_working });
        }
    }
}
