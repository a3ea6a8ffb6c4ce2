//! Lets every thread of every node read, watch and change the system group's [`Records`].
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the handle that services use |
//! | `keeper` | carries out changes on a member, or passes them from a worker to a voter |
//! | `backup` | the records in a backup |
//! | `stored` | the copy in the data directory, which serves until the node has caught up |

mod backup;
mod keeper;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use quorate_roster::NotChanged;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

use crate::authority::Issued;
use keeper::{Reply, Request};

pub use backup::{for_backup, from_backup};
pub(crate) use keeper::Keeper;
pub use quorate_roster::{Record, RecordEdit, Records, Section};
pub(crate) use stored::{keep_stored, load, store};

/// How often [`ClusterRecords::update`] tries.
const ATTEMPTS: usize = 16;
/// The number of requests that may wait for the control thread.
const QUEUE_MAX: usize = 256;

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

pub(crate) type Requests = mpsc::Receiver<(Request, oneshot::Sender<Reply>)>;

/// The cluster's records, as this node knows them. Any thread can use it.
#[derive(Clone, Debug)]
pub struct ClusterRecords {
    current: watch::Receiver<Arc<Records>>,
    requests: mpsc::Sender<(Request, oneshot::Sender<Reply>)>,
}

impl ClusterRecords {
    pub(crate) fn new(current: watch::Receiver<Arc<Records>>) -> (Self, Requests) {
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
