//! Errors from preparing a job or running an attempt.

use std::fmt::Display;
use std::io;

use quorate_jobs::AttemptId;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from preparing a job or running an attempt.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The job's settings are wrong.
    #[error("{0}")]
    Invalid(String),
    /// No file matches this path.
    #[error("{0} does not exist")]
    Missing(String),
    /// The output folder exists.
    #[error("the output {0} already exists")]
    OutputExists(String),
    /// The data cannot be processed, so another attempt would fail too.
    #[error("{0}")]
    BadData(String),
    /// The user's code failed.
    #[error("{message}")]
    Code {
        /// Which command failed, and how.
        message: String,
        /// The number of the record that caused the failure, if known.
        record: Option<u64>,
    },
    /// A sorted run is damaged. The field is the map attempt that wrote the run, or `None` if this
    /// attempt wrote it.
    #[error("intermediate data on the worker's disk is missing or fails its checksum")]
    Damaged(Option<AttemptId>),
    /// Reading or writing failed.
    #[error("cannot {what}: {source}")]
    Io {
        /// The action that failed. It follows the word "cannot" in the error message.
        what: String,
        /// The cause.
        source: io::Error,
    },
}

/// Adds context to an I/O error by naming the failed action and its target.
pub(crate) trait IoContext<T> {
    fn doing(self, verb: &str, object: impl Display) -> Result<T>;
}

impl<T> IoContext<T> for io::Result<T> {
    #[inline]
    fn doing(self, verb: &str, object: impl Display) -> Result<T> {
        self.map_err(|source| Error::Io { what: format!("{verb} {object}"), source })
    }
}

/// Returns a short prefix of `bytes` for use in an error message.
pub(crate) fn excerpt(bytes: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&bytes[..bytes.len().min(80)]))
}
