//! The subcommands and flags of `quorate fs`.

use clap::{Args, Subcommand, value_parser};

use super::mode::Mode;
use super::text::{Limit, parse_limit, parse_size};
use super::transfer::THREADS;
use super::upload::Upload;

/// `quorate fs`
#[derive(Args)]
#[command(
    after_help = "Paths are absolute, or relative to /user/NAME. Existing files can be named by patterns: * ? [a-z] {a,b}

Environment variables:
  QUORATE_FILES         default for --servers
  QUORATE_FILES_TOKEN   access token, if the cluster requires one
  HADOOP_USER_NAME      user name otherwise [default: the login name]

Examples:
  quorate fs put photos /photos            if it is interrupted, the same command resumes
  quorate fs cat '/logs/*.txt'
  ./service | quorate fs append /app.log   lines of concurrent writers never mix
  quorate fs tail -f /app.log"
)]
pub(crate) struct Fs {
    /// WebHDFS ports of the nodes, with automatic failover [default: the `quorate up` addresses]
    #[arg(long, global = true, value_delimiter = ',', value_name = "HOST:PORT", value_parser = crate::servers::listed_address)]
    pub(super) servers: Vec<String>,

    /// Print JSON
    #[arg(long, global = true)]
    pub(super) json: bool,

    /// Connect over TLS (see `quorate --help` for certificate settings). Implied by https:// addresses
    #[arg(long, global = true)]
    pub(super) tls: bool,

    /// How many seconds to retry a failing request
    #[arg(long, global = true, value_name = "S", default_value_t = 30, value_parser = value_parser!(u64).range(1..))]
    pub(super) timeout: u64,

    #[command(subcommand)]
    pub(super) verb: Verb,
}

#[derive(Subcommand)]
pub(super) enum Verb {
    /// Upload files and directories; the source `-` is stdin. Repeat an interrupted command to resume it
    Put {
        #[command(flatten)]
        copy: Copying,
        /// Number of replicas [default: the cluster's]
        #[arg(long, value_name = "N")]
        replication: Option<u16>,
        /// Larger files are sent in parts of this size, and resume after the last complete part
        #[arg(long, value_name = "SIZE", default_value_t = Upload::PART_BYTES, value_parser = parse_size)]
        part_size: u64,
    },
    /// Download files and directories. Repeat an interrupted command to resume it
    Get(Copying),
    /// List directories, with times in UTC
    Ls {
        /// Directories or files
        #[arg(default_value = "/")]
        paths: Vec<String>,
        /// Include subdirectories
        #[arg(short = 'R', short_alias = 'r', long)]
        recursive: bool,
    },
    /// Print files
    Cat {
        #[command(flatten)]
        paths: Paths,
        /// Decode framed records, and print one per line
        #[arg(long)]
        records: bool,
    },
    /// Print the end of a file
    Tail {
        /// The file
        path: String,
        /// Number of lines
        #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
        lines: usize,
        /// Keep printing data as it is appended
        #[arg(short, long)]
        follow: bool,
    },
    /// Append to a file, and create it if necessary. Each line of stdin is appended whole and exactly once
    Append {
        /// The file to append to
        path: String,
        /// Append this local file atomically, instead of stdin
        #[arg(long, value_name = "FILE", conflicts_with = "records")]
        from: Option<String>,
        /// Store each line as a framed record (see `cat --records`)
        #[arg(long)]
        records: bool,
    },
    /// Create directories and their parents
    Mkdir {
        #[command(flatten)]
        paths: Paths,
        /// Accepted for compatibility with mkdir
        #[arg(short = 'p', long = "parents", hide = true)]
        _parents: bool,
    },
    /// Move or rename files and directories
    Mv(Route),
    /// Move files and directories to the trash
    Rm {
        #[command(flatten)]
        paths: Paths,
        /// Also remove directories that are not empty
        #[arg(short, short_alias = 'R', long)]
        recursive: bool,
        /// Ignore missing paths
        #[arg(short, long)]
        force: bool,
        /// Remove permanently
        #[arg(long)]
        skip_trash: bool,
    },
    /// List the trash
    Trash {
        /// Only entries that were deleted at or below this path
        #[arg(default_value = "/")]
        path: String,
        /// Remove these entries permanently
        #[arg(long)]
        empty: bool,
    },
    /// Restore a file or directory from the trash
    Undelete {
        /// The path that was deleted
        path: String,
        /// The entry's id in `quorate fs trash` [default: the newest]
        #[arg(long)]
        id: Option<u64>,
        /// Restore to another path
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
    },
    /// Show the size of each entry in a directory
    Du {
        /// Directories or files
        #[arg(default_value = "/")]
        paths: Vec<String>,
        /// Show only the total of each path
        #[arg(short, long)]
        summarize: bool,
    },
    /// Show attributes, and the nodes that store a file
    Stat(Paths),
    /// Change permissions
    Chmod {
        /// Octal, such as 640, or symbolic, such as go-w,a+X
        mode: Mode,
        #[command(flatten)]
        paths: Paths,
        /// Include the contents of directories
        #[arg(short = 'R', long)]
        recursive: bool,
    },
    /// Create, list and delete copy-on-write snapshots, which are read at DIRECTORY/.snapshot/NAME
    #[command(subcommand)]
    Snapshot(Snapshot),
    /// Show or set the quotas of a directory
    Quota {
        /// The directory
        path: String,
        /// Limit on files plus directories, or `none`
        #[arg(long, value_name = "N", value_parser = parse_limit)]
        names: Option<Limit>,
        /// Limit on the bytes in all replicas, such as 10G, or `none`
        #[arg(long, value_name = "SIZE", value_parser = parse_limit)]
        space: Option<Limit>,
    },
    /// Show chunkservers and repair progress. Exits with 1 if a chunk lacks replicas
    Health,
    /// Find files that lack replicas. Exits with 1 if there are any
    Fsck {
        /// The tree to check
        #[arg(default_value = "/")]
        path: String,
        /// Also read every file, which verifies the checksums of one replica
        #[arg(long)]
        read: bool,
    },
    /// Move all replicas off a node, and wait until it can be removed
    Drain {
        /// The node, such as 3 or n3
        #[arg(value_parser = |text: &str| text.trim_start_matches('n').parse::<u64>())]
        node: u64,
        /// Let the node store replicas again
        #[arg(long)]
        cancel: bool,
        /// Return at once; `quorate fs health` shows the progress
        #[arg(long)]
        no_wait: bool,
    },
}

#[derive(Subcommand)]
pub(super) enum Snapshot {
    /// Take a snapshot of a directory, or clone a file
    Create {
        /// The directory or file
        path: String,
        /// The snapshot's name. A file's clone is named FILE.NAME
        name: String,
    },
    /// List the snapshots of a directory
    List {
        /// The directory
        path: String,
    },
    /// Delete a snapshot of a directory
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
    /// The new name, or a directory to receive the sources
    pub(super) destination: String,
    /// Overwrite existing files
    #[arg(short, long)]
    pub(super) force: bool,
}

#[derive(Args)]
pub(super) struct Copying {
    #[command(flatten)]
    pub(super) route: Route,
    /// Keep existing files, and copy the others
    #[arg(long, conflicts_with = "force")]
    pub(super) skip_existing: bool,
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
            Self::Ls { .. } | Self::Du { .. } | Self::Stat(_) => "list files",
            Self::Cat { .. } | Self::Tail { .. } => "read the file",
            Self::Append { .. } => "append",
            Self::Mkdir { .. } => "create the directory",
            Self::Mv(_) => "move",
            Self::Rm { .. } => "remove",
            Self::Trash { .. } => "access the trash",
            Self::Undelete { .. } => "restore from the trash",
            Self::Chmod { .. } => "change permissions",
            Self::Snapshot(_) => "manage snapshots",
            Self::Quota { .. } => "manage quotas",
            Self::Health | Self::Fsck { .. } => "check the file system",
            Self::Drain { .. } => "drain the node",
        }
    }
}
