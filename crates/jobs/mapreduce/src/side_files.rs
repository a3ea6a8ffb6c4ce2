//! Puts a job's files and archives into a task's working folder.
//!
//! The files are downloaded once per node into a folder that the job's attempts share. Each working
//! folder links to them.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::fs::{FileExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use crate::compression::Codec;
use crate::context::Context;
use crate::error::{Error, IoContext, Result};
use crate::input::{Metered, peek, stored_at};
use crate::job::SideFile;
use crate::storage::{Entry, Reader, name};

pub(crate) fn link(context: &Context<'_>) -> Result<()> {
    if context.job.files.is_empty() {
        return Ok(());
    }
    let cache = fetch_all(context)?;
    context.job.files.iter().try_for_each(|SideFile { name, .. }| {
        let link = context.order.folder.join(name);
        create_parent(&link).and_then(|()| symlink(cache.join(name), link)).doing("link", name)
    })
}

fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}

/// Downloads the side files unless they are cached. Concurrent attempts each download their own
/// copy, and the first one to finish renames its copy into place. A paused attempt therefore cannot
/// block the others.
pub(crate) fn fetch_all(context: &Context<'_>) -> Result<PathBuf> {
    let cache = context.order.shared.join("files");
    if cache.exists() {
        return Ok(cache);
    }
    let partial = context.order.shared.join(context.order.assignment.id.to_string());
    fs::create_dir_all(&partial).doing("create", partial.display())?;
    for file in &context.job.files {
        fetch(context, file, &partial.join(&file.name))?;
    }
    match fs::rename(&partial, &cache) {
        Err(_) if cache.exists() => {
            fs::remove_dir_all(&partial).doing("delete", partial.display())?
        }
        renamed => renamed.doing("rename", partial.display())?,
    }
    Ok(cache)
}

fn fetch(context: &Context<'_>, file: &SideFile, target: &Path) -> Result<()> {
    let entry = context
        .host
        .storage
        .find(&stored_at(context.job, &file.path))
        .doing("look up", &file.path)?;
    let entry = entry.ok_or_else(|| Error::Missing(file.path.clone()))?;
    create_parent(target)
        .and_then(|()| download(context, &entry, target))
        .doing("download", &file.path)?;
    if file.is_archive {
        unpack(context, target).doing("unpack the zip or tar archive", &file.path)?;
    }
    Ok(())
}

/// Downloads a file or folder. Files are made executable. They are also made read-only, because
/// attempts share them.
fn download(context: &Context<'_>, entry: &Entry, target: &Path) -> io::Result<()> {
    let storage = context.host.storage;
    if entry.is_folder {
        fs::create_dir(target)?;
        let children = storage.list(&entry.path)?;
        return children
            .iter()
            .try_for_each(|child| download(context, child, &target.join(name(&child.path))));
    }
    let source = Metered {
        file: storage.open(&entry.path, 0..u64::MAX)?,
        progress: context.progress.clone(),
    };
    let mut target = File::options().write(true).create_new(true).mode(0o555).open(target)?;
    io::copy(&mut BufReader::with_capacity(1 << 18, source), &mut target).map(drop)
}

/// Replaces an archive with a folder of its contents. No entry is written outside that folder.
fn unpack(context: &Context<'_>, path: &Path) -> io::Result<()> {
    let archive = File::open(path)?;
    let mut magic = [0; 3];
    archive.read_exact_at(&mut magic, 0)?;
    fs::remove_file(path)?;
    if let [b'P', b'K', 3 | 5] = magic {
        return crate::zip::unpack(archive, path, &context.progress);
    }
    let file = Metered { file: Box::new(archive), progress: context.progress.clone() };
    let (head, file) = peek(Box::new(file), 16)?;
    let tar: Reader = match Codec::of_content(&head) {
        Some(codec) => codec.reader(file)?,
        None => file,
    };
    tar::Archive::new(tar).unpack(path)
}
