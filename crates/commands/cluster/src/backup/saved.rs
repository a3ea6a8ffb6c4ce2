//! Reads one backup of a repository.

use quorate_backup::{Fault, Manifest, Repository};
use quorate_cli::failure::Failure;
use quorate_contracts::StateMachine;
use quorate_files_service::LoadError;
use quorate_namespace::Namespace;
use quorate_runtime::catalog::restore::read_snapshot;

use super::list;
use super::options::{explain, not_restored, unreadable};

/// The backup whose id starts with `prefix`, or else the latest one.
pub(super) fn select(repository: &Repository, prefix: Option<&str>) -> Result<Manifest, Failure> {
    repository.select(prefix, list::warn).map_err(not_restored)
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
