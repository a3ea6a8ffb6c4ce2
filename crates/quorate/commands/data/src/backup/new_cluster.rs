//! Turns a backup into the first state of a new cluster. Everything is read and checked before a
//! directory is written.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorate_cli::failure::{Failure, Kind, say};
use quorate_contracts::NodeId;
use quorate_management::records::from_backup;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, RestoreOptions, RevisionGap};
use quorate_runtime::records::Records;
use quorate_runtime::restore::read_snapshot;
use quorate_s3::{Paused, pause_all};
use quorate_server::{Bootstrap, BootstrapError, CATALOG};

use super::options::{Password, unreadable};
use super::saved::select;
use super::{Contents, FILES, RECORDS, paused};
use crate::repository::{Access, Manifest};

/// A backup that needs no further access to its path, so a thread of another user can load it.
pub struct Source(Opened);

enum Opened {
    File(PathBuf, File),
    /// The parts that a new cluster starts with, by name.
    Repository(PathBuf, Manifest, Vec<(String, Vec<u8>)>),
}

/// What a new cluster starts with.
#[derive(Default)]
pub struct FirstStates {
    /// The users and settings.
    pub records: Records,
    /// How to restore the rest, if there is any.
    pub next_step: Option<String>,
    pub(super) backup: String,
    pub(super) paused: Vec<Paused>,
    pub(super) voters: Vec<NodeId>,
    pub(super) services: Vec<(&'static Descriptor, Box<dyn FirstState>)>,
}

impl Source {
    /// Opens a file, or a backup in a repository.
    pub fn open(path: &Path, password: &Password, id: Option<&str>) -> Result<Self, Failure> {
        if path.is_dir() || password.is_set() || id.is_some() {
            return Self::in_repository(path, password, id);
        }
        Ok(Self(Opened::File(path.into(), Contents::open(path)?)))
    }

    pub(super) fn in_repository(
        root: &Path,
        password: &Password,
        id: Option<&str>,
    ) -> Result<Self, Failure> {
        let repository = password.open(root, Access::Read)?;
        let manifest = select(&repository, id)?;
        let parts = manifest.parts.iter().filter(|part| !part.is_item());
        let parts = parts.map(|part| Ok((part.name.clone(), repository.joined(&part.pieces)?)));
        let parts = parts.collect::<Result<_, _>>().map_err(unreadable)?;
        Ok(Self(Opened::Repository(root.into(), manifest, parts)))
    }

    /// Reads the states, and prepares them for a new cluster.
    pub fn load(self, gap: RevisionGap) -> Result<FirstStates, Failure> {
        let (root, manifest, parts) = match self.0 {
            Opened::File(path, file) => {
                return Ok(Contents::of(&path, file)?.into_first_states(gap));
            }
            Opened::Repository(root, manifest, parts) => (root, manifest, parts),
        };
        manifest.omitted.iter().for_each(|it| say(&format!("not in this backup: {it}")));
        let has_more = !manifest.chunks.is_empty() || parts.len() < manifest.parts.len();
        let (root, backup) = (root.display(), manifest.name());
        let next_step = has_more.then(|| {
            format!(
                "The contents of files and the guests are not restored yet. Once all nodes run, do that with\n\
                 this command, and with --cluster and --password-file if you need them:\n\n  \
                 quorate restore --repository {root} --backup {backup} --finish"
            )
        });
        let options = RestoreOptions { backup: manifest.id, gap };
        let mut first =
            FirstStates { next_step, backup, voters: manifest.voters, ..Default::default() };
        for (name, bytes) in parts {
            if name == FILES {
                first.paused = rules_to_pause(&bytes).map_err(unreadable)?;
            }
            match service(&name).map(|service| (service, service.backup)) {
                Some((service, Backup::Group(_, restore) | Backup::Chain(_, restore))) => {
                    first
                        .services
                        .push((service, restore(&mut &bytes[..], options).map_err(unreadable)?));
                }
                None if name == RECORDS => {
                    first.records =
                        from_backup(&mut &bytes[..]).map_err(unreadable)?.unwrap_or_default();
                }
                _ => {
                    let cause = format!("it holds `{name}`, which this build does not know");
                    return Err(Failure::new(
                        Kind::BadInput,
                        "restore the backup",
                        cause,
                        "use a newer build",
                    ));
                }
            }
        }
        paused::announce(&first.paused);
        Ok(first)
    }
}

/// The lifecycle rules that the file service disables when it restores this snapshot.
fn rules_to_pause(mut snapshot: &[u8]) -> std::io::Result<Vec<Paused>> {
    let state: quorate_files::State = read_snapshot(&mut snapshot)?;
    Ok(pause_all(&mut state.namespace().clone()))
}

pub(super) fn service(name: &str) -> Option<&'static Descriptor> {
    CATALOG.services().find(|service| service.name == name)
}

impl FirstStates {
    /// Writes the services' states.
    pub fn write(&mut self, cluster: &mut Bootstrap) -> Result<(), BootstrapError> {
        self.services
            .iter_mut()
            .try_for_each(|(service, state)| cluster.add_service(service, &mut **state))
    }
}
