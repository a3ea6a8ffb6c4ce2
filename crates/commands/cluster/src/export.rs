//! `quorate export`. This file writes the Redis data of a cluster or a backup as an RDB file.

mod part;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_cli::data_dir::{create_private, unwritable};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_keyspace::rdb;
use quorate_redis::Store;
use quorate_runtime::disk::rename_durably;
use quorate_server::redis_api;
use serde_json::json;

use crate::backup::{Cluster, Contents, explain};
use crate::import::count_keys;
use crate::instance::{DEFAULT, instance_name};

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
Exporting from a running cluster takes a backup first, so it requires the same permissions as `quorate backup`.")]
pub(crate) struct Redis {
    /// Admin address of any running node [default: one of --cluster, or 127.0.0.1:8080]
    #[arg(long, hide = true, value_name = "HOST:PORT")]
    admin: Option<String>,

    /// Export from this `quorate backup` file instead of a running cluster
    #[arg(long, value_name = "FILE", conflicts_with = "admin")]
    from: Option<PathBuf>,

    /// Export this instance, with the keys of all its shards [default: default]
    #[arg(long, value_name = "NAME", value_parser = instance_name, conflicts_with = "from")]
    instance: Option<String>,

    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,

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
        let Self { admin, from, instance, to, json } = self;
        let what = format!("write {}", to.display());
        let temporary = to.with_extension("unfinished");
        if let Some(name) = instance.filter(|name| name != DEFAULT) {
            let written = write_instance(&Cluster::find(admin.as_deref())?, &name, &temporary, &to);
            return written
                .inspect_err(|_| _ = std::fs::remove_file(&temporary))
                .map(|it| it.report(&to, json));
        }
        let backup = match from {
            Some(from) if is_same_file(&from, &to) || is_same_file(&from, &temporary) => {
                let cause = "that would overwrite the backup";
                return Err(Failure::new(Kind::Usage, what, cause, "give another name with --to"));
            }
            Some(from) => Contents::read(&from)?,
            None => {
                Contents::download(&quorate_cli::target::one_admin(admin.as_deref())?, &temporary)?
            }
        };
        let store = backup.redis.unwrap_or_default();
        let bytes = write(&store, &temporary, &to).map_err(|error| {
            _ = std::fs::remove_file(&temporary);
            unwritable(&to, error)
        })?;
        Ok(Written { keys: count_keys(&store), bytes }.report(&to, json))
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

/// Holds one shard in memory at a time.
fn write_instance(
    cluster: &Cluster,
    name: &str,
    temporary: &Path,
    to: &Path,
) -> Result<Written, Failure> {
    let what = format!("export the Redis instance {name}");
    let refused = |cause| {
        Failure::new(Kind::Refused, &what, cause, "`quorate redis list` shows the instances")
    };
    let instances = cluster.instances().map_err(|fault| explain(&what, fault))?;
    let instance = instances
        .iter()
        .find(|it| it.name == name)
        .ok_or_else(|| refused("there is none with this name"))?;
    if instance.is_loading() {
        return Err(refused("its import or restore is unfinished"));
    }
    let failed = |error| unwritable(to, error);
    let file = create_private(temporary)
        .and_then(|_| File::options().read(true).write(true).open(temporary));
    let mut merge = file.and_then(rdb::Merge::new).map_err(failed)?;
    let mut keys = 0;
    for shard in 0..instance.shards {
        let store = cluster.snapshot::<Store>(redis_api::SNAPSHOT.at(name).at(shard));
        let store = store.map_err(|fault| explain(&what, fault))?;
        keys += count_keys(&store);
        for library in merge.add(store.keyspace()).map_err(failed)? {
            print_message(&format!(
                "shard {shard} has other code for the function library {library}, which is left out"
            ));
        }
    }
    let bytes = merge.finish().and_then(|file| publish(&file, temporary, to)).map_err(failed)?;
    Ok(Written { keys, bytes })
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}

/// Writes the RDB data to the temporary file `temporary`, and atomically renames it to `to`. Returns
/// the file's size.
fn write(store: &Store, temporary: &Path, to: &Path) -> io::Result<u64> {
    let mut file = create_private(temporary)?;
    rdb::write(store.keyspace(), &mut file)?;
    publish(&file, temporary, to)
}

fn publish(file: &File, temporary: &Path, to: &Path) -> io::Result<u64> {
    file.sync_all()?;
    rename_durably(temporary, to)?;
    Ok(file.metadata()?.len())
}
