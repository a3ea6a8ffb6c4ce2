//! `quorate mr-task`: the child process that a worker starts to run task attempts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_cli::servers::host_and_port;
use quorate_cli::waiting::with_timer;
use quorate_client::files::{Files, Options};
use quorate_jobs::task::{Report, TaskOrder};
use quorate_mapreduce::task::{self, Progress};
use serde_json::json;

use super::storage::Places;

const REPORT_PERIOD: Duration = Duration::from_millis(100);

/// Runs the tasks that the worker assigns. This process must already be inside its sandbox.
pub fn run_task(first: io::Result<TaskOrder>) -> Result<Done, Failure> {
    let more = io::stdin().lines().map(|line| Ok(serde_json::from_str(&line?)?));
    for order in std::iter::once(first).chain(more) {
        let help = "a worker runs this command; see docs/using/jobs.md";
        run(&order.map_err(|error| Failure::new(Kind::Config, "start the task", error, help))?);
    }
    Ok(Done::Yes)
}

fn run(order: &TaskOrder) {
    let options = Options {
        user: order.assignment.user.clone(),
        token: Some(order.token.clone()),
        ..Options::default()
    };
    let places = Places(Files::new(&[host_and_port(&order.file_system)], options));
    let progress = &Arc::<Progress>::default();
    let report = || {
        if let Some(share) = progress.poll() {
            send(&Report::Progress(share));
        }
    };
    let last =
        with_timer(REPORT_PERIOD, report, || task::run(order, places.host(), progress.clone()));
    send(&last);
}

fn send(report: &Report) {
    print_result(&json!(report).to_string());
}
