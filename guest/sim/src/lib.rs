//! Simulated processes, links and disks for the replicas of a guest. The tests of `quorate-replication`
//! and the lessons each bring their own guest and clients.

mod disk;
mod network;
mod process;

pub use disk::Disk;
pub use network::Network;
pub use process::{Exit, Guest, Process};
