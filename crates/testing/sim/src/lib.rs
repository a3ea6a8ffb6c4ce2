//! A deterministic simulator that runs in virtual time. Its network loses messages, its disks lose
//! unsynced writes, and its clocks drift. Servers can crash or be paused.
//!
//! A single seed determines the whole run. Each component has its own random stream, so adding a
//! fault to one component does not affect the others. The servers run the production
//! `raft::Replica` code. Like `server`, [`World`] drives the replicas according to the rules of
//! `contracts::Process`. After each step, [`Safety`] checks Raft's five properties (Figure 3).
//!
//! Workloads, models and fault schedules are in `scenarios`.
//!
//! Out of scope: workloads, fault schedules.

mod clock;
mod cluster;
mod coverage;
mod disk;
mod disk_damage;
mod disk_store;
mod drive;
mod environment;
mod failure_detection;
mod group;
mod invariants;
mod keepalives;
mod machine;
mod members;
mod network;
mod peers;
mod queue;
mod safety;
mod servers;
mod store;
mod thread;
mod trace;
mod traffic;
mod world;

pub use clock::Clock;
pub use cluster::{Cluster, WorldOptions};
pub use coverage::{Coverage, CoveragePoint};
pub use disk::{DiskFaults, Lane, PHYSICAL_SECTOR_BYTES, SECTOR_BYTES, SimDisk};
pub use disk_store::DiskOptions;
pub use group::{Groups, Handle};
pub use network::{LinkProfile, MessageFault, MessageFaultKind, Network, NetworkOptions};
pub use peers::Peers;
pub use safety::{Safety, Violation};
pub use store::{CrashCounts, MemoryStore, StoreOptions};
pub use trace::{NodeRole, NodeState, TraceEvent, TraceEventKind, TraceHash};
pub use traffic::Traffic;
pub use world::World;
