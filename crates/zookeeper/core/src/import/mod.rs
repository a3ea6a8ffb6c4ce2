//! Imports ZooKeeper's data files (ZK-19). The import reads a snapshot, which may be fuzzy, and
//! then replays the transaction logs on top of it.
//!
//! | module | what it is |
//! | --- | --- |
//! | `snapshot` | a snapshot file (`snapshot.ZXID`) |
//! | `log` | a transaction log (`log.ZXID`): its records, and where it ends |
//! | `replay` | replay of a single transaction |
//! | `choose` | selection of the files to import |
//! | `compare` | comparison of two trees |
//! | `part` | one subtree, for a running cluster or for an export |
//!
//! All input is untrusted. Lengths are checked before allocation. A damaged file is never partially
//! imported. It is rejected with an error that gives the offset of the damage.
//!
//! **Fuzzy snapshots.** ZooKeeper writes snapshots while it applies transactions, so a file may include changes later
//! than the zxid in its name. Replaying all transactions after that zxid makes the tree consistent. Replay is
//! idempotent, because transactions record resulting values, such as the new version, rather than deltas.
//!
//! The caller handles files, directories and compression. Copying from a live server over the
//! client protocol is implemented outside this module, but produces the same [`ImportedTree`].

mod choose;
mod compare;
mod log;
mod part;
mod replay;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;

pub use choose::{Files, choose};
pub use compare::{Difference, compare};
pub use log::{LogRead, read_log};
pub use snapshot::{read_snapshot, read_subtree, write_snapshot};

use crate::command::{AclList, SessionId, Stat, Zxid};
use crate::path;

/// A parse error in a ZooKeeper file.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("byte {at}: {what}")]
pub struct BadFile {
    /// The offset of the error in the uncompressed file.
    pub at: u64,
    /// A description of the error.
    pub what: String,
}

/// A znode's owner or special kind, which ZooKeeper encodes in `ephemeralOwner`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Owner {
    /// A persistent znode.
    #[default]
    Nobody,
    /// An ephemeral znode owned by this session.
    Session(SessionId),
    /// A container.
    Container,
    /// A znode that expires when it has no children and has not been modified for this many
    /// milliseconds.
    Ttl(i64),
}

/// The upper 24 bits of a TTL znode's `ephemeralOwner`.
const TTL_MARK: u64 = 0xff_0000;

impl Owner {
    /// Encodes `ephemeralOwner`.
    pub(crate) fn number(self) -> i64 {
        match self {
            Self::Nobody => 0,
            Self::Container => i64::MIN,
            Self::Ttl(ttl) => (TTL_MARK << 40) as i64 | ttl,
            Self::Session(session) => session.0,
        }
    }

    /// Decodes `ephemeralOwner` (ZooKeeper's `EphemeralType`).
    pub(crate) fn from_number(number: i64) -> Self {
        match number {
            0 => Self::Nobody,
            i64::MIN => Self::Container,
            number if (number as u64) >> 40 == TTL_MARK => Self::Ttl(number & 0xff_ffff_ffff),
            session => Self::Session(SessionId(session)),
        }
    }
}

/// An imported znode.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImportedZnode {
    /// The znode's data, or `None` if the data is null.
    pub data: Option<Vec<u8>>,
    /// The znode's ACL. It is `None` if the ACL is missing from a fuzzy snapshot, in which case
    /// replaying the log supplies it.
    pub acl: Option<AclList>,
    /// The znode's owner or kind.
    pub owner: Owner,
    /// The znode's zxids, timestamps and versions. `cversion`, the data length and the child count
    /// are 0 here, because they are computed later.
    pub stat: Stat,
    /// The number of children ever created, which is also the next sequential suffix.
    pub created: u64,
}

/// An imported tree.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImportedTree {
    /// All znodes, sorted by path. A parent therefore comes before its children.
    pub znodes: BTreeMap<String, ImportedZnode>,
    /// Sessions and their timeouts in milliseconds.
    pub sessions: BTreeMap<SessionId, i32>,
    /// The highest zxid seen.
    pub last_zxid: Zxid,
    /// Whether the tree's snapshot is an export from [`write_snapshot`], which needs no transaction log.
    pub is_export: bool,
    /// The root of the subtree to import. Znodes outside it are skipped. If this is empty, the whole tree
    /// is imported.
    top: String,
    /// The zxid up to which the tree includes every transaction.
    replayed: Zxid,
    /// The ephemeral znodes of each session.
    ephemerals: BTreeMap<SessionId, BTreeSet<String>>,
}

impl ImportedTree {
    /// Adds or replaces a znode.
    pub fn insert(&mut self, path: String, znode: ImportedZnode) {
        for zxid in [znode.stat.czxid, znode.stat.mzxid, znode.stat.pzxid] {
            self.last_zxid = self.last_zxid.max(zxid);
        }
        if !self.top.is_empty() && !path::is_below(&path, &self.top) {
            return;
        }
        if let Owner::Session(session) = znode.owner {
            self.ephemerals.entry(session).or_default().insert(path.clone());
        }
        self.znodes.insert(path, znode);
    }

    fn remove(&mut self, path: &str) {
        let removed = self.znodes.remove(path);
        if let Some(Owner::Session(session)) = removed.map(|znode| znode.owner)
            && let Some(paths) = self.ephemerals.get_mut(&session)
        {
            paths.remove(path);
        }
    }

    /// Computes the tree's statistics.
    pub fn summary(&self) -> Summary {
        let mut summary = Summary::default();
        for (path, znode) in &self.znodes {
            summary.znodes += 1;
            summary.data_bytes += znode.data.as_ref().map_or(0, |data| data.len() as u64);
            match znode.owner {
                Owner::Nobody => {}
                Owner::Session(_) => summary.ephemerals += 1,
                Owner::Container => summary.containers += 1,
                Owner::Ttl(_) => summary.ttl += 1,
            }
            if path.starts_with(QUOTA_ROOT) && path.ends_with(QUOTA_LEAF) {
                summary.quotas += 1;
            }
            if let Some(list) = &znode.acl {
                summary.restricted += u64::from(!compare::is_open(list));
            }
        }
        summary.sessions = self.sessions.len() as u64;
        summary.last_zxid = self.last_zxid;
        summary
    }

    /// Describes the first znode with a missing parent or ACL. Such a znode indicates that the
    /// snapshot and the logs do not match.
    pub fn flaw(&self) -> Option<String> {
        self.znodes.iter().find_map(|(path, znode)| {
            let orphan = path::parent(path).is_some_and(|parent| !self.znodes.contains_key(parent));
            if orphan {
                Some(format!("{path} has no parent"))
            } else if znode.acl.is_none() {
                Some(format!("the access control list of {path} is in none of the files"))
            } else {
                None
            }
        })
    }
}

const QUOTA_ROOT: &str = "/zookeeper/quota/";
const QUOTA_LEAF: &str = "/zookeeper_limits";

/// Statistics about an imported tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// The number of znodes, including system znodes.
    pub znodes: u64,
    /// The total size of all znode data.
    pub data_bytes: u64,
    /// The number of ephemeral znodes.
    pub ephemerals: u64,
    /// The number of containers.
    pub containers: u64,
    /// The number of TTL znodes.
    pub ttl: u64,
    /// The number of znodes whose ACL restricts access.
    pub restricted: u64,
    /// The number of quotas.
    pub quotas: u64,
    /// The number of sessions.
    pub sessions: u64,
    /// The highest zxid.
    pub last_zxid: Zxid,
}

/// The Adler-32 checksum of snapshots and logs. ZooKeeper stores it as a 64-bit integer.
fn adler(bytes: &[u8]) -> i64 {
    adler2::adler32_slice(bytes).into()
}

#[cfg(test)]
mod tests;
