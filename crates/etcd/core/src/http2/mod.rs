//! A sans-IO implementation of HTTP/2 (RFC 9113) for servers and clients.
//!
//! A [`Connection`] has no socket or clock. The driver passes in received bytes ([`Connection::receive`]), handles the
//! resulting events ([`Connection::next_event`]), queues outgoing messages, and writes [`Connection::pending`] to the
//! peer.
//!
//! With a general-purpose library, HTTP/2 accounted for three quarters of the cost of an etcd call,
//! mostly in header maps, per-stream tasks and buffers (`docs/performance`). This module is
//! optimized for small calls. Each header block is stored in a single buffer, a response is written
//! immediately if flow control allows, and a stream needs only a map entry.
//!
//! | file | what it is | RFC 9113 |
//! | --- | --- | --- |
//! | `frame` | frames on the wire, error codes | 4, 6, 7 |
//! | `fields`, `hpack` | header fields, and their compression | 4.3, RFC 7541 |
//! | `block_cache`, `recent` | caches of recent header blocks | |
//! | `head` | header validation | 8 |
//! | `stream` | per-stream state and windows | 5 |
//! | `connection` | receiving | 3.4, 5, 6 |
//! | `flow_control` | sending, under flow control | 5.2, 8.1 |
//!
//! Server push, `CONNECT` and `Upgrade` from HTTP/1.1 are not supported. Priorities, which the RFC deprecates, are
//! parsed and ignored. `:authority` is not validated, because Go's etcd clients put a whole URL there.
//!
//! Out of scope: gRPC, server push, priorities.

mod block_cache;
mod connection;
mod fields;
mod flow_control;
mod frame;
mod head;
mod hpack;
mod recent;
mod stream;

pub use connection::{Connection, Event, Limits};
pub use fields::{Field, FieldList, Fields};
pub use frame::{ErrorCode, PREFACE, refusal};

/// Identifies a stream. Client-initiated streams have odd ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u32);
