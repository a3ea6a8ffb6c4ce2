//! Runs a whole job in this process, with the same task code as a worker (MapReduce, §4.7).
//!
//! A task is retried only to skip a bad record. Any other failure ends the job.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use quorate_jobs::api::{
    AttemptState, AttemptStatus, Counters, JobSpec, JobState, JobStatus, TaskCounts, TaskFailure,
};
use quorate_jobs::task::{Report, Segment, TaskOrder};
use quorate_jobs::{AttemptId, Kind};

use crate::context::{Context, Host, add_counter};
use crate::definition::Definition;
use crate::error::{Error, Result};
pub use crate::scratch::Scratch;
use crate::{commit, parallel, side_files, task};

/// Runs a planned job, `threads` tasks at a time. If a task fails, the returned status identifies
/// that task.
pub fn run(spec: &JobSpec, host: Host<'_>, threads: usize) -> Result<JobStatus> {
    let definition = Definition::decode(&spec.definition)?;
    let started = Instant::now();
    let cause = OnceLock::new();
    let result = Scratch::new(spec).and_then(|scratch| {
        Runner { spec, host, scratch, cause: &cause }.run(&definition, threads)
    });
    let mut status = JobStatus {
        name: spec.name.clone(),
        user: spec.user.clone(),
        output: spec.output.clone(),
        elapsed_ms: started.elapsed().as_millis() as u64,
        ..JobStatus::default()
    };
    match result {
        Ok(counters) => {
            let all = |total| TaskCounts { total, done: total, running: 0, progress: 1.0 };
            status.maps = all(spec.splits.len() as u32);
            status.reduces = all(spec.reduces);
            status.state = JobState::Succeeded;
            status.counters = counters;
        }
        Err(error) => {
            commit::clean_up(&definition.job, host.storage)?;
            status.cause = Some(cause.into_inner().ok_or(error)?);
            status.state = JobState::Failed;
        }
    }
    Ok(status)
}

struct Runner<'a> {
    spec: &'a JobSpec,
    host: Host<'a>,
    scratch: Scratch<'a>,
    /// The first attempt that failed permanently.
    cause: &'a OnceLock<AttemptStatus>,
}

struct Winner {
    id: AttemptId,
    counters: Counters,
    /// The output of a map task, with one segment per reduce task.
    segments: Vec<Segment>,
}

impl Runner<'_> {
    fn run(&self, definition: &Definition, threads: usize) -> Result<Counters> {
        // Fetch the side files before starting any threads. Otherwise a process forked by another
        // thread could inherit a descriptor that is open for writing, which would prevent the file
        // from being executed.
        let first = self.scratch.order(Kind::Map, 0, 0)?;
        side_files::fetch_all(&Context::new(definition, &first, self.host, Arc::default()))?;

        let maps =
            parallel::map(threads, self.spec.splits.len(), |at| self.task(Kind::Map, at, &[]))?;
        let reduces = parallel::map(threads, self.spec.reduces as usize, |at| {
            self.task(Kind::Reduce, at, &maps)
        })?;
        self.task(Kind::Commit, 0, if reduces.is_empty() { &maps } else { &reduces })?;

        let mut total = Counters::new();
        for (group, counters) in maps.iter().chain(&reduces).flat_map(|winner| &winner.counters) {
            counters.iter().for_each(|(name, value)| add_counter(&mut total, group, name, *value));
        }
        Ok(total)
    }

    /// Runs a task over the results of the previous phase.
    fn task(&self, kind: Kind, task: usize, before: &[Winner]) -> Result<Winner> {
        let policy = if kind == Kind::Map { self.spec.policy.map } else { self.spec.policy.reduce };
        let mut skip = Vec::new();
        loop {
            let mut order = self.scratch.order(kind, task as u32, skip.len() as u32)?;
            order.segments =
                before.iter().filter_map(|map| map.segments.get(task)).cloned().collect();
            order.assignment.winners = before.iter().map(|winner| winner.id).collect();
            order.assignment.tracks_records = policy.skips_max > 0;
            order.assignment.skip.clone_from(&skip);
            match task::run(&order, self.host, Arc::default()) {
                Report::Done { counters, partitions, .. } => {
                    return Ok(Winner {
                        id: order.assignment.id,
                        counters,
                        segments: segments(&order, &partitions),
                    });
                }
                Report::Failed(TaskFailure { record: Some(record), .. })
                    if skip.len() < policy.skips_max as usize =>
                {
                    skip.insert(skip.partition_point(|skipped| *skipped < record), record);
                }
                Report::Failed(failure) => return Err(self.give_up(order, failure)),
                _ => return Err(Error::Damaged(None)),
            }
        }
    }

    fn give_up(&self, order: TaskOrder, failure: TaskFailure) -> Error {
        let error = Error::Code { message: failure.message.clone(), record: failure.record };
        self.cause.get_or_init(|| AttemptStatus {
            id: order.assignment.id,
            node: 0,
            state: AttemptState::Failed,
            is_backup: false,
            is_local: false,
            started_ms: 0,
            ended_ms: None,
            input: order.assignment.input,
            failure: Some(failure),
        });
        error
    }
}

fn segments(map: &TaskOrder, partitions: &[u64]) -> Vec<Segment> {
    let mut end = 0;
    let segment = |&length: &u64| {
        end += length;
        Segment {
            map: map.assignment.id,
            path: map.map_output.clone(),
            offset: end - length,
            length,
        }
    };
    partitions.iter().map(segment).collect()
}
