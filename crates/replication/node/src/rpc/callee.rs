//! The receiving side of a call. The callee runs each call only once. To be able to reply to
//! duplicates, it caches each answer until the caller has acknowledged it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_contracts::NodeId;

use crate::rpc::message::{Answer, Call, CallerId, Incarnation, Outcome, Sequence, Verdict};
use crate::rpc::{BODY_BYTES_MAX, CALLS_MAX};

/// How many incarnations of each member the callee remembers. It uses them to recognize messages
/// that were sent before the member restarted.
const INCARNATIONS_MAX: usize = 16;

/// A call that is being run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket {
    from: NodeId,
    caller: CallerId,
    sequence: Sequence,
}

/// The action to take for an incoming call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CallAction {
    /// Run the call and report the outcome with [`Callee::finished`].
    Run {
        /// Identifies the call.
        ticket: Ticket,
        /// The request payload.
        body: Bytes,
        /// How long the caller waits, in milliseconds.
        timeout_ms: u32,
    },
    /// Send this answer.
    Answer(Answer),
    /// Ignore the call: it is already running, or the caller has stopped waiting.
    Nothing,
}

/// Handles the incoming calls of a process.
///
/// Invariant: the callee tracks at most [`CALLS_MAX`] calls per member, even if a member
/// misbehaves.
#[derive(Debug)]
pub struct Callee {
    incarnation: Incarnation,
    members: BTreeMap<NodeId, Known>,
}

/// The state of one member's calls.
#[derive(Debug)]
struct Known {
    /// The newest incarnation that has made a call.
    caller: CallerId,
    /// The member's incarnations, in the order in which they first contacted this process.
    ///
    /// A caller must contact this process and learn the process's `Incarnation` before any of its calls
    /// can run. An incarnation that sends a valid call is therefore always listed before its
    /// successor, even if the call is delayed. The caller's first message may arrive after the
    /// caller has died, but in that case no valid call can follow.
    incarnations: VecDeque<CallerId>,
    /// The lowest sequence number that the caller may still be waiting for.
    unacknowledged: Sequence,
    calls: BTreeMap<Sequence, Option<Outcome>>,
    /// The sequence number of the last call that was refused. Any untracked call up to this number
    /// is also refused, so that a delayed duplicate of a refused call never runs.
    refused: Sequence,
}

impl Callee {
    /// Creates a callee with no calls.
    pub fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, members: BTreeMap::new() }
    }

    /// Handles a call from a member.
    pub fn received(&mut self, from: NodeId, call: Call) -> CallAction {
        let known = self.members.entry(from).or_insert_with(|| Known::new(call.caller));
        if call.incarnation != self.incarnation {
            known.note_caller(call.caller);
            let verdict = Verdict::OtherIncarnation(self.incarnation);
            return CallAction::Answer(Answer {
                caller: call.caller,
                sequence: call.sequence,
                verdict,
            });
        }
        if !known.admit(call.caller) {
            return CallAction::Nothing;
        }
        known.forget_before(call.unacknowledged);
        known.take(from, call)
    }

    /// Records a call's outcome. Returns the answer to send, unless the caller has stopped waiting.
    pub fn finished(&mut self, ticket: Ticket, outcome: Outcome) -> Option<(NodeId, Answer)> {
        let Ticket { from, caller, sequence } = ticket;
        let known = self.members.get_mut(&from).filter(|known| known.caller == caller)?;
        let outcome = match outcome {
            Outcome::Done(body) if body.len() > BODY_BYTES_MAX => {
                Outcome::Failed("the answer is too large".to_string())
            }
            outcome => outcome,
        };
        let kept = known.calls.get_mut(&sequence)?;
        *kept = Some(outcome.clone());
        Some((from, Answer { caller, sequence, verdict: Verdict::Run(outcome) }))
    }

    /// The number of calls that are running or have an unacknowledged answer.
    pub fn known(&self) -> usize {
        self.members.values().map(|known| known.calls.len()).sum()
    }
}

impl Known {
    fn new(caller: CallerId) -> Self {
        Self {
            caller,
            incarnations: VecDeque::from([caller]),
            unacknowledged: Sequence(0),
            calls: BTreeMap::new(),
            refused: Sequence(0),
        }
    }

    fn note_caller(&mut self, caller: CallerId) {
        if self.incarnations.contains(&caller) {
            return;
        }
        self.incarnations.push_back(caller);
        if self.incarnations.len() > INCARNATIONS_MAX {
            let oldest = usize::from(self.incarnations.front() == Some(&self.caller));
            self.incarnations.remove(oldest);
        }
    }

    /// Makes `caller` the current incarnation if it is newer than the current one. Returns whether
    /// `caller` is now the current incarnation.
    fn admit(&mut self, caller: CallerId) -> bool {
        if self.caller == caller {
            return true;
        }
        let place =
            |one: CallerId| self.incarnations.iter().position(|incarnation| *incarnation == one);
        let is_newer = place(caller) > place(self.caller);
        if is_newer {
            let incarnations = std::mem::take(&mut self.incarnations);
            *self = Self { incarnations, ..Self::new(caller) };
        }
        is_newer
    }

    /// Forgets the calls that the caller is no longer waiting for, even if they are still running.
    /// Their sequence numbers are never accepted again.
    fn forget_before(&mut self, unacknowledged: Sequence) {
        if unacknowledged > self.unacknowledged {
            self.unacknowledged = unacknowledged;
            self.calls = self.calls.split_off(&unacknowledged);
        }
    }

    fn take(&mut self, from: NodeId, call: Call) -> CallAction {
        let Call { caller, sequence, timeout_ms, body, .. } = call;
        if sequence < self.unacknowledged {
            return CallAction::Nothing;
        }
        match self.calls.get(&sequence) {
            Some(Some(kept)) => {
                let verdict = Verdict::Run(kept.clone());
                CallAction::Answer(Answer { caller, sequence, verdict })
            }
            Some(None) => CallAction::Nothing,
            // Enforce the limit even if the caller ignores it.
            None if sequence <= self.refused || self.calls.len() >= CALLS_MAX => {
                self.refused = self.refused.max(sequence);
                CallAction::Answer(Answer { caller, sequence, verdict: Verdict::Refused })
            }
            None => {
                self.calls.insert(sequence, None);
                CallAction::Run { ticket: Ticket { from, caller, sequence }, body, timeout_ms }
            }
        }
    }
}
