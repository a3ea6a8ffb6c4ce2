//! Simulated servers. A [`Cluster`] runs Raft groups, and [`Peers`] run any other protocol.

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
pub use disk::{DiskFaults, Lane, PHYSICAL_SECTOR_BYTES, SimDisk};
pub use disk_store::DiskOptions;
pub use group::{Groups, Handle};
pub use peers::Peers;
pub use safety::{Safety, Violation};
pub use store::{CrashCounts, MemoryStore, StoreOptions};
pub use trace::{NodeRole, NodeState, TraceEvent, TraceEventKind, TraceHash};
pub use traffic::Traffic;
pub use world::World;
