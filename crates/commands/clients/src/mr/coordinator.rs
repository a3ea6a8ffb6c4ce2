//! A client for the jobs API. Every request is idempotent, so the client tries each node until one
//! answers.

use std::cell::Cell;
use std::time::{Duration, Instant};

use quorate_cli::admin::{self, Address};
use quorate_cli::cluster::Readiness;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::nodes::Nodes;
use quorate_cli::request::{self, RequestError};
use quorate_cli::target::{Survey, Target, service_variable};
use quorate_cli::waiting::announce_if_slow;
use quorate_contracts::Feature;
use quorate_jobs::api::{AttemptStatus, JobSpec, JobState, JobStatus};
use quorate_jobs::{AttemptId, JobId};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::interrupt;

const VARIABLE: &str = "QUORATE_JOBS";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to keep retrying a request. This allows enough time for the whole cluster to restart.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const POLL_MS: u64 = 250;
/// How long a cluster that has just started may take to agree on its level.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Coordinator {
    nodes: Vec<Address>,
    /// The index of the node that responded most recently.
    current: Cell<Option<usize>>,
}

impl Coordinator {
    /// The given admin addresses, or else those in the environment. The list may be empty.
    pub(crate) fn named(given: &[String]) -> Result<Vec<Address>, Failure> {
        let list = match given {
            [] => service_variable(VARIABLE).unwrap_or_default(),
            given => given.join(","),
        };
        let named = list.split(',').map(str::trim).filter(|address| !address.is_empty());
        named.map(Address::resolve).collect()
    }

    /// Creates a client for the [named](Self::named) addresses. If there are none, falls back to
    /// `--cluster`, and then to the local cluster.
    pub(crate) fn find(given: &[String]) -> Result<Self, Failure> {
        let mut nodes = Self::named(given)?;
        if nodes.is_empty()
            && let Some(target) = Target::selected()?
        {
            nodes = <Survey>::take(&target.addresses()?)?.admins();
        }
        if nodes.is_empty() {
            let mut rows = Nodes::default().ask::<Readiness>(Duration::from_secs(1))?;
            rows.sort_by_key(|row| row.status.is_none());
            nodes.extend(rows.into_iter().filter_map(|row| row.admin));
        }
        Ok(Self { nodes, current: Cell::new(None) })
    }

    pub(super) fn submit(&self, spec: &JobSpec) -> Result<JobStatus, Failure> {
        self.json(
            "submit the job",
            "POST /jobs",
            &serde_json::to_vec(spec).expect("a job is valid JSON"),
        )
    }

    /// Whether all workers read a job's options. If no node answers, the submission reports the
    /// failure. An older worker that still got such a job would refuse it.
    pub(super) fn is_upgraded(&self) -> bool {
        let started = Instant::now();
        loop {
            let Ok(status) = self.call("read the status", "GET /status", &[], LEVEL_TIMEOUT) else {
                return true;
            };
            let status: Value = serde_json::from_str(&status).unwrap_or_default();
            let has_level =
                |key| status[key].as_u64().is_some_and(|it| Feature::Workers.is_on(it as u32));
            if has_level("cluster_level")
                || !has_level("build_level")
                || started.elapsed() > LEVEL_TIMEOUT
            {
                return has_level("cluster_level");
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    pub(super) fn list(&self) -> Result<Vec<JobStatus>, Failure> {
        self.json("list the jobs", "GET /jobs", &[])
    }

    pub(super) fn status(&self, job: JobId, wait_ms: u64) -> Result<JobStatus, Failure> {
        self.json(
            &format!("read the status of job {job}"),
            &format!("GET /jobs/{job}?wait_ms={wait_ms}"),
            &[],
        )
    }

    pub(super) fn attempts(&self, job: JobId) -> Result<Vec<AttemptStatus>, Failure> {
        self.json(
            &format!("list the attempts of job {job}"),
            &format!("GET /jobs/{job}/attempts"),
            &[],
        )
    }

    pub(super) fn kill(&self, job: JobId) -> Result<JobStatus, Failure> {
        self.json(&format!("kill job {job}"), &format!("POST /jobs/{job}/kill"), &[])
    }

    /// Fetches an attempt's log, which is stored only on the worker that ran the attempt. If that
    /// node is down, this fails without waiting for it to return.
    pub(super) fn log(&self, attempt: AttemptId) -> Result<String, Failure> {
        let request = format!("GET /jobs/{}/logs/{attempt}", attempt.job);
        self.call(&format!("read the log of {attempt}"), &request, &[], Duration::ZERO)
    }

    /// Waits until a job has ended, and shows each status update. Kills the job if the user presses
    /// Ctrl-C.
    pub(crate) fn follow(
        &self,
        mut status: JobStatus,
        show: &mut dyn FnMut(&JobStatus),
    ) -> Result<JobStatus, Failure> {
        loop {
            show(&status);
            if status.state.has_ended() {
                return Ok(status);
            }
            if interrupt::check().is_err() && status.state == JobState::Running {
                // Ignore the result, because the next status update shows whether the job was
                // killed or had already finished.
                let _ = self.kill(status.id);
            }
            status = self.status(status.id, POLL_MS)?;
        }
    }

    fn json<T: DeserializeOwned>(
        &self,
        what: &str,
        request: &str,
        body: &[u8],
    ) -> Result<T, Failure> {
        let call = || self.call(what, request, body, RETRY_PERIOD);
        let reply = announce_if_slow("the coordinator of the jobs to answer", call)?;
        serde_json::from_str(&reply).map_err(|error| {
            unreachable(what, &format!("the reply is not from the jobs API: {error}"))
        })
    }

    fn call(
        &self,
        what: &str,
        request: &str,
        body: &[u8],
        period: Duration,
    ) -> Result<String, Failure> {
        let started = Instant::now();
        let mut cause = String::new();
        let mut is_reached = self.current.get().is_some();
        loop {
            for at in (self.current.get().unwrap_or(0)..)
                .take(self.nodes.len())
                .map(|at| at % self.nodes.len())
            {
                let node = &self.nodes[at];
                match exchange(node, request, body) {
                    Ok((200..300, text)) => {
                        self.current.set(Some(at));
                        return Ok(text);
                    }
                    // A worker has no records of jobs.
                    Ok((421, text)) => cause = format!("{node}: {}", explanation(421, &text)),
                    Ok((code @ 400..500, text)) => return Err(refusal(what, code, &text)),
                    Ok((code, text)) => {
                        is_reached = true;
                        cause = format!("{node}: {}", explanation(code, &text));
                    }
                    Err(error) => {
                        is_reached = is_reached || error.kind() == Kind::Unknown;
                        cause = error.to_string();
                    }
                }
                if admin::is_parked(&cause) {
                    break;
                }
            }
            if !is_reached {
                return Err(unreachable(what, &cause));
            }
            if started.elapsed() >= period || admin::is_parked(&cause) {
                let help =
                    "when `quorate status` shows a healthy cluster, check with `quorate mr list`";
                return Err(Failure::new(Kind::Unknown, what, cause, help));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}

fn exchange(node: &Address, request: &str, body: &[u8]) -> Result<(u16, String), RequestError> {
    let (status, reply) = request::exchange(node, request, body, REQUEST_TIMEOUT)?;
    Ok((status, String::from_utf8_lossy(&reply).into_owned()))
}

fn explanation(code: u16, body: &str) -> String {
    let reply: Value = serde_json::from_str(body).unwrap_or_default();
    match (reply["error"].as_str(), code) {
        (Some(error), _) => error.to_owned(),
        (None, 404) => "this port does not serve jobs".into(),
        (None, _) => format!("HTTP status {code} {:.200}", body.trim()),
    }
}

fn refusal(what: &str, code: u16, body: &str) -> Failure {
    let help = match code {
        401 | 403 => {
            "set QUORATE_ADMIN_TOKEN_FILE to a token that may make changes; see `quorate help credentials`"
        }
        413 => "use fewer input files, or a larger --split-size",
        _ => "`quorate mr list` shows the cluster's jobs",
    };
    Failure::new(Kind::Refused, what, explanation(code, body), help)
}

fn unreachable(what: &str, cause: &str) -> Failure {
    let help = format!(
        "start a cluster with `quorate up`, or name one with --cluster or {VARIABLE}. If QUORATE_ADMIN_CA is set, the nodes need `[admin_tls]`"
    );
    Failure::new(Kind::Unreachable, what, cause, help)
}
