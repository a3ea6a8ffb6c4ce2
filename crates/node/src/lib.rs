//! Drives a node's groups. `server` runs this code with real sockets, files and time, and `sim` runs it with virtual
//! ones.
//!
//! | file | what it does |
//! | --- | --- |
//! | `gated` | one process of any protocol: carries out its outputs, holds back what must be durable first |
//! | `group` | one Raft group: a replica behind its gate, and the front that its clients meet |
//! | `node` | all groups of a node: who is told what, and who is due |
//! | `deadlines` | the timers of many groups in one structure |
//! | `following` | how a node follows the list of members |
//! | `younger` | how groups begin in a cluster that is older than they are |
//!
//! ```text
//!   messages, requests, news of the log ─▶ Node ─▶ Group ─▶ Gated<Replica> ─▶ Environment: log, members
//!                                            ▲                    └─▶ Front: clients
//!                                            └─ who is due? ◀─ Deadlines
//! ```
//!
//! Invariant: outputs that depend on a write are released in order, after the write is durable (`contracts::Gate`).
//!
//! The caller provides sockets, files and the clock, defines each service's requests, and chooses the order of inputs.

mod deadlines;
mod following;
mod gated;
mod group;
mod node;
mod younger;

pub use following::{Due, Following, Taken};
pub use gated::{Gated, Outlet};
pub use group::{Environment, Event, Front, Group, Hosted, Probe};
pub use node::Node;
