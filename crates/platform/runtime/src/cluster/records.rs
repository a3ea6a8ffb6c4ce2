//! Lets every thread of every node read, watch and change the system group's [`Records`].

use std::sync::Arc;
use std::time::Duration;

use quorate_roster::requests;
use tokio::sync::{mpsc, oneshot, watch};

pub use quorate_roster::requests::{Issued, RecordError, Reply, Request};
pub use quorate_roster::{MalformedRecord, Record, RecordEdit, Records, Section};

/// The number of requests that may wait for the control thread.
pub const QUEUE_MAX: usize = 256;

/// The requests that wait for the control thread.
pub type Requests = mpsc::Receiver<(Request, oneshot::Sender<Reply>)>;

/// The cluster's records, as this node knows them. Any thread can use it.
#[derive(Clone, Debug)]
pub struct ClusterRecords {
    current: watch::Receiver<Arc<Records>>,
    requests: mpsc::Sender<(Request, oneshot::Sender<Reply>)>,
}

impl ClusterRecords {
    /// Returns a handle that reads from `current`, and the receiver for the handle's requests.
    pub fn new(current: watch::Receiver<Arc<Records>>) -> (Self, Requests) {
        let (requests, received) = mpsc::channel(QUEUE_MAX);
        (Self { current, requests }, received)
    }

    /// Records that never change, for tests.
    pub fn fixed(records: Records) -> Self {
        Self::new(watch::channel(Arc::new(records)).1).0
    }

    /// The newest known records. Their version never decreases, even across a restart.
    pub fn current(&self) -> Arc<Records> {
        self.current.borrow().clone()
    }

    /// Subscribes to changes of the records.
    pub fn watch(&self) -> watch::Receiver<Arc<Records>> {
        self.current.clone()
    }

    /// Applies the edits atomically. When this returns, [`Self::current`] includes either the edits or the
    /// change that conflicted with them.
    pub async fn commit(&self, edits: Vec<RecordEdit>) -> Result<(), RecordError> {
        Records::check(&edits)?;
        self.ask(Request::Commit(edits)).await.map(drop)
    }

    /// Commits the edits that `plan` derives from the records, and plans again after a conflict.
    pub async fn update<T>(
        &self,
        plan: impl FnMut(&Records) -> Result<(Vec<RecordEdit>, T), RecordError>,
    ) -> Result<T, RecordError> {
        requests::update(|| self.current(), |edits| self.commit(edits), plan).await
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
