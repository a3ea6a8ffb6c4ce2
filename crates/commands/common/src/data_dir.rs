//! Files that hold a node's data.

mod owner;

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use quorate_runtime::disk::DataDirError;
use quorate_runtime::os::random_u64;

use crate::cluster::NODE_CONFIG;
use crate::failure::{Failure, Kind};

pub use owner::{as_owner_of, as_owner_of_all};

/// Creates a file that only its owner can read. An existing file is replaced rather than reused, because
/// other users may be able to read it, or have it open.
pub fn create_private(path: &Path) -> io::Result<File> {
    _ = std::fs::remove_file(path);
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Whether this is where `init` or `join` has put a node's data.
pub fn is_managed(data_dir: &Path) -> bool {
    data_dir.ends_with("data") && data_dir.with_file_name(NODE_CONFIG).exists()
}

/// The advice for a node from `init` or `join` whose data directory is missing or empty.
pub const IF_MANAGED_DATA_IS_GONE: &str = "is its disk mounted? If the data is lost for good, empty the node's directory, and run `quorate join TOKEN --replace ID` with a token from `quorate invite`";

/// The advice for a directory into which `restore --to` has written a backup with users.
pub const IF_RESTORED: &str = "start it with `quorate init --dir` and that path, or, if it is DIR/n1, with `quorate up --dir DIR`. To run it without users, restore it again with --without-users";

/// Builds the failure to report for an unusable data directory.
pub fn explain_data_dir(what: &str, error: DataDirError) -> Failure {
    let help = match &error {
        DataDirError::NotFormatted { path } if is_managed(path) => IF_MANAGED_DATA_IS_GONE,
        DataDirError::NotFormatted { .. } => {
            "is `data_dir` right, and is its disk mounted? For a new node, make the directory with `quorate format`. \
             If the node has lost its data for good, remove the member and add a new one"
        }
        DataDirError::InUse { .. } => "stop that process first, or use another directory",
        DataDirError::Foreign { .. } => "check `node` and `data_dir` in the configuration",
        DataDirError::Exists { .. } => "nothing was changed; use another directory",
        DataDirError::Restored { .. } => IF_RESTORED,
        DataDirError::LogGone { .. } => {
            "mount its disk. If the log is lost for good, move the data directory away and replace the member"
        }
        DataDirError::NotMounted { .. } => {
            "mount its disk, or a new one. To use the data directory's disk instead, delete parts.json there"
        }
        DataDirError::Version { .. } => "use a build that reads this format",
        DataDirError::OldLevel { .. } => {
            "nothing was changed. Take a backup, stop every node, and run `quorate migrate` on each. To avoid that \
             downtime, first upgrade to 0.2.0, and run `quorate upgrade --finish`"
        }
        DataDirError::NewLevel { .. } => "run a newer build",
        DataDirError::DamagedLevel { .. } => {
            "copy it from another node; or, if no newer build has run here, delete it and run `quorate migrate`"
        }
        DataDirError::Io { .. } => {
            "does the directory exist, does it belong to this user, and is there free space?"
        }
        DataDirError::Unreadable { .. } => {
            "restore the file from a backup of this node's own directory"
        }
    };
    let kind = match &error {
        DataDirError::NotFormatted { .. }
        | DataDirError::Foreign { .. }
        | DataDirError::Restored { .. } => Kind::Config,
        _ => Kind::Data,
    };
    Failure::new(kind, what, error, help)
}

/// Generates a random id. `what` is the action that needs it.
pub fn random_id(what: &str) -> Result<u64, Failure> {
    random_u64()
        .map_err(|error| Failure::new(Kind::Data, what, error, "is /dev/urandom available?"))
}

/// Builds the failure to report for a file that cannot be written.
pub fn unwritable(path: &Path, error: io::Error) -> Failure {
    let help = "is the directory writable, and is there free space?";
    Failure::new(Kind::Data, format!("write {}", path.display()), error, help)
}
