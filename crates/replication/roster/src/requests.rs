//! Requests about records, and their answers.

use std::sync::Arc;

use quorate_contracts::wire_format;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{MalformedRecord, NotChanged, RecordEdit, Records};

/// The maximum number of attempts of [`update`].
const ATTEMPTS: usize = 16;

/// Why records were not changed.
#[derive(Clone, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
pub enum RecordError {
    /// A record does not have the expected version. Nothing was changed.
    #[error("another change came first; try again")]
    Conflict,
    /// Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The change may have taken effect.
    #[error("{0}")]
    Unknown(String),
}

impl From<NotChanged> for RecordError {
    fn from(reason: NotChanged) -> Self {
        match reason {
            NotChanged::OtherVersion => Self::Conflict,
            NotChanged::Unknown => Self::Unknown(reason.to_string()),
            _ => Self::Refused(reason.to_string()),
        }
    }
}

impl From<MalformedRecord> for RecordError {
    fn from(record: MalformedRecord) -> Self {
        Self::Refused(record.to_string())
    }
}

/// A user's certificate.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// The certificate and its intermediates (PEM).
    pub certificate: String,
    /// Its private key (PKCS #8 in PEM).
    pub key: String,
    /// The CAs with which a client verifies the nodes (PEM).
    pub ca: String,
    /// The certificate's SHA-256, in hexadecimal.
    pub fingerprint: String,
    /// The fingerprint of the CA that has signed it. Older builds leave it empty.
    #[serde(default)]
    pub issuer: String,
    /// When it expires.
    pub expires_unix_s: u64,
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "certificate {}", self.fingerprint)
    }
}

/// A request from a service to its node, or from a worker to a voter.
#[derive(Debug)]
pub enum Request {
    /// Edits to apply together.
    Commit(Vec<RecordEdit>),
    /// Issues a certificate for the user with this name, with a lifetime in seconds.
    IssueUser(String, u64),
}

wire_format!(enum Request { 1 => Commit(edits), 2 => IssueUser(name, lifetime_s) });

/// The answer to a [`Request`].
pub type Reply = Result<Option<Issued>, RecordError>;

/// Commits the edits that `plan` derives from the current records, and plans again after a conflict.
pub async fn update<T, F: Future<Output = Result<(), RecordError>>>(
    current: impl Fn() -> Arc<Records>,
    commit: impl Fn(Vec<RecordEdit>) -> F,
    mut plan: impl FnMut(&Records) -> Result<(Vec<RecordEdit>, T), RecordError>,
) -> Result<T, RecordError> {
    for _ in 0..ATTEMPTS {
        let (edits, result) = plan(&current())?;
        if edits.is_empty() {
            return Ok(result);
        }
        match commit(edits).await {
            Err(RecordError::Conflict) => {}
            outcome => return outcome.map(|()| result),
        }
    }
    Err(RecordError::Conflict)
}
