//! Tracks the pending client calls on one node. Each call is sent to the leader as a proposal or a
//! read barrier, and is retried until it is confirmed or times out.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{RequestId, RetryTimer, Time};

use crate::command::{Command, Rejection};
use crate::driver::{Answer, Call, Reply};
use crate::ids::JobId;
use crate::status::View;

const CALLS_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(60);
const RESEND: Duration = Duration::from_secs(1);
/// The delay before retrying a request that the log has refused.
pub(crate) const BACKOFF: Duration = Duration::from_millis(100);

struct Pending {
    number: u64,
    call: Call,
    since: Time,
    stage: Stage,
}

enum Stage {
    /// The call has not been confirmed yet. `in_log` counts its proposals that may still be
    /// applied.
    Sending {
        retry: RetryTimer,
        in_log: u32,
    },
    Confirmed,
    Rejected(Rejection),
}

impl Pending {
    fn answer_by(&self) -> Time {
        match (&self.stage, &self.call) {
            (Stage::Sending { .. }, _) => self.since + TIMEOUT,
            (Stage::Confirmed, Call::Status(_, wait)) => self.since + WAIT_MAX.min(*wait),
            _ => self.since,
        }
    }

    fn deadline(&self) -> Time {
        match self.stage {
            Stage::Sending { retry, .. } => retry.at.min(self.answer_by()),
            _ => self.answer_by(),
        }
    }

    fn is_due(&self, now: Time, view: &View<'_>) -> bool {
        let has_ended =
            matches!(self.call, Call::Status(id, _) if view.jobs.active_job(id).is_none());
        self.answer_by() <= now || (has_ended && matches!(self.stage, Stage::Confirmed))
    }

    fn answer(self, view: &View<'_>) -> Result<Answer, Rejection> {
        match (self.stage, self.call) {
            (Stage::Rejected(rejection), _) => Err(rejection),
            (Stage::Confirmed, Call::Status(id, _)) => Ok(Answer::Job(Box::new(view.status(id)?))),
            (Stage::Confirmed, Call::List) => Ok(Answer::Jobs(view.list())),
            (Stage::Confirmed, Call::Attempts(id)) => view.jobs.attempts(id).map(Answer::Attempts),
            (Stage::Confirmed, Call::Holdings(node)) => Ok(view.holdings(node)),
            _ => Err(Rejection::Unknown),
        }
    }

    fn command(&self) -> Option<Command> {
        match &self.call {
            Call::Submit(spec) => Some(Command::Submit(spec.clone())),
            Call::Kill(job) => Some(Command::Kill(*job)),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(crate) struct Calls(BTreeMap<RequestId, Pending>);

impl Calls {
    pub(crate) fn add(&mut self, now: Time, id: RequestId, number: u64, call: Call) {
        let checked = if let Call::Submit(spec) = &call { spec.check() } else { Ok(()) };
        let stage = match checked {
            Err(limit) => Stage::Rejected(Rejection::Invalid(limit)),
            Ok(()) if self.0.len() >= CALLS_MAX => Stage::Rejected(Rejection::Busy),
            Ok(()) => Stage::Sending { retry: RetryTimer::new(now, RESEND, RESEND), in_log: 0 },
        };
        self.0.insert(id, Pending { number, call, since: now, stage });
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.0.values().map(Pending::deadline).min()
    }

    pub(crate) fn confirm(&mut self, id: RequestId) {
        self.0.entry(id).and_modify(|pending| pending.stage = Stage::Confirmed);
    }

    pub(crate) fn applied(&mut self, id: RequestId, outcome: Result<JobId, Rejection>) {
        let Some(pending) = self.0.get_mut(&id) else { return };
        let Stage::Sending { in_log, .. } = pending.stage else { return };
        pending.stage = match outcome {
            Ok(job) => {
                pending.call = Call::Status(job, Duration::ZERO);
                Stage::Confirmed
            }
            // The outcome is unknown, because another copy of the proposal could still be accepted.
            Err(_) if in_log > 1 => Stage::Rejected(Rejection::Unknown),
            Err(rejection) => Stage::Rejected(rejection),
        };
    }

    pub(crate) fn refused(&mut self, now: Time, id: RequestId) {
        if let Some(Pending { stage: Stage::Sending { retry, in_log }, .. }) = self.0.get_mut(&id) {
            retry.at = now + BACKOFF;
            *in_log = in_log.saturating_sub(1);
        }
    }

    pub(crate) fn send_again(&mut self, now: Time) {
        for pending in self.0.values_mut() {
            if let Stage::Sending { retry, .. } = &mut pending.stage {
                retry.at = now;
            }
        }
    }

    /// Returns the calls that are due to be sent. The command is `None` for a read.
    pub(crate) fn take_sends(&mut self, now: Time) -> Vec<(RequestId, Option<Command>)> {
        let mut sends = Vec::new();
        for (id, pending) in &mut self.0 {
            if let Stage::Sending { retry, in_log } = &mut pending.stage
                && retry.fire(now)
            {
                *in_log += 1;
                sends.push((*id, pending.command()));
            }
        }
        sends
    }

    pub(crate) fn take_answers(&mut self, now: Time, view: &View<'_>) -> Vec<Reply> {
        let due = self.0.extract_if(.., |_, pending| pending.is_due(now, view));
        due.map(|(_, pending)| Reply::Answer(pending.number, pending.answer(view))).collect()
    }
}
