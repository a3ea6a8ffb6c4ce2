//! Tracks in-flight requests and decides how the Clerk handles each response.

use crate::server::{Request, Response};
use crate::{ClientId, Code, Refusal, Sequence};
use quorate_contracts::{NodeId, Time};

use crate::clerk::{Answer, ClerkRequestId};

/// An in-flight request.
#[derive(Debug)]
pub(crate) struct InFlight {
    /// The caller's request id, or `None` if the Clerk made this request itself to register its
    /// client id.
    pub(crate) ask: Option<ClerkRequestId>,
    pub(crate) request: Request,
    /// The client id and sequence number that were assigned to the write.
    pub(crate) number: Option<(ClientId, Sequence)>,
    /// The caller's deadline.
    pub(crate) until: Time,
    pub(crate) to: NodeId,
    /// The time of the next retry.
    pub(crate) retry_at: Time,
    pub(crate) attempts: u32,
}

/// The Clerk's next action after a response.
pub(crate) enum Verdict {
    /// Report the result to the caller.
    Report(Answer),
    /// The client id has been registered.
    Opened,
    /// The client id could not be registered.
    NotOpened(Refusal),
    /// This server cannot answer, so try another.
    TryAnother,
    /// The sequence number was permanently rejected. Retry the write with a new one.
    Renumber,
    /// The client id is not registered or has expired. If the write was sent more than once, an
    /// earlier attempt may have been applied.
    ClientGone {
        /// Whether the write may have been applied.
        done: bool,
    },
}

impl InFlight {
    pub(crate) fn new(ask: Option<ClerkRequestId>, request: Request, until: Time) -> Self {
        let to = NodeId(0);
        let retry_at = until;
        Self { ask, request, number: None, until, to, retry_at, attempts: 0 }
    }

    pub(crate) fn is_write(&self) -> bool {
        self.request.is_write()
    }

    pub(crate) fn sent(&mut self, to: NodeId, retry_at: Time) {
        self.to = to;
        self.retry_at = retry_at;
        self.attempts += 1;
    }

    /// Resets the request to its unsent state. This is safe only if the write has not been applied
    /// under its old sequence number and never will be.
    pub(crate) fn reset(self) -> Self {
        Self { number: None, attempts: 0, ..self }
    }

    /// The time of the next retry or the deadline, whichever is first.
    pub(crate) fn due(&self) -> Time {
        self.until.min(self.retry_at)
    }

    pub(crate) fn verdict(&self, result: Result<Box<Response>, Refusal>) -> Verdict {
        match result {
            Ok(_) if self.ask.is_none() => Verdict::Opened,
            Ok(response) => Verdict::Report(Answer::Done(response)),
            Err(Refusal::ClientUnknown | Refusal::ClientExpired) => {
                Verdict::ClientGone { done: self.attempts > 1 }
            }
            Err(Refusal::Acknowledged) => Verdict::Report(Answer::Unknown),
            // A user or role was modified while the write was in flight. The write needs a new
            // sequence number, because the store will always return the same rejection for this
            // one.
            Err(Refusal::AuthOldRevision) if self.number.is_some() => Verdict::Renumber,
            // The outcome is unknown, because an earlier attempt may have been applied. Servers
            // authenticate a request before they check whether it is a duplicate.
            Err(Refusal::InvalidAuthToken | Refusal::AuthFailed | Refusal::NoPasswordUser)
                if self.number.is_some() && self.attempts > 1 =>
            {
                Verdict::Report(Answer::Unknown)
            }
            // The write definitely had no effect, because it was sent only once and was refused
            // before it was appended to the log.
            Err(Refusal::NoRoom) if self.number.is_some() && self.attempts == 1 => {
                Verdict::Report(Answer::Refused(Refusal::NoSpace))
            }
            Err(refusal) if is_worth_another_try(refusal) => Verdict::TryAnother,
            Err(refusal) if self.ask.is_none() => Verdict::NotOpened(refusal),
            Err(refusal) => Verdict::Report(Answer::Refused(refusal)),
        }
    }
}

fn is_worth_another_try(refusal: Refusal) -> bool {
    refusal.code() == Code::Unavailable
        || matches!(
            refusal,
            Refusal::TooManyRequests | Refusal::BeyondWindow | Refusal::TooManyClients
        )
}
