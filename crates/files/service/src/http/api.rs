//! The state shared by all request handlers, and the methods that they use to call the master.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::Feature;
use quorate_files::webhdfs::{Response, Settings};
use quorate_files::{Error, Health};
use quorate_namespace::{Answer, Command, Edit, ErrorKind, Outcome, Query, QueryKind};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::net::Reserved;
use quorate_runtime::os::{file_date_ms, unix_ms};

use super::access::Access;
use crate::budget::Budget;
use crate::data_path::DataPath;

/// A body or an answer of up to this size needs no reservation, so it never waits for large ones.
pub(super) const SMALL_BYTES: usize = 64 << 10;
/// How long a listing or a document may wait for memory.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a request waits for the cluster's level, which a new cluster learns just after its start.
const LEVEL_TIME_MAX: Duration = Duration::from_secs(2);
/// The most steps of one request. Only a source that keeps being replaced needs more.
const STEPS_MAX: usize = 1_024;

/// A handler's result. The error value is the HTTP response to send.
pub(super) type HandlerResult<T> = Result<T, Response>;

pub(crate) struct Api {
    pub(super) data_path: Rc<DataPath>,
    pub(super) access: Access,
    pub(super) budget: Budget,
    level: ClusterLevel,
    /// Whether the namespace is known to have applied [`Command::Protect`].
    is_protected: Cell<bool>,
    /// The extents that downloads hold beyond their first pages.
    pub(super) extents_held: Cell<usize>,
}

impl Api {
    pub(crate) fn new(
        data_path: Rc<DataPath>,
        access: Access,
        budget: Budget,
        level: ClusterLevel,
    ) -> Rc<Self> {
        Rc::new(Self {
            data_path,
            access,
            budget,
            level,
            is_protected: Cell::new(false),
            extents_held: Cell::new(0),
        })
    }

    pub(super) fn settings(&self) -> Settings {
        self.data_path.shared.config.borrow().settings()
    }

    /// Refuses a request while the master does not serve.
    pub(super) fn check_outage(&self) -> HandlerResult<()> {
        self.data_path.shared.outage().map_or(Ok(()), |why| Err(Response::unavailable(&why)))
    }

    /// Converts the master's error. If an outage has caused a refusal, the response names it.
    pub(super) fn refusal(&self, error: Error) -> Response {
        match self.check_outage() {
            Err(outage) if error != Error::Unknown => outage,
            _ => error_response(error),
        }
    }

    /// Waits for the memory that a buffer needs.
    pub(super) async fn reserve(&self, bytes: usize) -> HandlerResult<Option<Reserved>> {
        let mut reserved = None;
        self.grow(&mut reserved, bytes, bytes).await.map(|()| reserved)
    }

    /// Waits for the memory of a buffer that has grown to `bytes`, and can grow to `bytes_max`.
    pub(super) async fn grow(
        &self,
        held: &mut Option<Reserved>,
        bytes: usize,
        bytes_max: usize,
    ) -> HandlerResult<()> {
        let buffers = &self.budget.buffers;
        if bytes <= SMALL_BYTES || buffers.grow(held, bytes, bytes_max, MEMORY_WAIT_MAX).await {
            return Ok(());
        }
        Err(Response::unavailable(&format!(
            "other requests use all memory; `buffer_bytes_max` of `[files]` is {}",
            buffers.limit()
        )))
    }

    /// Runs a query, and reserves memory for its answer. If the memory is not available at once, the answer
    /// is dropped, and the query runs again after the wait.
    pub(super) async fn query_reserving(
        &self,
        query: Query,
    ) -> HandlerResult<(Result<Answer, quorate_namespace::Error>, Option<Reserved>)> {
        if matches!(query.ask, QueryKind::Status | QueryKind::Summary | QueryKind::Access { .. }) {
            return Ok((self.query(query).await?, None));
        }
        let answer = self.query(query.clone()).await?;
        let bytes = answer.as_ref().map_or(0, Answer::memory_bytes);
        if bytes <= SMALL_BYTES {
            return Ok((answer, None));
        }
        if let Some(reserved) = self.budget.buffers.try_reserve(bytes) {
            return Ok((answer, Some(reserved)));
        }
        drop(answer);
        let reserved = Box::pin(self.reserve(bytes)).await?;
        Ok((self.query(query).await?, reserved))
    }

    pub(super) async fn query(
        &self,
        query: Query,
    ) -> HandlerResult<Result<Answer, quorate_namespace::Error>> {
        self.data_path.query(query).await.map_err(|error| self.refusal(error))
    }

    /// Runs the query in `next`, if there is one, and replaces it with the query for the following
    /// page.
    pub(super) async fn next_page(
        &self,
        next: &mut Option<Query>,
    ) -> HandlerResult<Option<(Answer, Option<Reserved>)>> {
        let Some(query) = next.take() else { return Ok(None) };
        let (answer, reserved) = self.query_reserving(query.clone()).await?;
        let answer = answer?;
        *next = query.next_page(&answer);
        Ok(Some((answer, reserved)))
    }

    pub(super) async fn edit(&self, edit: Edit) -> HandlerResult<Outcome> {
        self.apply(edit).await.map_err(|error| self.refusal(error))
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.level.has(feature)
    }

    /// Whether the cluster has a feature, or gets it soon.
    pub(super) async fn reaches(&self, feature: Feature) -> bool {
        let wait = || Box::pin(tokio::time::timeout(LEVEL_TIME_MAX, self.level.reached(feature)));
        self.has(feature) || wait().await.is_ok()
    }

    /// Applies [`Command::Protect`] if the cluster supports it, so that the next edit records arrivals, gaps
    /// and dead bytes.
    pub(super) async fn protect(&self, unix_ms: i64) -> Result<(), Error> {
        if self.is_protected.get() || !self.has(Feature::SixthRelease) {
            return Ok(());
        }
        let command = Command::Protect { unix_ms: file_date_ms(unix_ms) };
        match Box::pin(self.data_path.change(command)).await {
            Ok(_) => self.is_protected.set(true),
            // Report a refusal, because the client's edit has not been sent and so cannot have taken effect.
            Err(Error::Unknown) => return Err(Error::NoLeader),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(super) async fn apply(&self, edit: Edit) -> Result<Outcome, Error> {
        self.protect(edit.unix_ms).await?;
        if edit.change.handles_extents() {
            return Box::pin(self.edit_in_steps(edit)).await;
        }
        self.data_path.change(Edit { unix_ms: file_date_ms(edit.unix_ms), ..edit }.into()).await
    }

    async fn edit_in_steps(&self, edit: Edit) -> Result<Outcome, Error> {
        let mut steps = 1..STEPS_MAX;
        loop {
            let step =
                Box::new(Edit { unix_ms: file_date_ms(unix_ms().cast_signed()), ..edit.clone() });
            match self.data_path.change(Command::Step(step)).await? {
                Err(error) if error.kind == ErrorKind::Unfinished && steps.next().is_some() => {}
                outcome => return Ok(outcome),
            }
        }
    }

    pub(super) async fn health(&self) -> HandlerResult<Health> {
        self.data_path.health().await.map_err(|error| self.refusal(error))
    }
}

/// Converts an error into a response. Status 503 makes clients retry, possibly on another node,
/// whereas status 403 makes them give up.
pub(super) fn error_response(error: Error) -> Response {
    match error {
        Error::Unknown
        | Error::NoLeader
        | Error::Busy
        | Error::Shortage
        | Error::Interrupted
        | Error::FreeingSpace => Response::unavailable(&error.to_string()),
        Error::TooLarge | Error::TooFewServers { .. } | Error::NoSpace | Error::Unreadable(_) => {
            Response::refused(&error.to_string())
        }
    }
}
