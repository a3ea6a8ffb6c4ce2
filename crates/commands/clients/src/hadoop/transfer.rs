//! The `hadoop fs` commands that transfer file contents.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::num::NonZeroU8;

use quorate_client::files::{Result, Status};
use quorate_mapreduce::compression::decompress;

use super::call::Call;
use crate::fs::session::at;
use crate::fs::streams::{self, open, print};
use crate::fs::transfer::{self, Cloning, Download, Existing, Options, THREADS, Transfer, Upload};

/// The number of bytes that `head` and `tail` print.
const EXCERPT_BYTES: u64 = 1024;

pub(super) fn put(call: &Call) -> Result<()> {
    let (sources, destination) = call.route();
    let to = call.session.path(destination)?;
    let replication = call.option("dfs.replication")?;
    let upload = Upload { files: call.files(), replication, part_bytes: Upload::PART_BYTES };
    if sources == ["-"] {
        return upload.stdin(&to, call.has("-f")).map(drop);
    }
    let options = Options { plain_modes: true, ..options(call)? };
    Transfer::new(&upload, options, &call.session.problems)
        .run(local_sources(call, sources)?, &to, destination)
        .map(drop)
}

pub(super) fn move_from_local(call: &Call) -> Result<()> {
    put(call)?;
    // Nothing is deleted unless everything was copied.
    if call.session.problems.count() > 0 || call.route().0 == ["-"] {
        return Ok(());
    }
    local_sources(call, call.route().0)?.iter().try_for_each(
        |Status { path, is_directory, .. }| {
            if *is_directory { fs::remove_dir_all(path) } else { fs::remove_file(path) }
                .map_err(at(path))
        },
    )
}

pub(super) fn get(call: &Call) -> Result<()> {
    let (sources, to) = call.route();
    let sources = call.session.available(sources)?;
    let download = Download(call.files());
    let transfer = Transfer::new(&download, options(call)?, &call.session.problems);
    transfer.run(sources, &transfer::absolute(local(to))?, local(to)).map(drop)
}

pub(super) fn merge(call: &Call) -> Result<()> {
    let (sources, to) = call.route();
    let mut parts = Vec::new();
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
        merged.flush()?;
        if merged.get_ref().metadata()?.is_file() { merged.get_ref().sync_all() } else { Ok(()) }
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

/// Implements `cat` and `text`. The latter also decompresses every format that jobs can read.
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

pub(super) fn cp(call: &Call) -> Result<()> {
    let (sources, to) = call.route();
    let pairs = call.session.targets(sources, to)?;
    let cloning = Cloning(call.files());
    Cloning::check(&pairs)?;
    Transfer::new(&cloning, options(call)?, &call.session.problems).run_exactly(pairs).map(drop)
}

fn local(operand: &str) -> &str {
    operand.strip_prefix("file://").unwrap_or(operand)
}

fn local_sources(call: &Call, operands: &[String]) -> Result<Vec<Status>> {
    let paths: Vec<&str> = operands.iter().map(|operand| local(operand)).collect();
    transfer::local_sources(&paths, &call.session.problems)
}

fn options(call: &Call) -> Result<Options> {
    let existing = if call.has("-f") { Existing::Overwrite } else { Existing::Refuse };
    let threads = call.option("-t")?.map_or(THREADS, NonZeroU8::get);
    Ok(Options { existing, threads, preserve: call.has("-p"), ..Options::default() })
}
