//! Turns a request into a job that the coordinator can run.
//!
//! The request is validated as far as possible before any file is created. Temporary files go into
//! a hidden folder beside the output.

mod sampling;
mod splits;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use quorate_jobs::api::{JobSpec, Policy};
use quorate_jobs::limits::REDUCES_MAX;
pub use splits::Splitting;

use crate::context::Host;
use crate::error::{Error, IoContext, Result};
use crate::input::stored_at;
use crate::job::{Builtin, Job, Partitioner, SideFile, Step};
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
    check(&request)?;
    let (Request { mut job, inputs, reduces, splitting, policy }, storage) =
        (request, host.storage);
    check_absent(storage, &job.output.path)?;
    let files = splits::files(storage, &inputs)?;
    let side_files = find_side_files(storage, &job.files)?;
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
    match upload(&job, storage, &[&files[..], &side_files].concat())
        .and_then(|()| complete(&mut spec, &mut job, &files, splitting, host))
    {
        Ok(()) => Ok(spec),
        Err(error) => {
            // Ignore cleanup failures, so that the original error is reported.
            let _ = storage.delete(&job.temporary);
            Err(error)
        }
    }
}

/// Removes the temporary files of a job that will not run.
pub fn abandon(spec: &JobSpec, storage: &dyn Storage) -> Result<()> {
    commit::clean_up(&Job::decode(&spec.definition)?, storage).map(drop)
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
    job: &mut Job,
    files: &[Entry],
    splitting: Splitting,
    host: Host<'_>,
) -> Result<()> {
    spec.splits = splits::cut(job, host.storage, files, splitting)?;
    if spec.reduces > 1 && matches!(job.partitioner, Partitioner::Ranges(_)) {
        job.partitioner = Partitioner::Ranges(sampling::boundaries(spec, job, files, host)?);
    }
    job.staging_id = commit::prepare(job, host.storage)?;
    spec.definition = job.encode();
    Ok(())
}

fn check(Request { job, reduces, .. }: &Request) -> Result<()> {
    if reduces.is_some_and(|reduces| reduces > REDUCES_MAX) {
        return Err(Error::Invalid(format!("a job can have at most {REDUCES_MAX} reduces")));
    }
    if let Step::Builtin(Builtin::Grep(pattern)) = &job.mapper {
        steps::Pattern::new(pattern)?;
    }
    let problem = match &job.reducer {
        Step::Builtin(Builtin::Top(_)) if *reduces != Some(1) => "`top` needs exactly one reduce",
        Step::Builtin(Builtin::Sum | Builtin::Index) | Step::Program(_) if *reduces == Some(0) => {
            "this job needs at least one reduce"
        }
        _ => return Ok(()),
    };
    Err(Error::Invalid(problem.into()))
}

fn find_side_files(storage: &dyn Storage, files: &[SideFile]) -> Result<Vec<Entry>> {
    let mut names = BTreeSet::new();
    let find = |SideFile { path, name, .. }: &SideFile| {
        if matches!(name.as_str(), "" | "." | "..")
            || name.contains('/')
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
