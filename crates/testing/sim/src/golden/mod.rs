//! Runs scripts on a small Raft cluster. A script chooses every delivery, timeout and fault. Raft's
//! golden tests and the lessons use it.
//!
//! | file | what it does |
//! | --- | --- |
//! | `script` | the text format |
//! | `commands` | executes the commands |
//! | `cluster` | the servers, their disks and the messages in flight |
//! | `observer` | lets a caller watch the servers, and change their inputs |
//! | `event` | formats the output |

mod cluster;
mod commands;
mod event;
mod observer;
mod script;

pub use cluster::{Cluster, InFlight, InitialDisk, Node, Setting};
pub use commands::{COMMANDS, Runner, parse_node, parse_number};
pub use event::{describe_log, describe_message};
pub use observer::{Observer, Start};
pub use script::{Paragraph, Script};
