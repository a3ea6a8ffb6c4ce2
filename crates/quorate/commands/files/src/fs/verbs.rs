//! Runs the subcommands of `quorate fs`. Most subcommands that modify files print nothing by
//! default. With `--json`, they print the paths that changed.

use std::time::Instant;

use quorate_cli::failure::Done;
use quorate_cli::terminal::bytes;
use quorate_client::files::{Delete, Quota, Result, join};
use serde_json::json;

use super::arguments::{Copying, Route, Snapshot, Verb};
use super::download::Download;
use super::mode::Mode;
use super::progress::Progress;
use super::session::Session;
use super::text::{Limit, counted};
use super::transfer::{Existing, Transfer};
use super::upload::Upload;
use super::{health, listing, streams};

pub(super) fn run(session: &Session, verb: Verb) -> Result<Done> {
    match verb {
        Verb::Put { copy, replication, part_size } => put(
            session,
            &Upload { files: &session.files, replication, part_bytes: part_size },
            &copy,
        ),
        Verb::Get(copy) => get(session, &copy),
        Verb::Ls { paths, recursive } => listing::ls(session, &paths, recursive),
        Verb::Cat { paths, records } => cat(session, &paths.list, records),
        Verb::Tail { path, lines, follow } => tail(session, &path, lines, follow),
        Verb::Append { path, from, records } => append(session, &path, from, records),
        Verb::Mkdir { paths, .. } => mkdir(session, &paths.list),
        Verb::Mv(route) => mv(session, &route),
        Verb::Rm { paths, recursive, force, skip_trash } => {
            rm(session, &paths.list, force, Delete { recursive, skip_trash })
        }
        Verb::Trash { path, empty } => trash(session, &path, empty),
        Verb::Undelete { path, id, to } => undelete(session, &path, id, to),
        Verb::Du { paths, summarize } => listing::du(session, &paths, summarize),
        Verb::Stat(paths) => listing::stat(session, &paths.list),
        Verb::Chmod { mode, paths, recursive } => chmod(session, &mode, &paths.list, recursive),
        Verb::Snapshot(verb) => snapshot(session, verb),
        Verb::Quota { path, names, space } => quota(session, &path, names, space),
        Verb::Health { all } => return health::health(session, all),
        Verb::Fsck { path, read } => return health::fsck(session, &path, read),
        Verb::Drain { node, cancel, no_wait } => health::drain(session, node, cancel, !no_wait),
    }?;
    Ok(Done::Yes)
}

fn put(session: &Session, upload: &Upload<'_>, copy: &Copying) -> Result<()> {
    let Route { sources, destination, force } = &copy.route;
    let (to, started) = (session.path(destination)?, Instant::now());
    let progress = if sources == &["-"] {
        upload.stdin(&to, *force)?
    } else {
        let transfer =
            Transfer { direction: upload, existing: existing(copy), threads: copy.parallel };
        transfer.run(Upload::sources(sources)?, &to, destination)?
    };
    report_transfer(session, progress, started);
    Ok(())
}

fn get(session: &Session, copy: &Copying) -> Result<()> {
    let (sources, started) = (session.existing(&copy.route.sources)?, Instant::now());
    let (download, to) = (Download(&session.files), &copy.route.destination);
    report_transfer(session, download.run(sources, to, existing(copy), copy.parallel)?, started);
    Ok(())
}

fn existing(copy: &Copying) -> Existing {
    match (copy.route.force, copy.skip_existing) {
        (true, _) => Existing::Overwrite,
        (_, true) => Existing::Skip,
        _ => Existing::Refuse,
    }
}

fn report_transfer(session: &Session, progress: Progress, started: Instant) {
    let counts = [progress.files, progress.moved, progress.skipped];
    let [files, moved, skipped] = counts.map(|count| count.into_inner());
    let seconds = started.elapsed().as_secs_f64();
    let (count, rate) = (counted(files, "file"), bytes((moved as f64 / seconds) as u64));
    let mut text = format!("{count}, {} in {seconds:.2} s ({rate}/s)", bytes(moved));
    if skipped > 0 {
        text += &format!("; {} were there already", bytes(skipped));
    }
    let json =
        json!({"files": files, "bytes": moved, "skipped_bytes": skipped, "seconds": seconds});
    session.print(&json, &text);
}

fn report_changed(session: &Session, paths: &[String]) {
    session.print(&json!({ "changed": paths }), "");
}

fn cat(session: &Session, paths: &[String], records: bool) -> Result<()> {
    session.existing(paths)?.iter().try_for_each(|file| match records {
        true => streams::print_records(&session.files, file),
        false => streams::print(&mut streams::open(&session.files, file, 0)?).map(drop),
    })
}

fn tail(session: &Session, path: &str, lines: usize, follow: bool) -> Result<()> {
    let file = session.files.status(&session.path(path)?)?;
    let offset = streams::start_of_last(&session.files, &file, lines)?;
    streams::tail(&session.files, file, offset, follow)
}

fn append(session: &Session, path: &str, from: Option<String>, records: bool) -> Result<()> {
    let (files, path) = (&session.files, session.path(path)?);
    let length = match from {
        Some(from) => streams::append_file(files, &from, &path),
        None if records => streams::append_records(files, &path),
        None => streams::append_lines(files, &path),
    }?;
    session.print(&json!({ "bytes": length }), "");
    Ok(())
}

fn mkdir(session: &Session, paths: &[String]) -> Result<()> {
    let paths: Vec<String> = paths.iter().map(|path| session.path(path)).collect::<Result<_>>()?;
    paths.iter().try_for_each(|path| session.files.mkdirs(path))?;
    report_changed(session, &paths);
    Ok(())
}

fn mv(session: &Session, route: &Route) -> Result<()> {
    let mut changed = Vec::new();
    for (source, to) in session.targets(&route.sources, &route.destination)? {
        match route.force {
            true => session.files.replace(&source.path, &to)?,
            false => session.files.rename(&source.path, &to)?,
        }
        changed.push(to);
    }
    report_changed(session, &changed);
    Ok(())
}

fn rm(session: &Session, paths: &[String], force: bool, how: Delete) -> Result<()> {
    let found = match force {
        true => {
            paths.iter().map(|path| session.matches(path)).collect::<Result<Vec<_>>>()?.concat()
        }
        false => session.existing(paths)?,
    };
    let paths: Vec<String> = found.into_iter().map(|entry| entry.path).collect();
    paths.iter().try_for_each(|path| session.remove(path, how))?;
    report_changed(session, &paths);
    Ok(())
}

fn trash(session: &Session, path: &str, empty: bool) -> Result<()> {
    let path = session.path(path)?;
    if empty {
        session.files.expunge(&path)?;
    }
    listing::trash(session, &path)
}

fn undelete(session: &Session, path: &str, id: Option<u64>, to: Option<String>) -> Result<()> {
    let (path, to) = (session.path(path)?, to.map(|to| session.path(&to)).transpose()?);
    session.files.undelete(&path, id, to.as_deref())?;
    report_changed(session, &[to.unwrap_or(path)]);
    Ok(())
}

fn chmod(session: &Session, mode: &Mode, paths: &[String], recursive: bool) -> Result<()> {
    let mut changed = Vec::new();
    for top in session.existing(paths)? {
        session.visit(top, recursive, &mut |entry| {
            session.files.set_permission(&entry.path, mode.applied_to(&entry))?;
            changed.push(entry.path);
            Ok(())
        })?;
    }
    report_changed(session, &changed);
    Ok(())
}

fn snapshot(session: &Session, verb: Snapshot) -> Result<()> {
    let files = &session.files;
    match verb {
        Snapshot::Create { path, name } => {
            let path = session.path(&path)?;
            let created = if files.status(&path)?.is_directory {
                session.snapshot(&path, Some(&name))?
            } else {
                let clone = format!("{path}.{name}");
                files.copy(&path, &clone).map(|()| clone)?
            };
            session.print(&json!({ "changed": [created] }), &created);
        }
        Snapshot::List { path } => {
            let directory = files.status(&session.path(&path)?)?;
            let snapshots = match files.list(&join(&directory.path, ".snapshot")) {
                Err(error)
                    if error.is_not_found() || error.exception() == Some("SnapshotException") =>
                {
                    Vec::new()
                }
                snapshots => snapshots?,
            };
            listing::print_entries(session, &snapshots);
        }
        Snapshot::Delete { path, name } => {
            let path = session.path(&path)?;
            files.delete_snapshot(&path, &name)?;
            report_changed(session, &[join(&path, &format!(".snapshot/{name}"))]);
        }
    }
    Ok(())
}

fn quota(session: &Session, path: &str, names: Option<Limit>, space: Option<Limit>) -> Result<()> {
    let path = session.path(path)?;
    for (quota, given) in [(Quota::Names, names), (Quota::Space, space)] {
        if let Some(Limit(limit)) = given {
            session.files.set_quota(&path, quota, limit)?;
        }
    }
    listing::quota(session, &path)
}
