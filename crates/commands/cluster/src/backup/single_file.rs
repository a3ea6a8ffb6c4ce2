//! A backup in one file: the users, and the snapshots of Redis, etcd and ZooKeeper (ZK-19, KV-8).

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_contracts::{GroupId, NodeId};
use quorate_etcd::store::Store;
use quorate_management::api;
use quorate_management::records::from_backup;
use quorate_runtime::catalog::restore::{read_state, voters_of};
use quorate_runtime::catalog::{FirstState, TokenJump};
use quorate_runtime::cluster::records::{Records, Section};
use quorate_runtime::disk::rename_durably;
use quorate_server::{REDIS_CHAIN, SnapshotContent, absolute};
use quorate_zookeeper::tree::{StartPosition, Tree};
use serde::Serialize;
use serde_json::json;

use super::new_cluster::{FirstStates, service};
use super::nodes::Cluster;
use super::options::explain;
use super::unsaved::Unsaved;
use super::{Backup, Restore, file_writer};
use crate::import::{NewCluster, count_keys};

impl Backup {
    pub(super) fn save_file(&self, to: &Path) -> Result<Done, Failure> {
        let cluster = Cluster::find()?.without_retries();
        let what = format!("back up {}", cluster.survey.via);
        let temporary = to.with_added_extension("unfinished");
        let backup = Contents::download(&cluster, &temporary)?;
        if backup.records.as_ref().is_some_and(has_users) && !self.unencrypted_secrets {
            _ = std::fs::remove_file(&temporary);
            let help = "use --repository with --password-file, or add --unencrypted-secrets";
            return Err(Failure::new(
                Kind::Usage,
                what,
                "the file would hold the users' access keys",
                help,
            ));
        }
        rename_durably(&temporary, to).map_err(|error| {
            Failure::new(Kind::Data, &what, error, "is the directory writable?")
        })?;
        let unsaved = Unsaved::find();
        let report = json!(Saved { contents: backup.json(), unsaved: &unsaved });
        let text = format!("{}: {}, {} bytes", to.display(), backup.text(), backup.bytes);
        print(self.json, &report, &text);
        let unsaved = unsaved.describe();
        if unsaved.is_empty() || self.allow_incomplete {
            return Ok(Done::Yes);
        }
        unsaved.iter().for_each(|it| print_message(&format!("not saved: {it}")));
        print_message("--repository saves everything, and --allow-incomplete accepts this file");
        Ok(Done::No)
    }
}

/// What `--json` prints.
#[derive(Serialize)]
struct Saved<'a> {
    #[serde(flatten)]
    contents: serde_json::Value,
    #[serde(flatten)]
    unsaved: &'a Unsaved,
}

pub(super) fn has_users(records: &Records) -> bool {
    records.list(Section::USERS).next().is_some()
}

/// The contents of a backup.
pub(crate) struct Contents {
    /// The cluster's users and settings, if it has any.
    records: Option<Records>,
    voters: Vec<NodeId>,
    tree: Tree,
    /// The key/value store, or `None` if the backup was written by an older build that did not save
    /// keys.
    store: Option<Store>,
    /// The Redis data, or `None` if no Redis client has used the cluster.
    redis: Option<quorate_redis::Store>,
    /// The file's size.
    bytes: u64,
}

impl Contents {
    /// Downloads a backup from a node to `path` and reads it. If this fails, no file is left
    /// behind.
    fn download(cluster: &Cluster, path: &Path) -> Result<Self, Failure> {
        let records = cluster.members.call(api::RECORDS);
        let records = records.map_err(|fault| explain("back up the users and settings", fault))?;
        let fetched = file_writer::collect(cluster, records.as_deref(), path);
        fetched.and_then(|()| Self::read(path)).inspect_err(|_| drop(std::fs::remove_file(path)))
    }

    /// Reads a backup file and verifies its entire contents.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        Self::of(path, Self::open(path)?)
    }

    /// Opens a backup file, so that a thread with another user can read it.
    pub(super) fn open(path: &Path) -> Result<File, Failure> {
        File::open(path).map_err(|error| {
            let what = format!("read the backup {}", path.display());
            Failure::new(Kind::Data, what, error, "give a file that `quorate backup` wrote")
        })
    }

    /// Reads an open backup file.
    pub(super) fn of(path: &Path, file: File) -> Result<Self, Failure> {
        Self::read_states(path, file, false)
    }

    /// Reads only the Redis data of a backup file. The rest is verified by its checksums.
    pub(crate) fn read_redis(path: &Path) -> Result<quorate_redis::Store, Failure> {
        Ok(Self::read_states(path, Self::open(path)?, true)?.redis.unwrap_or_default())
    }

    fn read_states(path: &Path, file: File, only_redis: bool) -> Result<Self, Failure> {
        let what = format!("read the backup {}", path.display());
        let bytes = file.metadata().map_or(0, |it| it.len());
        states(BufReader::with_capacity(1 << 18, file), bytes, only_redis).map_err(|error| {
            let cause = match error.kind() {
                io::ErrorKind::UnexpectedEof => "it ends early".to_string(),
                _ => error.to_string(),
            };
            let help = "the file is truncated, damaged or not a backup; nothing was changed";
            Failure::new(Kind::BadInput, &what, cause, help)
        })
    }

    /// Drops the sessions, restarts the leases, and skips zxids and revisions.
    pub(super) fn into_first_states(mut self, jump: TokenJump) -> FirstStates {
        self.tree
            .reset_for_new_cluster(StartPosition::after_loss(self.tree.last_zxid(), jump.unix_ms));
        let mut store = self.store.unwrap_or_default();
        store.reset_for_new_cluster();
        store.jump_revision(jump.unix_ms, jump.revisions_min);
        let mut states: Vec<(_, Box<dyn FirstState>)> =
            vec![("zookeeper", Box::new(self.tree)), ("etcd", Box::new(store))];
        if let Some(mut redis) = self.redis {
            redis.reset_for_new_cluster();
            states.push((REDIS_CHAIN.name, Box::new(redis)));
        }
        let of_service = |(name, state)| (service(name).expect("it is in the catalog"), state);
        let records = self.records.unwrap_or_default();
        let services = states.into_iter().map(of_service).collect();
        FirstStates { records, services, voters: self.voters, ..FirstStates::default() }
    }

    fn text(&self) -> String {
        let znodes = self.tree.znodes();
        let zxid = self.tree.last_zxid().0;
        let keys = match &self.store {
            Some(store) => format!("{} keys at revision {}", store.keys(), store.revision()),
            None => {
                "no keys: it was written by an early build, which did not save them".to_string()
            }
        };
        let redis = self.redis.as_ref().map(|store| format!(", {} Redis keys", count_keys(store)));
        format!("{znodes} znodes at zxid 0x{zxid:x}, {keys}{}", redis.unwrap_or_default())
    }

    fn json(&self) -> serde_json::Value {
        let zxid = format!("0x{:x}", self.tree.last_zxid().0);
        let keys = self.store.as_ref().map(Store::keys);
        let revision = self.store.as_ref().map(|s| s.revision().0);
        json!({
            "zxid": zxid, "znodes": self.tree.znodes(), "revision": revision, "keys": keys,
            "redis_keys": self.redis.as_ref().map(count_keys), "bytes": self.bytes,
        })
    }
}

/// Reads the state of every service. The znodes are stored last, so their absence reveals a
/// truncated file.
fn states(mut file: impl BufRead, bytes: u64, only_redis: bool) -> io::Result<Contents> {
    let records = from_backup(&mut file)?;
    let mut store = None;
    let mut redis = None;
    loop {
        let (group, meta, mut content) = SnapshotContent::open(&mut file)?;
        match group {
            _ if group == REDIS_CHAIN.group && redis.is_none() => {
                redis = Some(read_state(&mut content)?)
            }
            GroupId::KEY_VALUE if only_redis => _ = io::copy(&mut content, &mut io::sink())?,
            GroupId::KEY_VALUE if store.is_none() => store = Some(read_state(&mut content)?),
            GroupId::COORDINATION => {
                let tree = match only_redis {
                    true => io::copy(&mut content, &mut io::sink()).map(|_| Tree::default())?,
                    false => read_state(&mut content)?,
                };
                return match file.fill_buf()? {
                    [] => Ok(Contents {
                        records,
                        voters: voters_of(&meta.membership)?,
                        tree,
                        store,
                        redis,
                        bytes,
                    }),
                    _ => Err(io::Error::other("it has extra data at its end")),
                };
            }
            _ => {
                return Err(io::Error::other(format!(
                    "it holds the state of an unexpected group, {group}"
                )));
            }
        }
    }
}

impl Restore {
    pub(super) fn restore_file(&self, from: &Path) -> Result<Done, Failure> {
        let backup = Contents::read(from)?;
        let zxid = format!("0x{:x}", backup.tree.last_zxid().0);
        let revision = backup.store.as_ref().map(|store| store.revision().0);
        let redis_keys = backup.redis.as_ref().map(count_keys);
        let read = backup.text();
        let sessions = backup.tree.sessions().len();
        let ephemerals = backup.tree.ephemerals();
        let jump = self.revisions.jump();
        let mut founded = NewCluster {
            cluster: 0,
            zxid: StartPosition::after_loss(backup.tree.last_zxid(), jump.unix_ms).zxid,
            directories: self.to.iter().map(|path| absolute(path)).collect(),
            znodes: backup.tree.znodes() - ephemerals as usize,
            keys: backup.store.as_ref().map_or(0, Store::keys),
        };
        let ids;
        (founded.cluster, ids) = self.create(&mut backup.into_first_states(jump))?;
        founded.directories.truncate(ids.len());
        let report = json!({
            "backup_zxid": zxid, "backup_revision": revision, "redis_keys": redis_keys,
            "dropped": {"sessions": sessions, "ephemerals": ephemerals}, "founded": founded.json(), "ids": ids,
        });
        let text = format!(
            "read      {}: {read}\n\
             dropped   {ephemerals} ephemerals, with {sessions} sessions\n\
             node ids  {ids:?}\n{}",
            from.display(),
            founded.text()
        );
        print(self.json, &report, &text);
        Ok(Done::Yes)
    }
}
