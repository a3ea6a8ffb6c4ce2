//! WebHDFS over HTTP/1.1. `quorate_files::webhdfs` parses requests and formats replies; this module
//! executes the requests.
//!
//! | file | what it does |
//! | --- | --- |
//! | `connections`, `local` | requests from the network, and from the node's other services |
//! | `socket` | the size of a connection's reads |
//! | `access` | authentication |
//! | `headers` | ranges, conditions and codings of writes |
//! | `routing` | executes an operation |
//! | `redirects` | the worker that a voter sends a transfer to |
//! | `api` | calls to the master |
//! | `request_body`, `pieces`, `upload` | the bytes of uploads |
//! | `download`, `content` | the bytes of downloads |
//! | `pace` | the size of a transfer's pieces |
//! | `reports` | health, `fsck` and the locations of chunks |
//! | `rewind` | returns a bucket to an earlier time |
//! | `backup` | the reads and writes of backups |
//! | `s3/` | the S3 port, which shares the connections, the calls and the streams |
//! | `scope` | confines a user to the granted directories and the home |

mod access;
mod api;
mod backup;
mod connections;
mod content;
mod download;
mod headers;
mod local;
mod pace;
mod pieces;
pub(crate) mod redirects;
mod reports;
mod request_body;
mod rewind;
mod routing;
pub(crate) mod s3;
pub(crate) mod scope;
mod socket;
mod upload;

pub(super) use access::Access;
pub(super) use api::Api;
pub(super) use connections::{Protocol, accept};
pub(super) use local::serve_services;
