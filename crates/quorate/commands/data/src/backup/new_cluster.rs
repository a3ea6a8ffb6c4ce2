//! Turns a backup into the first state of a new cluster. Everything is read and checked before a
//! directory is written.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_contracts::NodeId;
use quorate_files_service::{DESCRIPTOR, first_state};
use quorate_management::records::from_backup;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, RestoreOptions, RevisionGap};
use quorate_runtime::records::Records;
use quorate_s3::Paused;
use quorate_server::{Bootstrap, BootstrapError, CATALOG};

use super::options::{Password, unreadable};
use super::saved::{not_loaded, select};
use super::{Contents, FILES, RECORDS, paused};
use crate::repository::{Access, Manifest, Part, Repository};

/// A backup that needs no further access to its path, so a thread of another user can load it.
pub struct Source(Opened);

enum Opened {
    File(PathBuf, File),
    /// The parts that a new cluster starts with.
    Repository(PathBuf, Manifest, Vec<Content>),
}

enum Content {
    /// A part's name and bytes.
    Bytes(String, Vec<u8>),
    /// The namespace may not fit in memory, so it is loaded straight from the repository.
    Files(Box<quorate_files::State>, Vec<Paused>),
}

impl Content {
    fn read(repository: &Repository, backup: u64, part: &Part) -> Result<Self, Failure> {
        if part.name != FILES {
            let bytes = repository.joined(&part.pieces).map_err(unreadable)?;
            return Ok(Self::Bytes(part.name.clone(), bytes));
        }
        let (state, paused) =
            first_state(&mut repository.reader(&part.pieces), backup).map_err(not_loaded)?;
        Ok(Self::Files(state.into(), paused))
    }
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
        if path.is_dir() || crate::repository::is_url(path) || password.is_set() || id.is_some() {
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
        let parts = parts.map(|part| Content::read(&repository, manifest.id, part));
        let parts = parts.collect::<Result<_, _>>()?;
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
        manifest.omitted.iter().for_each(|it| print_message(&format!("not in this backup: {it}")));
        let has_more = !manifest.chunks.is_empty() || parts.len() < manifest.parts.len();
        let root = root.display();
        let backup = manifest.name();
        let next_step = has_more.then(|| {
            format!(
                "The contents of files, the guests and the named Redis instances are not restored yet. Once all\n\
                 nodes run, do that with this command, and with --cluster and --password-file if you need them:\n\n  \
                 quorate restore --repository {root} --backup {backup} --finish"
            )
        });
        let options = RestoreOptions { backup: manifest.id, gap };
        let mut first =
            FirstStates { next_step, backup, voters: manifest.voters, ..Default::default() };
        for part in parts {
            let (name, bytes) = match part {
                Content::Bytes(name, bytes) => (name, bytes),
                Content::Files(state, paused) => {
                    first.services.push((&DESCRIPTOR, state));
                    first.paused = paused;
                    continue;
                }
            };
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
