//! The `hadoop fs` commands that modify the directory tree or file attributes.

use std::time::{Duration, UNIX_EPOCH};

use quorate_cli::failure::print_result;
use quorate_client::files::{Delete, Result, Status, parent};

use super::call::{Call, parsed};
use crate::fs::mode::Mode;
use crate::fs::session::{exists, invalid, missing};

pub(super) fn mkdir(call: &Call) -> Result<()> {
    let files = call.files();
    let home = files.resolve(".")?;
    each_name(call, &|path, found, operand| match found {
        Some(found) if !found.is_directory => Err(invalid(operand, "Is not a directory")),
        Some(_) if !call.has("-p") => Err(exists(operand)),
        // Unlike in Hadoop, the home directory does not have to be created first.
        None if !call.has("-p") && parent(path) != home && files.find(parent(path))?.is_none() => {
            Err(missing(parent(path)))
        }
        _ => files.mkdirs(path),
    })
}

/// Implements `touch` and `touchz`. The latter fails if the file is not empty.
pub(super) fn touch(call: &Call) -> Result<()> {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    each_name(call, &|path, found, operand| match found {
        None => call.files().create_if_missing(path),
        Some(found) if call.name == "touchz" && (found.is_directory || found.length > 0) => {
            Err(invalid(operand, "Not a zero-length file"))
        }
        Some(_) => call.files().set_modified(path, now_ms),
    })
}

/// Calls `act` for each operand, passing the path, its status if it exists, and the operand itself.
fn each_name(call: &Call, act: &impl Fn(&str, Option<Status>, &str) -> Result<()>) -> Result<()> {
    call.operands().iter().try_for_each(|operand| {
        let path = call.session.path(operand)?;
        call.tolerate(call.files().find(&path).and_then(|found| act(&path, found, operand)))
    })
}

pub(super) fn mv(call: &Call) -> Result<()> {
    let (sources, to) = call.route();
    call.session.targets(sources, to)?.into_iter().try_for_each(|(source, to)| {
        let moved = call.files().rename(&source.path, &to);
        call.tolerate(
            moved.map_err(|error| if error.is_already_exists() { exists(&to) } else { error }),
        )
    })
}

pub(super) fn rm(call: &Call) -> Result<()> {
    let recursive = call.has("-r") || call.has("-R") || call.name == "rmr";
    call.each(call.operands(), &|entry, operand| {
        let shown = call.shown(&entry, operand);
        if entry.is_directory && !recursive {
            return Err(invalid(&shown, "Is a directory"));
        }
        call.session
            .remove(&entry.path, Delete { recursive, skip_trash: call.has("-skipTrash") })?;
        print_result(&format!("Deleted {shown}"));
        Ok(())
    })
}

pub(super) fn rmdir(call: &Call) -> Result<()> {
    call.each(call.operands(), &|entry, operand| {
        let refuse = |reason| Err(invalid(&call.shown(&entry, operand), reason));
        if !entry.is_directory {
            return refuse("Is not a directory");
        }
        match call.session.remove(&entry.path, Delete { recursive: false, skip_trash: true }) {
            Err(error) if error.exception() == Some("PathIsNotEmptyDirectoryException") => {
                if call.has("--ignore-fail-on-non-empty") {
                    Ok(())
                } else {
                    refuse("Directory is not empty")
                }
            }
            removed => removed,
        }
    })
}

/// Empties the trash if `-immediate` is given. Without that flag, Hadoop removes only expired
/// entries, which Quorate already does automatically.
pub(super) fn expunge(call: &Call) -> Result<()> {
    if call.has("-immediate") { call.files().expunge_own("/") } else { Ok(()) }
}

pub(super) fn chmod(call: &Call) -> Result<()> {
    let mode: Mode = parsed(&call.operands()[0], "the mode")?;
    change_all(call, call.has("-R"), &|entry, _| {
        call.files().set_permission(&entry.path, mode.applied_to(entry))
    })
}

pub(super) fn chown(call: &Call) -> Result<()> {
    let names = call.operands()[0].as_str();
    let (owner, group) = match call.name {
        "chgrp" => ("", names),
        _ => names.split_once(':').unwrap_or((names, "")),
    };
    let [owner, group] = [owner, group].map(|name| Some(name).filter(|name| !name.is_empty()));
    change_all(call, call.has("-R"), &|entry, _| call.files().set_owner(&entry.path, owner, group))
}

pub(super) fn setrep(call: &Call) -> Result<()> {
    let replication = parsed(&call.operands()[0], "the replication")?;
    change_all(call, true, &|entry, shown| {
        if !entry.is_directory {
            call.files().set_replication(&entry.path, replication)?;
            print_result(&format!("Replication {replication} set: {shown}"));
        }
        while call.has("-w")
            && !entry.is_directory
            && call.files().fsck(&entry.path)?.under_replicated > 0
        {
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    })
}

pub(super) fn truncate(call: &Call) -> Result<()> {
    let length = parsed(&call.operands()[0], "the length")?;
    change_all(call, false, &|entry, shown| {
        call.files().truncate(&entry.path, length)?;
        print_result(&format!("Truncated {shown} to length: {length}"));
        Ok(())
    })
}

/// Applies `change` to the files named by all operands except the first. The second argument to
/// `change` is the path to show in messages.
fn change_all(
    call: &Call,
    recursive: bool,
    change: &dyn Fn(&Status, &str) -> Result<()>,
) -> Result<()> {
    call.each(&call.operands()[1..], &|top, operand| {
        call.session.visit(top, recursive, &mut |entry| {
            call.tolerate(change(&entry, &call.shown(&entry, operand)))
        })
    })
}

pub(super) fn concat(call: &Call) -> Result<()> {
    let sources = call.session.existing(&call.operands()[1..])?;
    let sources: Vec<String> = sources.into_iter().map(|source| source.path).collect();
    call.files().concat(&first_path(call)?, &sources)
}

pub(super) fn create_snapshot(call: &Call) -> Result<()> {
    let name = call.operands().get(1).map(String::as_str);
    print_result(&format!("Created snapshot {}", call.session.snapshot(&first_path(call)?, name)?));
    Ok(())
}

pub(super) fn rename_snapshot(call: &Call) -> Result<()> {
    call.files().rename_snapshot(&first_path(call)?, &call.operands()[1], &call.operands()[2])
}

pub(super) fn delete_snapshot(call: &Call) -> Result<()> {
    call.files().delete_snapshot(&first_path(call)?, &call.operands()[1])
}

fn first_path(call: &Call) -> Result<String> {
    call.session.path(&call.operands()[0])
}
