//! Hosts all Raft groups of a node on the control thread, with one log and one timer queue.
//!
//! | file | what it does |
//! | --- | --- |
//! | `host` | the driver that the event loop runs |
//! | `inbox` | commands for the groups |
//! | `builder` | creates groups from their recovered state |
//! | `group` | connects a group to the log, the network and monitoring |
//! | `peers` | applies the member list to the node's connections |
//! | `remote` | stands for a group on a worker |
//! | `backups`, `leader_history` | pending snapshots and recent leaders of a group |
//! | `idle` | empty groups, for measuring the overhead of a group |

mod backups;
mod builder;
mod group;
mod host;
pub mod idle;
mod inbox;
mod leader_history;
mod peers;
mod remote;

pub use builder::AllRecovered;
pub use builder::{GroupBuilder, first_request};
pub use group::Administered;
pub use group::Inspect;
pub use group::Shared;
pub use host::Host;
pub use host::Inputs;
pub use inbox::{Inbox, Incoming};
pub use peers::MembershipRequest;
pub use peers::Peers;
pub use peers::Progress;
pub use remote::{RemoteGroup, name_voter};
