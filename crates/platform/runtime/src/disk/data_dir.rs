//! Manages a node's data directory. A data directory is created once, for one node of one cluster.
//! Only one process can use it at a time, and only its owner can enter it.
//!
//! ```text
//! DIR/access/         the access log
//! DIR/identity.json   cluster, node, incarnation, format; whether it joined a running cluster; its role
//! DIR/level           the formats that the directory may hold
//! DIR/lock            held while a process uses the directory; holds its pid
//! DIR/parts.json      whether the node has a log, and which subdirectories are mounts
//! DIR/peers.json      the incarnations of the other members, as first seen
//! DIR/members.json    the list of members, once it was changed: where to find them at the next start
//! DIR/records         the newest known users, settings and certificate authority
//! DIR/skips.json      the entries that an operator has skipped, if any
//! DIR/log/            segments and snapshots (docs/internals/storage.md)
//! ```
//!
//! After `quorate recover`, the last five items are stored in `DIR/recovered-INCARNATION/`, and
//! `identity.json` points to that subdirectory. Replacing `identity.json` therefore switches to the
//! new incarnation atomically.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_contracts::{BUILD_LEVEL, ClusterId, Incarnation, LOWEST_LEVEL, NodeId};
use quorate_roster::{Member, Roster, RosterVersion};
use quorate_storage::Identity;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{MemberState, StoredLevel, make_private_directory};
use crate::os::random_u64;

const FORMAT: u32 = 1;
/// How many times to try to acquire a lock that another process holds, and how long to pause
/// between attempts.
const LOCK_TRIES: u32 = 40;
const LOCK_PAUSE: Duration = Duration::from_millis(25);

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The directory that contains everything except the identity file and the lock file.
    home: PathBuf,
    identity: Identity,
    member_state: MemberState,
    is_migrated: bool,
    lock: File,
}

/// Each recovery creates a subdirectory whose name starts with this prefix.
const GENERATION_PREFIX: &str = "recovered-";
const SKIPS: &str = "skips.json";
/// The name of a marker file in a node's directory. While it exists, the data directory there holds a
/// restored backup, and `quorate init` has yet to add the backup's users.
pub const RESTORED_USERS: &str = "restored-users";

/// A new incarnation of a data directory that is still being written.
#[derive(Debug)]
pub struct Generation {
    /// The identity that the directory will have.
    pub identity: Identity,
    name: String,
    home: PathBuf,
}

impl Generation {
    /// The file with the skips of the new incarnation.
    pub fn skips(&self) -> PathBuf {
        self.home.join(SKIPS)
    }

    /// The log directory of the new incarnation.
    pub fn log(&self) -> PathBuf {
        self.home.join("log")
    }
}

/// The reason why a data directory cannot be used. The directory is left unchanged.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum DataDirError {
    #[error("{path} is not a data directory")]
    NotFormatted { path: PathBuf },
    #[error("{path} is in use by process {pid}")]
    InUse { path: PathBuf, pid: String },
    #[error("{path} belongs to {found}, not to {wanted}")]
    Foreign { path: PathBuf, found: String, wanted: String },
    #[error("{path} is already a data directory")]
    Exists { path: PathBuf },
    #[error("{path} holds a restored backup, which starts only with its users")]
    Restored { path: PathBuf },
    #[error("{path} is missing or empty, but this member has written a log there")]
    LogGone { path: PathBuf },
    #[error("{path} is missing or empty, but it was on a file system of its own")]
    NotMounted { path: PathBuf },
    #[error("{path} has format {found}; this build reads {FORMAT}")]
    Version { path: PathBuf, found: u32 },
    #[error("{path} has format level {level}, and this build needs at least {LOWEST_LEVEL}")]
    OldLevel { path: PathBuf, level: u32 },
    #[error("{path} has format level {level}, and this build knows only level {BUILD_LEVEL}")]
    NewLevel { path: PathBuf, level: u32 },
    #[error("{path} is damaged, so the formats in use are unknown")]
    DamagedLevel { path: PathBuf },
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("cannot read {path}: {error}")]
    Unreadable { path: PathBuf, error: serde_json::Error },
}

#[derive(Serialize, Deserialize)]
struct IdentityFile {
    format: u32,
    cluster: ClusterId,
    node: NodeId,
    incarnation: Incarnation,
    /// The name of the subdirectory that holds this incarnation's files, or an empty string if they
    /// are directly in the data directory.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    home: String,
    #[serde(flatten)]
    member_state: MemberState,
}

#[derive(Serialize, Deserialize)]
struct RosterFile {
    version: u64,
    members: BTreeMap<NodeId, MemberFile>,
}

#[derive(Serialize, Deserialize)]
struct MemberFile {
    votes: bool,
    address: String,
    published: BTreeMap<String, String>,
}

impl From<&Roster> for RosterFile {
    fn from(roster: &Roster) -> Self {
        let file = |Member { votes, address, published }| MemberFile { votes, address, published };
        let members = roster.members.iter().map(|(id, member)| (*id, file(member.clone())));
        Self { version: roster.version.0, members: members.collect() }
    }
}

impl From<RosterFile> for Roster {
    fn from(file: RosterFile) -> Self {
        let member =
            |MemberFile { votes, address, published }| Member { votes, address, published };
        let members = file.members.into_iter().map(|(id, file)| (id, member(file)));
        Self { version: RosterVersion(file.version), members: members.collect() }
    }
}

impl DataDir {
    /// Initializes a data directory for a node of a cluster.
    pub fn format(path: &Path, cluster: ClusterId, node: NodeId) -> Result<(), DataDirError> {
        Self::seal(path, Self::prepare(path, cluster, node)?)
    }

    /// Generates the identity of a new data directory. The directory cannot be used until
    /// [`Self::seal`] is called.
    pub fn prepare(
        path: &Path,
        cluster: ClusterId,
        node: NodeId,
    ) -> Result<Identity, DataDirError> {
        let path = &absolute(path);
        let io = |error| DataDirError::Io { path: path.to_path_buf(), error };
        if Self::is_formatted(path) {
            return Err(DataDirError::Exists { path: path.to_path_buf() });
        }
        Self::check_is_not_restored(path)?;
        make_private_directory(path).map_err(io)?;
        fs::create_dir_all(path.join("log")).map_err(io)?;
        StoredLevel::NEW.write(path)?;
        let incarnation = Incarnation(random_u64().map_err(io)?);
        Ok(Identity { cluster, node, incarnation })
    }

    /// Turns a prepared directory into a usable data directory.
    pub fn seal(path: &Path, identity: Identity) -> Result<(), DataDirError> {
        Self::identify(path, identity, String::new(), MemberState::default())
    }

    /// Writes `identity.json`.
    fn identify(
        path: &Path,
        identity: Identity,
        home: String,
        member_state: MemberState,
    ) -> Result<(), DataDirError> {
        let Identity { cluster, node, incarnation } = identity;
        let identity =
            IdentityFile { format: FORMAT, cluster, node, incarnation, home, member_state };
        let text = serde_json::to_vec_pretty(&identity).unwrap_or_default();
        write_atomically(&path.join("identity.json"), &text)
            .map_err(|error| DataDirError::Io { path: path.to_path_buf(), error })
    }

    /// Resolves `data_dir` against the configuration file's directory. Falls back to the working
    /// directory if the data directory exists only there.
    pub fn locate(file_directory: &Path, given: &Path) -> PathBuf {
        let beside = file_directory.join(given);
        let here = std::path::absolute(given);
        match here {
            Ok(here) if !Self::is_formatted(&beside) && Self::is_formatted(&here) => {
                tracing::warn!(data_dir = %here.display(), "`data_dir` is relative to the working directory: write its whole path");
                here
            }
            Ok(_) => beside,
            Err(_) => given.to_path_buf(), // the path is empty, which `check` reports
        }
    }

    /// Whether a directory is a data directory.
    pub fn is_formatted(path: &Path) -> bool {
        path.join("identity.json").exists()
    }

    /// Checks that this is a data directory. An unreadable directory is reported as an I/O error
    /// rather than as unformatted.
    pub(super) fn check_is_data_dir(path: &Path) -> Result<(), DataDirError> {
        let path = &absolute(path);
        match path.join("identity.json").try_exists() {
            Ok(true) => Ok(()),
            Ok(false) => {
                Self::check_is_not_restored(path)?;
                Err(DataDirError::NotFormatted { path: path.to_path_buf() })
            }
            Err(error) => Err(DataDirError::Io { path: path.to_path_buf(), error }),
        }
    }

    /// Checks that neither this directory nor the one above it has the file [`RESTORED_USERS`].
    pub fn check_is_not_restored(path: &Path) -> Result<(), DataDirError> {
        let restored = path.ancestors().take(2).find(|it| it.join(RESTORED_USERS).exists());
        restored.map_or(Ok(()), |path| Err(DataDirError::Restored { path: path.to_path_buf() }))
    }

    /// Opens and locks a data directory.
    pub fn open(path: &Path, node: NodeId) -> Result<Self, DataDirError> {
        let path = &absolute(path);
        Self::check_is_data_dir(path)?;
        let lock = Self::lock(path)?;
        let (identity, home, member_state) = Self::read_identity(path)?;
        if identity.node != node {
            let found = identity.node.to_string();
            let wanted = node.to_string();
            return Err(DataDirError::Foreign { path: path.to_path_buf(), found, wanted });
        }
        // Ignore an unsupported level here, because offline commands also open directories on which this
        // build cannot run a node.
        let is_migrated = StoredLevel::read(path).is_ok_and(|it| it.is_migrated);
        Ok(Self { path: path.to_path_buf(), home, identity, member_state, is_migrated, lock })
    }

    /// Whether `quorate migrate` has raised the directory's level.
    pub fn is_migrated(&self) -> bool {
        self.is_migrated
    }

    /// Returns a descriptor that keeps the directory locked while any process has it open.
    pub fn share_lock(&self) -> io::Result<std::os::fd::OwnedFd> {
        self.lock.try_clone().map(Into::into)
    }

    /// Records that this node is joining a running cluster, provided that its log is empty. From
    /// then on, the groups identify the node by its incarnation, even if the configuration changes.
    pub fn joins(&mut self) -> Result<(), DataDirError> {
        let io = |error| DataDirError::Io { path: self.log(), error };
        let is_new = fs::read_dir(self.log()).map_err(io)?.next().is_none();
        if self.member_state.joined || !is_new {
            return Ok(());
        }
        self.member_state = self.store(self.member_state.joined())?;
        Ok(())
    }

    /// Switches the node between worker and member, with effect from its next start. The roster that assigns
    /// the new role is stored first.
    pub fn switch(&self, is_worker: bool, roster: &Roster) -> Result<(), DataDirError> {
        let io = |error| DataDirError::Io { path: self.path.clone(), error };
        self.remember_roster(roster).map_err(io)?;
        let member_state =
            if is_worker { MemberState::worker() } else { Ok(self.member_state.promoted()) };
        self.store(member_state.map_err(io)?).map(drop)
    }

    /// Deletes the log that the node had before it became a worker. A worker that is one only by its
    /// configuration keeps any log, because the groups may still know its incarnation.
    pub fn discard_former_log(&self) -> Result<(), DataDirError> {
        if self.member_state.worker != Some(true) {
            return Ok(());
        }
        let discard = || {
            for entry in fs::read_dir(self.log())? {
                let entry = entry?;
                if entry.file_type()?.is_file() {
                    fs::remove_file(entry.path())?;
                }
            }
            File::open(self.log())?.sync_all()
        };
        discard().map_err(|error| DataDirError::Io { path: self.log(), error })
    }

    /// Whether a directory's node is a worker, if its role has ever changed.
    pub fn is_worker_at(path: &Path) -> Option<bool> {
        Self::read_identity(path).ok()?.2.worker
    }

    fn store(&self, member_state: MemberState) -> Result<MemberState, DataDirError> {
        let home = self.home.strip_prefix(&self.path).unwrap_or(Path::new(""));
        let home = home.to_string_lossy().into_owned();
        Self::identify(&self.path, self.identity, home, member_state).map(|()| member_state)
    }

    /// The incarnation by which the groups identify this node.
    pub fn incarnation(&self) -> Incarnation {
        self.member_state.raft_incarnation(self.identity.incarnation)
    }

    /// Reads a directory's identity without locking it.
    pub fn identity_of(path: &Path) -> Result<Identity, DataDirError> {
        Self::read_identity(path).map(|(identity, ..)| identity)
    }

    /// Returns the identity, the location of the files, and the node's state as a member.
    fn read_identity(path: &Path) -> Result<(Identity, PathBuf, MemberState), DataDirError> {
        Self::check_is_data_dir(path)?;
        let file = path.join("identity.json");
        let text = fs::read(&file)
            .map_err(|error| DataDirError::Io { path: path.to_path_buf(), error })?;
        let found: IdentityFile = serde_json::from_slice(&text)
            .map_err(|error| DataDirError::Unreadable { path: file, error })?;
        if found.format != FORMAT {
            return Err(DataDirError::Version { path: path.to_path_buf(), found: found.format });
        }
        let identity =
            Identity { cluster: found.cluster, node: found.node, incarnation: found.incarnation };
        let home = if found.home.is_empty() { path.to_path_buf() } else { path.join(found.home) };
        Ok((identity, home, found.member_state))
    }

    /// The path of the log inside a data directory.
    pub fn log_of(path: &Path) -> PathBuf {
        Self::read_identity(path).map_or(path.to_path_buf(), |(_, home, _)| home).join("log")
    }

    fn lock(path: &Path) -> Result<File, DataDirError> {
        let mut tries = 0;
        // The node's child processes also hold the lock, and may exit later than the node itself.
        let is_gone = |pid: &str| !Path::new("/proc").join(pid).exists();
        loop {
            tries += 1;
            match lock_file(&path.join("lock")) {
                Ok(lock) => return Ok(lock),
                // Retry, because a killed process can take a while to release its lock if it was
                // using a lot of memory.
                Err(LockError::Held(pid))
                    if tries < LOCK_TRIES || (is_gone(&pid) && tries < 10 * LOCK_TRIES) =>
                {
                    std::thread::sleep(LOCK_PAUSE);
                }
                Err(LockError::Held(pid)) => {
                    return Err(DataDirError::InUse { path: path.to_path_buf(), pid });
                }
                Err(LockError::Io(error)) => {
                    return Err(DataDirError::Io { path: path.to_path_buf(), error });
                }
            }
        }
    }

    /// The directory's identity.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Whether this node joined a running cluster.
    pub fn has_joined(&self) -> bool {
        self.member_state.joined
    }

    /// Whether `quorate recover` has given the directory a new cluster id.
    pub fn was_recovered(&self) -> bool {
        self.home != self.path
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of the log directory.
    pub fn log(&self) -> PathBuf {
        self.home.join("log")
    }

    /// The file with the node's copy of the cluster's records.
    pub fn records(&self) -> PathBuf {
        self.home.join("records")
    }

    /// The file with the entries of the log that must not be applied.
    pub fn skips(&self) -> PathBuf {
        self.home.join(SKIPS)
    }

    /// Prepares a new incarnation of the directory with a different cluster id. The current
    /// incarnation stays valid until [`turn_to`](Self::turn_to) is called. Any files left by an
    /// interrupted attempt are removed.
    pub fn next_generation(&self, cluster: ClusterId) -> io::Result<Generation> {
        for entry in fs::read_dir(&self.path)?.flatten() {
            let left = entry.file_name().to_string_lossy().starts_with(GENERATION_PREFIX);
            if left && entry.path() != self.home {
                fs::remove_dir_all(entry.path())?;
            }
        }
        let incarnation = Incarnation(random_u64()?);
        let name = format!("{GENERATION_PREFIX}{:016x}", incarnation.0);
        let home = self.path.join(&name);
        fs::create_dir_all(home.join("log"))?;
        let identity = Identity { cluster, node: self.identity.node, incarnation };
        Ok(Generation { identity, name, home })
    }

    /// Switches atomically to a new incarnation, whose files must already be durable. The old files
    /// stay in place.
    pub fn turn_to(
        self,
        generation: &Generation,
        roster: &Roster,
        member_state: MemberState,
    ) -> Result<(), DataDirError> {
        let io = |error| DataDirError::Io { path: self.path.clone(), error };
        write_roster(&generation.home, roster).map_err(io)?;
        File::open(&self.path).and_then(|directory| directory.sync_all()).map_err(io)?;
        Self::identify(&self.path, generation.identity, generation.name.clone(), member_state)
    }

    /// This incarnation's files, which a recovery leaves in place for inspection.
    pub fn files(&self) -> Vec<PathBuf> {
        let names = ["log", "peers.json", "members.json", "records", SKIPS]
            .map(|name| self.home.join(name));
        let files = if self.was_recovered() { vec![self.home.clone()] } else { names.to_vec() };
        files.into_iter().filter(|file| file.exists()).collect()
    }

    /// Checks that a member has the same incarnation as when it first connected. If the member has
    /// not connected before, its incarnation is recorded.
    pub fn knows_peer(&self, node: NodeId, incarnation: Incarnation) -> io::Result<bool> {
        let file = self.home.join("peers.json");
        let mut peers: BTreeMap<NodeId, Incarnation> = match fs::read(&file) {
            Ok(text) => serde_json::from_slice(&text).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(error),
        };
        if let Some(known) = peers.get(&node) {
            return Ok(*known == incarnation);
        }
        peers.insert(node, incarnation);
        write_atomically(&file, &serde_json::to_vec_pretty(&peers).unwrap_or_default())?;
        Ok(true)
    }

    /// Saves the member list for the next startup.
    pub fn remember_roster(&self, roster: &Roster) -> io::Result<()> {
        write_roster(&self.home, roster)
    }

    /// Returns the stored member list, or `None` if the membership has never changed.
    pub fn roster(&self) -> Result<Option<Roster>, DataDirError> {
        read_roster(&self.home)
    }

    /// Reads a directory's stored member list without locking it.
    pub fn roster_at(path: &Path) -> Option<Roster> {
        read_roster(&Self::read_identity(path).ok()?.1).ok()?
    }
}

fn read_roster(home: &Path) -> Result<Option<Roster>, DataDirError> {
    let path = home.join("members.json");
    match fs::read(&path) {
        Ok(text) => serde_json::from_slice::<RosterFile>(&text)
            .map(|file| Some(file.into()))
            .map_err(|error| DataDirError::Unreadable { path, error }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DataDirError::Io { path, error }),
    }
}

fn write_roster(home: &Path, roster: &Roster) -> io::Result<()> {
    let file = RosterFile::from(roster);
    let text = serde_json::to_vec_pretty(&file).unwrap_or_default();
    write_atomically(&home.join("members.json"), &text)
}

/// Why a file could not be locked.
#[derive(Debug)]
pub enum LockError {
    /// Another process holds the lock. The string is its pid, if the lock file contains one.
    Held(String),
    /// The file cannot be opened or locked.
    Io(io::Error),
}

/// Locks a file and writes this process's pid into it. The lock is held until the file is closed.
pub fn lock_file(path: &Path) -> Result<File, LockError> {
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .map_err(LockError::Io)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut pid = String::new();
            let _ = file.read_to_string(&mut pid);
            return Err(LockError::Held(pid.trim().to_string()));
        }
        Err(TryLockError::Error(error)) => return Err(LockError::Io(error)),
    }
    let write = |file: &mut File| {
        file.set_len(0)?;
        file.rewind()?;
        writeln!(file, "{}", std::process::id())
    };
    match write(&mut file) {
        // Ignore a full disk, because the pid is only informational and the lock works without it.
        Err(error) if is_full(&error) => Ok(file),
        other => other.map(|()| file).map_err(LockError::Io),
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Replaces a file atomically.
pub fn write_atomically(path: &Path, text: &[u8]) -> io::Result<()> {
    replace(path, text, 0o666)
}

/// Replaces a file atomically with one that only its owner can read.
pub fn write_privately(path: &Path, text: &[u8]) -> io::Result<()> {
    replace(path, text, 0o600)
}

fn replace(path: &Path, text: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_extension(format!("{}.aside", std::process::id()));
    // Open the directory first, so that a shortage of descriptors leaves the old file in place.
    let directory = path.parent().map(File::open).transpose()?;
    quorate_bulk::write_then_rename(&temporary, path, mode, |file| file.write_all(text))?;
    directory.map_or(Ok(()), |directory| directory.sync_all())
}

/// Makes a path absolute, so that messages do not depend on the working directory.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RAFT-22: a node that joined a running cluster is always identified by its incarnation.
    /// Founding members are identified only by id, as are nodes that joined while running an older
    /// build.
    #[test]
    fn a_joining_node_keeps_its_own_incarnation_across_restarts() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("data");
        DataDir::format(&path, ClusterId(7), NodeId(2)).unwrap();
        let open = || DataDir::open(&path, NodeId(2)).unwrap();
        assert_eq!(open().incarnation(), Incarnation::FOUNDER);
        let mut joins = open();
        joins.joins().unwrap();
        let identity = joins.identity();
        assert_eq!(joins.incarnation(), identity.incarnation);
        drop(joins);
        assert_eq!(open().incarnation(), identity.incarnation);

        let another = path.join("another");
        DataDir::format(&another, ClusterId(7), NodeId(3)).unwrap();
        fs::write(another.join("log/000001.log"), b"written before").unwrap();
        let mut before = DataDir::open(&another, NodeId(3)).unwrap();
        before.joins().unwrap();
        assert_eq!(before.incarnation(), Incarnation::FOUNDER);
    }

    /// RAFT-22: a founder that becomes a worker and then a member again has an empty log, so the
    /// groups must know it by a new incarnation each time.
    #[test]
    fn a_discarded_log_comes_with_a_new_raft_incarnation() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("data");
        DataDir::format(&path, ClusterId(7), NodeId(2)).unwrap();
        let start = || {
            let data_dir = DataDir::open(&path, NodeId(2)).unwrap();
            data_dir.discard_former_log().unwrap();
            data_dir
        };
        let identity = start().identity();
        let segment = path.join("log/000001.log");
        let mut known = vec![Incarnation::FOUNDER];
        for _ in 0..2 {
            fs::write(&segment, b"votes").unwrap();
            assert!(known.contains(&start().incarnation()) && segment.exists());
            start().switch(true, &Roster::default()).unwrap();
            assert_eq!(DataDir::is_worker_at(&path), Some(true));
            start().switch(false, &Roster::default()).unwrap();
            assert_eq!(DataDir::is_worker_at(&path), Some(false));
            assert!(!known.contains(&start().incarnation()) && !segment.exists());
            known.push(start().incarnation());
        }
        assert_eq!(start().identity(), identity);
    }

    /// A relative path is resolved against the configuration file's directory. An existing data
    /// directory is also found relative to the working directory.
    #[test]
    fn a_relative_data_dir_resolves_against_the_config_directory() {
        let scratch = tempfile::tempdir().unwrap();
        let beside = scratch.path().join("beside");
        assert_eq!(DataDir::locate(&beside, Path::new("data")), beside.join("data"));
        assert_eq!(DataDir::locate(&beside, Path::new("/data")), Path::new("/data"));
        assert_eq!(DataDir::locate(&beside, Path::new("")), Path::new(""));
        let root: PathBuf =
            std::env::current_dir().unwrap().ancestors().skip(1).map(|_| "..").collect();
        let here = root.join(beside.strip_prefix("/").unwrap()).with_extension("here");
        DataDir::format(&here, ClusterId(7), NodeId(1)).unwrap();
        assert_eq!(DataDir::locate(&beside, &here), absolute(&here));
    }

    /// An unreadable directory must not be reported as "not a data directory", because the operator
    /// might then format it or abandon the node.
    #[test]
    fn an_unreadable_directory_is_an_io_error_rather_than_unformatted() {
        let found = |path: &str| DataDir::identity_of(Path::new(path)).unwrap_err();
        assert!(matches!(found("/nonexistent"), DataDirError::NotFormatted { .. }));
        assert!(matches!(found("/dev/null"), DataDirError::Io { .. }));
    }
}
