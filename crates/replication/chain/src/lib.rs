//! Chain replication (van Renesse & Schneider 2004), extended so that every replica can serve reads
//! (CRAQ, Terrace & Freedman 2009).
//!
//! ```text
//!   writes ─▶ head ──Append──▶ middle ──Append──▶ tail       each replica syncs the entries
//!              ◀─────Ack───────  ◀──────Ack──────            the commit index travels back
//!   any replica serves reads: clean objects immediately, dirty ones after AskVersion to the tail
//! ```
//!
//! [`Replica`] hosts the same [`Service`](quorate_contracts::Service) and state machine as a Raft replica.
//! `quorate_views` decides membership and grants leases. Its decisions arrive as [`ChainRequest::ViewChanged`], and a
//! replica proposes a view with [`ChainReply::Change`].
//!
//! | file | what it does | source |
//! | --- | --- | --- |
//! | `replica`, `request` | inputs, outputs and the main loop | |
//! | `proposing` | forwards proposals to the head, which orders them | 2004, section 3 |
//! | `executing` | executes proposals at the head before they are logged | 2004, section 3 |
//! | `busy` | keeps a busy replica in the chain | |
//! | `pacing` | applies backpressure to writes while a snapshot is short of memory | |
//! | `replication` | forwards, acknowledges and commits entries | 2004, section 3; CRAQ 2.1 |
//! | `link` | tracks the successor's progress | 2004: `Sent` |
//! | `reading` | clean and dirty reads, version queries, bounded staleness | CRAQ 2.3 and 2.4 |
//! | `dirty` | objects with uncommitted writes | CRAQ 2.3 |
//! | `view_change` | adopts a new view | 2004, section 3.2 |
//! | `plan`, `reason` | which view a replica proposes next, and why | 2004, section 3.2 |
//! | `restoring` | which replica restarts the chain after a total outage | |
//! | `placement` | which nodes run a replica, and when one may leave permanently | |
//! | `supervision` | starts and restarts the replica's process, and routes clients | |
//! | `rejoining`, `outline` | a newcomer keeps its log, and fetches the rest | |
//! | `state_transfer`, `copy_stream` | a newcomer copies the tail's state | 2004, section 3.2 |
//! | `snapshots` | takes and loads snapshots, and replays the log | |
//! | `log` | the entries in memory and on disk | |
//! | `divergence` | compares digests; a diverged replica leaves and is rebuilt | |
//! | `leased_replica` | combines a replica with its lease holder | |
//! | `driver` | runs a replica on its log: recovery, durability, backups, graceful shutdown | |
//! | `slow_links` | extends timeouts while a message is arriving, and finds slow members | |
//! | `config`, `message` | a replica's settings, and the messages between replicas | |
//!
//! The 2004 paper states two invariants. A replica's log is a prefix of its predecessor's (*Update
//! Propagation*). A replica keeps every entry that its successor may lack (*Inprocess Requests*).
//!
//! Rules that depend on leases:
//!
//! - Every replica, including the tail, needs a lease to answer a strong read from its own state.
//! - The tail commits only once the view has settled, which means that no replica can still serve
//!   reads under an older view.
//! - A new tail answers version queries only after committing all entries that it inherited.
//!
//! A *newcomer* is a replica that is joining behind the tail. A restarted replica may have lost entries that
//! it had already forwarded, so it leaves the chain and rejoins at the tail. If no member is serving, the
//! member with the longest log restarts the chain. It proceeds without absent members only if a member with
//! an undamaged log has answered.
//!
//! Two features from the papers are not implemented: joining in the middle of the chain, and
//! multicast.
//!
//! This crate does not handle sockets, files, the clock or the assignment of keys to chains.
//!
//! Out of scope: deduplication of retries, key placement.

mod busy;
mod config;
mod copy_stream;
mod dirty;
mod divergence;
mod driver;
mod executing;
mod leased_replica;
mod link;
mod log;
mod message;
mod outline;
mod pacing;
mod placement;
mod plan;
mod proposing;
mod reading;
mod reason;
mod rejoining;
mod replica;
mod replication;
mod request;
mod restoring;
mod slow_links;
mod snapshots;
mod state_transfer;
mod supervision;
mod view_change;

pub use config::Config;
pub use driver::{
    ChainDriver, ChainEnvironment, DriverConfig, Durability, End, LogDirectory, Notice,
};
pub use message::{Body, Message};
pub use outline::Outline;
pub use placement::{
    Assignment, CHAINS_MAX, ChainKey, ChainsRole, Cluster, DEFAULT_INSTANCE, Duty, Instance,
    InstancePlanner, Instances, LENGTH_DEFAULT, LENGTH_MAX, NoRoom, Planner, Published, Resharding,
    SHARDS_MAX, Shard, StoredReplica,
};
pub use reason::{CopyCause, Reason, Transfer};
pub use replica::Replica;
pub use request::{ChainReply, ChainRequest, LeasedView, Status};
pub use restoring::Recovery;
pub use slow_links::ARRIVAL_INTERVAL;
pub use supervision::{
    ChainRoute, Deletion, Exit, LifecycleAction, Needs, Path, Placer, PlacerConfig,
    ProcessLifecycle, Verdict, ViewKnowledge, check_removal, lacks_replica,
};
