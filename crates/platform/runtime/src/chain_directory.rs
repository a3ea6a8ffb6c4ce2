//! The subdirectory in which a chain replica stores its data. It is inside the node's data
//! directory, and contains `identity.json` and a `log/` directory for segments and snapshots.
//!
//! The directory has its own incarnation number, so a replica that loses its directory is treated
//! as a new replica. This prevents it from restarting the chain with an empty state.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_chain::{ChainKey, Instances, StoredReplica};
use quorate_contracts::{ClusterId, GroupId, Incarnation};
use quorate_storage::Identity;
use serde::{Deserialize, Serialize};

use crate::disk::write_atomically;
use crate::members::Lane;
use crate::os::random_u64;

/// A chain's identifiers, which must not change between versions.
#[derive(Clone, Copy, Debug)]
pub struct ChainName {
    /// The name of the chain's service, view and directory.
    pub name: &'static str,
    /// The chain's id in logs, backups and messages. No Raft group uses the same id.
    pub group: GroupId,
    /// The connections between its replicas.
    pub lane: Lane,
}

impl ChainName {
    /// Its row in the placement table.
    pub fn key(self) -> ChainKey {
        ChainKey { service: self.name, group: self.group }
    }
}

/// The directory of a chain replica, which may not exist yet.
#[derive(Clone, Debug)]
pub struct Directory(PathBuf);

/// The contents of `identity.json`. The replica keeps its own copy of the cluster id, because its
/// log checksums depend on that id and `quorate recover` gives the node a new one.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    cluster: ClusterId,
    incarnation: u64,
    /// Whether the placement table assigned this replica. Older builds, which run a replica on every member,
    /// do not write this field.
    #[serde(default)]
    is_placed: bool,
}

impl Directory {
    /// Locates a chain's directory inside a node's data directory.
    pub fn new(data_dir: &Path, chain: ChainName) -> Self {
        Self::of_service(data_dir, chain.name)
    }

    /// Like [`Self::new`], by the name of the chain's service.
    pub fn of_service(data_dir: &Path, service: &str) -> Self {
        Self(data_dir.join(service))
    }

    /// Locates the directory of a named instance's chain.
    pub fn of_instance(data_dir: &Path, service: &str, chain: &str) -> Self {
        Self(data_dir.join(format!("{service}-{chain}")))
    }

    /// The chains of named instances that have left any files in a data directory.
    pub fn instance_chains(data_dir: &Path, service: &str) -> BTreeSet<String> {
        let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
        let chain = |entry: fs::DirEntry| {
            let path = entry.path();
            let chain = path.file_stem()?.to_str()?.strip_prefix(service)?.strip_prefix('-')?;
            Instances::parse_chain(chain).map(|_| chain.to_owned())
        };
        entries.filter_map(chain).collect()
    }

    /// The directories of a service's own chain and of its instances' chains.
    pub fn all_of_service(data_dir: &Path, service: &str) -> Vec<Self> {
        let named = Self::instance_chains(data_dir, service).into_iter();
        let named = named.map(|chain| Self::of_instance(data_dir, service, &chain));
        [Self::of_service(data_dir, service)].into_iter().chain(named).collect()
    }

    /// Its name in the data directory.
    pub fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into()
    }

    /// Whether the replica has any files.
    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Whether the replica was placed by the placement table or inherited from an older build, or `None` if
    /// it does not exist. A replica with a damaged identity file counts as inherited, so that the chain is
    /// not placed elsewhere without this data. Opening such a replica fails.
    pub fn stored(&self) -> Option<StoredReplica> {
        let file = serde_json::from_slice::<IdentityFile>(&fs::read(self.identity_path()).ok()?);
        let is_placed = file.is_ok_and(|it| it.is_placed);
        Some(if is_placed { StoredReplica::Placed } else { StoredReplica::Inherited })
    }

    /// The directory that holds the segments and snapshots.
    pub fn log(&self) -> PathBuf {
        self.0.join("log")
    }

    /// Reads the identity of the replica's log without writing to disk. Returns `None` if there is
    /// no log.
    pub fn identity(&self, node: Identity) -> io::Result<Option<Identity>> {
        let file = match fs::read(self.identity_path()) {
            Ok(text) if self.log().exists() => {
                serde_json::from_slice(&text).map_err(io::Error::from)
            }
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => return Ok(None),
        };
        let IdentityFile { cluster, incarnation, .. } =
            file.map_err(|error| self.locate(&error))?;
        Ok(Some(Identity { cluster, incarnation: Incarnation(incarnation), ..node }))
    }

    /// Returns the identity of the replica's log, creating the directory if it is missing.
    pub fn open(&self, node: Identity) -> io::Result<Identity> {
        match self.identity(node)? {
            Some(identity) => Ok(identity),
            None => self.create(node).map_err(|error| self.locate(&error)),
        }
    }

    fn create(&self, node: Identity) -> io::Result<Identity> {
        let file =
            IdentityFile { cluster: node.cluster, incarnation: random_u64()?, is_placed: true };
        fs::create_dir_all(&self.0)?;
        write_atomically(&self.identity_path(), &serde_json::to_vec(&file)?)?;
        fs::create_dir_all(self.log())?;
        self.0.ancestors().take(2).try_for_each(|directory| File::open(directory)?.sync_all())?;
        Ok(Identity { incarnation: Incarnation(file.incarnation), ..node })
    }

    fn identity_path(&self) -> PathBuf {
        self.0.join("identity.json")
    }

    fn locate(&self, error: &io::Error) -> io::Error {
        io::Error::other(format!("{}: {error}", self.identity_path().display()))
    }

    /// Moves the files aside for inspection, replacing any that were moved aside earlier.
    pub fn quarantine(&self, reason: &str) -> io::Result<()> {
        let discarded = self.0.with_extension("discarded");
        tracing::warn!(reason, kept_in = %discarded.display(), "discarding this replica's data; it will copy the state from the chain");
        if discarded.exists() {
            fs::remove_dir_all(&discarded)?;
        }
        fs::rename(&self.0, discarded)
    }

    /// Deletes the replica's files. They are renamed first, so a crash leaves all of them or none.
    pub fn delete(&self) -> io::Result<()> {
        self.finish_deleting()?;
        fs::rename(&self.0, self.0.with_extension("deleted"))?;
        self.finish_deleting()
    }

    /// Deletes all remaining files of a deleted chain, including quarantined ones.
    pub fn delete_all(&self) -> io::Result<()> {
        let discarded = self.0.with_extension("discarded");
        if discarded.exists() {
            fs::remove_dir_all(discarded)?;
        }
        if self.exists() { self.delete() } else { self.finish_deleting() }
    }

    /// Whether a deletion of the files was interrupted.
    pub fn is_being_deleted(&self) -> bool {
        self.0.with_extension("deleted").exists()
    }

    /// Finishes an interrupted deletion. Large files are freed in small steps.
    pub fn finish_deleting(&self) -> io::Result<()> {
        if !self.is_being_deleted() {
            return Ok(());
        }
        let deleted = self.0.with_extension("deleted");
        File::open(self.data_dir())?.sync_all()?;
        for entry in fs::read_dir(deleted.join("log")).into_iter().flatten().flatten() {
            if let Ok(file) = File::options().write(true).open(entry.path()) {
                fs::remove_file(entry.path())?;
                quorate_bulk::free_deleted(file);
            }
        }
        fs::remove_dir_all(deleted)
    }

    /// Creates an anonymous temporary file on the data directory's disk.
    pub fn create_unnamed(&self) -> io::Result<File> {
        tempfile::tempfile_in(self.data_dir())
    }

    fn data_dir(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;

    use super::*;

    #[test]
    fn both_formats_of_the_identity_open_and_tell_who_wrote_them() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory(root.path().join("chain"));
        let node = Identity { cluster: ClusterId(1), node: NodeId(1), incarnation: Incarnation(1) };
        for (text, stored) in [
            (r#"{"cluster":7,"incarnation":9}"#, StoredReplica::Inherited),
            (r#"{"cluster":7,"incarnation":9,"is_placed":true}"#, StoredReplica::Placed),
        ] {
            fs::create_dir_all(directory.log()).unwrap();
            fs::write(directory.identity_path(), text).unwrap();
            fs::write(directory.log().join("1.log"), "entries").unwrap();
            assert_eq!(directory.open(node).unwrap().incarnation, Incarnation(9));
            assert_eq!(directory.stored(), Some(stored));
            directory.delete().unwrap();
            assert_eq!((directory.stored(), fs::read_dir(&root).unwrap().count()), (None, 0));
        }
        fs::create_dir_all(directory.log()).unwrap();
        fs::write(directory.identity_path(), "{").unwrap();
        assert!(directory.open(node).is_err());
        assert_eq!(directory.stored(), Some(StoredReplica::Inherited));
    }
}
