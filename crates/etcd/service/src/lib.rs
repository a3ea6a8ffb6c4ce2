//! The etcd port: the v3 API over gRPC and JSON, health checks and metrics.
//!
//! ```text
//!  socket ─ listen ─┬─ http2 ─ calls ─┬───────────────────────────┬─ group_handle ══ adapter ─ replica
//!                   │                 ├─ grpc ─┬─ unary ─┬─ locks ┤
//!                   └─ pages ─ gateway┴────────┘         └─ maintenance, cluster
//!                                     └─ streams ─────────────────┘
//! ```
//!
//! The modules are layered. Each module imports only from modules in the same row of this table or
//! in lower rows.
//!
//! | modules | purpose |
//! | --- | --- |
//! | `service`, `listen` | startup and shutdown; accepting connections |
//! | `adapter` | the group's side: passes requests to the service and routes its replies |
//! | `http2`, `calls` | the socket of an HTTP/2 connection; dispatching its requests |
//! | `http1`, `websocket` | HTTP/1.1 connections and WebSockets |
//! | `pages`, `probes`, `metrics` | plain HTTP routes; health checks; metrics under etcd's names |
//! | `grpc`, `gateway` | calls as gRPC and as JSON |
//! | `unary`, `streams` | dispatching calls by method |
//! | `ranges`, `snapshots` | large ranges in chunks; the state as a database file |
//! | `locks` | runs the calls of locks and elections |
//! | `maintenance`, `cluster` | member status and leadership transfer; membership changes |
//! | `dashboard`, `status` | the dashboard's page; `/status` |
//! | `users` | the grants of the cluster's users |
//! | `api`, `group_handle` | the handlers' shared state, and their handle to the group |
//! | `admission` | finds the user of the cluster who makes a call |
//! | `config`, `passwords`, `jwt` | the `[etcd]` table; password hashing; self-contained tokens |
//! | `archive` | old versions of keys in temporary files |
//! | `listening` | starts the handlers and the port, on the group's thread |
//! | `outage` | tells clients why the replica does not serve |
//! | `relay`, `message` | messages between connections and the front, also across threads |
//! | `direct_reply`, `watcher` | fast paths: replies and watch events written directly to a connection |
//! | `upload`, `incoming`, `json` | request bodies; JSON encoding |
//! | `body`, `outgoing`, `reply_limit` | responses; the limit on large ones |
//! | `connection_state`, `goaway`, `stopping` | shared HTTP/2 connection state; graceful shutdown |
//! | `budget` | the limits that follow from the node's resources, and their meters |
//! | `counters`, `connections`, `methods` | statistics by method and by connection; the method table |
//! | `archive_page` | the archive's pages and files |
//!
//! `quorate_etcd` implements the semantics of the calls.
//!
//! Out of scope: the meaning of calls.

mod adapter;
mod admission;
mod api;
mod archive;
mod archive_page;
mod body;
mod budget;
mod calls;
mod cluster;
mod config;
mod connection_state;
mod connections;
mod counters;
mod dashboard;
mod direct_reply;
mod gateway;
mod goaway;
mod group_handle;
mod grpc;
mod http1;
mod http2;
mod incoming;
mod json;
mod jwt;
mod listen;
mod listening;
mod locks;
mod maintenance;
mod message;
mod methods;
mod metrics;
mod outage;
mod outgoing;
mod pages;
mod passwords;
mod probes;
mod ranges;
mod relay;
mod reply_limit;
mod service;
mod snapshots;
mod status;
mod stopping;
mod streams;
mod unary;
mod upload;
mod users;
mod watcher;
mod websocket;

use quorate_runtime::threads::sync::{Mutex, lock};

pub use config::Config;
pub use jwt::{EtcdJwt, JwtError};
pub use passwords::hash_password;
pub use service::{ADVERTISE, DESCRIPTOR, PORT, WEB};
pub use status::Status;

/// The etcd version that this server reports. Clients use it to decide which features are
/// available.
pub(crate) const ETCD_VERSION: &str = "3.7.3";
/// The reported cluster and storage version.
const ETCD_MINOR: &str = "3.7.0";
