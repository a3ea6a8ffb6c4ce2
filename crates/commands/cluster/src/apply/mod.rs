//! `quorate apply`: creates the users, keys, buckets and Redis instances that a file declares.
//!
//! The command keeps no state. It compares the whole file with the cluster before it changes anything, so
//! running it again completes an interrupted run.
//!
//! | file | what it does |
//! | --- | --- |
//! | `file` | reads and checks the file |
//! | `instances`, `buckets`, `users`, `issuers` | compare one section with the cluster |
//! | `changes` | makes the changes |
//! | `retrying` | repeats a request to S3 or Redis |
//! | `key_file` | the users' keys in a cluster from `quorate up`, which has no users |

mod buckets;
mod changes;
mod file;
mod instances;
mod issuers;
mod key_file;
mod retrying;
mod users;

use std::path::PathBuf;

use clap::Args;
use quorate_cli::failure::{Done, Failure, print_result};
use quorate_cli::target::{self, Target};
use quorate_cli::terminal::counted;
use serde_json::json;

use crate::backup::Cluster;
use changes::Change;
pub(crate) use file::Declaration;

/// Create the users, buckets and Redis instances that a file declares
#[derive(Args)]
#[command(after_help = "Example:
  quorate apply shop.toml --credentials users --dry-run

With this in shop.toml:
  [buckets.uploads]
  versioning = true
  [redis.cache]
  maxmemory = \"100M\"
  [users.shop]
  grants = [\"s3:uploads\", \"redis@cache\"]
  keys.shopkey = { file = \"shop.secret\" }

A listed user gets exactly the listed grants and further keys. No data is deleted.")]
pub struct Apply {
    /// The file, in TOML
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Check the file and show the differences, but change nothing
    #[arg(long)]
    dry_run: bool,

    /// Write each new user's folder into this one [default: `credentials` in the file]
    #[arg(long, value_name = "DIR")]
    credentials: Option<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Apply {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let mut declaration = Declaration::read(&self.file)?;
        declaration.credentials = self.credentials.or(declaration.credentials);
        declaration.apply(self.dry_run, self.json).map(|()| Done::Yes)
    }
}

impl Declaration {
    pub(crate) fn apply(&self, is_dry_run: bool, as_json: bool) -> Result<(), Failure> {
        let cluster = Cluster::find()?;
        let folder = Target::selected()?.and_then(|target| target.folder.clone());
        let has_users = folder.is_some();
        let named = target::absolute_name().map(PathBuf::from);
        let directory = folder.or(named).map_or_else(target::up_directory, Ok)?;
        let mut changes = instances::compare(self, &cluster, has_users)?;
        changes.extend(buckets::compare(self, &cluster, &directory)?);
        changes.extend(match has_users {
            true => users::compare(self, &cluster)?,
            false => key_file::compare(self, &directory)?,
        });
        match has_users {
            true => changes.extend(issuers::compare(self, &cluster)?),
            false => issuers::check_no_issuers(self)?,
        }
        let texts = Vec::from_iter(changes.iter().map(|it| it.text.clone()));
        let announce = |text: &str| {
            if !as_json {
                print_result(text);
            }
        };
        if is_dry_run {
            texts.iter().for_each(|text| announce(text));
        } else {
            changes::make_all(changes, announce)?;
        }
        if has_users && !is_dry_run {
            users::prepare(self, &cluster)?;
        }
        let count = counted(texts.len() as u64, "change");
        print_result(&match () {
            () if as_json => json!({ "changes": texts, "dry_run": is_dry_run }).to_string(),
            () if texts.is_empty() => "the cluster matches the file".into(),
            () if is_dry_run => format!("{count} to make; nothing was changed"),
            () => format!("made {count}"),
        });
        Ok(())
    }
}
