//! The subdirectory in which a chain replica stores its data. It is inside the node's data
//! directory, and contains `identity.json` and a `log/` directory for segments and snapshots.
//!
//! The directory has its own incarnation number, so a replica that loses its directory is treated
//! as a new replica. This prevents it from restarting the chain with an empty state.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_contracts::{ClusterId, Incarnation};
use quorate_storage::Identity;
use serde::{Deserialize, Serialize};

use super::ChainName;
use crate::disk::write_atomically;
use crate::os::random_u64;

/// The directory of a chain replica, which may not exist yet.
#[derive(Clone, Debug)]
pub struct Directory(PathBuf);

/// The contents of `identity.json`. The replica keeps its own copy of the cluster id, because its
/// log checksums depend on that id and `quorate recover` gives the node a new one.
#[derive(Serialize, Deserialize)]
struct IdentityFile {
    cluster: u64,
    incarnation: u64,
}

impl Directory {
    /// Locates a chain's directory inside a node's data directory.
    pub fn new(data_dir: &Path, chain: ChainName) -> Self {
        Self(data_dir.join(chain.name))
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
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
        let IdentityFile { cluster, incarnation } = file.map_err(|error| self.locate(&error))?;
        Ok(Some(Identity {
            cluster: ClusterId(cluster),
            incarnation: Incarnation(incarnation),
            ..node
        }))
    }

    /// Returns the identity of the replica's log, creating the directory if it is missing.
    pub(crate) fn open(&self, node: Identity) -> io::Result<Identity> {
        match self.identity(node)? {
            Some(identity) => Ok(identity),
            None => self.create(node).map_err(|error| self.locate(&error)),
        }
    }

    fn create(&self, node: Identity) -> io::Result<Identity> {
        let file = IdentityFile { cluster: node.cluster.0, incarnation: random_u64()? };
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
    pub(super) fn quarantine(&self, reason: &str) -> io::Result<()> {
        let aside = self.0.with_extension("discarded");
        tracing::warn!(reason, kept_in = %aside.display(), "discarding this replica's data; it will copy the state from the chain");
        if aside.exists() {
            fs::remove_dir_all(&aside)?;
        }
        fs::rename(&self.0, aside)
    }
}
