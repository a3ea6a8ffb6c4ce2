//! Compares the declared users with the cluster's.
//!
//! The cluster sends a new user's secrets only once. The marker file `NAME.unfinished` therefore exists next
//! to the user's folder until the secrets are written. A later run that finds the marker issues new secrets.

use std::path::Path;

use quorate_backup::Fault;
use quorate_cli::data_dir::unwritable;
use quorate_cli::failure::Failure;
use quorate_cli::request::WithJson;
use quorate_management::api::users::{self as api, Declared, UserRequest};
use quorate_runtime::disk::write_atomically;
use rustix::fs::{Access, access};

use super::file::{Entry, User};
use super::{Change, Declaration};
use crate::backup::{Cluster, explain};
use crate::user::{issue_folder, unprepared};

pub(super) fn compare<'a>(
    file: &'a Declaration,
    cluster: &'a Cluster,
) -> Result<Vec<Change<'a>>, Failure> {
    let mut changes = Vec::new();
    let existing = cluster.members.ask(api::LIST).map_err(|it| explain("list the users", it))?;
    for Entry { name, line, value } in &file.users {
        let exists = existing.iter().any(|user| user.name == *name);
        let differences = match declare(cluster, name, value, true) {
            Ok(declared) => declared.differences,
            Err(Fault::Refused(405, _)) => {
                return Err(file.mistake(*line, "the node's build cannot do this; upgrade it"));
            }
            Err(Fault::Refused(400 | 409, cause)) => return Err(file.mistake(*line, cause)),
            Err(fault) => return Err(explain(&format!("check the user {name}"), fault)),
        };
        let first = changes.len();
        match &file.credentials {
            Some(directory) => {
                let folder = directory.join(name);
                let is_unfinished = directory.join(format!("{name}.unfinished")).exists();
                let is_used = folder.read_dir().is_ok_and(|mut files| files.next().is_some());
                if !exists && !is_unfinished && is_used {
                    let cause = format!("{name} is new, and {} is not empty", folder.display());
                    return Err(file.mistake(*line, cause));
                }
                if !exists || is_unfinished {
                    check_writable(&folder).map_err(|cause| file.mistake(*line, cause))?;
                }
                let text = format!("user {name}: create, with credentials in {}", folder.display());
                let create = move || write_folder(directory, name, exists);
                changes.extend((!exists || is_unfinished).then(|| Change::new(text, create)));
            }
            None if exists => {}
            None => {
                let text =
                    format!("user {name}: create; `quorate user rotate {name}` writes a folder");
                changes.push(Change::new(text, move || {
                    let added = cluster.members.ask(api::ADD.at(name).json(&Default::default()));
                    added.map(drop).map_err(|fault| explain(&format!("add {name}"), fault))
                }));
            }
        }
        if !differences.is_empty() {
            changes.push(Change::new(
                format!("user {name}: {}", differences.join(", ")),
                move || {
                    let declared = declare(cluster, name, value, false);
                    declared.map(drop).map_err(|it| explain(&format!("change {name}"), it))
                },
            ));
        }
        if !exists {
            changes[first..].iter_mut().for_each(|change| change.new_user = Some(name));
        }
    }
    Ok(changes)
}

/// Creates the users' missing directories and znodes, including those that an earlier run failed to create.
pub(super) fn prepare(file: &Declaration, cluster: &Cluster) -> Result<(), Failure> {
    for Entry { name, value, .. } in &file.users {
        if value.grants.iter().any(|it| ["files", "zookeeper"].contains(&it.name.as_str())) {
            let declared = declare(cluster, name, value, false);
            let declared = declared.map_err(|it| explain(&format!("check the user {name}"), it))?;
            let help = "all other changes are made. Remove the cause, and repeat the command";
            declared.warning.map_or(Ok(()), |cause| Err(unprepared(name, &cause, help)))?;
        }
    }
    Ok(())
}

fn declare(cluster: &Cluster, name: &str, user: &User, dry_run: bool) -> Result<Declared, Fault> {
    let User { grants, keys, .. } = user;
    let body =
        UserRequest { grants: grants.clone(), keys: keys.clone(), dry_run, ..Default::default() };
    cluster.members.ask(api::DECLARE.at(name).json(&body))
}

/// Checks that a folder can be made or filled.
fn check_writable(folder: &Path) -> Result<(), String> {
    let nearest = folder.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    access(nearest.join("."), Access::WRITE_OK)
        .map_err(|error| format!("cannot write {}: {error}", folder.display()))
}

fn write_folder(directory: &Path, name: &str, exists: bool) -> Result<(), Failure> {
    let folder = directory.join(name);
    let marker = directory.join(format!("{name}.unfinished"));
    let failed = |error| unwritable(&folder, error);
    if marker.exists() && folder.exists() {
        std::fs::remove_dir_all(&folder).map_err(failed)?;
    }
    std::fs::create_dir_all(directory)
        .and_then(|()| write_atomically(&marker, b""))
        .map_err(failed)?;
    issue_folder(name, &folder, exists)?;
    let removed = std::fs::remove_file(&marker);
    removed.and_then(|()| std::fs::File::open(directory)?.sync_all()).map_err(failed)
}
