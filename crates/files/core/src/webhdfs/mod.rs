//! A sans-IO implementation of Apache Hadoop's WebHDFS REST API.
//!
//! [`Request`] turns a method and a target into an [`Operation`] for the server to run. The operation says how to turn
//! its result into a [`Response`]. Replies and errors follow HDFS 3.4; docs/using/webhdfs.md lists the differences.
//!
//! Out of scope: HTTP framing, authentication.

mod access;
mod checksum;
mod json;
mod locations;
mod operation;
mod replies;
mod request;
mod response;
mod routes;
mod snapshot_name;
mod url;
mod xattrs;

pub use access::{FileAccess, Grant};
pub use checksum::Checksum;
pub use locations::Location;
pub use operation::{Context, EditReply, LocationsReply, Operation, QueryReply, Settings};
pub use replies::{Listing, opened};
pub use request::Request;
pub use response::Response;
pub use xattrs::XattrsReply;

/// The default user for requests that do not specify one.
pub const ANONYMOUS: &str = "dr.who";
