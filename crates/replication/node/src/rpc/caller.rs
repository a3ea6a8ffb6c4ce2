//! The sending side of a call. The caller gives each call a sequence number and retransmits the
//! call until it is answered or times out.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Time};

use crate::rpc::message::{
    Answer, Call, CallerId, Incarnation, Message, Outcome, Sequence, Verdict,
};
use crate::rpc::{BODY_BYTES_MAX, CALLS_MAX};

/// The retransmission interval.
const SEND_AGAIN: Duration = Duration::from_millis(250);

/// Identifies an outgoing call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallId {
    /// The callee.
    pub to: NodeId,
    /// The call's sequence number. Each callee has a separate sequence.
    pub sequence: Sequence,
}

/// Whether to retry a call if the callee restarts before answering.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repeat {
    /// Do not retry, because the call may have run.
    AtMostOnce,
    /// Retry on the restarted callee, because running the call twice is harmless.
    Idempotent,
}

/// The reason why a call failed (RPC-1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The call was refused locally, because it is too large or too many calls are pending. It did
    /// not run.
    Refused(&'static str),
    /// The callee refused the call because too many calls are pending. The call did not run.
    RefusedThere,
    /// The callee could not be reached in time. The call did not run.
    NotReached,
    /// No answer arrived in time. The call may have run, or may still run.
    TimedOut,
    /// The callee restarted before answering. The call may have run.
    Restarted,
    /// The call ran and returned this error.
    Failed(String),
}

impl Failure {
    /// Whether the outcome is unknown, meaning that the call may or may not have run.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::TimedOut | Self::Restarted)
    }
}

/// A completed call and its result.
pub type Done = (CallId, Result<Bytes, Failure>);

/// Manages the outgoing calls of a process.
#[derive(Debug)]
pub struct Caller {
    id: CallerId,
    members: BTreeMap<NodeId, Member>,
}

/// The caller's state for one callee.
#[derive(Debug)]
struct Member {
    incarnation: Incarnation,
    next: Sequence,
    waiting: BTreeMap<Sequence, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    body: Bytes,
    repeat: Repeat,
    give_up_at: Time,
    send_again_at: Time,
    /// How many times the call has been sent, not counting attempts made before the callee's
    /// incarnation was known.
    sent: u32,
    /// Whether an earlier incarnation of the callee may have run the call.
    may_have_run: bool,
}

impl Caller {
    /// Creates a caller with no pending calls.
    pub fn new(id: CallerId) -> Self {
        Self { id, members: BTreeMap::new() }
    }

    /// Starts a call and appends its first message to `out`.
    pub fn call(
        &mut self,
        now: Time,
        to: NodeId,
        body: Bytes,
        repeat: Repeat,
        timeout: Duration,
        out: &mut Vec<(NodeId, Message)>,
    ) -> Result<CallId, Failure> {
        let member = self.members.entry(to).or_insert_with(Member::new);
        if body.len() > BODY_BYTES_MAX {
            return Err(Failure::Refused("the call is too large"));
        }
        // The limit applies to the whole range of sequence numbers since the oldest outstanding
        // call, even if some calls in that range have completed.
        if member.next.0 - member.unacknowledged().0 >= CALLS_MAX as u64 {
            return Err(Failure::Refused("too many calls to that member are pending"));
        }
        let sequence = member.next;
        member.next = Sequence(sequence.0 + 1);
        let give_up_at = now + timeout;
        let send_again_at = now;
        let sent = 0;
        let may_have_run = false;
        let waiting = Waiting { body, repeat, give_up_at, send_again_at, sent, may_have_run };
        member.waiting.insert(sequence, waiting);
        member.send_due(self.id, now, to, out);
        Ok(CallId { to, sequence })
    }

    /// Records that a message was dropped because there was no connection. The callee cannot have
    /// run the call as a result of that message.
    pub fn not_sent(&mut self, to: NodeId, call: &Call) {
        if call.incarnation != Incarnation::UNKNOWN
            && let Some(member) = self.members.get_mut(&to)
            && let Some(waiting) = member.waiting.get_mut(&call.sequence)
        {
            waiting.sent = waiting.sent.saturating_sub(1);
        }
    }

    /// Cancels a call. The caller frees its state for the call immediately. The callee does so when
    /// the next call arrives.
    pub fn cancel(&mut self, call: CallId) {
        if let Some(member) = self.members.get_mut(&call.to) {
            member.waiting.remove(&call.sequence);
        }
    }

    /// When to call [`wake`](Self::wake).
    pub fn deadline(&self) -> Option<Time> {
        let waiting = self.members.values().flat_map(|member| member.waiting.values());
        waiting.map(|waiting| waiting.give_up_at.min(waiting.send_again_at)).min()
    }

    /// Reports a failure for each call that has timed out, and retransmits calls that are still
    /// unanswered.
    pub fn wake(&mut self, now: Time, out: &mut Vec<(NodeId, Message)>, done: &mut Vec<Done>) {
        for (to, member) in &mut self.members {
            let late = member.waiting.extract_if(.., |_, waiting| waiting.give_up_at <= now);
            done.extend(late.map(|(sequence, waiting)| {
                let reached = waiting.sent > 0;
                let failure = if reached { Failure::TimedOut } else { Failure::NotReached };
                (CallId { to: *to, sequence }, Err(failure))
            }));
            member.send_due(self.id, now, *to, out);
        }
    }

    /// Handles an answer from a member.
    pub fn received(
        &mut self,
        now: Time,
        from: NodeId,
        answer: Answer,
        out: &mut Vec<(NodeId, Message)>,
        done: &mut Vec<Done>,
    ) {
        if answer.caller != self.id {
            return;
        }
        let Some(member) = self.members.get_mut(&from) else { return };
        let call = CallId { to: from, sequence: answer.sequence };
        match answer.verdict {
            // Accept the answer even if it comes from an earlier incarnation of the callee, because
            // the call did run there.
            Verdict::Run(outcome) => {
                if member.waiting.remove(&answer.sequence).is_some() {
                    done.push((call, result(outcome)));
                }
            }
            Verdict::Refused => {
                if let Some(waiting) = member.waiting.remove(&answer.sequence) {
                    let may_have_run = waiting.may_have_run;
                    let failure =
                        if may_have_run { Failure::Restarted } else { Failure::RefusedThere };
                    done.push((call, Err(failure)));
                }
            }
            Verdict::OtherIncarnation(incarnation) => {
                member.set_incarnation(now, from, incarnation, done);
                member.send_due(self.id, now, from, out);
            }
        }
    }
}

fn result(outcome: Outcome) -> Result<Bytes, Failure> {
    match outcome {
        Outcome::Done(body) => Ok(body),
        Outcome::Failed(error) => Err(Failure::Failed(error)),
    }
}

impl Member {
    fn new() -> Self {
        Self { incarnation: Incarnation::UNKNOWN, next: Sequence(1), waiting: BTreeMap::new() }
    }

    fn unacknowledged(&self) -> Sequence {
        self.waiting.first_key_value().map_or(self.next, |(first, _)| *first)
    }

    /// Records the callee's new incarnation. Calls that were sent to the previous incarnation may
    /// already have run.
    ///
    /// A delayed message may cause an old incarnation to be recorded, but the next answer corrects
    /// this. At worst, a call's outcome is needlessly reported as unknown.
    fn set_incarnation(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
        done: &mut Vec<Done>,
    ) {
        if self.incarnation == incarnation {
            return;
        }
        self.incarnation = incarnation;
        let lost = |waiting: &Waiting| waiting.sent > 0 && waiting.repeat == Repeat::AtMostOnce;
        let lost = self.waiting.extract_if(.., |_, waiting| lost(waiting));
        done.extend(
            lost.map(|(sequence, _)| (CallId { to: node, sequence }, Err(Failure::Restarted))),
        );
        for waiting in self.waiting.values_mut() {
            waiting.send_again_at = now;
            waiting.may_have_run = waiting.sent > 0;
        }
    }

    fn send_due(
        &mut self,
        caller: CallerId,
        now: Time,
        to: NodeId,
        out: &mut Vec<(NodeId, Message)>,
    ) {
        let incarnation = self.incarnation;
        let unacknowledged = self.unacknowledged();
        for (sequence, waiting) in &mut self.waiting {
            if waiting.send_again_at > now {
                continue;
            }
            waiting.send_again_at = now + SEND_AGAIN;
            waiting.sent += u32::from(incarnation != Incarnation::UNKNOWN);
            let timeout = waiting.give_up_at.since(now).as_millis();
            out.push((
                to,
                Message::Call(Call {
                    caller,
                    incarnation,
                    sequence: *sequence,
                    unacknowledged,
                    timeout_ms: u32::try_from(timeout).unwrap_or(u32::MAX),
                    body: waiting.body.clone(),
                }),
            ));
        }
    }
}
