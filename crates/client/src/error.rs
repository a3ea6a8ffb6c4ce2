//! Errors returned by the blocking connection.

use std::io;

use thiserror::Error;

/// The error returned when a request fails or its outcome is unknown.
#[derive(Debug, Error)]
pub enum ClientError {
    /// No server accepted the session, so the request had no effect.
    #[error("none of {servers} accepted a session: {last}")]
    Unreachable {
        /// The servers that were tried.
        servers: String,
        /// The error from the last server.
        last: io::Error,
    },
    /// The server rejected the request, so it had no effect.
    #[error("{}", error_text(*.0))]
    Refused(i32),
    /// The connection was lost before the reply arrived. The request may have taken effect.
    #[error("the connection was lost before the answer came: {0}")]
    Unknown(#[source] io::Error),
    /// The server sent an unexpected reply.
    #[error("the server's answer is malformed: {0}")]
    Malformed(&'static str),
}

/// Describes a ZooKeeper error code.
fn error_text(code: i32) -> String {
    let text = match code {
        -6 => "the server does not know this operation",
        -8 => "the path or an argument is not valid",
        -101 => "there is no such znode",
        -102 => "not allowed by the access control list",
        -103 => "the znode has another version",
        -108 => "an ephemeral znode has no children",
        -110 => "the znode exists already",
        -111 => "the znode has children",
        -112 => "the session has expired",
        -114 => "the access control list is not valid",
        -115 => "the credentials are not valid",
        -118 => "the session was attached to another server",
        -119 => "the server is read-only",
        -125 => "the znode's quota is exceeded",
        -127 => "the write was throttled: a server's disk is full, or the server is overloaded",
        _ => return format!("the server refused with code {code}"),
    };
    text.to_string()
}
