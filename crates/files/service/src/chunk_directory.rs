//! Decides whether a chunk directory may be used, and locks it.
//!
//! A master deletes any chunks that it does not recognize. To prevent data loss, each directory is
//! stamped with its cluster id, and a node refuses to use a directory that belongs to another
//! cluster. A known directory that has lost its stamp is not on its disk. The node writes nothing
//! there until the disk returns, or the operator marks the directory as a replacement.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate_runtime::disk::write_atomically;
use quorate_runtime::os::random_u64;
use quorate_runtime::threads::sync::lock;
use quorate_storage::is_shortage;
use serde::{Deserialize, Serialize};

use super::config::service_dir;
use super::known_disks::{DiskId, KnownDisks};
use super::spreading::Spreading;

const STAMP_FILE: &str = "identity.json";
const FORMAT: u32 = 1;
/// The file by which an operator accepts a new disk at a known directory.
const REPLACEMENT_FILE: &str = "use-this-disk";

pub(super) struct ChunkDirectory {
    pub(super) path: PathBuf,
    pub(super) spreading: Spreading,
    node: Arc<NodeDisks>,
    claim: Mutex<Option<Claim>>,
}

/// What the chunk directories of a node have in common.
struct NodeDisks {
    /// The service's directory. It keeps its original stamp even after `quorate recover` gives the
    /// cluster a new id.
    service_dir: PathBuf,
    stamp: Stamp,
    known: Mutex<KnownDisks>,
}

struct Claim {
    /// The handle that holds the directory's lock.
    _lock: File,
    stamp_file: FileId,
}

#[derive(PartialEq, Eq)]
struct FileId {
    device: u64,
    inode: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Stamp {
    format: u32,
    cluster: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    disk: Option<DiskId>,
}

impl ChunkDirectory {
    /// Checks the configured directories without writing to them. A broken disk is tolerated, but
    /// a disk that belongs to another cluster prevents the node from starting.
    pub(super) fn check_all(
        paths: Vec<PathBuf>,
        data_dir: &Path,
        cluster: u64,
        was_recovered: bool,
    ) -> Result<Vec<Self>, String> {
        let service_dir = service_dir(data_dir);
        let cluster = match was_recovered.then(|| Stamp::read(&service_dir)) {
            Some(Ok(earlier)) => earlier.cluster,
            Some(Err(error)) if error.kind() == ErrorKind::InvalidData => {
                return Err(error.to_string());
            }
            _ => cluster,
        };
        let stamp = Stamp { format: FORMAT, cluster, disk: None };
        for path in &paths {
            Stamp::read(path).map_or(Ok(()), |found| stamp.check(found, path))?;
        }
        let known = Mutex::new(KnownDisks::open(data_dir, &paths)?);
        let node = Arc::new(NodeDisks { service_dir, stamp, known });
        let directory = |path| Self {
            path,
            spreading: Spreading::default(),
            node: node.clone(),
            claim: Mutex::default(),
        };
        Ok(paths.into_iter().map(directory).collect())
    }

    /// Whether the node has stored chunks in any directory.
    pub(super) fn was_any_used(&self) -> bool {
        self.node.service_dir.exists() || !lock(&self.node.known).is_empty()
    }

    /// Whether the directory is claimed. This does not wait for the lock, so it can return a false negative.
    pub(super) fn is_claimed(&self) -> bool {
        self.claim.try_lock().is_ok_and(|claim| claim.is_some())
    }

    /// Checks that the directory is still on its disk. If it is not claimed yet, creates, locks and
    /// stamps it, and remembers the disk across restarts.
    pub(super) fn claim(&self) -> io::Result<&Path> {
        let mut claim = lock(&self.claim);
        if let Some(held) = &*claim {
            match FileId::of_stamp(&self.path) {
                Ok(found) if found == held.stamp_file => {}
                Err(error) if is_shortage(&error) => return Err(error),
                _ => {
                    *claim = None;
                    return Err(self.absence("its directory has been unmounted or emptied"));
                }
            }
        }
        if claim.is_none() {
            *claim = Some(self.open()?);
        }
        Ok(&self.path)
    }

    fn open(&self) -> io::Result<Claim> {
        let found = match Stamp::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => Some(found?),
        };
        let marker = self.path.join(REPLACEMENT_FILE);
        let is_replacement = marker.exists();
        self.admit(found, is_replacement)?;
        let directory = lock_directory(&self.path)?;
        let id = self.stamp(found)?;
        let mut known = lock(&self.node.known);
        self.stamp_service_dir()?;
        known.insert(&self.path, id);
        let is_remembered = known.save_or_warn();
        drop(known);
        if is_replacement && is_remembered {
            fs::remove_file(marker)?;
        }
        let stamp_file = FileId::of_stamp(&self.path)?;
        Ok(Claim { _lock: directory, stamp_file })
    }

    fn admit(&self, found: Option<Stamp>, is_replacement: bool) -> io::Result<()> {
        if let Some(found) = found {
            self.node.stamp.check(found, &self.path).map_err(io::Error::other)?;
        }
        let known = lock(&self.node.known);
        match found {
            _ if is_replacement => Ok(()),
            None if known.contains(&self.path) => {
                Err(self.absence("its directory is missing or empty"))
            }
            Some(found) if !known.accepts(&self.path, found.disk) => {
                Err(self.absence("its directory is not the one that this node has used"))
            }
            _ => Ok(()),
        }
    }

    /// Writes the stamp if it is missing or lacks an id, and returns the disk's id.
    fn stamp(&self, found: Option<Stamp>) -> io::Result<Option<DiskId>> {
        if let Some(found) = found.filter(|found| found.disk.is_some()) {
            return Ok(found.disk);
        }
        let disk = Some(DiskId(random_u64()?));
        match (Stamp { disk, ..self.node.stamp }).write(&self.path) {
            // A disk that is full or read-only must still serve its chunks.
            Err(_) if found.is_some() => Ok(None),
            written => written.map(|()| disk),
        }
    }

    /// The caller holds the lock of the known disks, so one directory does this at a time.
    fn stamp_service_dir(&self) -> io::Result<()> {
        let NodeDisks { service_dir, stamp, .. } = &*self.node;
        if Stamp::read(service_dir).is_ok_and(|found| found.cluster == stamp.cluster) {
            return Ok(());
        }
        create_durably(service_dir).and_then(|_| stamp.write(service_dir))
    }

    /// The error by which a [`Volume`](quorate_files::Volume) reports that its disk is absent.
    fn absence(&self, what: &str) -> io::Error {
        let marker = self.path.join(REPLACEMENT_FILE);
        let help = format!("mount the disk, or accept a new one by creating {}", marker.display());
        io::Error::new(ErrorKind::NotConnected, format!("{what}; {help}"))
    }
}

fn lock_directory(path: &Path) -> io::Result<File> {
    let directory = create_durably(path)?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::Error(error)) => Err(error),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other(format!("{} is in use by another node", path.display())))
        }
    }
}

/// Opens a directory, creating it and its parents if they are missing. New directories are
/// accessible only to the current user.
fn create_durably(path: &Path) -> io::Result<File> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|directory| !directory.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(|parent| File::open(parent)?.sync_all())?;
    File::open(path)
}

impl FileId {
    fn of_stamp(directory: &Path) -> io::Result<Self> {
        let found = fs::metadata(directory.join(STAMP_FILE))?;
        Ok(Self { device: found.dev(), inode: found.ino() })
    }
}

impl Stamp {
    fn read(directory: &Path) -> io::Result<Self> {
        let path = directory.join(STAMP_FILE);
        serde_json::from_slice(&fs::read(&path)?).map_err(|error| {
            io::Error::new(ErrorKind::InvalidData, format!("{}: {error}", path.display()))
        })
    }

    fn write(self, directory: &Path) -> io::Result<()> {
        write_atomically(&directory.join(STAMP_FILE), &serde_json::to_vec(&self)?)
    }

    fn check(self, found: Self, directory: &Path) -> Result<(), String> {
        let Self { format, cluster, .. } = found;
        let directory = directory.display();
        if format != self.format {
            Err(format!(
                "{directory} has format {format}, and this build reads {FORMAT}: use a newer build"
            ))
        } else if cluster != self.cluster {
            Err(format!(
                "{directory} holds the chunks of another cluster ({cluster:x}), which this one would delete: move it away, or change `directories` in `[files]`"
            ))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A data directory, and beside it the chunk directories.
    struct Host(tempfile::TempDir);

    impl Host {
        fn new() -> Self {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir(root.path().join("data")).unwrap();
            Self(root)
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn start(&self, names: &[&str]) -> Vec<ChunkDirectory> {
            let paths = names.iter().map(|name| self.path(name)).collect();
            ChunkDirectory::check_all(paths, &self.path("data"), 42, false).unwrap()
        }

        /// Starts the node, and returns which of its directories it uses.
        fn uses(&self, names: &[&str]) -> Vec<bool> {
            self.start(names).iter().map(is_usable).collect()
        }

        fn rename(&self, from: &str, to: &str) {
            fs::rename(self.path(from), self.path(to)).unwrap();
        }

        /// Leaves an empty mount point.
        fn unmount(&self, name: &str) {
            self.rename(name, "unmounted");
            fs::create_dir(self.path(name)).unwrap();
        }

        fn files(&self, name: &str) -> usize {
            fs::read_dir(self.path(name)).unwrap().count()
        }
    }

    fn is_usable(directory: &ChunkDirectory) -> bool {
        let error = directory.claim().err();
        assert!(error.iter().all(|it| it.kind() == ErrorKind::NotConnected), "{error:?}");
        error.is_none()
    }

    #[test]
    fn an_empty_mount_point_is_left_alone_until_its_disk_returns() {
        let host = Host::new();
        assert_eq!(host.uses(&["a", "b"]), [true, true]);
        host.unmount("a");
        assert_eq!(host.uses(&["a", "b", "new"]), [false, true, true]);
        assert_eq!(host.files("a"), 0);
        host.rename("unmounted", "a");
        assert_eq!(host.uses(&["a", "b"]), [true, true]);
    }

    #[test]
    fn a_running_node_notices_an_unmount_and_the_return() {
        let host = Host::new();
        let directory = host.start(&["a"]).remove(0);
        assert!(is_usable(&directory));
        host.unmount("a");
        assert!(!is_usable(&directory) && !is_usable(&directory));
        host.rename("unmounted", "a");
        assert!(is_usable(&directory));
    }

    #[test]
    fn the_default_directory_is_known_even_if_its_parent_is_gone() {
        let host = Host::new();
        assert_eq!(host.uses(&["data/files/chunks"]), [true]);
        host.rename("data/files", "unmounted");
        let directory = host.start(&["data/files/chunks"]).remove(0);
        assert!(directory.was_any_used() && !is_usable(&directory));
        assert!(!host.path("data/files").exists());
    }

    #[test]
    fn a_marked_replacement_is_used_and_the_old_disk_is_forgotten() {
        let host = Host::new();
        assert_eq!(host.uses(&["a"]), [true]);
        host.unmount("a");
        fs::write(host.path("a").join(REPLACEMENT_FILE), "").unwrap();
        assert_eq!(host.uses(&["a"]), [true]);
        assert!(!host.path("a").join(REPLACEMENT_FILE).exists());
        assert_eq!(host.uses(&["a"]), [true]);
        host.rename("a", "replacement");
        host.rename("unmounted", "a");
        assert_eq!(host.uses(&["a"]), [false]);
    }

    #[test]
    fn disks_can_change_places_and_leave_the_configuration() {
        let host = Host::new();
        assert_eq!(host.uses(&["a", "b"]), [true, true]);
        for (from, to) in [("a", "aside"), ("b", "a"), ("aside", "b")] {
            host.rename(from, to);
        }
        assert_eq!(host.uses(&["a", "b"]), [true, true]);
        host.unmount("b");
        assert_eq!(host.uses(&["a", "b"]), [true, false]);
        assert_eq!(host.uses(&["a"]), [true]);
        assert_eq!(host.uses(&["a", "b"]), [true, true]);
    }

    #[test]
    fn a_disk_whose_stamp_has_no_id_is_recorded() {
        let host = Host::new();
        let stamp = r#"{"format":1,"cluster":42}"#;
        for name in ["a", "data/files"] {
            fs::create_dir(host.path(name)).unwrap();
            fs::write(host.path(name).join(STAMP_FILE), stamp).unwrap();
        }
        let directory = host.start(&["a"]).remove(0);
        assert!(is_usable(&directory) && is_usable(&directory));
        drop(directory);
        host.unmount("a");
        assert_eq!(host.uses(&["a"]), [false]);
        fs::write(host.path("a").join(STAMP_FILE), stamp).unwrap();
        assert_eq!(host.uses(&["a"]), [false], "an older build has filled the mount point");
    }

    #[test]
    fn a_stamp_with_an_id_opens() {
        let stamp: Stamp =
            serde_json::from_str(include_str!("../fixtures/identity-with-disk.json")).unwrap();
        assert_eq!(stamp, Stamp { format: 1, cluster: 42, disk: Some(DiskId(7)) });
    }
}
