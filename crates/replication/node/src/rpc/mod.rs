//! Sans-IO remote procedure calls between members, with a [`Caller`] and a [`Callee`]. Their
//! messages may be lost, duplicated, delayed or reordered. A driver sends the messages over the
//! connections between members. Those connections provide framing and checksums, and reject
//! non-members.
//!
//! | spec | here |
//! | --- | --- |
//! | RPC-1, RPC-6: call outcomes, deadlines, cancellation, bounds | `caller` |
//! | RPC-2: at least once, for calls declared idempotent | `caller`, [`Repeat`] |
//! | RPC-3: at most once, with cached replies | `callee` |
//! | the messages between them | `message` |
//!
//! **At most once, even across callee restarts.** A restarted callee forgets which calls it ran.
//! Each call therefore names the incarnation ([`Incarnation`]) that may run it, and any other incarnation
//! refuses it. If the caller does not know the callee's incarnation yet, it sends 0 instead, and
//! the callee always refuses the call. A call that has only ever been sent with incarnation 0 is
//! therefore guaranteed not to have run.
//!
//! This module does not provide exactly-once delivery (RPC-4), which requires a deduplication table
//! in replicated state. It also uses no sockets or clocks, and does not interpret the content of
//! calls.

mod callee;
mod caller;
mod message;

pub use callee::{CallAction, Callee, Ticket};
pub use caller::{CallId, Caller, Done, Failure, Repeat};
pub use message::{Answer, Call, CallerId, Incarnation, Message, Outcome, Sequence, Verdict};

/// The maximum number of outstanding calls from one caller to one callee. Both sides enforce it.
pub const CALLS_MAX: usize = 64;
/// The maximum size of the body of a call or an answer, in bytes.
pub const BODY_BYTES_MAX: usize = 1 << 20;
