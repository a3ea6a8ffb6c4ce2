//! The HTTP API of `quorate_jobs::api`.
//!
//! A job can run an arbitrary program on every node, so only operators may submit jobs.
//! These are admins, and users with the grant `jobs`. Such a user's jobs run as that user, and only
//! admins can kill them too. Others can see the progress of jobs, but not their paths, counters or
//! logs.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{FromRequestParts, Path, RawQuery};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_admin::{
    AdminHandle, ApiError, BodyError, Serve, discard_body, json_response, read_body,
};
use quorate_contracts::NodeId;
use quorate_jobs::api::{self, GRANT, JobSpec, JobStatus};
use quorate_jobs::limits::{MAPS_MAX, SPEC_BYTES_MAX};
use quorate_jobs::{Answer, AttemptId, Call, JobId, Rejection};
use quorate_runtime::budget::Taken;
use quorate_runtime::cluster::users::STATUS;
use quorate_runtime::config::{Caller, Role};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::sync::oneshot;

use super::adapter::{GROUP, HandlerLimits, JobsQuery};
use super::budget::SUBMISSION_COPIES;
use super::worker::LogRequest;

/// A request or reply of at most this size does not count against the memory for requests.
const SMALL_BYTES: u64 = 32 << 10;

pub(super) fn router() -> Router<AdminHandle> {
    Router::new()
        .serve(api::SUBMIT, submit)
        .serve(api::LIST, async |it: Client| it.respond(Call::List).await)
        .serve(api::JOB, status)
        .serve(api::ATTEMPTS, async |it: Client, Path(id): Path<JobId>| {
            it.respond(Call::Attempts(id)).await
        })
        .serve(api::KILL, async |it: Client, Path(id): Path<JobId>| {
            it.respond(Call::Kill(id)).await
        })
        .serve(api::LOG, log)
}

fn rejected(rejection: Rejection) -> ApiError {
    let code = match rejection {
        Rejection::Invalid(_) => StatusCode::BAD_REQUEST,
        Rejection::NoJob(_) => StatusCode::NOT_FOUND,
        Rejection::Busy | Rejection::NoMemory { .. } => StatusCode::TOO_MANY_REQUESTS,
        Rejection::OutputInUse(_) | Rejection::TooLate(_) => StatusCode::CONFLICT,
        Rejection::Unknown => StatusCode::SERVICE_UNAVAILABLE,
    };
    ApiError::new(code, rejection)
}

/// The sender of a request. A POST must come from an operator and must not come from a browser.
struct Client {
    node: AdminHandle,
    is_operator: bool,
    /// The user whose jobs the client controls, unless it controls all.
    only_of: Option<String>,
    /// The name of a user of the cluster.
    user: Option<String>,
}

impl FromRequestParts<AdminHandle> for Client {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, node: &AdminHandle) -> Result<Self, ApiError> {
        let caller = request.extensions.get::<Caller>();
        let Some(caller) = caller.filter(|caller| caller.has(GRANT) || caller.has(STATUS)) else {
            return Err(ApiError::forbidden("this needs the grant `jobs` or `status`"));
        };
        let user = caller.user.as_ref().map(|user| user.name.clone());
        let only_of = if caller.role == Role::Admin { None } else { user.clone() };
        let is_operator = caller.has(GRANT) && node.may_run_programs(request);
        let client = Self { node: node.clone(), is_operator, only_of, user };
        if request.method == Method::POST {
            client.require_operator()?;
            if ["origin", "sec-fetch-site"].iter().any(|it| request.headers.contains_key(*it)) {
                let cause = "a web page cannot submit or kill jobs; use `quorate mr`";
                return Err(ApiError::forbidden(cause));
            }
        }
        Ok(client)
    }
}

impl Client {
    fn require_operator(&self) -> Result<(), ApiError> {
        let cause = "jobs and their logs are for admins of `admin_access`, or for clients on loopback if that is not set";
        if self.is_operator { Ok(()) } else { Err(ApiError::forbidden(cause)) }
    }

    fn controls(&self, job: &JobStatus) -> bool {
        self.is_operator && self.only_of.as_ref().is_none_or(|own| *own == job.user)
    }

    async fn controls_id(&self, id: JobId) -> Result<bool, ApiError> {
        if !self.is_operator || self.only_of.is_none() {
            return Ok(self.is_operator);
        }
        let answer = self.call(Call::Status(id, Duration::ZERO)).await?;
        Ok(matches!(answer, Answer::Job(job) if self.controls(&job)))
    }

    async fn require_control(&self, id: JobId) -> Result<(), ApiError> {
        self.require_operator()?;
        if !self.controls_id(id).await? {
            return Err(ApiError::forbidden(format!("job {id} belongs to another user")));
        }
        Ok(())
    }

    async fn ask<T>(
        &self,
        query: impl FnOnce(oneshot::Sender<T>) -> JobsQuery,
    ) -> Result<T, ApiError> {
        let (answer, answered) = oneshot::channel();
        let refusal = self.node.query(GROUP, query(answer)).await;
        if let Some(refusal) = refusal.map_err(|_| rejected(Rejection::Unknown))? {
            return Err(refusal);
        }
        if let Ok(answer) = answered.await {
            return Ok(answer);
        }
        let status = self.node.status().await;
        if status.is_ok_and(|status| status.services.get::<crate::Status>().slots.is_none()) {
            let cause = "jobs are off on this node; set `slots` in `[jobs]`, or ask another node";
            return Err(ApiError::not_found(cause));
        }
        Err(rejected(Rejection::Unknown))
    }

    async fn call(&self, call: Call) -> Result<Answer, ApiError> {
        self.ask(|answer| JobsQuery::Call(call, answer)).await?.map_err(rejected)
    }

    /// Reserves memory for a request or reply. One that is larger than the limit must be alone.
    async fn reserve(&self, bytes: u64) -> Result<Option<Taken>, ApiError> {
        if bytes <= SMALL_BYTES {
            return Ok(None);
        }
        let HandlerLimits { memory, .. } = self.ask(JobsQuery::HandlerLimits).await?;
        memory.try_take(bytes.min(memory.limit())).map(Some).ok_or_else(|| {
            memory.count_refusal();
            let cause = "other requests and unread replies fill `request_memory_bytes` of `[jobs]`; try again later";
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, cause)
        })
    }

    async fn respond(&self, call: Call) -> Result<Response, ApiError> {
        let is_write = matches!(call, Call::Submit(_) | Call::Kill(_));
        let _turn = match call {
            Call::Attempts(_) => {
                Some(self.ask(JobsQuery::HandlerLimits).await?.listing.lock_owned().await)
            }
            _ => None,
        };
        let shows_attempts = match call {
            Call::Kill(id) => self.require_control(id).await.map(|()| true)?,
            Call::Attempts(id) => self.controls_id(id).await?,
            _ => false,
        };
        let mut answer = self.call(call).await?;
        redact(&mut answer, |job| self.controls(job), shows_attempts);
        let json = match answer {
            Answer::Job(job) => serde_json::to_string(&job),
            Answer::Jobs(jobs) => serde_json::to_string(&jobs),
            Answer::Attempts(attempts) => serde_json::to_string(&attempts),
            Answer::Holdings { .. } => return Err(rejected(Rejection::Unknown)),
        };
        let json = json.unwrap_or_default();
        // Do not reserve memory for the reply to a write. If that failed, the refusal would wrongly tell the
        // client that the write had no effect.
        let taken = if is_write { None } else { self.reserve(json.len() as u64).await? };
        let body = Body::from(Bytes::from_owner(Counted { json, _taken: taken }));
        Ok(json_response(StatusCode::OK, "").map(|_| body))
    }
}

/// A reply whose memory counts until it has been sent.
struct Counted {
    json: String,
    _taken: Option<Taken>,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        self.json.as_bytes()
    }
}

/// Counts the splits of a submission without storing them.
#[derive(Default, Deserialize)]
struct Outline {
    splits: Vec<IgnoredAny>,
}

/// Removes anything that could reveal the names or contents of others' files.
fn redact(answer: &mut Answer, shows: impl Fn(&JobStatus) -> bool, shows_attempts: bool) {
    let of_job = |it: &mut JobStatus| {
        if !shows(it) {
            (it.name, it.output, it.counters, it.failed, it.cause) = Default::default();
        }
    };
    match answer {
        Answer::Job(job) => of_job(job),
        Answer::Jobs(jobs) => jobs.iter_mut().for_each(of_job),
        Answer::Attempts(all) if !shows_attempts => {
            all.iter_mut().for_each(|it| (it.input, it.failure) = Default::default())
        }
        Answer::Attempts(_) | Answer::Holdings { .. } => {}
    }
}

async fn submit(client: Client, body: Body) -> Result<Response, ApiError> {
    let length = body.size_hint().upper().unwrap_or(u64::MAX).min(SPEC_BYTES_MAX as u64);
    let _taken = match client.reserve(length * SUBMISSION_COPIES).await {
        Ok(taken) => taken,
        Err(refusal) => {
            discard_body(body, SPEC_BYTES_MAX).await;
            return Err(refusal);
        }
    };
    let body = read_body(body, SPEC_BYTES_MAX).await.map_err(|error| match error {
        BodyError::Incomplete => {
            ApiError::new(StatusCode::REQUEST_TIMEOUT, "the submission stalled or broke off")
        }
        BodyError::TooLarge => {
            let cause =
                format!("the job's description exceeds {SPEC_BYTES_MAX} bytes; use fewer splits");
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, cause)
        }
    })?;
    let maps = serde_json::from_slice::<Outline>(&body).unwrap_or_default().splits.len();
    if maps > MAPS_MAX {
        let cause = format!("the number of maps is {maps}, and must be from 0 to {MAPS_MAX}");
        return Err(ApiError::invalid(cause));
    }
    let mut spec: Box<JobSpec> = serde_json::from_slice(&body)
        .map_err(|error| ApiError::invalid(format!("the body is not a job: {error}")))?;
    // A job reads and writes files as its submitter, whatever it claims.
    spec.user = client.user.clone().unwrap_or(spec.user);
    client.respond(Call::Submit(spec)).await
}

async fn status(
    client: Client,
    Path(id): Path<JobId>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let wait = query.map_or(Some(0), |query| query.strip_prefix("wait_ms=")?.parse().ok());
    let wait = wait.ok_or(ApiError::invalid("the only parameter is `wait_ms`, a number"))?;
    client.respond(Call::Status(id, Duration::from_millis(wait))).await
}

async fn log(
    client: Client,
    Path((job, name)): Path<(JobId, String)>,
) -> Result<Response, ApiError> {
    client.require_control(job).await?;
    let id: AttemptId = name.parse().map_err(ApiError::invalid)?;
    let turn = client.ask(JobsQuery::HandlerLimits).await?.listing.lock_owned().await;
    let attempt = match client.call(Call::Attempts(job)).await? {
        Answer::Attempts(all) => all.into_iter().find(|attempt| attempt.id == id),
        _ => None,
    };
    drop(turn);
    let attempt = attempt.ok_or(ApiError::not_found(format!("job {job} has no attempt {id}")))?;
    let node = NodeId(attempt.node);
    let log = client.ask(|answer| JobsQuery::Log(LogRequest { id, node, answer })).await?;
    let log = log.or_else(|error| {
        let cause =
            format!("the log of {id} is on node {}, which does not answer: {error}", node.0);
        attempt.failure.map(|failure| failure.stderr.into_bytes()).ok_or(ApiError::not_found(cause))
    })?;
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    Ok((headers, log).into_response())
}
