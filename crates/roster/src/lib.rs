//! Cluster membership, shared by all services. The small `system` group stores the list of members, the *roster*, and
//! every group on every node follows it.
//!
//! ```text
//!  reconfig, member add ──Change──▶ system group ──▶ Roster, the same on every node
//!                                                        │
//!  each group's leader: Raft's members ◀── next_act ─────┘   learners first, then joint consensus
//! ```
//!
//! The system group also records the initial members of groups added to an existing cluster ([`Edit::Bootstrap`]).
//!
//! Until the first change, the roster comes from the configuration and the group stores nothing. Changes resume after a
//! crash, because each step is derived from the desired state (the roster) and the actual state (Raft's membership).
//!
//! | file | what it does |
//! | --- | --- |
//! | `list` | members and the versioned roster |
//! | `change` | roster changes and the state machine |
//! | `registrar` | the service that proposes changes and reports new rosters |
//! | `plan` | a group leader's next step towards the roster |
//!
//! This crate contains no networking or Raft code, and treats published member details as opaque text.

mod change;
mod list;
mod plan;
mod registrar;

pub use change::{Change, Edit, NotChanged, Registry, Younger, replacement};
pub use list::{List, Member, Roster, RosterVersion};
pub use plan::{Act, Seats, Standing, View, next_act, standing};
pub use registrar::{Registrar, RegistrarReply, RegistrarRequest, Ticket};
