//! `quorate mr list`, `status`, `logs` and `kill`.

use std::str::FromStr;

use quorate_cli::failure::{Done, Failure, print, print_message, print_result};
use quorate_jobs::api::{JobState, JobStatus};
use quorate_jobs::{AttemptId, JobId};
use serde_json::json;

use super::coordinator::Coordinator;
use super::text;

/// The job or attempt to print logs for.
#[derive(Clone, Copy)]
pub(super) enum Subject {
    Job(JobId),
    Attempt(AttemptId),
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.parse().map(Self::Job).or_else(|_| text.parse().map(Self::Attempt))
    }
}

pub(super) fn list(coordinator: &Coordinator, json: bool) -> Result<Done, Failure> {
    let jobs = coordinator.list()?;
    print(json, &json!(jobs), &text::jobs(&jobs));
    Ok(Done::Yes)
}

/// Prints a job's state and counters. If the job failed, reports the cause.
pub(super) fn result(status: &JobStatus, json: bool) -> Result<Done, Failure> {
    if json {
        print_result(&json!(status).to_string());
    } else if status.state != JobState::Failed {
        print_result(&text::summary(status));
    }
    text::task_warnings(status).for_each(|warning| print_message(&format!("warning: {warning}")));
    verdict(status)
}

pub(super) fn attempts(
    coordinator: &Coordinator,
    status: &JobStatus,
    json: bool,
) -> Result<Done, Failure> {
    let attempts = coordinator.attempts(status.id)?;
    print(json, &json!(attempts), &text::attempts(status, &attempts));
    verdict(status)
}

fn verdict(status: &JobStatus) -> Result<Done, Failure> {
    match status.state {
        JobState::Failed => Err(text::job_failure(status)),
        JobState::Killed | JobState::Aborting => Ok(Done::No),
        _ => Ok(Done::Yes),
    }
}

pub(super) fn logs(
    coordinator: &Coordinator,
    subject: Subject,
    json: bool,
) -> Result<Done, Failure> {
    let show = |id: AttemptId, heading: &str, log: &str| match log.trim_end() {
        _ if json => print_result(&json!({"attempt": id, "log": log}).to_string()),
        "" => {}
        log => print_result(&format!("{heading}{log}")),
    };
    match subject {
        Subject::Attempt(id) => show(id, "", &coordinator.log(id)?),
        Subject::Job(job) => {
            for attempt in coordinator.attempts(job)? {
                let heading =
                    format!("==> {} on n{}, {}\n", attempt.id, attempt.node, attempt.state.name());
                match coordinator.log(attempt.id) {
                    Ok(log) => show(attempt.id, &heading, &log),
                    Err(failure) => {
                        print_message(&format!("{}: no log: {}", attempt.id, failure.cause()))
                    }
                }
            }
        }
    }
    Ok(Done::Yes)
}

pub(super) fn kill(coordinator: &Coordinator, job: JobId, json: bool) -> Result<Done, Failure> {
    let status = coordinator.kill(job)?;
    print(json, &json!(status), &format!("Job {job} is stopped and leaves no output."));
    Ok(Done::Yes)
}
