//! Runs one attempt: a map, a reduce, the commit or the cleanup.

use std::sync::Arc;

use quorate_jobs::Kind;
use quorate_jobs::api::TaskFailure;
use quorate_jobs::task::{Report, TaskOrder};

use crate::context::Context;
pub use crate::context::{Host, Progress};
use crate::definition::Definition;
use crate::error::{Error, Result, excerpt};
use crate::input::{self, Split};
use crate::job::Step;
use crate::output::Part;
use crate::record::{Sink, Source};
use crate::skipping::{Selection, bisect};
use crate::sort::{self, MapOutput, Merge, Run};
use crate::steps::{self, Role};
use crate::warnings::KeyCheck;
use crate::{commit, side_files};

/// Runs an attempt to completion, and returns its final report.
pub fn run(order: &TaskOrder, host: Host<'_>, progress: Arc<Progress>) -> Report {
    attempt(order, host, progress).unwrap_or_else(|error| match error {
        Error::Damaged(Some(map)) => Report::BadSegment(map),
        error => Report::Failed(failure(&error)),
    })
}

fn failure(error: &Error) -> TaskFailure {
    TaskFailure {
        message: error.to_string(),
        record: if let Error::Code { record, .. } = error { *record } else { None },
        is_permanent: !matches!(error, Error::Code { .. } | Error::Damaged(_) | Error::Io { .. }),
        ..TaskFailure::default()
    }
}

fn attempt(order: &TaskOrder, host: Host<'_>, progress: Arc<Progress>) -> Result<Report> {
    let definition = Definition::decode(&order.assignment.definition)?;
    let context = Context::new(&definition, order, host, progress);
    let mut partitions = Vec::new();
    let mut is_published = false;
    match order.assignment.id.kind {
        Kind::Map => partitions = map(&context)?,
        Kind::Reduce => reduce(&context)?,
        Kind::Commit => commit::publish(&context)?,
        Kind::Cleanup => is_published = commit::clean_up(context.job, host.storage)?,
    }
    Ok(Report::Done { counters: context.into_counters(), partitions, is_published })
}

fn map(context: &Context<'_>) -> Result<Vec<u64>> {
    let split = Split::parse(&context.order.assignment.input)?;
    let open = || input::open(context, &split);
    let work = Work { context, step: &context.job.mapper, role: Role::Mapper, open: &open };
    context.count_in("File Input Format Counters", "Bytes Read", split.length().cast_signed());
    if context.order.assignment.reduces == 0 {
        let mut part = Part::new(context, work.step)?;
        work.run(&mut part)?;
        context.count("Map output records", part.finish()?);
        return Ok(Vec::new());
    }
    let mut output = MapOutput::new(context);
    let mut keys = KeyCheck::new(context);
    let mut records = 0;
    work.run(&mut |key: &[u8], value: &[u8]| {
        records += 1;
        keys.see(key)?;
        output.put(key, value)
    })?;
    keys.finish()?;
    let partitions = output.finish()?;
    context.count("Map output records", records);
    context.count("Map output materialized bytes", partitions.iter().sum());
    Ok(partitions)
}

fn reduce(context: &Context<'_>) -> Result<()> {
    let runs = sort::narrow(context, context.order.segments.iter().map(Run::fetched).collect())?;
    let open = || {
        context.progress.begin(runs.iter().map(Run::length).sum());
        Ok(sort::restored(context.job, Box::new(Merge::open(&runs, &context.progress)?)))
    };
    let mut part = Part::new(context, &context.job.reducer)?;
    // Skip the reducer if it has no input. Hadoop discards the output in that case, and many
    // scripts rely on this behaviour.
    if !runs.is_empty() {
        Work { context, step: &context.job.reducer, role: Role::Reducer, open: &open }
            .run(&mut part)?;
    }
    context.count("Reduce output records", part.finish()?);
    Ok(())
}

/// A mapper or reducer with input that can be read repeatedly.
struct Work<'a, 'input> {
    context: &'a Context<'a>,
    step: &'a Step,
    role: Role,
    open: &'a dyn Fn() -> Result<Box<dyn Source + 'input>>,
}

impl Work<'_, '_> {
    fn run(&self, out: &mut dyn Sink) -> Result<()> {
        side_files::link(self.context)?;
        let task = &self.context.order.assignment;
        let mut input = Selection::new((self.open)()?, task, 0..u64::MAX);
        match steps::run(self.context, self.step, self.role, &mut input, out) {
            Err(Error::Code { message, .. }) if task.tracks_records => {
                Err(self.blame(message, input.numbered)?)
            }
            result => result.map(|()| self.count(&input)),
        }
    }

    fn count(&self, input: &Selection<'_>) {
        let context = self.context;
        let skipped = self.context.order.assignment.skip.len() as u64;
        let skipped_name = if self.role == Role::Mapper {
            context.count("Map input records", input.passed);
            "Map skipped records"
        } else {
            context.count("Reduce input records", input.passed);
            context.count("Reduce input groups", input.numbered.saturating_sub(skipped));
            "Reduce skipped groups"
        };
        if skipped > 0 {
            context.count(skipped_name, skipped);
        }
    }

    /// Looks for the record that causes a failure, and adds it to the error message if one is
    /// found.
    fn blame(&self, mut message: String, records: u64) -> Result<Error> {
        let order = self.context.order;
        let quiet = self.context.quiet();
        let select = |range| Ok(Selection::new((self.open)()?, &order.assignment, range));
        let fails = |range| {
            let mut input = select(range)?;
            match steps::run(&quiet, self.step, self.role, &mut input, &mut |_: &[u8], _: &[u8]| {
                Ok(())
            }) {
                Err(Error::Code { .. }) => Ok(true),
                result => result.map(|()| false),
            }
        };
        // Do not blame a record if the code fails even on empty input. Otherwise every record would
        // be skipped.
        let record = if fails(0..0)? { None } else { bisect(records, fails)? };
        if let Some(number) = record
            && let mut bad = select(number..number + 1)?
            && bad.advance()?
        {
            message += &match self.role {
                Role::Mapper => format!(" on the record {}", excerpt(bad.record().1)),
                _ => format!(" on the key {}", excerpt(bad.record().0)),
            };
        }
        Ok(Error::Code { message, record })
    }
}
