//! `hadoop jar`: runs a streaming job. The output follows Hadoop's format, because mrjob parses it.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;
use std::{env, fs, io};

use quorate_cli::failure::{Failure, print_message, print_result};
use quorate_jobs::api::{AttemptStatus, Counters, JobState, JobStatus};
use quorate_mapreduce::Error;
use quorate_mapreduce::hadoop::{Streaming, Translation};
use quorate_mapreduce::names::{JobName, uri};
use quorate_mapreduce::storage::name;

use super::call::DEFAULT_FILE_SYSTEM;
use crate::mr::text::{attempt_failure, percent, task_warnings};
use crate::mr::{self, Coordinator, Places, Plain, Prepared};

const USAGE: &str = "Usage: hadoop jar hadoop-streaming.jar -input PATH -output PATH [OPTIONS]
  -mapper COMMAND  -combiner COMMAND  -reducer COMMAND|NONE|aggregate  -numReduceTasks N
  -files PATH[#NAME],...  -archives PATH[#NAME],...  -cmdenv NAME=VALUE  -D NAME=VALUE
  -partitioner CLASS  -inputformat CLASS  -outputformat CLASS  -io text|keyonlytext  -lazyOutput  -background
Quorate runs streaming jobs only. `quorate mr run` has built-in jobs such as wordcount, grep and sort.";

/// Hadoop's exit codes.
const FAILED: u8 = 1;
const NOT_LAUNCHED: u8 = 5;

/// An exit code and its message.
struct Exit(u8, String);

impl From<Failure> for Exit {
    fn from(failure: Failure) -> Self {
        Self(NOT_LAUNCHED, format!("Error Launching job : {failure}"))
    }
}

impl From<Error> for Exit {
    fn from(error: Error) -> Self {
        let cause = match error {
            Error::OutputExists(path) => format!("Output directory {} already exists", uri(&path)),
            Error::Missing(path) => format!("Input path does not exist: {}", uri(&path)),
            Error::Invalid(cause) => return Self(FAILED, format!("{cause}\n{USAGE}")),
            error => return mr::failure(error).into(),
        };
        Self(NOT_LAUNCHED, format!("Error Launching job : {cause}"))
    }
}

pub(super) fn run(arguments: &[String]) -> u8 {
    match arguments {
        [jar, options @ ..] if name(jar).contains("streaming") => streaming(options),
        _ => {
            print_message(USAGE);
            FAILED
        }
    }
}

/// Runs a streaming job. This command is also available as `mapred streaming`.
pub(super) fn streaming(options: &[String]) -> u8 {
    if matches!(options, [only] if ["help", "info"].contains(&only.trim_start_matches('-'))) {
        print_result(USAGE);
        return 0;
    }
    let Err(Exit(code, message)) = stream(options) else { return 0 };
    print_message(&log_line("ERROR streaming.StreamJob", &message));
    print_message("Streaming Command Failed!");
    code
}

fn stream(arguments: &[String]) -> Result<(), Exit> {
    let Translation { streaming, options, warnings, .. } = Translation::parse(arguments)?;
    let Streaming { mut request, is_background } = streaming;
    warnings.into_iter().for_each(warn);
    let places = Places(crate::fs::client_beside(&Coordinator::named()?)?);
    for uri in arguments.iter().filter_map(|word| default_file_system(word)) {
        places.0.resolve(uri).map_err(|error| Error::Invalid(error.to_string()))?;
    }
    places.resolve(&mut request, Plain::Cluster, Plain::Cluster)?;
    let coordinator = Coordinator::find()?;
    let prepared = Prepared::new(&places, &coordinator, request, options, is_background)?;
    let status = prepared.submit(&coordinator)?;
    let job = JobName { submitted_ms: status.submitted_ms, id: status.id };
    print_message(&log_line(
        "INFO impl.YarnClientImpl",
        &format!("Submitted application application_{job}"),
    ));
    info(&format!("Running job: job_{job}"));
    if is_background {
        return Ok(());
    }
    let ended = follow(&coordinator, job, status).and_then(|status| prepared.deliver(status));
    conclude(job, &ended.map_err(|failure| Exit(FAILED, failure.to_string()))?)
}

fn default_file_system(word: &str) -> Option<&str> {
    let (name, uri) = word.trim_start_matches("-D").split_once('=')?;
    DEFAULT_FILE_SYSTEM.contains(&name).then_some(uri)
}

fn follow(
    coordinator: &Coordinator,
    job: JobName,
    status: JobStatus,
) -> Result<JobStatus, Failure> {
    let mut shown = None;
    let mut reported = Vec::new();
    coordinator.follow(status, &mut |status| {
        let shares = (
            percent(status.maps),
            if status.reduces.total > 0 { percent(status.reduces) } else { 0 },
        );
        if shown.replace(shares) != Some(shares) {
            info(&format!(" map {}% reduce {}%", shares.0, shares.1));
        }
        for attempt in status.failed.iter().chain(&status.cause) {
            if !reported.contains(&attempt.id) {
                reported.push(attempt.id);
                report_failure(job, attempt);
            }
        }
    })
}

fn conclude(job: JobName, status: &JobStatus) -> Result<(), Exit> {
    if status.state != JobState::Succeeded {
        let cause =
            status.cause.as_ref().map_or_else(|| "a request to kill it".into(), attempt_failure);
        info(&format!(
            "Job job_{job} failed with state {} due to: {cause}",
            status.state.name().to_uppercase()
        ));
        return Err(Exit(FAILED, "Job not successful!".into()));
    }
    info(&format!("Job job_{job} completed successfully"));
    info(&counters(&status.counters));
    task_warnings(status).for_each(warn);
    print_message(&log_line(
        "INFO streaming.StreamJob",
        &format!("Output directory: {}", uri(&status.output)),
    ));
    Ok(())
}

fn counters(groups: &Counters) -> String {
    let mut text = format!("Counters: {}", groups.values().map(|group| group.len()).sum::<usize>());
    for (group, counters) in groups {
        text += &format!("\n\t{group}");
        text.extend(counters.iter().map(|(name, value)| format!("\n\t\t{name}={value}")));
    }
    text
}

fn report_failure(job: JobName, attempt: &AttemptStatus) {
    let name = job.attempt(attempt.id);
    let failure = attempt.failure.clone().unwrap_or_default();
    info(&format!("Task Id : {name}, Status : FAILED\nError: {}", failure.message));
    let home = env::var_os("HADOOP_HOME").map(|home| PathBuf::from(home).join("logs"));
    let Some(logs) = env::var_os("HADOOP_LOG_DIR").map(PathBuf::from).or(home) else { return };
    let save = |folder: PathBuf| -> io::Result<()> {
        // Include a fake Java stack frame, because mrjob reads the `stderr` file only if the
        // neighbouring `syslog` file contains one.
        let error = format!(
            "{}\n\tat org.apache.hadoop.streaming.PipeMapRed.run(PipeMapRed.java:1)\n",
            failure.message
        );
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("syslog"), log_line("WARN mapred.YarnChild", &error))?;
        fs::write(folder.join("stderr"), &failure.stderr)
    };
    // Errors can be ignored here, because the job's final message also shows stderr.
    let _ = save(logs.join(format!("userlogs/application_{job}/{name}")));
}

fn info(message: &str) {
    print_message(&log_line("INFO mapreduce.Job", message));
}

fn warn(message: String) {
    print_message(&log_line("WARN streaming.StreamJob", &message));
}

fn log_line(level_and_logger: &str, message: &str) -> String {
    let now =
        quorate_cli::terminal::second(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    format!("{} {level_and_logger}: {message}", now[2..].replace('-', "/"))
}
