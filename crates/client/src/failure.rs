//! Request errors, classified by whether the request may have taken effect.

use std::fmt;

use quorate_zookeeper::command::ErrorCode;
use thiserror::Error;

/// The reason why a request did not return a result.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Failure {
    /// The request did not take effect and never will.
    #[error("{0}")]
    Refused(Refusal),
    /// The request may have taken effect, or may still do so.
    #[error("the outcome is unknown: {0}")]
    Unknown(Cause),
}

/// A definite failure.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Refusal {
    /// The server returned an error.
    #[error("{0}")]
    Answered(Answered),
    /// The session has expired, and its ephemeral znodes have been deleted.
    #[error("the session has expired")]
    SessionExpired,
    /// No server could be reached before the timeout.
    #[error("no server could be reached in time")]
    NotConnected,
    /// This client was closed.
    #[error("the client is closed")]
    Closed,
    /// This client's request queue is full.
    #[error("too many requests are in flight; wait for some of them")]
    TooManyInFlight,
    /// The request exceeds the maximum packet size.
    #[error("the request is {bytes} bytes, but the packet limit is {limit}")]
    TooLarge {
        /// The size of the request.
        bytes: usize,
        /// The maximum packet size.
        limit: usize,
    },
}

/// Why the outcome of a request is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Cause {
    /// The connection was lost before the reply arrived.
    #[error("the connection was lost before the answer came")]
    ConnectionLost,
    /// The server gave up waiting.
    #[error("the server gave up waiting ({0})")]
    Server(Answered),
    /// The reply violates the protocol.
    #[error("the server's answer is malformed")]
    MalformedAnswer,
}

/// An error code returned by a server. It may be a code that this client does not recognize.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Answered(pub i32);

/// Why a session could not be established.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ConnectError {
    /// The server list is empty.
    #[error("no server was named")]
    NoServers,
    /// A server address is invalid.
    #[error("`{0}` is not a valid address; use HOST:PORT")]
    BadAddress(String),
    /// No server responded.
    #[error("none of {servers} could be reached within {patience:?}")]
    Unreachable {
        /// The servers that were tried.
        servers: String,
        /// How long the client kept trying.
        patience: std::time::Duration,
    },
    /// One side rejected the other's certificate. Retrying will not help.
    #[error("no TLS with {servers}: {cause}")]
    Distrusted {
        /// The servers that were tried.
        servers: String,
        /// The first certificate error reported by either the client or a server.
        cause: String,
    },
    /// The operating system could not provide random bytes or a socket.
    #[error("{0}")]
    System(String),
}

impl Failure {
    /// Classifies an error code from a server.
    pub(crate) fn answered(code: i32) -> Self {
        const OPERATION_TIMEOUT: i32 = ErrorCode::OperationTimeout as i32;
        const CONNECTION_LOSS: i32 = -4;
        const SESSION_EXPIRED: i32 = ErrorCode::SessionExpired as i32;
        match code {
            OPERATION_TIMEOUT | CONNECTION_LOSS => Self::Unknown(Cause::Server(Answered(code))),
            SESSION_EXPIRED => Self::Refused(Refusal::SessionExpired),
            _ => Self::Refused(Refusal::Answered(Answered(code))),
        }
    }

    /// Whether the server rejected the request with the given error code.
    pub fn is(&self, code: ErrorCode) -> bool {
        *self == Self::Refused(Refusal::Answered(Answered(code as i32)))
    }
}

impl Answered {
    /// Returns ZooKeeper's name for the error code and a short description.
    fn words(self) -> Option<(&'static str, &'static str)> {
        let (_, name, meaning) = CODES.iter().find(|(code, _, _)| *code as i32 == self.0)?;
        Some((name, meaning))
    }
}

impl fmt::Display for Answered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.words() {
            Some((name, meaning)) => write!(f, "{name}: {meaning}"),
            None => write!(f, "error {}", self.0),
        }
    }
}

const CODES: [(ErrorCode, &str, &str); 22] = [
    (
        ErrorCode::RuntimeInconsistency,
        "RuntimeInconsistency",
        "an earlier operation of the transaction failed",
    ),
    (ErrorCode::Marshalling, "Marshalling", "the server could not read the request"),
    (ErrorCode::Unimplemented, "Unimplemented", "the server does not know this operation"),
    (ErrorCode::OperationTimeout, "OperationTimeout", "the operation took too long"),
    (ErrorCode::BadArguments, "BadArguments", "the path or an argument is not allowed"),
    (ErrorCode::NoNode, "NoNode", "the znode, or its parent, does not exist"),
    (ErrorCode::NoAuth, "NoAuth", "the ACL does not allow it"),
    (ErrorCode::BadVersion, "BadVersion", "the version is not the expected one"),
    (
        ErrorCode::NoChildrenForEphemerals,
        "NoChildrenForEphemerals",
        "an ephemeral znode has no children",
    ),
    (ErrorCode::NodeExists, "NodeExists", "the znode exists already"),
    (ErrorCode::NotEmpty, "NotEmpty", "the znode has children"),
    (ErrorCode::SessionExpired, "SessionExpired", "the session has expired"),
    (ErrorCode::InvalidAcl, "InvalidACL", "the ACL is not valid"),
    (ErrorCode::AuthFailed, "AuthFailed", "the credentials were not accepted"),
    (ErrorCode::SessionMoved, "SessionMoved", "the session is attached to another server"),
    (ErrorCode::NotReadOnly, "NotReadOnly", "this server answers reads only"),
    (ErrorCode::NoWatcher, "NoWatcher", "there is no such watch"),
    (
        ErrorCode::NewConfigNoQuorum,
        "NewConfigNoQuorum",
        "no quorum of the new configuration is there and up to date",
    ),
    (ErrorCode::ReconfigInProgress, "ReconfigInProgress", "another reconfiguration is under way"),
    (ErrorCode::ReconfigDisabled, "ReconfigDisabled", "reconfiguration is disabled"),
    (ErrorCode::QuotaExceeded, "QuotaExceeded", "the quota is used up"),
    (ErrorCode::Throttled, "Throttled", "the server has too much to do; try again later"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_map_to_definite_or_unknown_outcomes() {
        assert!(Failure::answered(-101).is(ErrorCode::NoNode));
        assert_eq!(
            Failure::answered(-101).to_string(),
            "NoNode: the znode, or its parent, does not exist"
        );
        assert_eq!(Failure::answered(-112), Failure::Refused(Refusal::SessionExpired));
        assert!(matches!(Failure::answered(-7), Failure::Unknown(Cause::Server(_))));
        assert_eq!(Failure::answered(-999).to_string(), "error -999");
    }
}
