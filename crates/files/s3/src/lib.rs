//! The S3 protocol, on the namespace's buckets and objects.
//!
//! [`serve`] answers one request. It reaches the namespace, the request's body and the clock only
//! through an [`Exchange`], so tests run it without any I/O.
//!
//! 1. A write is committed only after its length, signature and checksums have been verified.
//! 2. Conditions on a write travel with it, and the namespace checks them.
//! 3. A feature that is not supported is answered with status 501, and never ignored.
//! 4. A document with a doubtful meaning is refused, and such a stored rule deletes nothing.
//!
//! | file | what it does |
//! | --- | --- |
//! | `host` | what the crate needs from the node |
//! | `request`, `routes`, `call` | parse a request, choose its operation, and run it |
//! | `authorizing`, `access/` | who may do what: grants, policies and ACLs |
//! | `lookup`, `locks` | versions, and the formats of object lock |
//! | `auth/` | signatures, and the policies of forms |
//! | `payload`, `chunks`, `checksums` | decode and verify bodies |
//! | `attributes`, `conditions`, `encoded_words`, `sandbox` | the headers of objects |
//! | `acl`, `moving` | what is public, and what would become so if it were moved as a file |
//! | `operations/` | the operations |
//! | `cors`, `rules` | a bucket's CORS rules and lifecycle rules |
//! | `lifecycle`, `pausing` | the expiry of objects, and its pause after a restore |
//! | `arriving` | keeps old files from arriving under a lifecycle rule during an upgrade |
//! | `sts` | the calls of AWS's Security Token Service, which share the port |
//! | `health` | MinIO's health checks |
//! | `response`, `error`, `xml`, `dates` | formats |
//!
//! Out of scope: HTTP framing; the order of keys, the conditions of writes and object lock, which
//! `namespace` decides.

mod access;
mod acl;
mod arriving;
mod attributes;
mod auth;
mod authorizing;
mod call;
mod checksums;
mod chunks;
mod conditions;
mod cors;
mod dates;
mod encoded_words;
mod error;
mod health;
mod host;
mod lifecycle;
mod locks;
mod lookup;
mod moving;
mod operations;
mod pausing;
mod payload;
mod request;
mod response;
mod routes;
mod rules;
mod sandbox;
mod sts;
mod xml;

pub use access::{KeyGrant, PolicyCache, SessionPolicy, Verbs, check_policy};
pub use arriving::check_arrival;
pub use auth::{LINK_SECONDS_MAX, SigningKeys, presign, sign};
pub use call::{Served, serve};
pub use checksums::Digests;
pub use cors::cors_document;
pub use dates::parse_zoned;
pub use error::{Code, Error, Result};
pub use host::{AccessKey, Exchange, ObjectStore, Refusal, Settings, Step};
pub use lifecycle::{advance_clocks, expire};
pub use moving::{Exposure, PublicAccess, bucket_of, check_move};
pub use pausing::{Paused, pause_all, pause_bucket, pause_rules_for};
pub use request::encode;
pub use response::{Body, Download, Response};
pub use sts::{Session, SessionRequest};
pub use xml::Element;
