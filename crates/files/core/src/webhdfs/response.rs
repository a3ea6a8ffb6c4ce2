//! HTTP responses. Errors are formatted as Java exceptions. A 4xx status means that the request had
//! no effect. Status 401 is never used, because clients discard the message that comes with it.

use quorate_namespace::{Error, ErrorKind};

use crate::webhdfs::json::{object, reply};

/// A complete reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The `Location` header, in printable ASCII.
    pub location: Option<String>,
    /// The JSON body, which may be empty.
    pub body: Vec<u8>,
    /// The message of an error, which is also in the body.
    pub error: Option<Box<str>>,
}

impl Response {
    /// A 200 response without a body.
    pub fn empty() -> Self {
        Self::json(Vec::new())
    }

    /// A 200 response with this JSON body.
    pub fn json(body: Vec<u8>) -> Self {
        Self { status: 200, location: None, body, error: None }
    }

    /// Builds the reply to `GETSTATUS` from the total used and free space of all chunkservers.
    pub fn capacity(used: u64, remaining: u64) -> Self {
        let capacity = used.saturating_add(remaining);
        reply!(FsStatus: object!(used: used, remaining: remaining, capacity: capacity))
    }

    /// The request was refused and had no effect, for example because a disk is full.
    pub fn refused(message: &str) -> Self {
        Self::exception(403, "java.io.IOException", message)
    }

    /// The user may not do this.
    pub fn denied(message: &str) -> Self {
        Self::exception(403, "org.apache.hadoop.security.AccessControlException", message)
    }

    /// The client has not proved its identity.
    pub fn unauthenticated(message: &str) -> Self {
        Self::exception(403, "java.lang.SecurityException", message)
    }

    /// The request is malformed.
    pub fn bad_request(message: &str) -> Self {
        Self::exception(400, "java.lang.IllegalArgumentException", message)
    }

    /// The request needs a part of HTTP that the server lacks, and had no effect.
    pub fn not_implemented(message: &str) -> Self {
        Self { status: 501, ..Self::unsupported(message) }
    }

    /// The outcome is unknown, and the client should retry. The server adds `Retry-After`.
    pub fn unavailable(message: &str) -> Self {
        Self::exception(503, "org.apache.hadoop.ipc.RetriableException", message)
    }

    /// The `Content-Type` for this client. Hadoop's shaded client 3.5.0 fails if a JSON response
    /// has this header.
    pub fn content_type(&self, user_agent: &[u8]) -> Option<&'static str> {
        (!self.body.is_empty() && !user_agent.starts_with(b"Java/")).then_some("application/json")
    }

    pub(crate) fn unsupported(message: &str) -> Self {
        Self::exception(400, "java.lang.UnsupportedOperationException", message)
    }

    pub(crate) fn not_found(message: &str) -> Self {
        Self::exception(404, "java.io.FileNotFoundException", message)
    }

    pub(crate) fn pointing(status: u16, location: String) -> Self {
        Self { status, location: Some(location), ..Self::empty() }
    }

    pub(crate) fn path(path: &str) -> Self {
        reply!(Path: path)
    }

    pub(crate) fn exception(status: u16, class: &str, message: &str) -> Self {
        let reply = reply!(RemoteException: object!(
            exception: class.rsplit(['.', '$']).next(), javaClassName: class, message: message,
        ));
        Self { status, error: Some(message.into()), ..reply }
    }
}

impl From<Error> for Response {
    fn from(Error { kind, message }: Error) -> Self {
        let (status, class) = match kind {
            ErrorKind::NotFound
            | ErrorKind::NoBucket
            | ErrorKind::NoUpload
            | ErrorKind::NoVersion
            | ErrorKind::DeleteMarker => {
                return Self::not_found(&message);
            }
            ErrorKind::Other
            | ErrorKind::Precondition
            | ErrorKind::Stale
            | ErrorKind::NoLocks
            | ErrorKind::OtherPolicy => {
                return Self::refused(&message);
            }
            ErrorKind::Fenced | ErrorKind::Unfinished => return Self::unavailable(&message),
            ErrorKind::InvalidPath => (400, "fs.InvalidPath"),
            ErrorKind::InvalidArgument => (400, "HadoopIllegalArgument"),
            ErrorKind::Exists => (403, "fs.FileAlreadyExists"),
            ErrorKind::NotDirectory => (403, "fs.ParentNotDirectory"),
            ErrorKind::NotEmpty => (403, "fs.PathIsNotEmptyDirectory"),
            ErrorKind::Denied | ErrorKind::Locked => (403, "security.AccessControl"),
            ErrorKind::NameTooLong => (403, "hdfs.protocol.FSLimitException$PathComponentTooLong"),
            ErrorKind::NameQuota | ErrorKind::MemoryFull => (403, "hdfs.protocol.NSQuotaExceeded"),
            ErrorKind::SpaceQuota => (403, "hdfs.protocol.DSQuotaExceeded"),
            ErrorKind::Acl => (403, "hdfs.protocol.Acl"),
            ErrorKind::Snapshot => (403, "hdfs.protocol.Snapshot"),
            ErrorKind::ReadOnly => (403, "hdfs.protocol.SnapshotAccessControl"),
        };
        Self::exception(status, &format!("org.apache.hadoop.{class}Exception"), &message)
    }
}
