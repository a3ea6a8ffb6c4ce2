//! The etcd port: the v3 API over gRPC and JSON, health checks and metrics.
//!
//! ```text
//!  socket ─ listen ─┬─ http2 ─ calls ─┬──────────────────────────┬─ desk ══ front ─ replica
//!                   │                 ├─ grpc ─┬─ unary ─┬─ locks ┤
//!                   └─ pages ─ gateway┴────────┘         └─ about, cluster
//!                                     └─ streams ────────────────┘
//! ```
//!
//! | file | what it does |
//! | --- | --- |
//! | `service` | what the node knows of it: ports, start, end |
//! | `config` | its table in the configuration |
//! | `front` | the group's side: calls and streams of clients, and the replies to them |
//! | `desk` | the handlers' side: hands calls in, waits for answers |
//! | `listen` | connections: HTTP/2 and HTTP/1.1, told apart by their first bytes |
//! | `http1`, `websocket` | connections of HTTP/1.1, and those that become WebSockets |
//! | `http2` | the socket of an HTTP/2 connection |
//! | `calls` | its requests, each led to who answers it |
//! | `parting` | what clients are told when the node stops |
//! | `incoming`, `outgoing` | what a client sends for one call, and what is sent to it |
//! | `body` | what is sent back by HTTP/1.1 or as lines, whole or piece by piece |
//! | `grpc` | calls as gRPC frames them |
//! | `gateway`, `json` | the same calls as JSON over HTTP; messages as JSON |
//! | `upload` | what a client sends for one call by plain HTTP |
//! | `unary` | calls with one reply, by their gRPC names |
//! | `streams`, `snapshots` | watches, keep-alives; the state as a file |
//! | `watcher` | a client that watches, with nobody between |
//! | `ranges`, `large` | large ranges, piece by piece; how many large replies there are at a time |
//! | `locks`, `turns` | the server's locks and elections; whose turn it is |
//! | `about` | what the API tells of this member; handing over leadership |
//! | `cluster` | the members, and changes of them |
//! | `pages` | what is asked by plain HTTP |
//! | `probes` | whether this server is well |
//! | `metrics`, `counts` | numbers under etcd's names; what clients did |
//! | `connected` | who is connected, and what each waits for |
//! | `status` | how it is, for the node's status and metrics |
//! | `dashboard` | keys and leases for people |
//! | `passwords` | hashed and compared beside the loop |
//! | `jwt` | tokens that say themselves whose they are |
//!
//! `quorate_etcd` implements the semantics of the calls.

mod about;
mod body;
mod calls;
mod cluster;
mod config;
mod connected;
mod counts;
mod dashboard;
mod desk;
mod front;
mod gateway;
mod grpc;
mod http1;
mod http2;
mod incoming;
mod json;
mod jwt;
mod large;
mod listen;
mod locks;
mod metrics;
mod outgoing;
mod pages;
mod parting;
mod passwords;
mod probes;
mod ranges;
mod service;
mod snapshots;
mod status;
mod streams;
mod turns;
mod unary;
mod upload;
mod watcher;
mod websocket;

pub use config::Config;
pub use jwt::{EtcdJwt, JwtError};
pub use passwords::hash_password;
pub(crate) use service::Etcd;
pub use status::Status;

/// The etcd version that this server reports. Clients use it to select features.
pub(crate) const ETCD_VERSION: &str = "3.7.3";
/// The reported cluster and storage version.
const ETCD_MINOR: &str = "3.7.0";
