//! The Rust client library. It provides ZooKeeper sessions with pipelining, watches and
//! reconnection. It also includes clients for the key/value service ([`kv`]) and the file system
//! ([`files`]).
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_client::{Acl, Client, CreateMode, Options};
//!
//! let client = Client::connect(&["127.0.0.1:2181", "127.0.0.1:2182"], Options::default()).await?;
//! client.create("/greeting", b"hello", CreateMode::Persistent, Acl::open()).await?;
//! let (data, stat, watch) = client.get_data_and_watch("/greeting").await?;
//! assert_eq!(&data[..], b"hello");
//! client.set_data("/greeting", b"good evening", stat.version).await?;
//! let event = watch.fired().await; // DataChanged
//! client.close().await?;
//! # Ok(()) }
//! ```
//!
//! A request is submitted when its method is called, even if the future is never polled. Many requests can be in
//! flight, and they take effect in call order (ZK-6).
//!
//! | module | what it is |
//! | --- | --- |
//! | `session` | the sans-IO session: sending requests, matching replies, reconnecting |
//! | `watches` | registering, firing and restoring one-shot watches |
//! | `call`, `reply` | request encoding and reply decoding |
//! | `client` | the methods |
//! | `task` | the driver: one tokio task with a socket and a timer |
//! | [`kv`] | the key/value service: etcd's API, with writes that take effect once |
//! | [`files`] | the file system: a blocking WebHDFS client with failover and record append |
//! | [`recipes`] | locks, elections, barriers, queues, counters, groups, configurations |
//! | `stream` | a connection, plain or through TLS |
//! | `connection` | a blocking connection without pipelining, for command-line tools |
//! | `error`, `failure` | errors, and whether a request may have taken effect |
//!
//! **Why another ZooKeeper client?** The session is sans-IO, so simulation and production can use
//! the same code. Errors indicate whether a request may have taken effect; locks and counters
//! depend on this information. The wire format code is shared with the server. The existing
//! third-party crate serves as an independent compatibility test (`tests/zookeeper/clients/rust`).
//!
//! Chroots, read-only servers, SASL and persistent watches are not supported. A write with an unknown outcome is never
//! retried.
//!
//! Out of scope: retries that could apply a write twice.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a client has sockets")]

mod call;
mod client;
mod connection;
mod error;
mod failure;
pub mod files;
pub mod kv;
pub mod recipes;
mod reply;
mod session;
mod stream;
mod task;
mod watches;

pub use call::{Acl, Multi};
pub use client::{Client, Options, Pending, SessionState, Watch};
pub use connection::{Connection, WatchEvent};
pub use error::ClientError;
pub use failure::{Answered, Cause, ConnectError, Failure, Refusal};
pub use quorate_http1::{Tls, Wire, is_distrust, through};
pub use quorate_zookeeper::command::{
    AclEntry, CreateMode, ErrorCode, Identity, SessionId, Stat, Zxid,
};
pub use reply::{MultiRefused, MultiReply};
pub use session::ServerIndex;
pub use stream::Stream;
pub use watches::{Event, EventKind};
