//! A deterministic simulator that runs in virtual time. Its network loses messages, its disks lose
//! unsynced writes, and its clocks drift. Servers can crash or be paused.
//!
//! A single seed determines the whole run. Each component has its own random stream, so adding a
//! fault to one component does not affect the others. The servers run the production
//! `raft::Replica` code. Like `runtime`, [`World`] drives the replicas according to the rules of
//! `contracts::Process`. After each step, [`Safety`] checks Raft's five properties (Figure 3).
//!
//! Workloads, models and fault schedules are in `scenarios`.
//!
//! Out of scope: workloads, fault schedules.
//!
//! | module | what is in it |
//! | --- | --- |
//! | `crash` | the effect of a power loss on files, names and records |
//! | `golden` | a Raft cluster in which a script chooses every event |
//! | `network` | delays, message faults and partitions |
//! | `nodes` | servers on that network, with their clocks, disks, checks and traces |

mod crash;
#[cfg(feature = "nodes")]
pub mod golden;
mod network;
#[cfg(feature = "nodes")]
mod nodes;

pub use crash::{CrashFaults, Damage, Directory, File, SECTOR_BYTES, WriteQueue};
pub use network::{LinkProfile, MessageFault, MessageFaultKind, Network, NetworkOptions};
#[cfg(feature = "nodes")]
pub use nodes::*;
