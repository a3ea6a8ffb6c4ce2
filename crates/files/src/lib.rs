//! A chunked file system after GFS (Ghemawat, Gobioff and Leung, 2003), without I/O.
//!
//! A [`Master`] runs on each member of a Raft group, over the replicated [`State`]. A [`DataNode`] runs on every node: it
//! is the chunkserver, and it carries out the uploads and downloads of the node's clients.
//!
//! Safety rests on four rules, none of which needs a clock:
//!
//! 1. A chunk has one primary for its whole lifetime and is append-only. Replicas can therefore
//!    differ in length, but never in content.
//! 2. Bytes are synced on the whole chain before one log entry adds them to a file. Readers see only such bytes.
//! 3. The log refuses that entry once the chunk is sealed, and only sealed chunks are copied or deleted.
//! 4. A leader deletes a surplus replica only if the servers that keep the others have stopped obeying older leaders.

mod codec;
mod config;
mod disk;
mod error;
mod health;
mod heartbeat;
mod link;
mod master;
mod message;
mod node;
mod piece;
mod state;

pub use config::{BLOCK_BYTES, CHUNK_BYTES_MAX, Config, PIECE_BYTES_MAX, RECORD_BYTES_MAX};
pub use disk::{DiskDone, DiskJob, HEADER_BYTES, Volume, file_name};
pub use error::Error;
pub use health::{Census, Counters, DiskHealth, Health, Liveness, Replicas, ServerHealth};
pub use link::{FromMaster, ToMaster};
pub use master::{Master, Reply, Request, Ticket};
pub use message::Message;
pub use node::{DataNode, Input, Output, Transfer};
pub use state::{Applied, State, recovery_entry};
