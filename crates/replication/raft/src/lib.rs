//! A sans-IO implementation of Raft (Ongaro and Ousterhout, 2014, extended version; Ongaro's
//! thesis, 2014).
//!
//! [`Raft`] represents a single server in a Raft group. [`Replica`] combines it with a state
//! machine and a client-facing service. Both implement `contracts::Process`, and neither accesses
//! the disk, the network, a clock or an external source of randomness. The production driver
//! (`runtime`) and the simulator (`sim`) therefore run the same code.
//!
//! | paper | here |
//! | --- | --- |
//! | Figure 2: state, rules for all servers | `node` |
//! | 5.2, 5.4.1: elections; thesis 9.6: pre-vote; 6.4.1: a live leader is protected | `candidate` |
//! | 5.3: replication, the receiver's side; Figure 13: InstallSnapshot | `follower` |
//! | 5.3: replication, the leader's side; thesis 10.2.1: pipelining | `replication` |
//! | 5.4.2 (Figure 8): the commit rule; thesis 6.2: a leader without a majority steps down | `leader`, `context` |
//! | `nextIndex`, `matchIndex`, flow control | `progress` |
//! | 6, thesis 4: membership changes by joint consensus, learners | `change` |
//! | 6: members, majorities | `membership` |
//! | thesis 6.4: reads without a log entry, by a round or by a lease | `read_index`, `rounds` |
//! | thesis 3.10: leadership transfer | `transfer` |
//! | the log, its terms and its in-memory tail | `log` |
//! | "persisted before responding to RPCs" | `durability` |
//! | 7: snapshots, taken and sent | `snapshot_create`, `snapshot_send` |
//! | not in the paper: hibernation of idle groups | `hibernate` |
//! | not in the paper: adding a group to an existing cluster | `bootstrap` |
//! | FAST '18: repairing a damaged log from the leader, and reporting when that is impossible | `log_repair` |
//! | not in the paper: rebuilding a replica whose state has diverged | `quarantine` |
//! | not in the paper: surviving a panic of the state machine | `containment`, `parking`, `skips` |
//! | not in the paper: entries that take several steps to apply | `long_entry` |
//! | not in the paper: behaviour on a full disk | `disk_full` |
//! | not in the paper: replicas compare their states; chains use this too | `digests` |
//! | Figures 2 and 13: the messages, and their encoding | `message`, `wire` |
//! | Figure 3: assertions after each step | `watermarks` |
//! | 5.6: timeouts; identity and limits | `config` |
//! | Figure 1: Raft, a state machine and its service as one process | `replica`, `replica_interface` |
//! | 7: loading a snapshot; a state that is kept on disk | `loading`, `checkpoints` |
//!
//! **Durability is encoded in the types.** Every disk write is tagged with an increasing number,
//! called its mark. An acknowledgement or vote names the mark that it depends on, and is sent only
//! after that write is durable. Likewise, a server counts itself towards a quorum only after its
//! own write is durable. A leader writes to its own disk in parallel with replication.
//!
//! **Conflicts** are reported with a hint (an entry's index and term) instead of the paper's
//! conflict term and first index. The leader and the follower both skip entries that cannot match,
//! so each round trip moves back by a whole term.
//!
//! **Leader state is dropped when the leader steps down.** Pending transfers, membership changes
//! and reads are all part of `Leader`.
//!
//! **A disk can lose acknowledged data.** When that happens, the voting rules keep the group safe.
//! A server that knows it has lost entries does not vote until a leader has restored them. A server
//! that has lost only payloads still knows the entries' ids and keeps voting. Committed entries
//! therefore survive even if a leader relies on an acknowledgement that was sent before the data
//! was lost. Once the leader learns of the loss, it discards that acknowledgement.
//!
//! **Ids can be reused.** A voter is identified by id and incarnation, so a server with an empty disk is never mistaken
//! for its predecessor. `membership` explains why this is safe.
//!
//! The golden scripts in `tests/scripts/*.txt` walk through the important scenarios. `tests/suite/golden/chance.rs` generates
//! random ones.
//!
//! Not implemented: single-server membership changes (thesis, 4.1; joint consensus covers them),
//! automatic promotion of learners, witnesses, priorities and flexible quorums. If a server is
//! unreachable when it is removed, it is never notified and keeps requesting pre-votes until it is
//! shut down.

mod bootstrap;
mod candidate;
mod change;
mod checkpoints;
mod config;
mod containment;
mod context;
pub mod digests;
mod disk_full;
mod durability;
mod follower;
mod hibernate;
mod leader;
mod loading;
mod log;
#[cfg(test)]
mod log_model;
mod log_repair;
mod long_entry;
mod membership;
mod message;
mod node;
mod parking;
mod progress;
mod quarantine;
mod read_index;
mod replica;
mod replica_interface;
mod replication;
mod rounds;
mod skips;
mod snapshot_create;
mod snapshot_send;
mod transfer;
mod watermarks;
mod wire;
pub use bootstrap::Announcements;
pub use change::{ChangeOutcome, Members};
pub use config::{Config, Lease, Limits, Timing};
pub use containment::{Failures, Outage, panic_message};
pub use log_repair::Missing;
pub use membership::Membership;
pub use message::{Attempt, Body, Message};
pub use node::{Raft, Reply, Request, RoleName};
pub use parking::Condition;
pub use progress::FollowerView;
pub use replica::Replica;
pub use replica_interface::{ReplicaMessage, ReplicaReply, ReplicaRequest, Status};
pub use skips::{Skip, Skips};
pub use transfer::TransferOutcome;
