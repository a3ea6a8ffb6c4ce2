//! The messages of the etcd v3 API and the key/value store that implements it (spec: KV-1 to
//! KV-10).
//!
//! | module | contents |
//! | --- | --- |
//! | [`messages`] | the API's messages, compiled from our `proto/` files |
//! | [`store`] | the multi-version store as a replicated state machine: keys, leases, users, exactly-once |
//! | [`command`] | log commands |
//! | [`server`] | the client-facing service: calls, reads, watches, expiry |
//! | [`locks`] | server-side locks and elections, as clients of that service |
//! | [`check`] | request validation |
//! | [`db`] | import and export of etcd's database file |
//! | [`grpc`] | gRPC framing for servers and clients |
//! | [`json`] | splits a JSON stream into values |
//! | [`methods`] | maps gRPC method names to requests and replies |
//! | [`Limits`], [`Buffers`] | limits on the store and on one request; the memory of clients' messages |
//! | [`Refusal`] | all errors, with etcd's codes and messages |
//! | [`http2`] | HTTP/2 for servers and clients |
//! | [`clerk`] | a client's retries |
//! | `buffers` | counts the memory of messages on their way to or from clients |
//! | `ids` | ids and key ranges |
//! | `limits` | the limits under which a command is applied |
//! | `packed` | a fast encoder for range replies |
//! | `refusal` | the errors that clients see |
//!
//! Sockets, password hashing and Raft are implemented in other crates.

mod buffers;
pub mod check;
pub mod clerk;
pub mod command;
pub mod db;
pub mod grpc;
pub mod http2;
mod ids;
pub mod json;
mod limits;
pub mod locks;
pub mod messages;
pub mod methods;
mod packed;
mod refusal;
pub mod server;
pub mod store;

pub use buffers::{Buffers, Held};
pub use ids::{ClientId, KeyRange, LeaseId, RangeEnd, ReceiverId, Revision, Sequence, prefix_end};
pub use limits::Limits;
pub use refusal::{Code, Refusal};
