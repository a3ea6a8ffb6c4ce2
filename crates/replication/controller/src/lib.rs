//! Decides how a cluster is managed. The desired state is in the system group: the roster, the placement
//! table and the records. Nodes describe their actual state in [`Report`]s, and the leader reconciles the
//! two.
//!
//! ```text
//!  a command ─request▶ any voter ──▶ system group ──▶ View ──▶ Controller, on the leader ──▶ Step
//!                                         ▲                         ▲ Reports                 │
//!                                         └─────────────────────────┴─────── nodes ◀──────────┘
//! ```
//!
//! A node and the simulator run the same functions. They only gather reports, sign, and propose.
//!
//! 1. Any view may be out of date. So each change names the versions that it was derived from, and
//!    the system group refuses it if they have changed.
//! 2. An operation's progress is replicated. A new leader needs nothing from the old one.
//! 3. Operations that lower redundancy run one at a time, and each step passes the [`guard`].
//!
//! | file | what it decides |
//! | --- | --- |
//! | `survey` | nothing: it holds the inputs |
//! | `controller` | which nodes the leader polls for reports, and its next steps |
//! | `guard` | whether it is safe to lose a node, or to change the members |
//! | `operation`, `restarts` | demotions and rolling restarts |
//! | `joining/` | which hosts may join, under which id and in which role |
//! | `replacer`, `silence` | which worker becomes a voter, and when a voter is dead |
//! | `draining` | when a node is drained, and which voter takes over its leaderships |
//! | `addresses` | a node's change of address or names |
//! | `rotation` | when the former certificate authority can be retired |
//! | `levels` | when the cluster's feature level rises, which enables a new build's formats |
//! | `lending` | how much of the shared memory pool each service gets |
//! | `skips` | whether a Raft group may skip an entry that no replica can apply |
//! | `hosts` | the administrator that each voter keeps for its host |
//! | `backups/` | which voter takes a scheduled backup, and when |
//! | `stored` | nothing: it reads and writes records |
//! | `schema` | whether a record is malformed |
//!
//! Out of scope: signing, sockets, the services' data.

pub mod addresses;
pub mod backups;
mod controller;
pub mod draining;
pub mod guard;
pub mod hosts;
pub mod joining;
pub mod lending;
pub mod levels;
pub mod operation;
mod replacer;
pub mod restarts;
pub mod rotation;
pub mod schema;
mod silence;
pub mod skips;
pub mod stored;
mod survey;

pub use controller::{Controller, Decision, Step};
pub use replacer::Policy;
pub use silence::Silences;
pub use survey::{
    Impairment, Refusal, ReplicaReport, Report, RosterReport, RunId, Survey, View, names,
};
