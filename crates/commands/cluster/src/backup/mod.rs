//! `quorate backup` and `quorate restore`.
//!
//! | file | what it does |
//! | --- | --- |
//! | here, `restore`, `options` | the commands and their options |
//! | `single_file`, `file_writer` | a backup of znodes and keys in one file |
//! | `unsaved` | the data that such a file lacks |
//! | `save` | adds a backup to a repository |
//! | `own_s3` | refuses a repository inside the cluster |
//! | `live` | the requests that `quorate_backup` makes of a cluster |
//! | `host` | its clock, randomness, threads and temporary files |
//! | `list`, `paths`, `verify`, `prune` | maintains a repository |
//! | `saved` | reads one of its backups |
//! | `new_cluster` | writes data directories |
//! | `restore_keys` | writes znodes and keys through their clients |
//! | `instances` | restores the named Redis instances |
//! | `guests` | the options with which guests are restored |
//! | `events` | prints what a restore has paused or closed |
//! | `nodes` | requests with failover to another node |
//! | `waiting` | distinguishes a slow node from an unresponsive one |

mod events;
mod file_writer;
mod guests;
mod host;
mod instances;
mod list;
mod live;
mod new_cluster;
mod nodes;
mod options;
mod own_s3;
mod paths;
mod prune;
mod restore;
mod restore_keys;
mod save;
mod saved;
mod single_file;
mod unsaved;
mod verify;
mod waiting;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate_backup::FILES;
use quorate_cli::failure::{Done, Failure};
use quorate_cli::units::parse_size;

pub(crate) use new_cluster::{FirstStates, Source};
pub(crate) use nodes::Cluster;
use options::Location;
pub(crate) use options::{Password, RevisionOptions, Without, explain};
pub(crate) use own_s3::{is_own_s3, s3_endpoint};
pub(crate) use prune::Rules;
pub use restore::Restore;
pub(crate) use single_file::Contents;

/// The name of the part with the users and settings.
const RECORDS: &str = "records";

/// Save a running cluster, or maintain its backups
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "Examples:
  quorate backup --repository /backups --password-file secret     everything; stores only what is new
  quorate backup --repository s3://backups/site --password-file secret
  quorate backup list --repository /backups --password-file secret
  quorate backup --to quorate.backup                              no files, jobs, guests or named Redis instances

s3:// takes its server and key from AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_CA_BUNDLE.
The cluster keeps accepting writes during a backup. An interrupted backup resumes when you repeat the command.
A backup bypasses all ACLs, so it needs the grant `backup`, the admin role, or the node's own Unix user.
It includes neither the nodes' configuration files nor certificates.")]
pub struct Backup {
    #[command(subcommand)]
    action: Option<Action>,

    /// Directory or s3://BUCKET/PREFIX to add a backup of the whole cluster to. The repository is created if necessary
    #[arg(long, value_name = "DIR", required_unless_present = "to")]
    repository: Option<PathBuf>,

    #[command(flatten)]
    password: Password,

    /// Save the users' access keys although the repository is not encrypted
    #[arg(long)]
    unencrypted_secrets: bool,

    /// Read at most this many bytes a second, such as 50M
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    limit_rate: Option<u64>,

    /// Accept a repository on the cluster's own S3. Such a backup does not count as the cluster's last one
    #[arg(long, conflicts_with = "to")]
    allow_loss_with_cluster: bool,

    /// Let the schedule's rules remove this backup (used internally by nodes)
    #[arg(long, hide = true, conflicts_with = "to")]
    scheduled: bool,

    /// File to write, with only the users and the data of ZooKeeper, etcd and the default Redis
    #[arg(long, value_name = "FILE", conflicts_with_all = ["repository", "password_file", "limit_rate"])]
    to: Option<PathBuf>,

    /// With --to, exit with 0 although the cluster has files, jobs, guests or named Redis instances
    #[arg(long, conflicts_with = "repository")]
    allow_incomplete: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum Action {
    /// List the backups in a repository
    #[command(after_help = "Example:\n  quorate backup list --repository /backups")]
    List(Location),
    /// List the files and directories in a backup
    Ls(paths::Paths),
    /// Read a whole repository, and name the backups and paths that any damage affects
    Verify(verify::Verify),
    /// Remove old backups, and the data that only they need
    Prune(prune::Prune),
    /// Let the cluster take, verify and prune backups by itself
    Schedule(crate::schedule::Schedule),
    /// Let backups keep the certificate authority, so that users' folders outlive the cluster
    Authority(crate::schedule::Authority),
}

impl Backup {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        // Lower the priority, because the command may share its host with a node. Errors are ignored, because
        // some containers forbid this.
        _ = rustix::process::nice(quorate_runtime::threads::bulk::NICENESS);
        match (&self.action, &self.repository, &self.to) {
            (Some(Action::List(location)), ..) => list::run(location),
            (Some(Action::Ls(paths)), ..) => paths.run(),
            (Some(Action::Verify(verify)), ..) => verify.run(),
            (Some(Action::Prune(prune)), ..) => prune.run(),
            (Some(Action::Schedule(schedule)), ..) => schedule.run(),
            (Some(Action::Authority(authority)), ..) => authority.run(),
            (None, Some(repository), _) => save::run(&self, repository),
            (None, None, to) => self.save_file(to.as_ref().expect("clap requires a target")),
        }
    }
}
