//! Chooses a backup, and brings its files and guests into a running cluster.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | what a restore needs and reports; the choice of a backup; guests |
//! | `files` | decides what to write, for a new cluster or for one path |
//! | `privacy` | keeps a restored path as private as its source |
//! | `sending` | divides the writes among requests, and reads their pieces |

mod files;
mod privacy;
mod sending;

use std::collections::BTreeMap;
use std::io;

use quorate_namespace::Namespace;
use quorate_s3::Paused;
pub use sending::WriteRequest;

use crate::{Fault, INSTANCE_PREFIX, Manifest, Part, Repository, Survey};

/// The cluster that a backup is restored into. Each call may retry its request.
pub trait RestoreTarget: Sync {
    /// A copy of the current namespace.
    fn namespace(&self) -> Result<Namespace, Fault>;

    /// Applies a request's edits in order. A request that is abandoned counts as done.
    fn write_files(&self, request: &WriteRequest<'_>) -> Result<(), Fault>;

    /// Creates `SERVICE/ITEM`. The service interprets the query.
    fn put_item(&self, name: &str, query: &str, body: &[u8]) -> Result<(), Fault>;

    /// Whether `SERVICE/ITEM` is known to exist.
    fn has_item(&self, name: &str) -> bool;
}

/// An event that is reported to the operator during a restore.
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum RestoreEvent<'a> {
    /// These lifecycle rules were disabled.
    Paused(&'a [Paused]),
    /// This many objects were given a private ACL.
    MadePrivate(u64),
    /// The copy has stricter permissions than its source, because a parent directory restricted access to the
    /// source.
    Narrowed { from: &'a str, to: &'a str, permission: u16 },
    /// A bucket with a policy has a new name.
    RenamedWithPolicy,
    /// The source has snapshots, which the copy lacks.
    SnapshotsLeftOut,
}

/// Why a restore failed.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum RestoreError {
    /// The named action failed.
    Failed(String, Fault),
    /// An action is not possible or not safe in this cluster.
    Refused { what: String, cause: String, help: &'static str },
    /// The backup lacks this path or name.
    NotInBackup(String),
    /// The repository at this address has no matching backup, or more than one.
    NoSingleBackup { address: String, cause: &'static str },
    /// A backup that cannot be read may be the latest.
    LatestUnknown(String),
    /// The host has no random numbers.
    NoRandomness(io::Error),
}

fn failed(what: &str) -> impl Fn(Fault) -> RestoreError {
    move |fault| RestoreError::Failed(what.into(), fault)
}

fn unreadable(error: io::Error) -> RestoreError {
    failed("read the repository")(Fault::Unreadable(error))
}

/// The result of a restore.
#[derive(Default, Debug)]
pub struct Restored {
    /// The number of bytes, paths or guests.
    pub count: u64,
    /// The items that were not restored, each with its reason.
    pub left_out: Vec<String>,
    /// The lifecycle rules that were disabled.
    pub paused: Vec<Paused>,
}

/// Restores from one backup.
pub struct Restorer<'a> {
    /// The repository that holds the backup.
    pub repository: &'a Repository,
    /// The backup.
    pub manifest: &'a Manifest,
    /// The destination cluster.
    pub cluster: &'a dyn RestoreTarget,
    /// Reports an event to the operator.
    pub announce: fn(RestoreEvent<'_>),
}

impl Restorer<'_> {
    /// Restores every guest that the cluster lacks.
    pub fn restore_guests(&self, query: &str) -> Restored {
        let mut report = Restored::default();
        let items = self.manifest.parts.iter().filter(|part| part.is_item());
        for part in items.filter(|part| !part.name.starts_with(INSTANCE_PREFIX)) {
            let name = &part.name;
            match self.put_item(part, name, query) {
                Ok(()) => report.count += 1,
                Err(Fault::Refused(409, cause) | Fault::Unknown(cause))
                    if self.cluster.has_item(name) =>
                {
                    self.repository.shell().print_message(&format!("{name}: {cause}"))
                }
                Err(fault) => report.left_out.push(format!("{name}: {fault}")),
            }
        }
        report
    }

    /// Restores one guest under a name that is not in use.
    pub fn restore_guest(
        &self,
        from: &str,
        to: &str,
        query: &str,
    ) -> Result<Restored, RestoreError> {
        let part = self.manifest.part(&format!("guests/{from}"));
        let part = part.ok_or_else(|| RestoreError::NotInBackup(from.into()))?;
        self.put_item(part, &format!("guests/{to}"), query)
            .map_err(failed(&format!("restore the guest {to}")))?;
        Ok(Restored { count: 1, ..Restored::default() })
    }

    fn put_item(&self, part: &Part, name: &str, query: &str) -> Result<(), Fault> {
        let body = self.repository.joined(&part.pieces).map_err(Fault::Unreadable)?;
        self.cluster.put_item(name, query, &body)
    }
}

impl Repository {
    /// The backup whose id starts with `prefix`, or else the latest one. In that case `warn` sees the
    /// cluster and id of each backup, and the folders that hold none.
    pub fn select(
        &self,
        prefix: Option<&str>,
        warn: fn(&Survey<(String, u64)>),
    ) -> Result<Manifest, RestoreError> {
        let (ids, if_several) = match prefix.map(str::to_ascii_lowercase) {
            Some(prefix) => {
                let mut ids = self.backup_ids().map_err(unreadable)?;
                ids.retain(|id| format!("{id:016x}").starts_with(&prefix));
                (ids, "several backups have such an id")
            }
            None => {
                let all = self.summarize(|it| (it.cluster, it.id)).map_err(unreadable)?;
                if let Some(error) = all.damaged.first() {
                    return Err(RestoreError::LatestUnknown(error.to_string()));
                }
                warn(&all);
                let latest = BTreeMap::from_iter(all.readable);
                (latest.into_values().collect(), "it has backups of several clusters")
            }
        };
        let cause = match ids[..] {
            [id] => return self.manifest(id).map_err(unreadable),
            [] => "there is no such backup",
            _ => if_several,
        };
        Err(RestoreError::NoSingleBackup { address: self.address(), cause })
    }
}
