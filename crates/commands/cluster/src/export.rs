//! `quorate export`. This file writes the Redis data of a cluster or a backup as an RDB file.

mod needs;
mod output;
mod part;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_cli::data_dir::unwritable;
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_keyspace::rdb;
use quorate_management::api;
use quorate_redis::Store;
use quorate_server::{REDIS_CHAIN, redis_api};
use serde_json::json;

use crate::backup::{Cluster, Contents, explain};
use crate::import::count_keys;
use crate::instance::{DEFAULT, instance_name};
use needs::{Need, Needs, Target};
use output::Output;

/// Export a cluster's data in another system's format
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "the binary only parses and runs it")]
#[command(after_help = "Examples:
  quorate export zookeeper --znode /kafka --to zookeeper-data
  quorate export etcd --prefix /prod/ --to etcd.db
  quorate export redis --to dump.rdb")]
pub enum Export {
    /// Export one subtree as a data directory of ZooKeeper
    Zookeeper(part::Subtree),
    /// Export one prefix as a snapshot of etcd
    Etcd(part::Prefix),
    /// Export Redis data from a running cluster or a backup to an RDB file
    Redis(Redis),
}

#[derive(Args)]
#[command(after_help = "Examples:
  quorate export redis --to dump.rdb
  quorate export redis --from quorate.backup --to dump.rdb
  quorate export redis --instance cache --to cache.rdb

Redis 7.0 or later can load the file. It contains all keys and function libraries, but no users or settings.
Root writes it as the owner of its directory. Exporting from a running cluster needs the grant `backup`.")]
pub(crate) struct Redis {
    /// Export from this `quorate backup` file instead of a running cluster
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,

    /// Export this instance, with the keys of all its shards [default: default]
    #[arg(long, value_name = "NAME", value_parser = instance_name, conflicts_with = "from")]
    instance: Option<String>,

    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,

    #[command(flatten)]
    target: Target,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Export {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        match self {
            Self::Zookeeper(it) => it.run(),
            Self::Etcd(it) => it.run(),
            Self::Redis(it) => it.run(),
        }
    }
}

impl Redis {
    fn run(self) -> Result<Done, Failure> {
        let what = format!("export {}", self.to.display());
        let failed = |error| unwritable(&self.to, error);
        if self.from.as_ref().is_some_and(|from| is_same_file(from, &self.to)) {
            let cause = "that would overwrite the backup";
            return Err(Failure::new(Kind::Usage, what, cause, "give another name with --to"));
        }
        let output = Output::create(&self.to)?;
        let mut merge = rdb::Merge::new(&output.file).map_err(failed)?;
        let mut keys = 0;
        self.read_shards(|store| {
            keys += count_keys(&store);
            let differing = merge.add(store.keyspace()).map_err(failed)?;
            let Some(library) = differing.first() else { return Ok(()) };
            let cause =
                format!("the shards have different code for the function library {library}");
            let help = "load it again with FUNCTION LOAD REPLACE; nothing was written";
            Err(Failure::new(Kind::Refused, &what, cause, help))
        })?;
        let mut needs = Needs::default();
        if merge.has_field_deadlines() {
            needs.add(
                Need::FieldDeadlines,
                "hash fields expire, so Redis 7.2 and Valkey cannot load the file",
            );
        }
        if let Some(library) = merge.library_of_valkey() {
            needs.add(
                Need::Valkey,
                format!("the library {library} uses `server`, so Redis cannot load it"),
            );
        }
        needs.check(&what, &self.target)?;
        merge.finish().map_err(failed)?;
        Ok(Written { keys, bytes: output.publish()? }.report(&self.to, self.json))
    }

    /// Holds one shard in memory at a time.
    fn read_shards(
        &self,
        mut take: impl FnMut(Store) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(from) = &self.from {
            return take(Contents::read_redis(from)?);
        }
        let name = self.instance.as_deref().unwrap_or(DEFAULT);
        let what = format!("export the Redis instance {name}");
        let cluster = Cluster::find()?;
        let mut read = |call| take(cluster.snapshot(call).map_err(|fault| explain(&what, fault))?);
        if name == DEFAULT && !cluster.has_default_moved().map_err(|fault| explain(&what, fault))? {
            return read(api::SNAPSHOT.at(REDIS_CHAIN.name));
        }
        let refused = |cause| {
            Failure::new(Kind::Refused, &what, cause, "`quorate redis list` shows the instances")
        };
        let instances = cluster.instances().map_err(|fault| explain(&what, fault))?;
        let instance = instances.iter().find(|it| it.name == name);
        let instance = instance.ok_or_else(|| refused("there is none with this name"))?;
        if instance.is_loading() {
            return Err(refused("its import or restore is unfinished"));
        }
        let query = redis_api::switches_query(instance.switches);
        (0..instance.shards)
            .try_for_each(|shard| read(redis_api::SNAPSHOT.query(&query).at(name).at(shard)))
    }
}

struct Written {
    keys: usize,
    bytes: u64,
}

impl Written {
    fn report(self, to: &Path, as_json: bool) -> Done {
        let Self { keys, bytes } = self;
        let text = format!("{}: {keys} keys, {bytes} bytes", to.display());
        print(as_json, &json!({"keys": keys, "bytes": bytes}), &text);
        Done::Yes
    }
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}
