//! The messages between callers and callees.

use bytes::Bytes;
use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter, wire_format};

use crate::rpc::BODY_BYTES_MAX;

/// The incarnation of a calling process: a nonzero number chosen randomly at startup.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallerId(pub u64);

/// The incarnation of a called process: a nonzero number chosen randomly at startup.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Incarnation(pub u64);

impl Incarnation {
    /// The placeholder for an incarnation that is not yet known.
    pub const UNKNOWN: Self = Self(0);
}

/// A call's sequence number. Each pair of caller and callee has its own sequence, starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Sequence(pub u64);

/// A call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Call {
    /// The caller's incarnation.
    pub caller: CallerId,
    /// The only incarnation of the callee that is allowed to run this call.
    pub incarnation: Incarnation,
    /// The call's sequence number.
    pub sequence: Sequence,
    /// The lowest sequence number that the caller is still waiting for. The callee can discard the
    /// answers to all earlier calls.
    pub unacknowledged: Sequence,
    /// The caller's remaining timeout in milliseconds.
    pub timeout_ms: u32,
    /// The request payload.
    pub body: Bytes,
}

/// An answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The caller's incarnation.
    pub caller: CallerId,
    /// The call's sequence number.
    pub sequence: Sequence,
    /// The result of the call.
    pub verdict: Verdict,
}

/// The callee's response to a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The call ran.
    Run(Outcome),
    /// The call did not run, because it was addressed to a different incarnation of the callee.
    OtherIncarnation(Incarnation),
    /// The call will never run, because the caller has too many pending calls.
    Refused,
}

/// The result of running a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The response payload.
    Done(Bytes),
    /// An application error message.
    Failed(String),
}

/// A call or an answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// A call sent to a callee.
    Call(Call),
    /// An answer sent to a caller.
    Answer(Answer),
}

mod tag {
    pub(super) const CALL: u8 = 1;
    pub(super) const DONE: u8 = 2;
    pub(super) const FAILED: u8 = 3;
    pub(super) const OTHER_INCARNATION: u8 = 4;
    pub(super) const REFUSED: u8 = 5;
}

wire_format!(struct CallerId { 0 });
wire_format!(struct Incarnation { 0 });
wire_format!(struct Sequence { 0 });
wire_format!(struct Call { caller, incarnation, sequence, unacknowledged, timeout_ms, body });

impl WireFormat for Message {
    fn encode(&self, out: &mut WireWriter) {
        match self {
            Self::Call(call) => {
                out.u8(tag::CALL);
                out.put(call);
            }
            Self::Answer(answer) => {
                let head = |out: &mut WireWriter, tag| {
                    out.u8(tag);
                    out.u64(answer.caller.0);
                    out.u64(answer.sequence.0);
                };
                match &answer.verdict {
                    Verdict::Run(Outcome::Done(body)) => {
                        head(out, tag::DONE);
                        out.bytes(body);
                    }
                    Verdict::Run(Outcome::Failed(error)) => {
                        head(out, tag::FAILED);
                        out.bytes(error.as_bytes());
                    }
                    Verdict::OtherIncarnation(incarnation) => {
                        head(out, tag::OTHER_INCARNATION);
                        out.u64(incarnation.0);
                    }
                    Verdict::Refused => head(out, tag::REFUSED),
                }
            }
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let tag = input.u8()?;
        if tag == tag::CALL {
            let call: Call = input.get()?;
            return Ok(Self::Call(Call { body: limited(call.body)?, ..call }));
        }
        let (caller, sequence) = input.get()?;
        let verdict = match tag {
            tag::DONE => Verdict::Run(Outcome::Done(limited(input.get()?)?)),
            tag::FAILED => Verdict::Run(Outcome::Failed(input.str()?.to_string())),
            tag::OTHER_INCARNATION => Verdict::OtherIncarnation(Incarnation(input.u64()?)),
            tag::REFUSED => Verdict::Refused,
            _ => return Err(Malformed("unknown RPC message type")),
        };
        Ok(Self::Answer(Answer { caller, sequence, verdict }))
    }
}

fn limited(body: Bytes) -> Result<Bytes, Malformed> {
    if body.len() > BODY_BYTES_MAX {
        Err(Malformed("a call's body is too large"))
    } else {
        Ok(body)
    }
}
