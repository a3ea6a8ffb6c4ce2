//! `quorate import etcd`: creates a new cluster from an etcd-format snapshot, which either etcd or
//! Quorate may have written (KV-8).

use std::path::PathBuf;

use clap::Args;
use quorate_cli::failure::{Done, Failure, json_paths, print_result};
use quorate_etcd::store::Store;
use serde_json::{Value, json};

use super::complete::Completeness;
use super::etcd_files::{self, Found};
use super::loading::{ETCD, Sizes};
use super::prefix::{Keys, Prefix};
use super::redis_data::RedisData;
use super::report::founded_line;
use super::{bootstrap_cluster, etcd_live};
use crate::backup::Cluster;

/// Import an etcd snapshot into a new cluster, or one prefix into a running one
#[derive(Args)]
#[command(after_help = "Examples:
  etcdctl snapshot save etcd.db
  quorate import etcd --from etcd.db --to quorate-data/n1 quorate-data/n2 quorate-data/n3
  quorate up --dir quorate-data
  quorate import etcd --from /var/lib/etcd         read a stopped member's data, including its write-ahead log
  quorate import etcd --from etcd.db --prefix /registry/ --as /prod/      into the running cluster

Revisions, leases and user passwords are preserved. The list of members is not imported. Without --to or --prefix nothing is written, and
the report shows what the snapshot contains.")]
pub(crate) struct Etcd {
    /// File written by `etcdctl snapshot save`, or the data directory of a stopped member
    #[arg(long, value_name = "FILE", required_unless_present_any = ["live", "abort"])]
    from: Option<PathBuf>,

    #[command(flatten)]
    pub(super) part: Prefix,

    /// WAL directory, if separate from the data directory (etcd's --wal-dir)
    #[arg(long, value_name = "DIR")]
    wal_from: Option<PathBuf>,

    #[command(flatten)]
    completeness: Completeness,

    #[command(flatten)]
    sizes: Sizes,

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
        if let Some(prefix) = &self.part.prefix {
            return self.load(prefix);
        }
        let from = self.from.as_ref().expect("clap requires a source");
        let mut found = etcd_files::read(from, self.wal_from.as_deref(), "")?;
        self.sizes.check(&ETCD, None, found.store.largest_key(b""))?;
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

    fn load(&self, prefix: &str) -> Result<Done, Failure> {
        let cluster = Cluster::find()?;
        if self.part.abort {
            let top = self.part.top(prefix);
            return ETCD
                .abort(&cluster, top, self.json, &|it| self.part.check_history(&cluster, top, it));
        }
        let keys = match &self.from {
            Some(from) => {
                Keys::of(etcd_files::read(from, self.wal_from.as_deref(), prefix)?, prefix)
            }
            None => etcd_live::read(&self.part.live, prefix)?,
        };
        self.completeness.check("import all writes", &keys.lacks)?;
        let sizes = keys.found.iter().map(|it| (&it.key[..], it.key.len() + it.value.len()));
        self.sizes.check(&ETCD, Some(&cluster), sizes.max_by_key(|it| it.1))?;
        self.part.load(&cluster, keys, prefix, self.json)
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
