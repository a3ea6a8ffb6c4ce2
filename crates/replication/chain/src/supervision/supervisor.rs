//! The lifecycle of a replica's process: start, watchdog, restart with back-off, and retirement.

use std::time::Duration;

use quorate_contracts::Time;

/// A process that has served and lived this long is restarted without delay.
const HEALTHY_AFTER: Duration = Duration::from_secs(1);
/// The delay before a restart doubles between these bounds while processes keep dying.
const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(10);
/// During a restart delay of at least this length, clients are disconnected, so that they try another node.
const LONG_DELAY: Duration = Duration::from_secs(1);

/// The reasons to run a process.
#[derive(Clone, Copy, Debug)]
pub struct Needs {
    /// See [`Placer::must_run`](super::Placer::must_run).
    pub must_run: bool,
    /// Whether the replica's directory exists.
    pub has_files: bool,
}

/// What the node must do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LifecycleAction {
    /// Wait until the [`Needs`] change.
    Idle,
    /// Start a process, and call [`ProcessLifecycle::started`].
    Start,
    /// Watch the process, and call [`ProcessLifecycle::ended`] once it has been reaped.
    Watch,
    /// Wait before the next start.
    Pause {
        /// The end of the wait.
        until: Time,
        /// Whether to disconnect the clients that arrive meanwhile.
        is_long: bool,
    },
    /// Delete files, and call [`ProcessLifecycle::deleted`].
    Delete(Deletion),
    /// The node can stop.
    Exit,
}

/// The files to delete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deletion {
    /// The directory of a replica that has left permanently.
    Replica,
    /// The remains of an interrupted deletion.
    Leftovers,
}

/// How a process has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    /// It was asked to stop.
    Graceful,
    /// It has died, was killed, or could not be started.
    Failed,
    /// Its replica has left the chain permanently.
    Retired,
}

/// What to do about a process that is in a long round of its event loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The process is making progress. Renew its lease, and tell the other nodes to wait for it.
    Busy,
    /// The process is blocked, so the chain may continue without it.
    Stalled,
    /// The round has exceeded its time limit. Kill the process.
    Overdue,
}

impl Verdict {
    /// Judges a report of the process's watchdog. No round may take longer than `busy_max`.
    pub fn of(length: Duration, is_working: bool, busy_max: Duration) -> Self {
        match is_working {
            _ if length > busy_max => Self::Overdue,
            true => Self::Busy,
            false => Self::Stalled,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Down,
    Running { since: Time, has_served: bool },
    Pausing { since: Time, delay: Duration },
    Deleting(Deletion),
}

/// Supervises the process of one replica.
#[derive(Debug)]
pub struct ProcessLifecycle {
    phase: Phase,
    /// The delay after the next process, unless that one is healthy.
    next_delay: Duration,
    is_stopping: bool,
}

impl ProcessLifecycle {
    /// Creates the supervisor of a node that has just started.
    pub fn new(has_leftovers: bool) -> Self {
        let phase = if has_leftovers { Phase::Deleting(Deletion::Leftovers) } else { Phase::Down };
        Self { phase, next_delay: Duration::ZERO, is_stopping: false }
    }

    /// Returns what the node must do now.
    pub fn next_action(&self, now: Time, needs: Needs) -> LifecycleAction {
        match self.phase {
            Phase::Running { .. } => LifecycleAction::Watch,
            Phase::Deleting(deletion) => LifecycleAction::Delete(deletion),
            _ if self.is_stopping => LifecycleAction::Exit,
            Phase::Pausing { since, delay } if now < since + delay => {
                LifecycleAction::Pause { until: since + delay, is_long: delay >= LONG_DELAY }
            }
            _ if needs.must_run || needs.has_files => LifecycleAction::Start,
            _ => LifecycleAction::Idle,
        }
    }

    /// Records an attempt to start a process.
    pub fn started(&mut self, now: Time) {
        let is_free = matches!(self.phase, Phase::Down | Phase::Pausing { .. });
        assert!(is_free, "a process starts in the phase {:?}", self.phase);
        self.phase = Phase::Running { since: now, has_served: false };
    }

    /// Records whether the process has all its data, or still loads or copies it.
    pub fn set_serving(&mut self, is_serving: bool) {
        if let Phase::Running { has_served, .. } = &mut self.phase {
            *has_served = is_serving;
        }
    }

    /// Records the end of the process. Returns the delay before the next one.
    pub fn ended(&mut self, now: Time, exit: Exit) -> Duration {
        if exit == Exit::Retired {
            self.phase = Phase::Deleting(Deletion::Replica);
            return Duration::ZERO;
        }
        let has_lasted = matches!(
            self.phase,
            Phase::Running { since, has_served: true } if now.since(since) >= HEALTHY_AFTER
        );
        let is_healthy = exit == Exit::Graceful || has_lasted;
        let delay = if is_healthy { Duration::ZERO } else { self.next_delay };
        self.next_delay = (2 * delay).clamp(DELAY_MIN, DELAY_MAX);
        self.phase = Phase::Pausing { since: now, delay };
        delay
    }

    /// Records the end of a deletion. If it has failed, a process is later started on the remaining files.
    /// That process retires again, which retries the deletion.
    pub fn deleted(&mut self, now: Time, has_succeeded: bool) {
        assert!(matches!(self.phase, Phase::Deleting(_)), "no deletion runs: {:?}", self.phase);
        let delay = if has_succeeded { Duration::ZERO } else { DELAY_MAX };
        self.phase = Phase::Pausing { since: now, delay };
    }

    /// Starts no further process.
    pub fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Whether the node is shutting down.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }
}
