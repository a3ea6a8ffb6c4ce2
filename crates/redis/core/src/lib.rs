//! A Redis protocol server for a replicated keyspace. This crate performs no I/O.
//!
//! ```text
//!   bytes ─▶ Server ── writes of one round, as one numbered batch ──▶ log ──▶ Store, on every replica
//!              │  ▲                                                              │
//!              │  └───────────────────── replies and events ◀────────────────────┘
//!              └── reads: a read barrier, then the local Store
//! ```
//!
//! | file | what it does |
//! | --- | --- |
//! | `request` | parses RESP requests and inline commands |
//! | `entry` | the format of log entries |
//! | `store` | the state machine: applies each node's batches once and in order |
//! | `skipping` | shows an entry to an operator, and removes commands from it |
//! | `tags` | stores each client's last reply, for exactly-once retries |
//! | `greeting` | finds the login that chooses a connection's instance |
//! | `gateway` | relays a node's clients to a replica |
//! | `router` | Redis Cluster's protocol: spreads a client's commands over the gateways of several shards |
//! | `mover` | moves an instance's keys to new shards |
//! | `moved` | the reply with which an old shard hands a request back |
//! | `allowance` | how much a relayed client may send at once |
//! | `frames` | the protocol between a gateway and a replica |
//! | `server` | the service of one node: connections, ordering, retries |
//!
//! Data types and their commands are in `quorate_keyspace`. Replication and sockets are also
//! outside this crate.
//!
//! Out of scope: data types, replication.

mod allowance;
mod entry;
mod frames;
mod gateway;
mod greeting;
mod moved;
mod mover;
mod request;
mod router;
mod server;
mod skipping;
mod store;
mod tags;

pub use entry::{Addresses, must_sync};
pub use frames::Guards;
pub use gateway::{CLOSE_WITHIN, Gateway, GatewayAction, GatewayConfig};
pub use greeting::{FirstRequest, Greeting};
pub use mover::{MoveStep, Mover, MoverConfig};
pub use quorate_keyspace::{
    Defragmentation, Dialect, Granted, MoveFailure, POLICIES, Slots, slot_of,
};
pub use router::{ClientKind, Program, ProgramRecord, Router, ShardNodes, SlotMap};
pub use server::{
    Accounts, Announcement, Config, ConnectionId, Counters, DEFAULT_INSTANCE, InstanceConfig,
    LOADER, LOW_PERCENT, Limits, LoginAttempt, Master, Message, Peer, Port, Position, ProcessUsage,
    Request, Response, SentinelAccess, SentinelConfig, Server, Sessions, Verdict, split_login,
};
pub use skipping::{EntryText, NotSkipped, describe_entry, skip_operations};
pub use store::{Applied, FillPosition, Phase, Store, Transition};
