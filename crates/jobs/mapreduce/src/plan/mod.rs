//! Turns a request into a job that the coordinator can run.
//!
//! The request is validated as far as possible before any file is created. Temporary files go into
//! a hidden folder beside the output.

mod features;
mod headers;
mod sampling;
mod splits;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use quorate_jobs::api::{JobSpec, Policy};
use quorate_jobs::limits::REDUCES_MAX;
pub use splits::Splitting;

use crate::context::Host;
use crate::definition::{Definition, Options};
use crate::error::{Error, IoContext, Result};
use crate::input::{encoding, stored_at};
use crate::job::{Builtin, Format, Job, Partitioner, SideFile, Step};
use crate::storage::{self, Entry, Storage};
use crate::{commit, parallel, steps};

/// The default amount of input per reduce task.
const BYTES_PER_REDUCE: u64 = 128 << 20;

/// A job as the user describes it.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// What the tasks do.
    pub job: Job,
    /// Files, folders and patterns.
    pub inputs: Vec<String>,
    /// The number of reduces. By default it is derived from the input's size.
    pub reduces: Option<u32>,
    /// The size of splits.
    pub splitting: Splitting,
    /// How failures and slow tasks are handled.
    pub policy: Policy,
}

/// Checks the request, uploads local files, and chooses splits and partitions.
pub fn prepare(request: Request, user: &str, host: Host<'_>) -> Result<JobSpec> {
    prepare_with(request, Options::default(), user, host)
}

/// Like [`prepare`], for a job with options.
pub fn prepare_with(
    request: Request,
    options: Options,
    user: &str,
    host: Host<'_>,
) -> Result<JobSpec> {
    check(&request, &options)?;
    let Request { job, inputs, reduces, splitting, policy } = request;
    let storage = host.storage;
    check_absent(storage, &job.output.path)?;
    let files = splits::files(storage, &inputs, options.subfolders)?;
    let side_files = find_side_files(storage, &job.files)?;
    let mut definition = Definition { job, options };
    features::select(&mut definition, &files)?;
    headers::match_columns(&mut definition.options, storage, &files)?;
    check_plain_lines(&definition, &files)?;
    let job = &mut definition.job;
    let bytes: u64 = files.iter().map(|file| file.length).sum();
    let mut spec = JobSpec {
        token: token(),
        name: job.name.clone(),
        user: user.into(),
        output: job.output.path.clone(),
        reduces: reduces.unwrap_or(bytes.div_ceil(BYTES_PER_REDUCE).clamp(1, 1000) as u32),
        policy,
        ..JobSpec::default()
    };
    job.temporary = storage::sibling(&job.output.path, &format!("_quorate-{}", spec.token));
    match upload(job, storage, &[&files[..], &side_files].concat())
        .and_then(|()| complete(&mut spec, &mut definition, &files, splitting, host))
    {
        Ok(()) => Ok(spec),
        Err(error) => {
            // Ignore cleanup failures, so that the original error is reported.
            let _ = storage.delete(&definition.job.temporary);
            Err(error)
        }
    }
}

/// Removes the temporary files of a job that will not run.
pub fn abandon(spec: &JobSpec, storage: &dyn Storage) -> Result<()> {
    commit::clean_up(&Definition::decode(&spec.definition)?.job, storage).map(drop)
}

/// Fails if a job's output exists.
pub fn check_absent(storage: &dyn Storage, output: &str) -> Result<()> {
    storage
        .find(output)
        .doing("look up", output)?
        .map_or(Ok(()), |_| Err(Error::OutputExists(output.into())))
}

/// Generates a random token.
pub fn token() -> String {
    format!("{:016x}", RandomState::new().hash_one(()))
}

fn complete(
    spec: &mut JobSpec,
    definition: &mut Definition,
    files: &[Entry],
    splitting: Splitting,
    host: Host<'_>,
) -> Result<()> {
    spec.splits = splits::cut(definition, host.storage, files, splitting)?;
    if spec.reduces > 1 && matches!(definition.job.partitioner, Partitioner::Ranges(_)) {
        definition.job.partitioner =
            Partitioner::Ranges(sampling::boundaries(spec, definition, files, host)?);
    }
    let Definition { job, options } = definition;
    job.staging_id = commit::prepare(job, options.omits_success_file, host.storage)?;
    spec.definition = definition.encode();
    Ok(())
}

fn check(Request { job, reduces, .. }: &Request, options: &Options) -> Result<()> {
    if reduces.is_some_and(|reduces| reduces > REDUCES_MAX) {
        return Err(Error::Invalid(format!("a job can have at most {REDUCES_MAX} reduces")));
    }
    if let Step::Builtin(Builtin::Grep(pattern)) = &job.mapper {
        steps::Pattern::new(pattern, true)?;
    }
    options.encoding.as_deref().map(encoding::find).transpose()?;
    for step in [&job.mapper, &job.reducer].into_iter().chain(&job.combiner) {
        if let Step::Command(command) = step
            && options.pipefail
            && steps::hides_failures(&command.words)
        {
            return Err(Error::Invalid(format!(
                "a failure before a `|` in `{}` would go unnoticed: leave out `case`, functions and \
                 here-documents, or use a script with bash's `set -o pipefail`, or pass --no-pipefail",
                command.text
            )));
        }
    }
    let converts = options.csv.is_some() || options.encoding.is_some();
    let problem = match &job.reducer {
        Step::Builtin(Builtin::Top(_)) if *reduces != Some(1) => "`top` needs exactly one reduce",
        Step::Builtin(Builtin::Sum | Builtin::Index) | Step::Program(_) if *reduces == Some(0) => {
            "this job needs at least one reduce"
        }
        _ if converts && job.format != Format::Text => {
            "CSV and other encodings need the text format"
        }
        _ if options.record_delimiter.as_deref() == Some("") => "the record delimiter is empty",
        _ => return Ok(()),
    };
    Err(Error::Invalid(problem.into()))
}

/// Refuses to select fields from a CSV file that is read as plain lines only by default.
fn check_plain_lines(Definition { job, options }: &Definition, files: &[Entry]) -> Result<()> {
    let has_fields = match job.mapper {
        Step::Builtin(Builtin::Words(field)) => field.is_some(),
        Step::Builtin(_) => job.order.is_some(),
        _ => false,
    };
    let table = files.iter().find(|file| file.path.to_ascii_lowercase().ends_with(".csv"));
    match table {
        Some(Entry { path, .. }) if has_fields && options.is_format_assumed => {
            Err(Error::Invalid(format!(
                "{path} may have quotes and a header: pass `--format csv`, or `--format text` for plain lines"
            )))
        }
        _ => Ok(()),
    }
}

fn find_side_files(storage: &dyn Storage, files: &[SideFile]) -> Result<Vec<Entry>> {
    let mut names = BTreeSet::new();
    let find = |SideFile { path, name, .. }: &SideFile| {
        let is_inside = |other: &SideFile| name.starts_with(&format!("{}/", other.name));
        if name.split('/').any(|part| matches!(part, "" | "." | ".."))
            || files.iter().any(is_inside)
            || !names.insert(name.clone())
        {
            return Err(Error::Invalid(format!(
                "the name `{name}` for {path} is invalid or taken; choose another with PATH#NAME"
            )));
        }
        storage.find(path).doing("look up", path)?.ok_or_else(|| Error::Missing(path.clone()))
    };
    files.iter().map(find).collect()
}

fn upload(job: &Job, storage: &dyn Storage, files: &[Entry]) -> Result<()> {
    let targets: BTreeMap<_, _> =
        files.iter().map(|file| (stored_at(job, &file.path), file)).collect();
    let uploads: Vec<_> =
        targets.into_iter().filter(|(target, file)| *target != file.path).collect();
    parallel::map(parallel::REQUESTS, uploads.len(), |at| {
        storage::copy(storage, uploads[at].1, &uploads[at].0)
    })
    .map(drop)
}
