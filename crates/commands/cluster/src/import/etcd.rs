//! `quorate import etcd`: creates a new cluster from an etcd-format snapshot, which either etcd or
//! Quorate may have written (KV-8).

use std::path::PathBuf;

use clap::Args;
use quorate_cli::failure::{Done, Failure, json_paths, print_result};
use quorate_etcd::store::Store;
use serde_json::{Value, json};

use super::bootstrap_cluster;
use super::complete::Completeness;
use super::etcd_files::{self, Found};
use super::redis::RedisData;
use super::report::founded_line;

/// Import an etcd or Quorate snapshot into a new cluster
#[derive(Args)]
#[command(after_help = "Examples:
  etcdctl snapshot save etcd.db
  quorate import etcd --from etcd.db --to quorate-data/n1 quorate-data/n2 quorate-data/n3
  quorate up --dir quorate-data
  quorate import etcd --from /var/lib/etcd         read a stopped member's data, including its write-ahead log

Revisions, leases and user passwords are preserved. The list of members is not imported. Without --to nothing is written, and
the report shows what the snapshot contains.")]
pub(crate) struct Etcd {
    /// File written by `etcdctl snapshot save`, or the data directory of a stopped member
    #[arg(long, value_name = "FILE")]
    from: PathBuf,

    /// WAL directory, if separate from the data directory (etcd's --wal-dir)
    #[arg(long, value_name = "DIR")]
    wal_from: Option<PathBuf>,

    #[command(flatten)]
    completeness: Completeness,

    /// Also import this RDB file (see `quorate import redis --help`)
    #[arg(long, value_name = "FILE")]
    redis: Option<PathBuf>,

    /// Data directories to create, in node ID order
    #[arg(long, value_name = "DATA_DIR", num_args = 1..)]
    to: Vec<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Etcd {
    pub(crate) fn run(self) -> Result<Done, Failure> {
        let mut found = etcd_files::read(&self.from, self.wal_from.as_deref())?;
        let mut redis = self.redis.as_deref().map(RedisData::read_file).transpose()?;
        found.lines.extend(redis.as_ref().map(RedisData::report_line));
        let complete = self.completeness.check("import all writes", &found.lacks);
        let founded = match &self.to[..] {
            directories if complete.is_ok() && !directories.is_empty() => {
                let redis = redis.as_mut().map(|data| &mut data.store);
                Some(bootstrap_cluster(directories, None, Some(&mut found.store), redis)?)
            }
            _ => None,
        };
        let cluster = founded.map(|cluster| format!("{cluster:x}"));
        print_result(&if self.json {
            self.json(&found, cluster).to_string()
        } else {
            self.text(&found, cluster)
        });
        complete.map(|()| Done::Yes)
    }

    fn json(&self, found: &Found, cluster: Option<String>) -> Value {
        let store = &found.store;
        json!({
            "read": found.lines, "lacking": found.lacks.causes().collect::<Vec<_>>(), "revision": store.revision().0,
            "compacted": store.compacted().0.max(0), "keys": store.keys(), "leases": store.leases().len(),
            "users": store.auth().users().len(), "cluster": cluster, "directories": json_paths(&self.to),
        })
    }

    fn text(&self, found: &Found, cluster: Option<String>) -> String {
        let mut lines: Vec<String> =
            found.lines.iter().cloned().chain(found.lacks.lines()).collect();
        lines.push(format!("found     {}", summary(&found.store)));
        lines.extend(cluster.map(|cluster| founded_line(&cluster, &self.to)));
        lines.join("\n")
    }
}

/// A readable summary of a store.
pub(super) fn summary(store: &Store) -> String {
    let keys = store.keys();
    let leases = store.leases().len();
    let users = store.auth().users().len();
    let revision = store.revision();
    let compacted = store.compacted().0.max(0);
    format!(
        "{keys} keys at revision {revision}, compacted at {compacted}, {leases} leases, {users} users"
    )
}
