//! One voter's part in scheduled backups.
//!
//! 1. Every change is conditional on the record's version, so a stale view changes nothing.
//! 2. A runner rewrites the record every few seconds. Any voter ends a run whose record has not
//!    changed for [`CLAIM_EXPIRES`] on its own monotonic clock, whatever has happened to the runner.
//! 3. A run's token is valid only while the record names it, so a replaced runner reads no more.

use std::time::Duration;

use quorate_contracts::Time;
use quorate_roster::users::digest;
use quorate_roster::{RecordEdit, Section};

use super::{Claim, Run, SCHEDULE, Schedule, keeps_authority};
use crate::View;

const RENEW_AFTER: Duration = Duration::from_secs(4);
/// How long a claim stays valid without a renewal.
pub const CLAIM_EXPIRES: Duration = Duration::from_secs(20);
/// Voters wait this long per rank before they claim a due run, so that they do not all race for it.
const RANK_DELAY: Duration = Duration::from_secs(2);
/// The extra wait of an impaired or draining voter, so that a healthy one claims the run first. The wait is
/// finite, because a backup matters most when all voters are impaired.
const UNFIT_DELAY: Duration = Duration::from_secs(30);
/// The backoff after the first failure. It doubles with each further failure.
const RETRY_S: u64 = 5;
const RETRY_S_MAX: u64 = 3_600;
/// How far the clock may be set back before the stored time of the next run counts as wrong.
const SLACK_S: u64 = 60;
const RUNS_KEPT: usize = 20;
const ERROR_CHARS_MAX: usize = 400;

/// How a run has ended. A backup can be stored although the run has failed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Outcome {
    /// The id of the backup that it has stored.
    pub backup: Option<String>,
    /// The error, if the run has failed.
    pub error: Option<String>,
}

/// A voter's next action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Propose this edit. Its result shows in a later view.
    Propose(RecordEdit),
    /// Carry out a run, and pass its outcome to [`Runner::finish`].
    Start,
    /// The run is over: cancel any remaining work, and use a new token from now on.
    Stop,
}

#[derive(Clone, Debug, Default)]
enum State {
    #[default]
    Idle,
    Running,
    /// The outcome is not recorded yet.
    Finished(Outcome),
}

/// A voter's local state for scheduled backups. It is not persisted.
#[derive(Clone, Debug, Default)]
pub struct Runner {
    state: State,
    /// The record's version, and since when this node has seen it.
    seen: Option<(u64, Time)>,
    /// Since when this node has seen that a run is due.
    due_since: Option<Time>,
}

impl Runner {
    /// Takes the outcome of this node's run.
    pub fn finish(&mut self, outcome: Outcome) {
        self.state = State::Finished(outcome);
    }

    /// Decides the next step. `token` is this node's random token for its current or next run.
    pub fn next(
        &mut self,
        now: Time,
        view: View<'_>,
        token: &str,
        is_impaired: bool,
    ) -> Option<Step> {
        let unchanged = self.unchanged_for(now, view);
        let schedule = Schedule::read(view.records);
        let is_due = schedule.as_ref().is_some_and(|it| it.is_due(view));
        self.due_since = is_due.then(|| self.due_since.unwrap_or(now));
        let is_own = schedule.as_ref().is_some_and(|it| it.accepts(token));
        if !is_own && !matches!(self.state, State::Idle) {
            self.state = State::Idle;
            return Some(Step::Stop);
        }
        let schedule = schedule?;
        let changed = match (&self.state, schedule.running.as_ref().map(|it| it.node)) {
            (State::Idle, _) if is_own => {
                self.state = State::Running;
                return Some(Step::Start);
            }
            (State::Running, _) => (unchanged >= RENEW_AFTER).then_some(schedule)?,
            (State::Finished(outcome), _) => schedule.ended(view, outcome.clone()),
            (State::Idle, Some(node)) if node == view.node => {
                schedule.ended(view, failure(format!("{node} was restarted during the run")))
            }
            (State::Idle, Some(node)) if unchanged >= CLAIM_EXPIRES => {
                schedule.ended(view, failure(format!("{node} stopped answering during the run")))
            }
            (State::Idle, Some(_)) => return None,
            (State::Idle, None) => {
                let has_turn = now.since(self.due_since?) >= schedule.wait(view, is_impaired)?;
                has_turn.then(|| schedule.claimed(view, token))?
            }
        };
        Some(Step::Propose(changed.store(view.records)))
    }

    fn unchanged_for(&mut self, now: Time, view: View<'_>) -> Duration {
        let version = view.records.get(Section::BACKUPS, SCHEDULE).map_or(0, |it| it.version);
        let seen = self.seen.filter(|(seen, _)| *seen == version).unwrap_or((version, now));
        self.seen = Some(seen);
        now.since(seen.1)
    }
}

fn failure(error: String) -> Outcome {
    Outcome { backup: None, error: Some(error) }
}

impl Schedule {
    /// Whether a run should begin. One is also due when the authority or the recovery secret has
    /// changed, since the last backup would restore the former one.
    pub fn is_due(&self, view: View<'_>) -> bool {
        let has_new_keys = view.records.section_version(Section::KEYS) != self.keys_version;
        let was_set_back = self.next_unix_s > view.unix_s + self.every_s + SLACK_S;
        self.running.is_none()
            && (self.is_requested()
                || self.next_unix_s <= view.unix_s
                || was_set_back
                || has_new_keys && keeps_authority(view.records))
    }

    /// How long this node waits before it claims a due run, or `None` if it is not a voter. The node of the
    /// last run ranks first if that run succeeded, and last if it failed.
    fn wait(&self, view: View<'_>, is_impaired: bool) -> Option<Duration> {
        // The lowest ids tend to lead the Raft groups, so they rank last.
        let mut voters = Vec::from_iter(view.placement.roster.voters().into_iter().rev());
        if let Some(last) = self.runs.first()
            && let Some(at) = voters.iter().position(|it| *it == last.node)
        {
            voters.rotate_left(at + usize::from(last.error.is_some()));
        }
        let rank = voters.iter().position(|it| *it == view.node)?;
        let is_unfit = is_impaired || view.placement.is_draining(view.node);
        Some(RANK_DELAY * rank as u32 + if is_unfit { UNFIT_DELAY } else { Duration::ZERO })
    }

    fn claimed(self, view: View<'_>, token: &str) -> Self {
        let token_sha256 = digest(token.as_bytes());
        Self {
            running: Some(Claim { node: view.node, started_unix_s: view.unix_s, token_sha256 }),
            next_unix_s: self.time_after(view.unix_s),
            keys_version: view.records.section_version(Section::KEYS),
            runs_begun: self.runs_begun + 1,
            ..self
        }
    }

    /// Records the end of the current run, and schedules the next. Periods that passed during a long run are
    /// skipped.
    fn ended(mut self, view: View<'_>, Outcome { backup, error }: Outcome) -> Self {
        let Some(Claim { node, started_unix_s, .. }) = self.running.take() else { return self };
        let mut next_unix_s = self.time_after(view.unix_s);
        if error.is_some() {
            let pause_s = (RETRY_S << self.failures.min(16)).min(RETRY_S_MAX);
            next_unix_s = next_unix_s.min(view.unix_s + pause_s);
            self.failures = self.failures.saturating_add(1);
        } else {
            self.failures = 0;
            self.last_success_unix_s = Some(view.unix_s);
        }
        if !self.is_requested() {
            self.next_unix_s = next_unix_s;
        }
        self.has_stored |= backup.is_some();
        let run = Run {
            number: self.runs_begun,
            started_unix_ms: started_unix_s * 1_000,
            ended_unix_ms: view.unix_s * 1_000,
            node,
            backup,
            error: error.as_deref().map(short_line),
        };
        self.runs.insert(0, run);
        self.runs.truncate(RUNS_KEPT);
        self
    }
}

/// Shortens an error message to one line, because a remote server's response could make the record too large.
fn short_line(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { ' ' } else { it }).take(ERROR_CHARS_MAX).collect()
}
