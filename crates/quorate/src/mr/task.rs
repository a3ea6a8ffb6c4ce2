//! `quorate mr-task`: the child process that a worker starts to run one task attempt.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use quorate_client::files::{Files, Options};
use quorate_jobs::task::Report;
use quorate_mapreduce::task::{self, Progress};
use serde_json::json;

use super::storage::Places;
use crate::failure::{Done, Failure, Kind, tell};
use crate::servers::host_and_port;

const REPORT_PERIOD: Duration = Duration::from_millis(100);

pub(crate) fn run() -> Result<Done, Failure> {
    let order = quorate_server::enter_task().map_err(|error| {
        Failure::new(
            Kind::Config,
            "start the task",
            error,
            "a worker runs this command; see docs/using/jobs.md",
        )
    })?;
    let options = Options {
        user: order.assignment.user.clone(),
        token: Some(order.token.clone()),
        ..Options::default()
    };
    let places = Places(Files::new(&[host_and_port(&order.file_system)], options));
    let progress = &Arc::<Progress>::default();
    let last = std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(REPORT_PERIOD) == Err(RecvTimeoutError::Timeout) {
                if let Some(share) = progress.poll() {
                    send(&Report::Progress(share));
                }
            }
        });
        task::run(&order, places.host(), progress.clone())
    });
    send(&last);
    Ok(Done::Yes)
}

fn send(report: &Report) {
    tell(&json!(report).to_string());
}
