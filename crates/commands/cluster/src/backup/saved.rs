//! Reads one backup of a repository.

use quorate_backup::Fault;
use quorate_cli::failure::{Failure, Kind};
use quorate_contracts::StateMachine;
use quorate_files_service::LoadError;
use quorate_namespace::Namespace;
use quorate_runtime::catalog::restore::read_snapshot;

use super::list;
use super::options::{explain, unreadable};
use crate::repository::{Manifest, Repository};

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
            list::warn(&all);
            let latest = std::collections::BTreeMap::from_iter(all.readable);
            (latest.into_values().collect(), "it has backups of several clusters")
        }
    };
    let cause = match ids[..] {
        [id] => return repository.manifest(id).map_err(unreadable),
        [] => "there is no such backup",
        _ => if_several,
    };
    let what = format!("choose a backup in {}", repository.address());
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
    repository.namespace_of(manifest).map_err(|fault| explain("load the namespace", fault))
}

pub(super) fn not_loaded(error: LoadError) -> Failure {
    match error {
        LoadError::Snapshot(error) => unreadable(error),
        LoadError::Scratch(error) => explain("load the namespace", Fault::Scratch(error)),
    }
}
