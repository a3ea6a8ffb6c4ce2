//! A node's part in managing its cluster: joins, renewals, roles, workers, records, feature levels, memory
//! lending and scheduled backups. `quorate_controller` makes the decisions. This crate gathers their inputs
//! and carries them out, with timeouts and retries.
//!
//! ```text
//!  Observation, Event ──▶ Manager ──▶ Effect: a call, a proposal, a file, a signature
//!               ▲                       │
//!               └─── Event::Finished ◀──┘ the driver: `quorate_management`, or the simulator
//! ```
//!
//! The work is written as `async` methods of [`Node`], because most of it is a sequence of requests and
//! replies. The [`Manager`] is their executor, and polls them in a fixed order, so the same inputs always
//! give the same outputs. They can wait only for an answer, for the time, or for a change of what the driver
//! has observed.
//!
//! A driver starts the [`duties`], and a [`Task`] for each request of an operator or of another node.
//!
//! | file | what it does |
//! | --- | --- |
//! | `manager` | the process, and the list of a node's permanent tasks |
//! | `inputs`, `effects` | the driver's inputs, and the effects that it carries out |
//! | `waiting` | lets a task wait for an answer, a time or a condition |
//! | `node` | the state that the tasks share; proposals |
//! | `calls` | the calls between nodes |
//! | `roles/` | the controller's rounds, and the operations on nodes |
//! | `workers/` | the links between workers and voters; a node's change of role |
//! | `records/` | changes of users and settings, and the lease on the users |
//! | `enrolment/` | tokens, joins, certificates and addresses |
//! | `level` | learns the cluster's level |
//! | `lending` | claims memory for the services that this node leads |
//! | `backups` | a voter's part in scheduled backups |
//!
//! Out of scope: sockets, the formats of files, cryptography, the services' data.

mod backups;
pub mod calls;
pub mod effects;
pub mod enrolment;
pub mod inputs;
mod lending;
mod level;
mod manager;
mod node;
mod records;
pub mod roles;
#[cfg(test)]
mod tests;
mod waiting;
mod workers;

pub use manager::{Duty, Event, Manager, Task, duties};
pub use node::Node;
pub use waiting::{Completion, Done};
pub use workers::ConnectionId;
