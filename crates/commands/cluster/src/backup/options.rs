//! Options that several commands share.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::PossibleValuesParser;
use quorate_backup::{Access, Fault, Repository, RestoreError, StoreError};
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::terminal::printable;
use quorate_runtime::catalog::{Backup, TokenJump};
use quorate_runtime::os::unix_ms;
use quorate_server::CATALOG;

use super::RECORDS;
use super::host::Host;

#[derive(Args)]
pub(super) struct Location {
    /// Directory of the backups, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "DIR")]
    repository: PathBuf,

    #[command(flatten)]
    password: Password,

    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl Location {
    pub(super) fn open(&self, access: Access) -> Result<Repository, Failure> {
        self.password.open(&self.repository, access)
    }
}

/// `--password-file`
#[derive(Args)]
pub(crate) struct Password {
    /// File whose first line is the repository's password. With it, a new repository is encrypted
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl Password {
    /// The file that holds the password.
    pub(crate) fn file(&self) -> Option<&Path> {
        self.password_file.as_deref()
    }

    pub(crate) fn read(&self) -> Result<Option<String>, Failure> {
        let read = |path: &PathBuf| {
            quorate_bulk::text::read(path)
                .and_then(|text| first_line(&text).map(str::to_owned))
                .map_err(|error| {
                    let what = format!("read a password from {}", path.display());
                    Failure::new(
                        Kind::BadInput,
                        what,
                        error,
                        "write it on the first line, in UTF-8",
                    )
                })
        };
        self.password_file.as_ref().map(read).transpose()
    }

    pub(super) fn open(&self, root: &Path, access: Access) -> Result<Repository, Failure> {
        let password = self.read()?;
        let password = password.as_deref().map(str::as_bytes);
        quorate_backup::open(root, Host::new(), password, access).map_err(|error| {
            let what = format!("open the repository {}", root.display());
            failure(&what, error, "check the repository and --password-file; nothing was changed")
        })
    }
}

fn first_line(text: &str) -> io::Result<&str> {
    let line = text.split(['\r', '\n']).next();
    line.filter(|line| !line.is_empty()).ok_or_else(|| io::Error::other("its first line is empty"))
}

/// `--bump-revision` and `--keep-revisions`
#[derive(Args)]
pub(crate) struct RevisionOptions {
    /// The least that etcd's revision jumps ahead, on its way to the time in microseconds. Older revisions count as compacted, so watchers list again
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(..=1 << 50))]
    bump_revision: u64,

    /// Keep etcd's revision and history. Revisions then repeat, and clients that have seen a later one miss events
    #[arg(long, conflicts_with = "bump_revision")]
    keep_revisions: bool,
}

impl RevisionOptions {
    /// The token jump for a restore or recovery at the current time.
    pub(crate) fn jump(&self) -> TokenJump {
        let revisions_min = if self.keep_revisions { 0 } else { self.bump_revision };
        TokenJump { unix_ms: unix_ms(), revisions_min }
    }
}

/// `--without`
#[derive(Args)]
pub(crate) struct Without {
    /// Leave these services empty, if the repository has lost them, and exit with 1. `records` means users and settings
    #[arg(long, value_name = "SERVICE", value_delimiter = ',', value_parser = first_parts())]
    without: Vec<String>,
}

/// The names of the parts that a new cluster starts with.
fn first_parts() -> PossibleValuesParser {
    let services = CATALOG.services().filter(|it| !matches!(it.backup, Backup::Items));
    PossibleValuesParser::new(services.map(|it| it.name).chain([RECORDS]))
}

impl Without {
    pub(super) fn is_empty(&self) -> bool {
        self.without.is_empty()
    }

    pub(super) fn has(&self, part: &str) -> bool {
        self.without.iter().any(|it| it == part)
    }

    /// A part, and why it is not restored.
    pub(super) fn describe(part: &str) -> String {
        format!("{part}: --without leaves it out")
    }
}

/// Builds a failure. If the error concerns the whole store, its own advice replaces `help`.
fn failure(what: &str, error: io::Error, help: &str) -> Failure {
    match StoreError::of(&error) {
        Some(it) if it.is_transient => Failure::new(Kind::Unreachable, what, it, &it.help),
        Some(it) => Failure::new(Kind::Config, what, it, &it.help),
        None => Failure::new(Kind::Data, what, error, help),
    }
}

pub(super) fn unreadable(error: io::Error) -> Failure {
    failure("read the repository", error, "`quorate backup verify` says which backups are whole")
}

/// Converts a fault to a failure. `what` is the action that failed, unless the fault names a more specific
/// one.
pub(crate) fn explain(what: &str, fault: Fault) -> Failure {
    let repeat = "check `quorate status`, and repeat the command";
    match fault {
        Fault::Unavailable(cause) => Failure::new(Kind::Unreachable, what, cause, repeat),
        Fault::Unknown(cause) => {
            Failure::new(Kind::Unknown, what, cause, format!("it may have taken effect; {repeat}"))
        }
        Fault::Refused(_, cause) => {
            Failure::new(Kind::Refused, what, cause, "remove the cause, and repeat the command")
        }
        Fault::Unreadable(error) => unreadable(error),
        Fault::Unwritable(error) => {
            let help =
                "is there free space? earlier backups are whole, and the command can be repeated";
            failure("write to the repository", error, help)
        }
        Fault::DamagedManifest(error) => {
            let help = "nothing was removed, since that backup may need any data; repair or delete its folder";
            Failure::new(Kind::Data, "read a backup", error, help)
        }
        Fault::Scratch(error) => {
            let help = "set TMPDIR to a directory on a disk with room for the namespace";
            Failure::new(Kind::Data, "load the namespace", error, help)
        }
        Fault::AlreadyPruned => Failure::new(
            Kind::Refused,
            what,
            fault,
            "`quorate backup list` shows whether a later one is there",
        ),
        Fault::InsideCluster => super::own_s3::refusal(),
        Fault::Overtaken => Failure::new(Kind::Refused, what, fault, "repeat the command"),
    }
}

pub(super) fn not_in_backup(name: &str) -> Failure {
    let help = "`quorate backup list` shows the other backups for --backup";
    Failure::new(Kind::BadInput, format!("restore {name}"), "it is not in this backup", help)
}

pub(super) fn not_restored(error: RestoreError) -> Failure {
    let choose = "give --backup an id from `quorate backup list`";
    match error {
        RestoreError::Failed(what, fault) => explain(&what, fault),
        RestoreError::Refused { what, cause, help } => {
            Failure::new(Kind::Refused, what, printable(cause), help)
        }
        RestoreError::NotInBackup(name) => not_in_backup(&name),
        RestoreError::NoSingleBackup { address, cause } => {
            Failure::new(Kind::BadInput, format!("choose a backup in {address}"), cause, choose)
        }
        RestoreError::LatestUnknown(cause) => {
            let help = format!("it may be the latest; {choose}");
            Failure::new(Kind::Data, "read a backup", cause, help)
        }
        RestoreError::NoRandomness(error) => {
            Failure::new(Kind::Data, "restore", error, "is /dev/urandom available?")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_its_file_was_saved() {
        let password = |file: &[u8]| {
            let text = quorate_bulk::text::decode(file.into())?;
            first_line(&text).map(str::to_owned)
        };
        let marked = ["\u{feff}a é\n", "\u{feff}\u{feff}a é"];
        for file in ["a é", "a é\n", "a é\r\nnote", "a é\r"].iter().chain(&marked) {
            assert_eq!(password(file.as_bytes()).unwrap(), "a é");
        }
        assert_eq!(password(b"\xff\xfea\0").unwrap(), "a");
        for file in [&b""[..], b"\na", b"a\0b\0", b"a \xe9"] {
            assert!(password(file).is_err(), "{file:?}");
        }
    }
}
