//! Sans-IO remote procedure calls between members, with a [`Caller`] and a [`Callee`]. Their messages may be lost,
//! duplicated, delayed or reordered. A driver carries them over the members' connections, which are framed, checksummed
//! and closed to non-members.
//!
//! | spec | here |
//! | --- | --- |
//! | RPC-1, RPC-6: call outcomes, deadlines, cancellation, bounds | `caller` |
//! | RPC-2: at least once, for calls declared idempotent | `caller`, [`Repeat`] |
//! | RPC-3: at most once, with cached replies | `callee` |
//!
//! **At most once, even across callee restarts.** A restarted callee forgets which calls it ran. Each call therefore
//! names the incarnation ([`Life`]) that may run it, and any other incarnation refuses it. A caller that does not know
//! the incarnation sends 0, which always gets refused. A call that was only sent with 0 has certainly not run.
//!
//! Exactly-once delivery (RPC-4) needs a duplicate table in replicated state and is outside this crate, as are sockets,
//! clocks and the meaning of calls.

mod callee;
mod caller;
mod message;

pub use callee::{Callee, Taken, Ticket};
pub use caller::{CallId, Caller, Done, Failure, Repeat};
pub use message::{Answer, Call, CallerId, Life, Message, Outcome, Sequence, Verdict};

/// The maximum number of outstanding calls from one caller to one callee. Both sides enforce it.
pub const CALLS_MAX: usize = 64;
/// The largest body of a call or an answer, in bytes.
pub const BODY_BYTES_MAX: usize = 1 << 20;
