//! Errors returned by the file client. After [`Error::Unknown`], a change may have taken effect.
//! Any other error means that nothing changed.

use std::io::{self, ErrorKind};

/// The result of a file operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a file operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request was refused, and nothing changed.
    #[error("{message}")]
    Refused {
        /// The HDFS name for this error, such as `FileNotFoundException`.
        exception: String,
        /// A description of the error.
        message: String,
    },
    /// No node served the request in time, and nothing changed.
    #[error("no node serves files: {0}")]
    Unreachable(io::Error),
    /// The change may or may not have taken effect.
    #[error("the outcome is unknown: {0}")]
    Unknown(io::Error),
    /// A local operation failed, for example reading the file to be uploaded.
    #[error(transparent)]
    Local(io::Error),
}

impl Error {
    /// Whether the operation failed because the path does not exist.
    pub fn is_not_found(&self) -> bool {
        self.exception() == Some("FileNotFoundException")
    }

    /// Whether the operation failed because the path already exists.
    pub fn is_already_exists(&self) -> bool {
        self.exception() == Some("FileAlreadyExistsException")
    }

    /// The name of the exception, if the request was refused.
    pub fn exception(&self) -> Option<&str> {
        match self {
            Self::Refused { exception, .. } => Some(exception),
            _ => None,
        }
    }

    pub(super) fn refused(exception: &str, message: String) -> Self {
        Self::Refused { exception: exception.to_owned(), message }
    }

    pub(super) fn invalid(message: String) -> Self {
        Self::refused("IllegalArgumentException", message)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match error.exception() {
            Some("FileNotFoundException") => ErrorKind::NotFound,
            Some("FileAlreadyExistsException") => ErrorKind::AlreadyExists,
            Some("AccessControlException" | "SecurityException") => ErrorKind::PermissionDenied,
            _ => ErrorKind::Other,
        };
        match error {
            Error::Local(error) => error,
            error => Self::new(kind, error),
        }
    }
}

/// Extracts the original error from an I/O error returned by a [`Reader`](super::Reader) or
/// [`Writer`](super::Writer). Any other I/O error is treated as a local failure.
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Local)
    }
}
