//! A sans-IO implementation of a chunked file system, modelled on GFS (Ghemawat, Gobioff and Leung,
//! 2003).
//!
//! A [`Master`] runs on each member of a Raft group and operates on the replicated [`State`]. A
//! [`DataNode`] runs on every node. It acts as the chunkserver, and handles uploads and downloads
//! for the node's clients. A [`DataDriver`] connects it to the network, the disks and the master.
//! A worker has no master, so its driver asks the masters on the voters (`remote`).
//! [`webhdfs`] has the REST API's requests and replies.
//!
//! Safety rests on these rules, none of which needs a clock:
//!
//! 1. A chunk is append-only and has one primary for its whole lifetime. Replicas can therefore
//!    differ in length, but never in content.
//! 2. Data is synced on every replica in the chain before a single log entry adds it to a file.
//!    Readers see only data that was committed in this way.
//! 3. That log entry is rejected if the chunk has been sealed. Only sealed chunks are copied or
//!    deleted.
//! 4. A leader deletes a surplus replica only after the servers holding the remaining replicas have
//!    stopped accepting instructions from older leaders.
//! 5. A sealed chunk changes its form, between copies and stripes, by copy, check, switch and delete.
//!    The old form goes only when the new one is whole on distinct servers that satisfy rule 4, and
//!    every voter has stored the switch.
//! 6. What is decoded and then stored must match the hashes that the switch has recorded.
//!
//! The code asserts these rules before it writes, commits or deletes data, also in release builds.
//! Only a bug can fail an assertion. Bad messages, damaged files and I/O errors are handled as
//! ordinary failures.
//!
//! Out of scope: paths and permissions, real files.

mod config;
mod connections;
mod disk;
mod driver;
mod error;
mod health;
mod heartbeat;
mod layouts;
mod link;
mod master;
mod message;
mod node;
mod piece;
mod places;
mod reed_solomon;
mod remote;
mod removal;
mod state;
mod topology;
pub mod webhdfs;

pub use config::{BLOCK_BYTES, CHUNK_BYTES_MAX, Config, PIECE_BYTES_MAX, RECORD_BYTES_MAX, Tuning};
pub use disk::{DiskDone, DiskJob, HEADER_BYTES, Space, Volume, file_name};
pub use driver::{DataDriver, DataIo};
pub use error::Error;
pub use health::{
    Census, CodingCensus, Counters, DiskHealth, Health, Liveness, Obstacle, Replicas, ServerHealth,
    SpaceHealth,
};
pub use layouts::{Coding, Hosts};
pub use link::{FromMaster, ToMaster};
pub use master::{
    DISK_BYTES_PER_BYTE, Master, OutageDisposition, Reply, Request, Ticket, Unanswered,
    VoterProgress,
};
pub use message::Message;
pub use node::{DataNode, Input, Output, ScrubPass, ScrubProgress, Transfer};
pub use places::{Holder, StripeMap};
pub use remote::{FromVoter, ToVoter};
pub use removal::{HOLDINGS, Removal, describe_lack_of_room, describe_loss, describe_shortfall};
pub use state::{Applied, State, recovery_entry};
pub use topology::{NodeInfo, Role, SERVICE, Topology};
