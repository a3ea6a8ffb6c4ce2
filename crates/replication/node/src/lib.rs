//! Drives a node's groups. The `runtime` crate runs this code with real sockets, files and clocks,
//! and the `sim` crate runs it with simulated ones.
//!
//! | file | what it does |
//! | --- | --- |
//! | `gated_process` | executes a process's outputs once the writes they depend on are durable |
//! | `group` | one Raft group: a replica behind its gate, and its client adapter |
//! | `environment` | the I/O, client adapter and probe that a driver provides |
//! | `hosted` | the interface between a node and its groups |
//! | `proxy` | represents a group that runs on another thread, and detects when it stalls |
//! | `node` | routes events and timers to a node's groups |
//! | `deadlines` | the timers of many groups in one structure |
//! | `router` | gives a busy group its own connection to a member |
//! | `detector` | decides when a silent member is suspected |
//! | `membership_tracker` | applies changes in the member list to the groups |
//! | `group_bootstrap` | adds groups to an existing cluster |
//! | `clock` | cluster time: the time that a majority of the voters' clocks have reached |
//! | `rpc` | at-most-once calls between members, which bypass the log |
//!
//! ```text
//!   messages, requests, storage events ──▶ Node ─▶ Group ─▶ GatedProcess<Replica> ─▶ Environment: log, members
//!                                            ▲                    └─▶ ClientAdapter: clients
//!                                            └─ due timers  ◀─ Deadlines
//! ```
//!
//! Invariant: outputs that depend on a write are released in order, after the write is durable (`contracts::Gate`).
//!
//! The caller provides sockets, files and the clock, defines each service's requests, and chooses the order of inputs.
//!
//! Out of scope: I/O, protocol logic.

pub mod clock;
mod deadlines;
mod detector;
mod environment;
mod gated_process;
mod group;
mod group_bootstrap;
mod hosted;
mod membership_tracker;
mod node;
mod proxy;
mod router;
pub mod rpc;

pub use detector::Detector;
pub use environment::{ClientAdapter, Environment, Probe};
pub use gated_process::{GatedProcess, OutputSink};
pub use group::Group;
pub use hosted::{Event, Hosted};
pub use membership_tracker::{Due, MembershipTracker, RosterComparison};
pub use node::Node;
pub use proxy::{Delivery, DeliveryQueue, Proxy, Summary};
pub use router::Router;
