//! Reads one backup of a repository.

use quorate_cli::failure::{Failure, Kind};
use quorate_contracts::StateMachine;
use quorate_files_service::{LoadError, load_snapshot};
use quorate_namespace::Namespace;
use quorate_runtime::restore::read_snapshot;

use super::FILES;
use super::options::unreadable;
use crate::repository::{Index, Manifest, Repository};

/// The backup whose id starts with `prefix`, or else the latest one.
pub(super) fn select(repository: &Repository, prefix: Option<&str>) -> Result<Manifest, Failure> {
    let (ids, if_several) = match prefix.map(str::to_ascii_lowercase) {
        Some(prefix) => {
            let mut ids = repository.backup_ids().map_err(unreadable)?;
            ids.retain(|id| format!("{id:016x}").starts_with(&prefix));
            (ids, "several backups have such an id")
        }
        None => {
            let all = repository.summarize(|it| (it.cluster, it.id)).map_err(unreadable)?;
            if let Some(error) = all.damaged.first() {
                let help = "it may be the latest; give --backup an id from `quorate backup list`";
                return Err(Failure::new(Kind::Data, "read a backup", error, help));
            }
            all.warn();
            let latest = std::collections::BTreeMap::from_iter(all.readable);
            (latest.into_values().collect(), "it has backups of several clusters")
        }
    };
    let cause = match ids[..] {
        [id] => return repository.manifest(id).map_err(unreadable),
        [] => "there is no such backup",
        _ => if_several,
    };
    let what = format!("choose a backup in {}", repository.root.display());
    Err(Failure::new(Kind::BadInput, what, cause, "give --backup an id from `quorate backup list`"))
}

/// A service's state. It is empty if the service was never used.
pub(super) fn state_of<S: StateMachine + Default>(
    repository: &Repository,
    manifest: &Manifest,
    service: &str,
) -> Result<S, Failure> {
    let Some(part) = manifest.part(service) else { return Ok(S::default()) };
    read_snapshot(&mut repository.reader(&part.pieces)).map_err(unreadable)
}

pub(super) fn namespace_of(
    repository: &Repository,
    manifest: &Manifest,
) -> Result<Namespace, Failure> {
    let Some(part) = manifest.part(FILES) else { return Ok(Namespace::default()) };
    let state = load_snapshot(&mut repository.reader(&part.pieces)).map_err(not_loaded)?;
    Ok(state.namespace().clone())
}

pub(super) fn not_loaded(error: LoadError) -> Failure {
    match error {
        LoadError::Snapshot(error) => unreadable(error),
        LoadError::Scratch(error) => {
            let help = "set TMPDIR to a directory on a disk with room for the namespace";
            Failure::new(Kind::Data, "load the namespace", error, help)
        }
    }
}

/// The paths of the files with bytes that are not in the index.
pub(super) fn files_lacking(names: &Namespace, index: &Index<'_>) -> impl Iterator<Item = String> {
    names.everything().filter_map(|(path, inode)| {
        let file = inode.file()?;
        names.extents(file, 0..file.length).any(|it| !index.covers(it)).then_some(path)
    })
}
