//! A client for the jobs API. Every request is idempotent, so the client tries each node until one
//! answers.

use std::cell::Cell;
use std::time::{Duration, Instant};

use quorate_cli::admin::Address;
use quorate_cli::api::NODE_STATUS;
use quorate_cli::cluster::Readiness;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::nodes::ask_nodes;
use quorate_cli::request::{self, RequestError, WithJson};
use quorate_cli::target::{Survey, Target, service_variable};
use quorate_cli::waiting::announce_if_slow;
use quorate_contracts::Feature;
use quorate_contracts::admin::{Call, ErrorCode};
use quorate_jobs::api::{self, AttemptStatus, JobSpec, JobState, JobStatus};
use quorate_jobs::{AttemptId, JobId};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::interrupt;

const VARIABLE: &str = "QUORATE_JOBS";
const CHECK: &str = "when `quorate status` shows a healthy cluster, check with `quorate mr list`";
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

/// The feature levels in a node's status.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Levels {
    cluster_level: u32,
    build_level: u32,
}

impl Coordinator {
    /// The admin addresses in the environment. The list may be empty.
    pub(crate) fn named() -> Result<Vec<Address>, Failure> {
        let list = service_variable(VARIABLE).unwrap_or_default();
        let named = list.split(',').map(str::trim).filter(|address| !address.is_empty());
        named.map(Address::resolve).collect()
    }

    /// Creates a client for the [named](Self::named) addresses. If there are none, falls back to
    /// `--cluster`, and then to the local cluster.
    pub(crate) fn find() -> Result<Self, Failure> {
        let mut nodes = Self::named()?;
        if nodes.is_empty()
            && let Some(target) = Target::selected()?
        {
            nodes = <Survey>::take(&target.addresses()?)?.admins();
        }
        if nodes.is_empty() {
            let mut rows = ask_nodes::<Readiness>(Duration::from_secs(1))?;
            rows.sort_by_key(|row| row.status.is_none());
            nodes.extend(rows.into_iter().filter_map(|row| row.admin));
        }
        Ok(Self { nodes, current: Cell::new(None) })
    }

    pub(super) fn submit(&self, spec: &JobSpec) -> Result<JobStatus, Failure> {
        self.call("submit the job", api::SUBMIT.json(spec))
    }

    /// Whether all workers support a feature. Returns true if no node answers, because the submission will
    /// then report the failure. This is safe, because an older worker refuses a job that needs the feature.
    pub(super) fn has(&self, feature: Feature) -> bool {
        let started = Instant::now();
        loop {
            let ask = |node: &Address| request::send(node, &NODE_STATUS.read_as(), REQUEST_TIMEOUT);
            let Ok(Levels { cluster_level, build_level }) =
                self.retry("read the status", LEVEL_TIMEOUT, ask)
            else {
                return true;
            };
            let is_on = feature.is_on(cluster_level);
            if is_on || !feature.is_on(build_level) || started.elapsed() > LEVEL_TIMEOUT {
                return is_on;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    pub(super) fn list(&self) -> Result<Vec<JobStatus>, Failure> {
        self.call("list the jobs", api::LIST)
    }

    pub(super) fn status(&self, job: JobId, wait_ms: u64) -> Result<JobStatus, Failure> {
        self.call(
            &format!("read the status of job {job}"),
            api::JOB.at(job).query(&format!("wait_ms={wait_ms}")),
        )
    }

    pub(super) fn attempts(&self, job: JobId) -> Result<Vec<AttemptStatus>, Failure> {
        self.call(&format!("list the attempts of job {job}"), api::ATTEMPTS.at(job))
    }

    pub(super) fn kill(&self, job: JobId) -> Result<JobStatus, Failure> {
        self.call(&format!("kill job {job}"), api::KILL.at(job))
    }

    /// Fetches an attempt's log, which is stored only on the worker that ran the attempt. If that
    /// node is down, this fails without waiting for it to return.
    pub(super) fn log(&self, attempt: AttemptId) -> Result<String, Failure> {
        let request = api::LOG.at(attempt.job).at(attempt).request;
        let fetch = |node: &Address| request::fetch(node, &request, REQUEST_TIMEOUT);
        let log = self.retry(&format!("read the log of {attempt}"), Duration::ZERO, fetch)?;
        Ok(String::from_utf8_lossy(&log).into_owned())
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

    fn call<R: DeserializeOwned>(&self, what: &str, call: Call<R>) -> Result<R, Failure> {
        announce_if_slow("the coordinator of the jobs to answer", || {
            self.retry(what, RETRY_PERIOD, |node| request::send(node, &call, REQUEST_TIMEOUT))
        })
    }

    fn retry<T>(
        &self,
        what: &str,
        period: Duration,
        attempt: impl Fn(&Address) -> Result<T, RequestError>,
    ) -> Result<T, Failure> {
        let started = Instant::now();
        let mut last: Option<RequestError> = None;
        let mut is_reached = self.current.get().is_some();
        loop {
            let in_turn = self.nodes.iter().enumerate().cycle();
            for (at, node) in in_turn.skip(self.current.get().unwrap_or(0)).take(self.nodes.len()) {
                let error = match attempt(node) {
                    Ok(reply) => {
                        self.current.set(Some(at));
                        return Ok(reply);
                    }
                    Err(error) => error,
                };
                is_reached |= error.is_sent && error.kind != Kind::Refused;
                let error = error.after(last.as_ref());
                if !error.is_transient() {
                    return Err(refusal(what, &error));
                }
                let error = last.insert(error.naming(node));
                if error.code == Some(ErrorCode::Parked) {
                    return Err(Failure::new(Kind::Unknown, what, error, CHECK));
                }
            }
            let cause = last.as_ref().map(ToString::to_string).unwrap_or_default();
            if !is_reached {
                return Err(unreachable(what, &cause));
            }
            if started.elapsed() >= period {
                return Err(Failure::new(Kind::Unknown, what, cause, CHECK));
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }
}

fn refusal(what: &str, error: &RequestError) -> Failure {
    let help = match error.status {
        Some(401 | 403) => {
            "set QUORATE_ADMIN_TOKEN_FILE to a token that may make changes; see `quorate help credentials`"
        }
        Some(413) => "use fewer input files, or a larger --split-size",
        _ => "`quorate mr list` shows the cluster's jobs",
    };
    Failure::new(error.kind, what, error, help)
}

fn unreachable(what: &str, cause: &str) -> Failure {
    let help = format!(
        "start a cluster with `quorate up`, or name one with --cluster or {VARIABLE}. If QUORATE_ADMIN_CA is set, the nodes need `[admin_tls]`"
    );
    Failure::new(Kind::Unreachable, what, cause, help)
}
