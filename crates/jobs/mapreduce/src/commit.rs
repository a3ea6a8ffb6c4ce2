//! Publishes a job's output with one rename.
//!
//! The staging folder is created once, before the job starts, and receives files only from winning
//! attempts. It is therefore safe to retry a commit or to run two concurrently, and a commit cannot
//! succeed after a cleanup. The folder keeps its file id when it is renamed, so the id shows
//! whether an output folder belongs to this job.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use quorate_jobs::AttemptId;

use crate::context::Context;
use crate::error::{Error, IoContext, Result};
use crate::job::Job;
use crate::output::part_name;
use crate::parallel;
use crate::storage::{Storage, if_found, name};

/// Creates the staging folder, and returns its file id.
pub(crate) fn prepare(job: &Job, omits_success_file: bool, storage: &dyn Storage) -> Result<u64> {
    let create = || -> io::Result<u64> {
        if omits_success_file {
            // `Storage` can create a folder only by creating a file in it, and can delete only folders. So
            // create a file in a subfolder, and delete that subfolder.
            let folder = format!("{}/empty", job.staging());
            storage.create(&format!("{folder}/file"), None)?.finish()?;
            storage.delete(&folder)?;
        } else {
            storage.create(&format!("{}/_SUCCESS", job.staging()), None)?.finish()?;
        }
        Ok(storage.find(&job.staging())?.ok_or(ErrorKind::NotFound)?.id)
    };
    create().doing("create a folder beside", &job.output.path)
}

pub(crate) fn publish(context: &Context<'_>) -> Result<()> {
    let job = context.job;
    let storage = context.host.storage;
    if let Err(error) = stage_and_rename(context)
        && !is_published(job, storage)?
    {
        return Err(error);
    }
    storage.delete(&job.temporary).doing("delete", &job.temporary)
}

/// Removes the temporary files. Returns whether the output had been published.
pub(crate) fn clean_up(job: &Job, storage: &dyn Storage) -> Result<bool> {
    storage.delete(&job.temporary).doing("delete", &job.temporary)?;
    is_published(job, storage)
}

fn is_published(job: &Job, storage: &dyn Storage) -> Result<bool> {
    let output = storage.find(&job.output.path).doing("look up", &job.output.path)?;
    Ok(output.is_some_and(|output| output.id == job.staging_id))
}

fn stage_and_rename(context: &Context<'_>) -> Result<()> {
    let job = context.job;
    let storage = context.host.storage;
    let winners = &context.order.assignment.winners;
    parallel::map(parallel::REQUESTS, winners.len(), |at| stage(context, winners[at]))?;
    let staged = storage.list(&job.staging()).doing("list", job.staging())?;
    let staged: BTreeSet<_> = staged.iter().map(|file| name(&file.path)).collect();
    let missing =
        winners.iter().find(|winner| !staged.contains(part_name(job, winner.task).as_str()));
    if let Some(winner) = missing
        && !job.output.is_lazy
    {
        return Err(Error::Missing(format!("the output of attempt {winner}")));
    }
    match storage.rename(&job.staging(), &job.output.path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            Err(Error::OutputExists(job.output.path.clone()))
        }
        renamed => renamed.doing("publish", &job.output.path),
    }
}

fn stage(context: &Context<'_>, winner: AttemptId) -> Result<()> {
    let job = context.job;
    let storage = context.host.storage;
    let folder = format!("{}/{winner}", job.temporary);
    for file in if_found(storage.list(&folder)).doing("list", &folder)?.unwrap_or_default() {
        let moved = storage.rename(&file.path, &format!("{}/{}", job.staging(), name(&file.path)));
        // Ignore the error if the file is gone, because another commit attempt has then already
        // moved it.
        if moved.is_err() && storage.find(&file.path).doing("look up", &file.path)?.is_some() {
            return moved.doing("publish", &file.path);
        }
        context.progress.touch();
    }
    Ok(())
}
