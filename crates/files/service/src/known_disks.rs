//! Remembers which disk the node has used at each chunk directory, so that it can tell a new disk
//! from the empty mount point of a known one.
//!
//! The list is in the data directory itself, because the service's subdirectory may be a mount too.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_runtime::disk::{absolute, write_atomically};
use serde::{Deserialize, Serialize};

const FILE: &str = "chunk-disks.json";
const FORMAT: u32 = 1;

/// The random number in a disk's stamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct DiskId(pub(super) u64);

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct List {
    format: u32,
    /// A disk has no id if its old stamp could not be replaced.
    disks: BTreeMap<String, Option<DiskId>>,
}

pub(super) struct KnownDisks {
    file: PathBuf,
    list: List,
    saved: List,
}

impl KnownDisks {
    /// Reads the list, and forgets the directories that have left the configuration.
    pub(super) fn open(data_dir: &Path, configured: &[PathBuf]) -> Result<Self, String> {
        let file = data_dir.join(FILE);
        let explain = |error: io::Error| format!("{}: {error}", file.display());
        let saved = read(&file).map_err(explain)?;
        let mut list = saved.clone();
        list.disks.retain(|known, _| configured.iter().any(|path| key(path) == *known));
        let mut known = Self { file, list, saved };
        known.save_or_warn();
        Ok(known)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.disks.is_empty()
    }

    pub(super) fn contains(&self, directory: &Path) -> bool {
        self.list.disks.contains_key(&key(directory))
    }

    /// Whether a stamped disk may be used at a directory. Known disks may change places.
    pub(super) fn accepts(&self, directory: &Path, found: Option<DiskId>) -> bool {
        let expected = self.list.disks.get(&key(directory)).copied().flatten();
        expected.is_none() || (found.is_some() && self.list.disks.values().any(|id| *id == found))
    }

    /// Notes the disk at a directory. The one that was there is forgotten, unless the two have
    /// changed places.
    pub(super) fn insert(&mut self, directory: &Path, id: Option<DiskId>) {
        let directory = key(directory);
        if let Some(former @ Some(_)) = self.list.disks.insert(directory.clone(), id) {
            let others = self.list.disks.iter_mut().filter(|(other, _)| **other != directory);
            others.filter(|(_, it)| id.is_some() && **it == id).for_each(|(_, it)| *it = former);
        }
    }

    /// Returns whether the file is up to date. A full data directory must not stop the chunk disks.
    pub(super) fn save_or_warn(&mut self) -> bool {
        if self.list != self.saved {
            let text = serde_json::to_vec(&self.list).map_err(io::Error::from);
            match text.and_then(|text| write_atomically(&self.file, &text)) {
                Ok(()) => self.saved = self.list.clone(),
                Err(error) => {
                    tracing::warn!(%error, file = %self.file.display(), "cannot store the list of chunk disks; the next start tries again")
                }
            }
        }
        self.list == self.saved
    }
}

fn read(file: &Path) -> io::Result<List> {
    let text = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Ok(List { format: FORMAT, disks: BTreeMap::new() });
        }
        text => text?,
    };
    let list: List = serde_json::from_slice(&text).map_err(|error| {
        io::Error::other(format!(
            "{error}: check that all chunk disks are mounted, and delete the file"
        ))
    })?;
    let is_known = list.format == FORMAT;
    is_known.then_some(list).ok_or_else(|| io::Error::other("unknown format: use a newer build"))
}

fn key(directory: &Path) -> String {
    absolute(directory).components().collect::<PathBuf>().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_format_1_names_its_disks() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/chunk-disks-1.json");
        let list = read(&file).unwrap();
        let known = KnownDisks { file, saved: list.clone(), list };
        for (directory, found, is_accepted) in [
            ("/mnt/a/chunks/", Some(7), true),
            ("/mnt/a/chunks", Some(8), true),
            ("/mnt/a/chunks", Some(9), false),
            ("/mnt/a/chunks", None, false),
            ("/mnt/read-only", None, true),
            ("/mnt/new", Some(9), true),
        ] {
            let accepts = known.accepts(Path::new(directory), found.map(DiskId));
            assert_eq!(accepts, is_accepted, "{found:?} at {directory}");
        }
    }
}
