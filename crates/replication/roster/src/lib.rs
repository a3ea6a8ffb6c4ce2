//! Cluster membership, shared by all services. The small `system` group stores the list of members,
//! which is called the *roster*. Every Raft group adjusts its own membership to match the roster.
//!
//! ```text
//!  reconfig, member add ──Change──▶ system group ──▶ Roster, the same on every node
//!                                                        │
//!  each group's leader: Raft's members ◀── next_action ─────┘   learners first, then joint consensus
//! ```
//!
//! When a group is added to an existing cluster, the system group also records the new group's
//! initial members ([`Edit::Bootstrap`]).
//!
//! Until the first change, the roster comes from the configuration and the system group stores
//! nothing. A change that is interrupted by a crash resumes automatically, because each step is
//! computed by comparing the desired state (the roster) with the actual state (Raft's membership).
//!
//! | file | what it does |
//! | --- | --- |
//! | `list` | members and the versioned roster |
//! | `change` | roster changes and the state machine |
//! | `placement/` | the table of all nodes, including workers, and of all groups |
//! | `records` | users, settings and other small values, with compare-and-set transactions |
//! | `requests` | requests about records, and their answers |
//! | `roles` | the entries that promote workers and demote members |
//! | `registrar` | the service that proposes changes and reports new rosters |
//! | `plan` | a group leader's next step towards the roster |
//! | `goal` | when a change of the members may be acknowledged |
//! | `users` | the records of users, with their grants and credentials |
//!
//! This crate contains no networking or Raft code. It treats the details that services publish
//! about a member as opaque text.
//!
//! Out of scope: the member lists of clients' protocols.

mod change;
mod goal;
mod list;
mod placement;
mod plan;
mod records;
mod registrar;
pub mod requests;
mod roles;
pub mod users;

pub use change::{Change, Departure, Edit, InitialMembers, NotChanged, SystemState, replacement};
pub use goal::{Goal, GroupProgress};
pub use list::{List, Member, Roster, RosterVersion, host_of};
pub use placement::{
    GroupRow, NODES_MAX, NodeRow, Placement, REMOVED, Registration, Replicas, Role, Table,
    TableEdit, TableUpdate,
};
pub use plan::{Convergence, GroupMembers, LeaderAction, View, convergence, next_action};
pub use records::{
    MalformedRecord, Record, RecordEdit, Records, RecordsUpdate, Section, node_name,
};
pub use registrar::{Registrar, RegistrarReply, RegistrarRequest, Ticket};
pub use roles::{Promotion, RoleChange};
