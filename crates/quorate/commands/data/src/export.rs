//! `quorate export redis`: writes the Redis data of a cluster or a backup as an RDB file.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_cli::data_dir::{create_private, rename_durably, unwritable};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_keyspace::rdb;
use quorate_redis::Store;
use serde_json::json;

use crate::backup::Contents;
use crate::import::count_keys;

/// Export a cluster's data in another system's format
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "the binary only parses and runs it")]
pub enum Export {
    /// Export Redis data from a running cluster or a backup to an RDB file
    Redis(Redis),
}

#[derive(Args)]
#[command(after_help = "Examples:
  quorate export redis --admin 127.0.0.1:8080 --to dump.rdb
  quorate export redis --from quorate.backup --to dump.rdb

Redis 7.0 or later can load the file. It contains all keys and function libraries, but no users or settings.
Exporting from a running cluster takes a backup first, so it requires the same permissions as `quorate backup`.")]
pub(crate) struct Redis {
    /// Admin address of any running node [default: one of --cluster, or 127.0.0.1:8080]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,

    /// Export from this `quorate backup` file instead of a running cluster
    #[arg(long, value_name = "FILE", conflicts_with = "admin")]
    from: Option<PathBuf>,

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
        let Self::Redis(Redis { admin, from, to, json }) = self;
        let (what, aside) = (format!("write {}", to.display()), to.with_extension("unfinished"));
        let backup = match from {
            Some(from) if is_same_file(&from, &to) || is_same_file(&from, &aside) => {
                let cause = "that would overwrite the backup";
                return Err(Failure::new(Kind::Usage, what, cause, "give another name with --to"));
            }
            Some(from) => Contents::read(&from)?,
            None => Contents::download(&quorate_cli::target::one_admin(admin.as_deref())?, &aside)?,
        };
        let store = backup.redis.unwrap_or_default();
        let bytes = write(&store, &aside, &to).map_err(|error| {
            _ = std::fs::remove_file(&aside);
            unwritable(&to, error)
        })?;
        let keys = count_keys(&store);
        let text = format!("{}: {keys} keys, {bytes} bytes", to.display());
        print(json, &json!({"keys": keys, "bytes": bytes}), &text);
        Ok(Done::Yes)
    }
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}

/// Writes the RDB data to the temporary file `aside`, and atomically renames it to `to`. Returns
/// the file's size.
fn write(store: &Store, aside: &Path, to: &Path) -> io::Result<u64> {
    let mut file = create_private(aside)?;
    rdb::write(store.keyspace(), &mut file)?;
    file.sync_all()?;
    rename_durably(aside, to)?;
    Ok(file.metadata()?.len())
}
