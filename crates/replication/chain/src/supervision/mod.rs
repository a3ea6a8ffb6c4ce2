//! A node's supervision of its replica, which runs in a child process.
//!
//! | file | what it decides |
//! | --- | --- |
//! | `placer` | whether a replica must run here, where clients go, and which node plans |
//! | `supervisor` | when the process is started and killed, and when its files are deleted |
//! | `notices` | how a notice is routed to the chain's other nodes |
//! | `holdings` | whether the chains still need a node |
//!
//! A directory has at most one process, and is deleted only while it has none.

mod holdings;
mod notices;
mod placer;
mod supervisor;
#[cfg(test)]
mod tests;

pub use holdings::{check_removal, lacks_replica};
pub use notices::Path;
pub use placer::{ChainRoute, Placer, PlacerConfig, ViewKnowledge};
pub use supervisor::{Deletion, Exit, LifecycleAction, Needs, ProcessLifecycle, Verdict};
