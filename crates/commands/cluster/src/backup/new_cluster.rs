//! Converts a backup into the initial state of a new cluster. Everything is read and verified before any
//! directory is written.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use quorate_backup::{Access, Manifest, Part, Repository, StoreError};
use quorate_cli::data_dir::{as_owner_of, random_id};
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_contracts::{ClusterId, NodeId};
use quorate_controller::lending::{Claims, LoanRequest, Pool, Terms};
use quorate_files_service::{DESCRIPTOR, LoadError, first_state};
use quorate_management::offline::Restored;
use quorate_management::records::from_backup;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, RestoreOptions, TokenJump};
use quorate_runtime::cluster::records::Records;
use quorate_s3::Paused;
use quorate_server::{Bootstrap, BootstrapError, CATALOG, NewNode};
use quorate_storage::Identity;

use super::options::{Password, Without};
use super::saved::{not_loaded, select};
use super::{Contents, FILES, RECORDS, events};
use crate::import::not_created;

/// An opened backup. Loading it needs no further access to its path, so a thread that runs as another user
/// can do that.
pub(crate) struct Source(Opened);

enum Opened {
    File(PathBuf, File),
    /// The parts that a new cluster starts with, unless they are left out.
    Repository(PathBuf, Manifest, Vec<Content>),
}

enum Content {
    /// A part's name and bytes.
    Bytes(String, Vec<u8>),
    /// The namespace may not fit in memory, so it is loaded straight from the repository.
    Files(Box<quorate_files::State>, Vec<Paused>),
    /// The name of a part that the operator leaves out.
    LeftOut(String),
}

impl Content {
    fn read(repository: &Repository, backup: u64, part: &Part) -> Result<Self, LoadError> {
        if part.name != FILES {
            let bytes = repository.joined(&part.pieces).map_err(LoadError::Snapshot)?;
            return Ok(Self::Bytes(part.name.clone(), bytes));
        }
        match first_state(&mut repository.reader(&part.pieces), backup) {
            Ok((state, paused)) => Ok(Self::Files(state.into(), paused)),
            // The decoder's error does not distinguish an outage from corruption, but the repository's error
            // does.
            Err(LoadError::Snapshot(error)) => {
                let cause = part.pieces.iter().find_map(|id| repository.piece(id).err());
                Err(LoadError::Snapshot(cause.unwrap_or(error)))
            }
            Err(local) => Err(local),
        }
    }

    /// Reads all parts. It continues after a damaged part, so that the failure can list all damaged parts.
    fn read_all(
        repository: &Repository,
        manifest: &Manifest,
        without: &Without,
    ) -> Result<Vec<Self>, Failure> {
        let mut contents = Vec::new();
        let mut damaged = Vec::new();
        for part in manifest.saved_parts().filter(|part| !part.is_item()) {
            if without.has(&part.name) {
                contents.push(Self::LeftOut(part.name.clone()));
                continue;
            }
            match Self::read(repository, manifest.id, part) {
                Ok(content) => contents.push(content),
                Err(LoadError::Snapshot(error)) if StoreError::of(&error).is_none() => {
                    damaged.push((part.name.as_str(), error));
                }
                Err(other) => return Err(not_loaded(other)),
            }
        }
        if damaged.is_empty() { Ok(contents) } else { Err(lost(&damaged)) }
    }
}

fn lost(parts: &[(&str, io::Error)]) -> Failure {
    let names = Vec::from_iter(parts.iter().map(|(name, _)| *name));
    let causes = Vec::from_iter(parts.iter().map(|(_, error)| error.to_string()));
    let help = format!(
        "add `--without {}` to restore the rest; `quorate backup verify` says which backups are whole",
        names.join(",")
    );
    Failure::new(Kind::Data, format!("restore {}", names.join(" and ")), causes.join("; "), help)
}

/// The initial state of a new cluster.
#[derive(Default)]
pub(crate) struct FirstStates {
    /// The users and settings.
    pub(crate) records: Records,
    /// How to restore the rest, if there is any.
    pub(crate) next_step: Option<String>,
    /// The parts that are not restored, each with the reason.
    pub(crate) left_out: Vec<String>,
    /// The identity of the data directory, if `restore --to` has written the services' states.
    pub(crate) written: Option<Identity>,
    pub(super) backup: String,
    pub(super) paused: Vec<Paused>,
    pub(super) voters: Vec<NodeId>,
    pub(super) services: Vec<(&'static Descriptor, Box<dyn FirstState>)>,
}

impl Source {
    /// Opens a file, or a backup in a repository.
    pub(crate) fn open(
        path: &Path,
        password: &Password,
        id: Option<&str>,
        without: &Without,
    ) -> Result<Self, Failure> {
        let has_options = password.file().is_some() || id.is_some() || !without.is_empty();
        if path.is_dir() || quorate_backup::is_url(path) || has_options {
            return Self::in_repository(path, password, id, without);
        }
        Ok(Self(Opened::File(path.into(), Contents::open(path)?)))
    }

    pub(super) fn in_repository(
        root: &Path,
        password: &Password,
        id: Option<&str>,
        without: &Without,
    ) -> Result<Self, Failure> {
        let repository = password.open(root, Access::Read)?;
        let manifest = select(&repository, id)?;
        let parts = Content::read_all(&repository, &manifest, without)?;
        Ok(Self(Opened::Repository(root.into(), manifest, parts)))
    }

    /// Reads the states, and prepares them for a new cluster.
    pub(crate) fn load(self, jump: TokenJump) -> Result<FirstStates, Failure> {
        let (root, manifest, parts) = match self.0 {
            Opened::File(path, file) => {
                return Ok(Contents::of(&path, file)?.into_first_states(jump));
            }
            Opened::Repository(root, manifest, parts) => (root, manifest, parts),
        };
        manifest.omitted.iter().for_each(|it| print_message(&format!("not in this backup: {it}")));
        let lacks_files =
            parts.iter().any(|it| matches!(it, Content::LeftOut(name) if name == FILES));
        let flag = if lacks_files { " --without files" } else { "" };
        let has_chunks = !manifest.chunks.is_empty() && !lacks_files;
        let has_more = has_chunks || parts.len() < manifest.saved_parts().count();
        let root = root.display();
        let backup = manifest.name();
        let next_step = has_more.then(|| {
            format!(
                "The contents of files, the guests and the named Redis instances are not restored yet. Once all\n\
                 nodes run, do that with this command, and with --cluster and --password-file if you need them:\n\n  \
                 quorate restore --repository {root} --backup {backup} --finish{flag}"
            )
        });
        let options = RestoreOptions { backup: manifest.id, jump };
        let mut first =
            FirstStates { next_step, backup, voters: manifest.voters, ..Default::default() };
        for part in parts {
            let (name, bytes) = match part {
                Content::Bytes(name, bytes) => (name, bytes),
                Content::LeftOut(name) => {
                    first.left_out.push(Without::describe(&name));
                    continue;
                }
                Content::Files(state, paused) => {
                    first.services.push((&DESCRIPTOR, state));
                    first.paused = paused;
                    continue;
                }
            };
            let malformed = |error| lost(&[(&name, error)]);
            match service(&name).map(|service| (service, service.backup)) {
                Some((service, Backup::Group(_, restore) | Backup::Chain(_, restore))) => {
                    first
                        .services
                        .push((service, restore(&mut &bytes[..], options).map_err(malformed)?));
                }
                None if name == RECORDS => {
                    first.records =
                        from_backup(&mut &bytes[..]).map_err(malformed)?.unwrap_or_default();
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
        if !has_more {
            // If there is a next step, `restore --finish` reports the omitted parts instead, and fails.
            first.left_out.extend(manifest.omitted);
        }
        first.left_out.iter().for_each(|it| print_message(&format!("not restored: {it}")));
        events::announce_paused(&first.paused);
        first.make_first_claims();
        Ok(first)
    }
}

pub(super) fn service(name: &str) -> Option<&'static Descriptor> {
    CATALOG.services().find(|service| service.name == name)
}

impl FirstStates {
    /// Records an empty memory claim for each restored service that has none. A service that has data but no
    /// claim is assumed to come from an older release, and keeps its whole share of memory. That would leave
    /// no memory for the backup's Redis instances.
    fn make_first_claims(&mut self) {
        let Ok(mut claims) = Claims::read(&self.records) else { return };
        let names = self.services.iter().map(|(service, _)| service.name);
        let unclaimed = names.filter(|name| !claims.contains(name));
        let nothing = Terms { floor: 0, share: 0, most: 0 };
        let pool = Pool(unclaimed.map(|name| (name.to_owned(), nothing)).collect());
        for service in pool.0.keys() {
            pool.claim(&mut claims, service, LoanRequest::default(), false);
        }
        // This fails only if the records are full, and the services then keep their shares.
        _ = self.records.apply(vec![claims.put(&self.records)]);
    }

    /// Writes the directory of a first node, which starts only once `init` has added the users.
    /// Returns the cluster's id.
    pub(super) fn write_with_users(&mut self, directory: &Path) -> Result<u64, Failure> {
        let cluster = random_id("create a cluster")?;
        let records = self.records.clone();
        let data_dir = directory.join(NewNode::DATA);
        as_owner_of(directory, || {
            Restored::write(directory, &data_dir, ClusterId(cluster), records, |it| self.write(it))
                .map_err(not_created)
        })?;
        Ok(cluster)
    }

    /// Reads the state that [`Self::write_with_users`] wrote to a node's directory. Returns an empty state if
    /// there is none.
    pub(crate) fn written_to(directory: &Path) -> Result<Self, Failure> {
        let restored = Restored::read(directory).map_err(|error| {
            let what = format!("read the restored backup in {}", directory.display());
            Failure::new(Kind::Data, what, error, "remove the directory, and restore it again")
        })?;
        let Some(Restored { identity, records }) = restored else { return Ok(Self::default()) };
        Ok(Self { records, written: Some(identity), ..Self::default() })
    }

    /// Writes the services' states.
    pub(crate) fn write(&mut self, cluster: &mut Bootstrap) -> Result<(), BootstrapError> {
        self.services
            .iter_mut()
            .try_for_each(|(service, state)| cluster.add_service(service, &mut **state))
    }
}
