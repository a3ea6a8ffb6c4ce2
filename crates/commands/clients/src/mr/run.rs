//! `quorate mr run`: starts a job, and shows its progress on stderr.

use quorate_cli::failure::{Done, Failure, print, print_message};
use quorate_cli::servers::usual_addresses;
use quorate_cli::target::Api;
use quorate_cli::terminal::{printable, status_line};
use quorate_client::files::{Files, Options};
use quorate_jobs::api::JobStatus;
use quorate_mapreduce::local;
use quorate_mapreduce::plan::{self, Request};
use serde_json::json;

use super::arguments::Run;
use super::coordinator::Coordinator;
use super::storage::{Places, Plain};
use super::submission::{Prepared, failure};
use super::{inspect, interrupt, text};
use crate::fs;

/// The interval between progress lines when the output is not a terminal.
const LOG_PERIOD_MS: u64 = 10_000;

pub(super) fn in_cluster(run: &Run, json: bool) -> Result<Done, Failure> {
    let request = run.request().map_err(failure)?;
    let files = fs::client_beside(&Coordinator::named()?)?;
    let (places, request) = resolve(files, request, Plain::ByPrefix)?;
    let coordinator = Coordinator::find()?;
    let prepared = Prepared::new(&places, &coordinator, request, run.options(), run.detach)
        .map_err(failure)?;
    let status = prepared.submit(&coordinator)?;
    if run.detach {
        print(json, &json!(status), &status.id.to_string());
        return Ok(Done::Yes);
    }
    inspect::result(&prepared.deliver(watch(&coordinator, status)?)?, json)
}

pub(super) fn locally(run: &Run, json: bool) -> Result<Done, Failure> {
    let request = run.request().map_err(failure)?;
    let side_files = request.job.files.iter().map(|file| &file.path);
    let mut paths = request.inputs.iter().chain(side_files);
    // A job that uses only local files must work even if the cluster in the environment is unavailable.
    let files = match paths.any(|path| path.contains("hdfs:"))
        || request.job.output.path.contains("hdfs:")
    {
        true => fs::client(&[], false, None)?,
        false => Files::new(&usual_addresses(Api::WebHdfs), Options::default()),
    };
    let (places, request) = resolve(files, request, Plain::Local)?;
    interrupt::catch();
    let threads = run.threads.or(std::thread::available_parallelism().ok()).map_or(1, usize::from);
    let spec = plan::prepare_with(request, run.options(), places.0.user(), places.host())
        .map_err(failure)?;
    inspect::result(&local::run(&spec, places.host(), threads).map_err(failure)?, json)
}

fn resolve(files: Files, mut request: Request, plain: Plain) -> Result<(Places, Request), Failure> {
    let places = Places(files);
    places.resolve(&mut request, plain, Plain::Local).map_err(failure)?;
    Ok((places, request))
}

/// Shows a job's progress until it ends.
pub(super) fn watch(coordinator: &Coordinator, status: JobStatus) -> Result<JobStatus, Failure> {
    let line = status_line();
    let mut next_ms = 0;
    coordinator.follow(status, &mut |status| {
        if line.is_hidden() {
            if status.elapsed_ms >= next_ms {
                print_message(&text::progress(status));
                next_ms = status.elapsed_ms + LOG_PERIOD_MS;
            }
        } else if status.state.has_ended() {
            line.finish_and_clear();
            print_message(&text::progress(status));
        } else {
            line.set_message(printable(text::progress(status)));
        }
    })
}
