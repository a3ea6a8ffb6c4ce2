//! Hosts a node's Raft groups. The control thread owns the log and the members' connections, and
//! runs the system and views groups. Each service's group has a thread of its own.
//!
//! | file | what it does |
//! | --- | --- |
//! | `host` | the driver that the event loop runs |
//! | `inbox` | commands for the groups |
//! | `builder` | creates groups from their recovered state |
//! | `group` | connects a group to the log, the network and monitoring |
//! | `thread`, `thread_proxy` | a group's thread, and the control thread's handle to it |
//! | `group_waker`, `batch` | requests for a group from any thread; its outputs for the control thread |
//! | `link` | a group's end of the links to workers |
//! | `peers` | applies the member list to the node's connections |
//! | `remote` | a worker's proxy for a group |
//! | `backups`, `leader_history` | pending snapshots and recent leaders of a group |
//! | `idle` | empty groups, for measuring the overhead of a group |

mod backups;
mod batch;
mod builder;
mod group;
mod group_waker;
mod host;
pub mod idle;
mod inbox;
mod leader_history;
mod link;
mod peers;
mod remote;
mod thread;
mod thread_proxy;

pub use batch::Batch;
pub use builder::{AllRecovered, GroupBuilder, first_request};
pub use group::{AdminCommand, Administered, Inspect, Shared};
pub use group_waker::{GroupQueue, GroupWaker};
pub use host::{Host, Inputs};
pub use inbox::{Inbox, Incoming};
pub use link::GroupLink;
pub use peers::{MembershipRequest, Peers, Progress};
pub use remote::{RemoteGroup, name_voter};
