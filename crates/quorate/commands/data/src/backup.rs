//! `quorate backup` saves the znodes and keys to a file, and `quorate restore` creates a new
//! cluster from that file (ZK-19, KV-8).

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_cli::admin::{self, Address};
use quorate_cli::cluster::ask_status_within;
use quorate_cli::data_dir::create_private;
use quorate_cli::failure::{Done, Failure, Kind, say, tell};
use quorate_contracts::{GroupId, StateMachine};
use quorate_etcd::store::Store;
use quorate_runtime::records::{Records, from_backup};
use quorate_server::{Bootstrap, BootstrapError, REDIS_CHAIN, ServicesStatus, SnapshotContent};
use quorate_zk::tree::{StartPosition, Tree};
use serde_json::json;

use crate::import::{Founded, count_keys};

/// Save a running cluster's ZooKeeper, etcd and Redis data to a file
#[derive(Args)]
#[command(after_help = "Example:
  quorate backup --admin 127.0.0.1:8080 --to quorate.backup

The cluster keeps accepting writes during a backup. The backup file is written atomically.
It contains all znodes, etcd and Redis keys, users and password hashes, regardless of ACLs. For that
reason, a node sends a backup only over loopback or to a user with the admin role in `[admin_access]`.
A backup does not include configuration files, certificates, the member list or the file system.
To back up the file system, use `quorate fs get`.")]
pub struct Backup {
    /// Admin address of any running node [default: one of --cluster, or 127.0.0.1:8080]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,

    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Create a cluster from a backup
#[derive(Args)]
#[command(after_help = "Example:
  quorate restore --from quorate.backup --to quorate-data/n1 quorate-data/n2 quorate-data/n3
  quorate up --dir quorate-data

Sessions and ephemeral znodes are not restored. Leases restart with their full TTL.
New zxids start 2^32 above the backup's last zxid, so they exceed any zxid that clients have seen.
Key revisions continue from the backup's revision, so revisions issued after the backup are reused.
Restart any client that caches keys by revision, such as a Kubernetes API server.")]
pub struct Restore {
    /// File written by `quorate backup`
    #[arg(long, value_name = "FILE")]
    from: PathBuf,

    /// Data directories of the new nodes, in the order of their IDs
    #[arg(long, value_name = "DATA_DIR", num_args = 1.., required = true)]
    to: Vec<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The timeout is long because a node takes its snapshot before it sends anything.
const TIMEOUT: Duration = Duration::from_secs(620);

impl Backup {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let admin = quorate_cli::target::one_admin(self.admin.as_deref())?;
        let what = format!("back up {admin}");
        let aside = self.to.with_extension("unfinished");
        let backup = Contents::download(&admin, &aside)?;
        let status =
            ask_status_within::<ServicesStatus>(Address::resolve(&admin)?, Duration::from_secs(10));
        let files = status.ok().map(|status| status.services.files.files);
        let directory = self.to.parent().filter(|parent| !parent.as_os_str().is_empty());
        let sync = |()| std::fs::File::open(directory.unwrap_or(".".as_ref()))?.sync_all();
        std::fs::rename(&aside, &self.to).and_then(sync).map_err(|error| {
            Failure::new(Kind::Data, &what, error, "is the directory writable?")
        })?;
        if self.json {
            let mut report = backup.json();
            report["files_not_saved"] = json!(files);
            tell(&report.to_string());
        } else {
            tell(&format!("{}: {}, {} bytes", self.to.display(), backup.text(), backup.bytes));
            if let Some(files @ 1..) = files {
                say(&format!(
                    "the {files} files of the file system are not in the backup: copy them with `quorate fs get`"
                ));
            }
        }
        Ok(Done::Yes)
    }
}

/// Downloads a backup and syncs it to disk. Only the owner can read the file, because access
/// control lists do not protect the data in a backup.
fn fetch(admin: Address, path: &Path) -> io::Result<()> {
    let mut answer = admin::request(admin, "GET /backup", TIMEOUT)?;
    if !answer.is_success() {
        return Err(io::Error::other(admin::text_of(&answer.text()?, "error")));
    }
    let mut file = create_private(path)?;
    io::copy(&mut answer, &mut file)?;
    file.sync_all()
}

/// The contents of a backup.
pub struct Contents {
    /// The cluster's users and settings, if it has any.
    pub records: Option<Records>,
    tree: Tree,
    /// The key/value store, or `None` if the backup was written by an older build that did not save
    /// keys.
    store: Option<Store>,
    /// The Redis data, or `None` if no Redis client has used the cluster.
    pub(crate) redis: Option<quorate_redis::Store>,
    /// The file's size.
    bytes: u64,
}

impl Contents {
    /// Downloads a backup from a node to `path` and reads it. If this fails, no file is left
    /// behind.
    pub(crate) fn download(admin: &str, path: &Path) -> Result<Self, Failure> {
        let fetched = fetch(Address::resolve(admin)?, path).map_err(|error| {
            let help =
                "is the node running? `quorate status` shows admin addresses; nothing was written";
            Failure::new(Kind::Unreachable, format!("back up {admin}"), error, help)
        });
        fetched.and_then(|()| Self::read(path)).inspect_err(|_| drop(std::fs::remove_file(path)))
    }

    /// Reads a backup file and verifies its entire contents.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        Self::of(path, Self::open(path)?.1)
    }

    /// Opens a backup file, so that a thread with another user can read it.
    pub fn open(path: &Path) -> Result<(PathBuf, File), Failure> {
        File::open(path).map(|file| (path.to_owned(), file)).map_err(|error| {
            let what = format!("read the backup {}", path.display());
            Failure::new(Kind::Data, what, error, "give a file that `quorate backup` wrote")
        })
    }

    /// Reads an open backup file.
    pub fn of(path: &Path, file: File) -> Result<Self, Failure> {
        let what = format!("read the backup {}", path.display());
        let bytes = file.metadata().map_or(0, |it| it.len());
        states(BufReader::with_capacity(1 << 18, file), bytes).map_err(|error| {
            let cause = match error.kind() {
                io::ErrorKind::UnexpectedEof => "it ends early".to_string(),
                _ => error.to_string(),
            };
            let help = "the file is truncated, damaged or not a backup; nothing was changed";
            Failure::new(Kind::BadInput, &what, cause, help)
        })
    }

    /// Drops the sessions, restarts the leases, and returns where the new zxids begin.
    fn begin_anew(&mut self) -> StartPosition {
        let start_position = StartPosition::after(self.tree.last_zxid());
        self.tree.begin_anew(start_position);
        self.store.iter_mut().for_each(Store::begin_anew);
        start_position
    }

    /// Writes the services' data as the first state of a new cluster.
    pub fn restore(mut self, cluster: &mut Bootstrap) -> Result<(), BootstrapError> {
        self.begin_anew();
        cluster.add(GroupId::COORDINATION, &mut self.tree)?;
        self.store.iter_mut().try_for_each(|store| cluster.add(GroupId::KEY_VALUE, store))?;
        self.redis.iter_mut().try_for_each(|redis| cluster.add_chain(REDIS_CHAIN, redis))
    }

    fn text(&self) -> String {
        let (znodes, zxid) = (self.tree.znodes(), self.tree.last_zxid().0);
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
        let (keys, revision) =
            (self.store.as_ref().map(Store::keys), self.store.as_ref().map(|s| s.revision().0));
        json!({
            "zxid": zxid, "znodes": self.tree.znodes(), "revision": revision, "keys": keys,
            "redis_keys": self.redis.as_ref().map(count_keys), "bytes": self.bytes,
        })
    }
}

/// Reads the state of every service. The znodes are stored last, so their absence reveals a
/// truncated file.
fn states(mut file: impl BufRead, bytes: u64) -> io::Result<Contents> {
    let (records, mut store, mut redis) = (from_backup(&mut file)?, None, None);
    loop {
        let (group, _, content) = SnapshotContent::open(&mut file)?;
        match group {
            _ if group == REDIS_CHAIN.group && redis.is_none() => redis = Some(whole(content)?),
            GroupId::KEY_VALUE if store.is_none() => store = Some(whole(content)?),
            GroupId::COORDINATION => {
                let tree = whole(content)?;
                return match file.fill_buf()? {
                    [] => Ok(Contents { records, tree, store, redis, bytes }),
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

/// Restores a state machine from a snapshot, and then reads the remaining bytes to verify that the
/// snapshot is complete.
fn whole<S: StateMachine>(mut content: impl Read) -> io::Result<S> {
    let state = S::restore(&mut content).map_err(io::Error::other)?;
    io::copy(&mut content, &mut io::sink())?;
    Ok(state)
}

impl Restore {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let mut backup = Contents::read(&self.from)?;
        let (told, read) = (backup.json(), backup.text());
        let (sessions, ephemerals) = (backup.tree.sessions().len(), backup.tree.ephemerals());
        let start_position = backup.begin_anew();
        if backup.records.is_some() {
            say("the cluster's users are left out; `quorate init --from` restores them too");
        }
        let Contents { tree, store, redis, .. } = backup;
        let founded = Founded::create(&self.to, tree, start_position.zxid, store, redis)?;
        if self.json {
            let dropped = json!({"sessions": sessions, "ephemerals": ephemerals});
            let report = json!({
                "backup_zxid": told["zxid"], "backup_revision": told["revision"], "redis_keys": told["redis_keys"],
                "dropped": dropped, "founded": founded.json(),
            });
            tell(&report.to_string());
        } else {
            tell(&format!(
                "read      {}: {read}\n\
                 dropped   {ephemerals} ephemerals, with {sessions} sessions\n{}",
                self.from.display(),
                founded.text()
            ));
        }
        Ok(Done::Yes)
    }
}
