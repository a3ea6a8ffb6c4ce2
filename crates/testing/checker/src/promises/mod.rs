//! Checks serializability and several guarantees that are weaker than linearizability (LIN-5). The
//! checks look for cycles in a precedence graph.
//!
//! | promise | meaning |
//! | --- | --- |
//! | [`Promise::LinearizableWrites`] | ZooKeeper: writes are linearizable, reads may be stale |
//! | [`Promise::ReadYourWrites`] | a client sees its own write or a newer one |
//! | [`Promise::MonotonicReads`] | a client's reads never go back in time |
//! | [`Promise::Fifo`] | ZooKeeper: a client's operations take effect in request order |
//! | [`Promise::SessionOrder`] | read-your-writes and monotonic reads across servers, and across keys (`positions`) |
//! | [`Promise::Serializable`], [`Promise::StrictSerializable`] | databases (`transactions`) |
//!
//! Each guarantee, or promise, imposes ordering constraints on the operations. If the constraints
//! form a cycle, the promise is violated, and the cycle shows why. Written values must be unique,
//! so that each read can be matched to a write. Otherwise the answer is unknown. Reading a value
//! that was never written violates `LinearizableWrites`.

mod graph;
mod positions;
mod sessions;
mod transactions;

pub use sessions::keeps;
pub use transactions::serializable;

use std::fmt;

use crate::history::OpId;

/// A consistency guarantee.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Promise {
    /// Writes take effect in an order that respects real time, and no value is read before it is written. Reads may be
    /// stale.
    LinearizableWrites,
    /// A client always reads its own last acknowledged write or a newer one.
    ReadYourWrites,
    /// A client never reads an older value than it has read before.
    MonotonicReads,
    /// A client's operations on a key take effect in request order, even when pipelined.
    Fifo,
    /// Monotonic reads and read-your-writes still hold after a client switches servers. If
    /// responses carry a [`Position`](crate::Position), the guarantee also applies across keys:
    /// positions never decrease, and each read reflects the state at its position.
    SessionOrder,
    /// The transactions are equivalent to some serial execution.
    Serializable,
    /// The transactions are equivalent to a serial execution that respects real time.
    StrictSerializable,
}

impl Promise {
    /// All promises, in the order used by the help text.
    pub const ALL: [Self; 7] = [
        Self::LinearizableWrites,
        Self::ReadYourWrites,
        Self::MonotonicReads,
        Self::Fifo,
        Self::SessionOrder,
        Self::Serializable,
        Self::StrictSerializable,
    ];

    /// ZooKeeper's guarantees when reads do not use `sync`.
    pub const OF_ZOOKEEPER: [Self; 5] = [
        Self::LinearizableWrites,
        Self::Fifo,
        Self::ReadYourWrites,
        Self::MonotonicReads,
        Self::SessionOrder,
    ];

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::LinearizableWrites => "linearizable-writes",
            Self::ReadYourWrites => "read-your-writes",
            Self::MonotonicReads => "monotonic-reads",
            Self::Fifo => "fifo",
            Self::SessionOrder => "session-order",
            Self::Serializable => "serializable",
            Self::StrictSerializable => "strict-serializable",
        }
    }

    /// A short description for the command-line help.
    pub fn summary(self) -> &'static str {
        match self {
            Self::LinearizableWrites => "Writes are linearizable, but reads may be stale",
            Self::ReadYourWrites => "A client reads its own writes or newer ones",
            Self::MonotonicReads => "A client never reads an older value than it has already read",
            Self::Fifo => "A client's operations take effect in the order in which it sent them",
            Self::SessionOrder => {
                "Read-your-writes and monotonic reads hold after a client switches servers"
            }
            Self::Serializable => "Transactions appear to run one at a time",
            Self::StrictSerializable => {
                "Transactions appear to run one at a time, in an order that respects real time"
            }
        }
    }

    /// Whether the promise applies to transactions ([`serializable`]) rather than single operations ([`keeps`]).
    pub fn is_of_transactions(self) -> bool {
        matches!(self, Self::Serializable | Self::StrictSerializable)
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The result of checking a promise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kept {
    /// The promise holds.
    Yes,
    /// The history contains these violations.
    No(Vec<Broken>),
    /// The check was inconclusive, for this reason.
    Unknown(String),
}

/// A violation of a promise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broken {
    /// The anomaly's name, such as `G1c` or `stale read`.
    pub kind: &'static str,
    /// The affected key, if any.
    pub key: Option<String>,
    /// The operations involved.
    pub operations: Vec<OpId>,
    /// A human-readable explanation.
    pub why: String,
}
