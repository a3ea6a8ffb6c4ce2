//! The subcommands and flags of `quorate fs`.

use std::ffi::OsString;

use clap::{Args, Subcommand, value_parser};
use quorate_cli::terminal::parse_past;
use quorate_cli::units::{self, parse_size};

use super::mode::Mode;
use super::transfer::{THREADS, Upload};

/// `quorate fs`
#[derive(Args)]
#[command(
    after_help = "Paths are absolute, or relative to /user/NAME. Use glob patterns to match existing files: * ? [a-z] {a,b}

Environment variables:
  QUORATE_FILES         WebHDFS addresses to use if there is no --cluster
  QUORATE_FILES_TOKEN   access token, if the cluster requires one
  QUORATE_FILES_ALIASES hosts in URIs that also mean this cluster, such as a former NameNode
  HADOOP_USER_NAME      user name to use if no token is set [default: the login name]

Examples:
  quorate fs put photos /photos            run it again to resume an interrupted upload
  quorate fs sync --delete photos /photos  copy what has changed since
  quorate fs cat '/logs/*.txt'
  ./service | quorate fs append /app.log   each line stays intact, even with concurrent writers
  quorate fs tail -f /app.log"
)]
pub struct Fs {
    /// Print JSON
    #[arg(long, global = true)]
    pub(super) json: bool,

    /// Stop retrying a failed request after this long
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(1..))]
    pub(super) timeout: u64,

    #[command(subcommand)]
    pub(super) verb: Verb,
}

#[derive(Subcommand)]
pub(super) enum Verb {
    /// Upload files and directories (use `-` for stdin). To resume an interrupted upload, run the
    /// same command again
    #[command(after_help = "Example:\n  quorate fs put photos /photos")]
    Put {
        #[command(flatten)]
        copy: Copying,
        /// Number of replicas [default: the cluster's replication factor]
        #[arg(long, value_name = "N")]
        replication: Option<u16>,
        /// Upload large files in parts of this size. An interrupted upload resumes after the last
        /// complete part
        #[arg(long, value_name = "SIZE", default_value_t = Upload::PART_BYTES, value_parser = parse_size)]
        part_size: u64,
    },
    /// Download files and directories. To resume an interrupted download, run the same command
    /// again
    #[command(after_help = "Example:\n  quorate fs get /photos photos")]
    Get(Copying),
    /// Copy files and directories within the cluster. Copies share their chunks, and take no space
    #[command(after_help = "Example:\n  quorate fs cp /photos /photos-copy")]
    Cp(Copying),
    /// Make a directory equal to another by copying only new and changed files
    #[command(after_help = "Example:\n  quorate fs sync --delete photos /photos")]
    Sync(Syncing),
    /// List directory contents. Times are shown in UTC
    #[command(after_help = "Example:\n  quorate fs ls -R /photos")]
    Ls {
        /// Directories or files
        #[arg(default_value = "/")]
        paths: Vec<String>,
        /// List subdirectories recursively
        #[arg(short = 'R', short_alias = 'r', long)]
        recursive: bool,
    },
    /// Print files
    #[command(after_help = "Example:\n  quorate fs cat '/logs/*.txt'")]
    Cat {
        #[command(flatten)]
        paths: Paths,
        /// Decode records written by `append --records` and print one per line
        #[arg(long)]
        records: bool,
    },
    /// Print the end of a file
    #[command(after_help = "Example:\n  quorate fs tail -f /app.log")]
    Tail {
        /// File to print
        path: String,
        /// Number of lines
        #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
        lines: usize,
        /// Keep printing data as it is appended
        #[arg(short, long)]
        follow: bool,
    },
    /// Append stdin to a file, creating the file if needed. Each line is appended atomically and
    /// exactly once
    #[command(after_help = "Example:\n  quorate fs append /app.log --from today.log")]
    Append {
        /// The file to append to
        path: String,
        /// Append this local file atomically instead of reading stdin
        #[arg(long, value_name = "FILE", conflicts_with = "records")]
        from: Option<String>,
        /// Store each line as a framed record (see `cat --records`)
        #[arg(long)]
        records: bool,
    },
    /// Create directories and their parents
    #[command(after_help = "Example:\n  quorate fs mkdir /photos/2026")]
    Mkdir {
        #[command(flatten)]
        paths: Paths,
        /// Accepted for compatibility with mkdir
        #[arg(short = 'p', long = "parents", hide = true)]
        _parents: bool,
    },
    /// Move or rename files and directories
    #[command(after_help = "Example:\n  quorate fs mv /draft.txt /final.txt")]
    Mv(Route),
    /// Move files and directories to the trash
    #[command(after_help = "Example:\n  quorate fs rm -r /photos-copy")]
    Rm {
        #[command(flatten)]
        paths: Paths,
        /// Also remove directories that are not empty
        #[arg(short, short_alias = 'R', long)]
        recursive: bool,
        /// Ignore missing paths
        #[arg(short, long)]
        force: bool,
        /// Delete permanently instead of moving to the trash
        #[arg(long)]
        skip_trash: bool,
    },
    /// List the trash
    #[command(after_help = "Example:\n  quorate fs trash /photos")]
    Trash {
        /// List only entries deleted from this path or below it
        #[arg(default_value = "/")]
        path: String,
        /// Permanently delete the matching entries
        #[arg(long)]
        empty: bool,
    },
    /// Restore a file or directory from the trash
    #[command(after_help = "Example:\n  quorate fs undelete /photos/cat.jpg")]
    Undelete {
        /// Original path of the deleted file or directory
        path: String,
        /// ID of the entry to restore, as shown by `quorate fs trash` [default: the newest entry]
        #[arg(long)]
        id: Option<u64>,
        /// Restore to another path
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
    },
    /// Make the versions of an earlier time current again, in a bucket with versioning. No data is
    /// copied, and no version is lost
    #[command(after_help = "Example:\n  quorate fs rewind /photos --to 90m --dry-run")]
    Rewind {
        /// The bucket, and how the keys start
        #[arg(value_name = "/BUCKET[/PREFIX]")]
        path: String,
        /// A time such as 2026-01-13T14:00:00+01:00, '2026-01-13 13:00' in UTC, or 90m for that long ago
        #[arg(long, value_name = "TIME", value_parser = parse_past)]
        to: i64,
        /// Only list what would change
        #[arg(short = 'n', long)]
        dry_run: bool,
        /// If a key's version of that time has expired or was deleted for good, give it the one
        /// before, or hide the key if there is none
        #[arg(long)]
        accept_lost_versions: bool,
    },
    /// Show the size of each entry in a directory
    #[command(after_help = "Example:\n  quorate fs du -s /photos")]
    Du {
        /// Directories or files
        #[arg(default_value = "/")]
        paths: Vec<String>,
        /// Show only a total for each path
        #[arg(short, long)]
        summarize: bool,
    },
    /// Show a path's attributes and, for a file, the nodes that store it
    #[command(after_help = "Example:\n  quorate fs stat /photos/cat.jpg")]
    Stat(Paths),
    /// Change permissions
    #[command(after_help = "Example:\n  quorate fs chmod -R go-w /photos")]
    Chmod {
        /// New mode, either octal (640) or symbolic (go-w,a+X)
        mode: Mode,
        #[command(flatten)]
        paths: Paths,
        /// Change permissions recursively
        #[arg(short = 'R', short_alias = 'r', long)]
        recursive: bool,
    },
    /// Change owners and groups
    #[command(after_help = "Example:\n  quorate fs chown -R ann:staff /photos")]
    Chown {
        /// OWNER, OWNER:GROUP or :GROUP
        owner: String,
        #[command(flatten)]
        paths: Paths,
        /// Change owners recursively
        #[arg(short = 'R', short_alias = 'r', long)]
        recursive: bool,
    },
    /// Create, list and delete copy-on-write snapshots. Each snapshot is readable at
    /// DIRECTORY/.snapshot/NAME
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Show or set the quotas of a directory
    #[command(after_help = "Example:\n  quorate fs quota /photos --space 10G")]
    Quota {
        /// The directory
        path: String,
        /// Maximum total number of files and directories, or `none` for no limit
        #[arg(long, value_name = "N", value_parser = parse_limit)]
        names: Option<Limit>,
        /// Maximum space used by all replicas combined (such as 10G), or `none` for no limit
        #[arg(long, value_name = "SIZE", value_parser = parse_limit)]
        space: Option<Limit>,
    },
    /// Show chunkservers and repair progress. Exits with 1 if any chunk is under-replicated or
    /// missing
    #[command(after_help = "Example:\n  quorate fs health --all")]
    Health {
        /// List every chunkserver. By default, more than 12 are summarized by rack
        #[arg(long)]
        all: bool,
    },
    /// Find files with under-replicated or missing chunks. Exits with 1 if any are found
    #[command(after_help = "Example:\n  quorate fs fsck /photos --read")]
    Fsck {
        /// Path to check recursively
        #[arg(default_value = "/")]
        path: String,
        /// Also verify the checksums of every replica, and start the repair of damaged ones
        #[arg(long)]
        read: bool,
    },
    /// Move all replicas off a node and wait until the node can be removed
    #[command(after_help = "Example:\n  quorate fs drain 4")]
    Drain {
        /// ID of the node to drain, such as 3 or n3
        #[arg(value_parser = |text: &str| text.trim_start_matches('n').parse::<u64>())]
        node: u64,
        /// Cancel the drain, so that the node can store replicas again
        #[arg(long)]
        cancel: bool,
        /// Return without waiting. Use `quorate fs health` to check progress
        #[arg(long)]
        no_wait: bool,
    },
}

#[derive(Subcommand)]
#[command(after_help = "Example:\n  quorate fs snapshot create /photos monday")]
pub(super) enum Snapshot {
    /// Take a snapshot of a directory, or clone a file
    #[command(after_help = "Example:\n  quorate fs snapshot create /photos monday")]
    Create {
        /// The directory or file
        path: String,
        /// Snapshot name. When cloning a file, the clone is named FILE.NAME
        name: String,
    },
    /// List the snapshots of a directory
    #[command(after_help = "Example:\n  quorate fs snapshot list /photos")]
    List {
        /// The directory
        path: String,
    },
    /// Delete a snapshot of a directory
    #[command(after_help = "Example:\n  quorate fs snapshot delete /photos monday")]
    Delete {
        /// The directory
        path: String,
        /// The snapshot's name
        name: String,
    },
}

#[derive(Args)]
pub(super) struct Paths {
    /// Paths in the file system
    #[arg(required = true, value_name = "PATH")]
    pub(super) list: Vec<String>,
}

#[derive(Args)]
pub(super) struct Route {
    /// Files or directories
    #[arg(required = true)]
    pub(super) sources: Vec<String>,
    /// Destination path, or a directory to put the sources in
    pub(super) destination: String,
    /// Overwrite existing files
    #[arg(short, long)]
    pub(super) force: bool,
}

#[derive(Args)]
pub(super) struct Copying {
    /// Files or directories
    #[arg(required = true)]
    pub(super) sources: Vec<OsString>,
    /// Destination path, or a directory to put the sources in
    pub(super) destination: String,
    /// Overwrite existing files. They keep their mode and owner
    #[arg(short, long)]
    pub(super) force: bool,
    /// Skip files that already exist at the destination
    #[arg(long, conflicts_with = "force")]
    pub(super) skip_existing: bool,
    #[command(flatten)]
    pub(super) flags: CopyFlags,
}

#[derive(Args)]
pub(super) struct Syncing {
    /// A local directory, or with --get a directory in the cluster
    pub(super) source: String,
    /// The directory that becomes its copy. A file has changed if its size or time differs
    pub(super) destination: String,
    /// Copy from the cluster to this machine. Implied by a source that starts with hdfs://
    #[arg(long)]
    pub(super) get: bool,
    /// Delete what the source does not have. In the cluster, it goes to the trash
    #[arg(long)]
    pub(super) delete: bool,
    /// Only list what would be copied and deleted
    #[arg(short = 'n', long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) flags: CopyFlags,
}

#[derive(Args)]
pub(super) struct CopyFlags {
    /// Keep modes, times, extended attributes and ACLs, and owners and quotas where permitted
    #[arg(short, short_alias = 'a', long)]
    pub(super) preserve: bool,
    /// Accepted for compatibility with cp. Directories are always copied recursively
    #[arg(short = 'r', short_alias = 'R', long = "recursive")]
    _recursive: bool,
    /// Number of files to transfer at once
    #[arg(long, value_name = "N", default_value_t = THREADS, value_parser = value_parser!(u8).range(1..))]
    pub(super) parallel: u8,
}

impl Verb {
    /// The words that follow "cannot" in an error message.
    pub(super) fn action(&self) -> &'static str {
        match self {
            Self::Put { .. } => "upload",
            Self::Get(_) => "download",
            Self::Cp(_) => "copy",
            Self::Sync(_) => "synchronize",
            Self::Ls { .. } | Self::Du { .. } | Self::Stat(_) => "list files",
            Self::Cat { .. } | Self::Tail { .. } => "read the file",
            Self::Append { .. } => "append",
            Self::Mkdir { .. } => "create the directory",
            Self::Mv(_) => "move",
            Self::Rm { .. } => "remove",
            Self::Trash { .. } => "access the trash",
            Self::Undelete { .. } => "restore from the trash",
            Self::Rewind { .. } => "rewind",
            Self::Chmod { .. } => "change permissions",
            Self::Chown { .. } => "change the owner",
            Self::Snapshot(_) => "manage snapshots",
            Self::Quota { .. } => "manage quotas",
            Self::Health { .. } | Self::Fsck { .. } => "check the file system",
            Self::Drain { .. } => "drain the node",
        }
    }
}

/// A quota, or `None` for no limit.
#[derive(Clone, Copy)]
pub(super) struct Limit(pub(super) Option<u64>);

fn parse_limit(text: &str) -> Result<Limit, String> {
    Ok(Limit(if text == "none" { None } else { Some(parse_size(text)?) }))
}
