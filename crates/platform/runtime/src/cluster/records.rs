//! Lets every thread of every node read, watch and change the system group's [`Records`].

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::wire_format;
use quorate_roster::NotChanged;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

pub use quorate_roster::{MalformedRecord, Record, RecordEdit, Records, Section};

/// How often [`ClusterRecords::update`] tries.
const ATTEMPTS: usize = 16;
/// The number of requests that may wait for the control thread.
pub const QUEUE_MAX: usize = 256;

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

/// What a handle asks of the control thread.
#[derive(Debug)]
pub enum Request {
    /// Edits to apply together.
    Commit(Vec<RecordEdit>),
    /// A name, and a lifetime in seconds.
    IssueUser(String, u64),
}

wire_format!(enum Request { 1 => Commit(edits), 2 => IssueUser(name, lifetime_s) });

/// The answer to a [`Request`].
pub type Reply = Result<Option<Issued>, RecordError>;

/// The requests that wait for the control thread.
pub type Requests = mpsc::Receiver<(Request, oneshot::Sender<Reply>)>;

/// The cluster's records, as this node knows them. Any thread can use it.
#[derive(Clone, Debug)]
pub struct ClusterRecords {
    current: watch::Receiver<Arc<Records>>,
    requests: mpsc::Sender<(Request, oneshot::Sender<Reply>)>,
}

impl ClusterRecords {
    /// Returns a handle that follows `current`, and the requests that it will make.
    pub fn new(current: watch::Receiver<Arc<Records>>) -> (Self, Requests) {
        let (requests, received) = mpsc::channel(QUEUE_MAX);
        (Self { current, requests }, received)
    }

    /// Records that never change, for tests.
    pub fn fixed(records: Records) -> Self {
        Self::new(watch::channel(Arc::new(records)).1).0
    }

    /// The newest known records. They never go back, also not across a restart.
    pub fn current(&self) -> Arc<Records> {
        self.current.borrow().clone()
    }

    /// Reports changes.
    pub fn watch(&self) -> watch::Receiver<Arc<Records>> {
        self.current.clone()
    }

    /// Applies all edits or none. Afterwards, [`Self::current`] has them, or the conflicting change.
    pub async fn commit(&self, edits: Vec<RecordEdit>) -> Result<(), RecordError> {
        Records::check(&edits)?;
        self.ask(Request::Commit(edits)).await.map(drop)
    }

    /// Commits the edits that `plan` derives from the records, and plans again after a conflict.
    pub async fn update<T>(
        &self,
        mut plan: impl FnMut(&Records) -> Result<(Vec<RecordEdit>, T), RecordError>,
    ) -> Result<T, RecordError> {
        for _ in 0..ATTEMPTS {
            let (edits, result) = plan(&self.current())?;
            if edits.is_empty() {
                return Ok(result);
            }
            match self.commit(edits).await {
                Err(RecordError::Conflict) => {}
                outcome => return outcome.map(|()| result),
            }
        }
        Err(RecordError::Conflict)
    }

    /// Issues a client certificate. No member port accepts it.
    pub async fn issue_user(&self, name: &str, lifetime: Duration) -> Result<Issued, RecordError> {
        let issued = self.ask(Request::IssueUser(name.to_owned(), lifetime.as_secs())).await?;
        issued.ok_or_else(|| RecordError::Refused("no certificate was issued".into()))
    }

    async fn ask(&self, request: Request) -> Reply {
        let (answer, answered) = oneshot::channel();
        let busy = |_| RecordError::Refused("the node is stopping, or too busy".into());
        self.requests.try_send((request, answer)).map_err(busy)?;
        answered.await.unwrap_or_else(|_| Err(RecordError::Unknown("the node is stopping".into())))
    }
}
