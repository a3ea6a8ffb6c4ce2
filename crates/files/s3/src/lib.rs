//! The S3 protocol, on the namespace's buckets and objects.
//!
//! [`serve`] answers one request. It reaches the namespace, the request's body and the clock only
//! through an [`Exchange`], so tests run it without any I/O.
//!
//! 1. A write is committed only after its length, signature and checksums have been verified.
//! 2. Conditions on a write travel with it, and the namespace checks them.
//! 3. A feature that is not supported is answered with status 501, and never ignored.
//!
//! | file | what it does |
//! | --- | --- |
//! | `host` | what the crate needs from the node |
//! | `request`, `routes`, `call` | parse a request, choose its operation, and authorize it |
//! | `auth/` | signatures, and the policies of forms |
//! | `payload`, `chunks`, `checksums` | decode and verify bodies |
//! | `attributes`, `conditions` | the headers of objects |
//! | `operations/` | the operations |
//! | `cors`, `lifecycle` | a bucket's rules, and the expiry of objects |
//! | `response`, `error`, `xml`, `dates` | formats |

mod attributes;
mod auth;
mod call;
mod checksums;
mod chunks;
mod conditions;
mod cors;
mod dates;
mod error;
mod host;
mod lifecycle;
mod operations;
mod payload;
mod request;
mod response;
mod routes;
mod xml;

pub use auth::sign;
pub use call::{Served, serve};
pub use checksums::Digests;
pub use error::{Code, Error, Result};
pub use host::{AccessKey, Exchange, ObjectStore, Settings};
pub use lifecycle::expire;
pub use response::{Body, Download, Response};
