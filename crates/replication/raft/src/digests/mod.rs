//! Detects when the replicas of a state machine diverge. Raft groups and chains both run a [`Comparison`] in
//! each replica.
//!
//! ```text
//!   coordinator ──Take { index }──▶ everybody     an index that no replica has passed
//!   everybody   ──Report──────────▶ everybody     once it has executed that index, and it is committed
//!   anybody     ──Wanted──────────▶ coordinator   if its state has gone uncompared for too long
//! ```
//!
//! The coordinator is the leader or the head. It only picks the index: each replica draws its own
//! conclusion from the reports. The messages bypass the log and may be lost, which only delays a
//! comparison. A replica whose state has been compared sends nothing and has no timer.
//!
//! Safety rules:
//!
//! - Two digests are compared only if they are of the same entry and have the same version.
//! - A replica is *contradicted* only if a majority, and at least two replicas, have one digest
//!   that differs from its own.
//! - A replica judges only its newest digest, and takes no more once it is contradicted. The
//!   majority of the newest verdict therefore stays in service.
//!
//! The caller stops a contradicted replica and replaces its state.
//!
//! Out of scope: computing digests, rebuilding a replica.

mod comparison;
mod message;
mod schedule;
#[cfg(test)]
mod tests;

pub use comparison::{Alarm, Comparison, Contradiction, Findings, ReplicaSet};
pub use message::{DigestMessage, Report};
