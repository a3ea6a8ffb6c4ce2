//! Keeps a replica's process running. The production `ProcessLifecycle` makes the decisions. This module simulates
//! the operating system, and checks those decisions.

use std::time::Duration;

use quorate_chain::{Deletion, Exit, LifecycleAction, Needs, ProcessLifecycle, Verdict};
use quorate_contracts::{Random, Time};

use super::Site;
use crate::Failure;
use crate::chain::clients::ChainClients;
use crate::chain::node::{Command, Hold};
use crate::faults::chains::ChainAction;
use crate::report::ensure;
use crate::simulation::Checked;

/// Notes in the trace.
pub(in crate::chain) const DELETES_FILES: &str = "deletes its files";
pub(in crate::chain) const KILLS_HUNG: &str = "kills its hanging process";
pub(in crate::chain) const BACKS_OFF: &str = "delays the next process";

const BUSY_MAX: Duration = Duration::from_millis(600);
const WATCHDOG_INTERVAL: Duration = Duration::from_millis(100);

/// The restart policy that the manual promises. A process that has served for a second is restarted at once,
/// and any other after a delay between the bounds below.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);
const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(10);
const SLACK_TICKS: u32 = 4;

/// The probability that a deletion ends in a tick, in parts per million.
const DELETED_PPM: u32 = 50_000;

/// A running node's supervisor for one chain, and the true state of its processes.
pub(super) struct Supervised {
    pub(super) supervisor: ProcessLifecycle,
    /// Whether the node's copy of the chain's row names the node.
    pub(super) is_placed: bool,
    /// The replicas that a write needs, if the row says so.
    pub(super) writes_min: Option<usize>,
    random: Random,
    process: Option<Process>,
    /// Starting a process fails until this time.
    broken_until: Time,
    has_retired: bool,
    /// When the last process ended, and how many in a row have failed within a second.
    ended_at: Time,
    quick_failures: u32,
    /// How long a needed process has been missing, and how long it is allowed to be.
    missing: Duration,
    missing_max: Duration,
}

#[derive(Default)]
struct Process {
    since: Time,
    is_serving: bool,
    is_killed: bool,
    writes_min: Option<usize>,
    round: Option<LongRound>,
}

struct LongRound {
    length: Duration,
    /// How long the round lasts. `None` means that the process hangs forever.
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
            supervisor: ProcessLifecycle::new(random.chance_ppm(100_000)),
            is_placed: false,
            writes_min: None,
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

    /// Runs the supervisor for one tick.
    pub(super) fn tick<C: ChainClients>(
        &mut self,
        site: &mut Site<'_, C>,
        must_run: bool,
    ) -> Result<Outcome, Failure> {
        let outcome = self.watch_process(site)?;
        let has_files = site.volume().has_files;
        let is_needed = (self.is_placed || has_files) && !self.supervisor.is_stopping();
        match self.supervisor.next_action(site.cluster.now(), Needs { must_run, has_files }) {
            LifecycleAction::Start => self.start_process(site, is_needed)?,
            LifecycleAction::Delete(deletion) => self.delete_files(site, deletion)?,
            LifecycleAction::Exit => return Ok(Outcome::Exit),
            LifecycleAction::Idle | LifecycleAction::Watch | LifecycleAction::Pause { .. } => {
                let is_missing = is_needed && self.process.is_none();
                self.missing = if is_missing { self.missing + site.tick } else { Duration::ZERO };
            }
        }
        if let Some((process, count)) = self.process.as_mut().zip(self.writes_min)
            && process.writes_min.replace(count) != Some(count)
        {
            site.command(Command::SetWritesMin(count));
        }
        if self.missing > self.missing_max + SLACK_TICKS * site.tick {
            let what = format!("{} has had no process for {:?}", site.node, self.missing);
            return Err(Failure::liveness("a needed replica is started in time", what));
        }
        Ok(outcome)
    }

    /// Kills the process, stalls it in a long round, or prevents it from starting.
    pub(super) fn harm<C: ChainClients>(&mut self, site: &mut Site<'_, C>, action: ChainAction) {
        if let ChainAction::Break(duration) = action {
            self.broken_until = site.cluster.now() + duration;
        }
        let Some(process) = &mut self.process else { return };
        match action {
            _ if site.status().is_none() => {}
            ChainAction::Hang { ends_after, is_working } => {
                let round = LongRound { length: Duration::ZERO, ends_after, is_working };
                process.round.get_or_insert(round);
            }
            _ => {
                process.is_killed = true;
                site.annotate("loses its process");
                site.command(Command::Kill);
            }
        }
    }

    fn start_process<C: ChainClients>(
        &mut self,
        site: &mut Site<'_, C>,
        is_needed: bool,
    ) -> Checked {
        let now = site.cluster.now();
        let has_backed_off = self.quick_failures < 2 || now.since(self.ended_at) >= DELAY_MIN;
        for (holds, property) in [
            (self.process.is_none(), "a directory has one process"),
            (!self.has_retired, "a retired replica's files are deleted"),
            (is_needed, "only a needed replica is started"),
            (has_backed_off, "restarts back off"),
        ] {
            ensure(holds, property, || format!("{} starts a process", site.node))?;
        }
        self.supervisor.started(now);
        self.missing = Duration::ZERO;
        let is_killed = now < self.broken_until;
        self.process = Some(Process { since: now, is_killed, ..Process::default() });
        site.volume().has_retired = false;
        if !is_killed {
            site.command(Command::Start);
        }
        Ok(())
    }

    /// Passes the process's reports to the supervisor, and reaps the process once it has ended.
    fn watch_process<C: ChainClients>(
        &mut self,
        site: &mut Site<'_, C>,
    ) -> Result<Outcome, Failure> {
        let Some(process) = &mut self.process else { return Ok(Outcome::Nothing) };
        let Some(status) = site.status() else {
            self.reap(site);
            return Ok(Outcome::Nothing);
        };
        process.is_serving |= status.serving;
        self.supervisor.set_serving(process.is_serving);
        if process.round.take_if(|it| it.ends_after.is_some_and(|end| end <= it.length)).is_some() {
            site.command(Command::Hold(Hold::Nothing));
        }
        let Some(round) = &mut process.round else { return Ok(Outcome::Nothing) };
        site.command(Command::Hold(Hold::Everything));
        round.length += site.tick;
        if !round.length.as_millis().is_multiple_of(WATCHDOG_INTERVAL.as_millis()) {
            return Ok(Outcome::Nothing);
        }
        let verdict = Verdict::of(round.length, round.is_working, BUSY_MAX);
        let is_right = (verdict == Verdict::Overdue) == (round.length > BUSY_MAX);
        ensure(is_right, "a hanging process is killed, and no other", || {
            format!("{} finds a round of {:?} {verdict:?}", site.node, round.length)
        })?;
        match verdict {
            Verdict::Stalled => {}
            Verdict::Busy => {
                site.command(Command::Busy);
                return Ok(Outcome::Busy);
            }
            Verdict::Overdue => {
                process.is_killed = true;
                site.annotate(KILLS_HUNG);
                site.command(Command::Kill);
            }
        }
        Ok(Outcome::Nothing)
    }

    fn reap<C: ChainClients>(&mut self, site: &mut Site<'_, C>) {
        let Some(process) = self.process.take() else { return };
        let error = site.hosts.node(site.node).and_then(|it| it.error(site.chain));
        self.has_retired = site.volume().has_retired;
        let exit = match process.is_killed || error.is_some() {
            _ if self.has_retired => Exit::Retired,
            true => Exit::Failed,
            false => Exit::Graceful,
        };
        self.ended_at = site.cluster.now();
        let has_lasted = self.ended_at.since(process.since) >= HEALTHY_AFTER;
        let is_healthy = exit != Exit::Failed || (has_lasted && process.is_serving);
        self.missing_max = if is_healthy { Duration::ZERO } else { DELAY_MAX };
        self.quick_failures = if is_healthy || has_lasted { 0 } else { self.quick_failures + 1 };
        if self.supervisor.ended(self.ended_at, exit) > DELAY_MIN {
            site.annotate(BACKS_OFF);
        }
    }

    /// A deletion takes a while, so a crash can interrupt it.
    fn delete_files<C: ChainClients>(
        &mut self,
        site: &mut Site<'_, C>,
        deletion: Deletion,
    ) -> Checked {
        let may = deletion != Deletion::Replica || (self.process.is_none() && self.has_retired);
        ensure(may, "only a retired replica's files are deleted", || {
            format!("{} deletes its files", site.node)
        })?;
        if !self.random.chance_ppm(DELETED_PPM) {
            return Ok(());
        }
        let fails = site.volume().deletions_fail && self.random.chance_ppm(100_000);
        if std::mem::take(&mut self.has_retired) && !fails {
            site.annotate(DELETES_FILES);
            site.volume().wipe();
        }
        self.missing_max = if fails { DELAY_MAX } else { Duration::ZERO };
        self.supervisor.deleted(site.cluster.now(), !fails);
        Ok(())
    }
}
