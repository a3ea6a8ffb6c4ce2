//! Runs the subcommands of `quorate fs`. Most subcommands that modify files print nothing by
//! default. With `--json`, they print the paths that changed.

use quorate_cli::failure::Done;
use quorate_client::files::{Delete, Files, Quota, Result, RewindOptions, Status, join};
use serde_json::json;

use super::arguments::Limit;
use super::arguments::{Route, Snapshot, Verb};
use super::session::{Session, invalid};
use super::transfer::Upload;
use super::{copying, fsck, health, listing, rewind, streams};

/// The maximum number of entries that are collected before they are changed as a batch.
const PENDING_MAX: usize = 1_000;

pub(super) fn run(session: &Session, verb: Verb) -> Result<Done> {
    match verb {
        Verb::Put { copy, replication, part_size } => copying::put(
            session,
            &Upload { files: &session.files, replication, part_bytes: part_size },
            &copy,
        ),
        Verb::Get(copy) => copying::get(session, &copy),
        Verb::Cp(copy) => copying::cp(session, &copy),
        Verb::Sync(sync) => copying::sync(session, &sync),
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
        Verb::Rewind { path, to, dry_run, accept_lost_versions } => {
            rewind::rewind(session, &path, to, RewindOptions { dry_run, accept_lost_versions })
        }
        Verb::Du { paths, summarize } => listing::du(session, &paths, summarize),
        Verb::Stat(paths) => listing::stat(session, &paths.list),
        Verb::Chmod { mode, paths, recursive } => {
            change_all(session, &paths.list, recursive, &|entry| {
                session.files.set_permission(&entry.path, mode.applied_to(entry))
            })
        }
        Verb::Chown { owner, paths, recursive } => chown(session, &owner, &paths.list, recursive),
        Verb::Snapshot(verb) => snapshot(session, verb),
        Verb::Quota { path, names, space } => quota(session, &path, names, space),
        Verb::Health { all } => return health::health(session, all),
        Verb::Fsck { path, read } => return fsck::fsck(session, &path, read),
        Verb::Drain { node, cancel, no_wait } => health::drain(session, node, cancel, !no_wait),
    }?;
    Ok(Done::Yes)
}

fn report_changed(session: &Session, paths: &[String]) {
    if !paths.is_empty() || session.problems.count() == 0 {
        session.print(&json!({ "changed": paths }), "");
    }
}

/// Makes each change, and reports the paths of those that succeed.
fn change_each<T: Sync>(
    session: &Session,
    entries: &[T],
    path: fn(&T) -> &str,
    change: &(dyn Fn(&T) -> Result<String> + Sync),
) -> Result<()> {
    report_changed(session, &session.change_each(entries, path, change)?);
    Ok(())
}

fn cat(session: &Session, paths: &[String], records: bool) -> Result<()> {
    let print = |file| match records {
        true => streams::print_records(&session.files, file),
        false => streams::print(&mut streams::open(&session.files, file, 0)?).map(drop),
    };
    let files = session.available(paths)?;
    files.iter().try_for_each(|file| session.problems.tolerate(print(file)))
}

fn tail(session: &Session, path: &str, lines: usize, follow: bool) -> Result<()> {
    let file = session.files.status(&session.path(path)?)?;
    let offset = streams::start_of_last(&session.files, &file, lines)?;
    streams::tail(&session.files, file, offset, follow)
}

fn append(session: &Session, path: &str, from: Option<String>, records: bool) -> Result<()> {
    let files = &session.files;
    let path = session.path(path)?;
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
    change_each(session, &paths, String::as_str, &|path| {
        session.files.mkdirs(path).map(|()| path.clone())
    })
}

fn mv(session: &Session, route: &Route) -> Result<()> {
    let rename = if route.force { Files::replace } else { Files::rename };
    let pairs = session.targets(&route.sources, &route.destination)?;
    change_each(session, &pairs, |(source, _)| &source.path, &|(source, to)| {
        rename(&session.files, &source.path, to).map(|()| to.clone())
    })
}

fn rm(session: &Session, paths: &[String], force: bool, how: Delete) -> Result<()> {
    let found = match force {
        true => {
            paths.iter().map(|path| session.matches(path)).collect::<Result<Vec<_>>>()?.concat()
        }
        false => session.available(paths)?,
    };
    change_each(session, &found, |it| &it.path, &|it| {
        session.remove(&it.path, how).map(|()| it.path.clone())
    })
}

fn trash(session: &Session, path: &str, empty: bool) -> Result<()> {
    let path = session.path(path)?;
    if empty {
        session.files.expunge(&path)?;
    }
    listing::trash(session, &path, empty)
}

fn undelete(session: &Session, path: &str, id: Option<u64>, to: Option<String>) -> Result<()> {
    let path = session.path(path)?;
    let to = to.map(|to| session.path(&to)).transpose()?;
    session.files.undelete(&path, id, to.as_deref())?;
    report_changed(session, &[to.unwrap_or(path)]);
    Ok(())
}

fn chown(session: &Session, names: &str, paths: &[String], recursive: bool) -> Result<()> {
    let (owner, group) = names.split_once(':').unwrap_or((names, ""));
    let [owner, group] = [owner, group].map(|name| Some(name).filter(|name| !name.is_empty()));
    owner.or(group).ok_or_else(|| invalid(names, "Names neither an owner nor a group"))?;
    change_all(session, paths, recursive, &|entry| {
        session.files.set_owner(&entry.path, owner, group)
    })
}

fn change_all(
    session: &Session,
    paths: &[String],
    recursive: bool,
    change: &(dyn Fn(&Status) -> Result<()> + Sync),
) -> Result<()> {
    let mut changed = Vec::new();
    let mut change_pending = |pending: &mut Vec<Status>| -> Result<()> {
        let change = |entry: &Status| change(entry).map(|()| entry.path.clone());
        changed.extend(session.change_each(&std::mem::take(pending), |it| &it.path, &change)?);
        Ok(())
    };
    let mut pending = Vec::new();
    for top in session.available(paths)? {
        session.visit(top, recursive, &mut |entry| {
            // A directory is changed before it is listed, because the change may grant the permission to list
            // it.
            let is_due = (recursive && entry.is_directory) || pending.len() >= PENDING_MAX;
            pending.push(entry);
            if is_due { change_pending(&mut pending) } else { Ok(()) }
        })?;
    }
    change_pending(&mut pending)?;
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
