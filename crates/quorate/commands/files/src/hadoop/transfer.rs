//! The `hadoop fs` commands that transfer file contents.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::num::NonZeroU8;

use quorate_client::files::{Delete, Result, Status, join};
use quorate_mapreduce::compression::decompress;

use super::call::Call;
use crate::fs::session::{at, exists, invalid};
use crate::fs::streams::{self, open, print};
use crate::fs::transfer::{Existing, THREADS, Transfer, staging_path};
use crate::fs::{Download, Upload};

/// The number of bytes that `head` and `tail` print.
const EXCERPT_BYTES: u64 = 1024;

pub(super) fn put(call: &Call) -> Result<()> {
    let (sources, destination) = call.route();
    let (to, replication) = (call.session.path(destination)?, call.option("dfs.replication")?);
    let upload = Upload { files: call.files(), replication, part_bytes: Upload::PART_BYTES };
    if sources == ["-"] {
        return upload.stdin(&to, call.has("-f")).map(drop);
    }
    let transfer =
        Transfer { direction: &upload, existing: existing(call), threads: threads(call)? };
    transfer.run(local_sources(sources)?, &to, destination).map(drop)
}

pub(super) fn move_from_local(call: &Call) -> Result<()> {
    let sources = local_sources(call.route().0)?;
    put(call)?;
    sources.iter().try_for_each(|Status { path, is_directory, .. }| {
        if *is_directory { fs::remove_dir_all(path) } else { fs::remove_file(path) }
            .map_err(at(path))
    })
}

pub(super) fn get(call: &Call) -> Result<()> {
    let (sources, to) = call.route();
    let sources = call.session.existing(sources)?;
    Download(call.files()).run(sources, local(to), existing(call), threads(call)?).map(drop)
}

pub(super) fn merge(call: &Call) -> Result<()> {
    let ((sources, to), mut parts) = (call.route(), Vec::new());
    for top in call.session.existing(sources)? {
        parts.extend(call.session.contents(top, false)?);
    }
    parts.retain(|part| !part.is_directory && (part.length > 0 || !call.has("-skip-empty-file")));
    let write = || {
        let mut merged = BufWriter::with_capacity(256 << 10, File::create(local(to))?);
        for part in &parts {
            io::copy(&mut open(call.files(), part, 0)?, &mut merged)?;
            merged.write_all(if call.has("-nl") { b"\n" } else { b"" })?;
        }
        merged.flush()
    };
    write().map_err(at(to))
}

pub(super) fn append(call: &Call) -> Result<()> {
    let (sources, to) = call.route();
    let to = call.session.path(to)?;
    sources.iter().try_for_each(|source| match local(source) {
        "-" => streams::append_lines(call.files(), &to).map(drop),
        source => streams::append_file(call.files(), source, &to).map(drop),
    })
}

/// Implements `cat` and `text`. The latter also decompresses all that jobs can read.
pub(super) fn cat(call: &Call) -> Result<()> {
    call.each(call.operands(), &|file, _| {
        let mut content = open(call.files(), &file, 0)?;
        if call.name == "text" {
            return print(&mut decompress(&file.path, Box::new(content)).map_err(at(&file.path))?)
                .map(drop);
        }
        print(&mut content).map(drop)
    })
}

pub(super) fn head(call: &Call) -> Result<()> {
    call.each(call.operands(), &|mut file, _| {
        file.length = file.length.min(EXCERPT_BYTES);
        print(&mut open(call.files(), &file, 0)?).map(drop)
    })
}

pub(super) fn tail(call: &Call) -> Result<()> {
    call.each(call.operands(), &|file, _| {
        let offset = file.length.saturating_sub(EXCERPT_BYTES);
        streams::tail(call.files(), file, offset, call.has("-f"))
    })
}

/// Copies files within the cluster. No data is transferred, because a copy shares its chunks with
/// the original.
pub(super) fn cp(call: &Call) -> Result<()> {
    let (sources, to) = call.route();
    for (top, target) in call.session.targets(sources, to)? {
        if format!("{target}/").starts_with(&format!("{}/", top.path.trim_end_matches('/'))) {
            return Err(invalid(&top.path, "Cannot be copied into itself"));
        }
        let prefix = top.path.len();
        call.session.visit(top, true, &mut |entry| {
            let to = join(&target, entry.path[prefix..].trim_start_matches('/'));
            call.tolerate(copy_entry(call, &entry, &to))
        })?;
    }
    Ok(())
}

fn copy_entry(call: &Call, entry: &Status, to: &str) -> Result<()> {
    let files = call.files();
    match if entry.is_directory { files.mkdirs(to) } else { files.copy(&entry.path, to) } {
        Err(error) if error.is_already_exists() && call.has("-f") && !entry.is_directory => {
            let staged = staging_path(to);
            files.delete(&staged, Delete::FOR_GOOD)?;
            files.copy(&entry.path, &staged)?;
            files.replace(&staged, to)
        }
        Err(error) if error.is_already_exists() => Err(exists(to)),
        copied => copied,
    }
}

fn local(operand: &str) -> &str {
    operand.strip_prefix("file://").unwrap_or(operand)
}

fn local_sources(operands: &[String]) -> Result<Vec<Status>> {
    Upload::sources(&operands.iter().map(|operand| local(operand).to_owned()).collect::<Vec<_>>())
}

fn existing(call: &Call) -> Existing {
    if call.has("-f") { Existing::Overwrite } else { Existing::Refuse }
}

fn threads(call: &Call) -> Result<u8> {
    Ok(call.option("-t")?.map_or(THREADS, NonZeroU8::get))
}
