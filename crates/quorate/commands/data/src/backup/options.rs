//! Options that several commands share.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::failure::{Failure, Kind};
use quorate_runtime::catalog::RevisionGap;

use crate::repository::{Access, Repository};

#[derive(Args)]
pub(super) struct Location {
    /// Directory of the backups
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
pub struct Password {
    /// File whose first line is the repository's password. With it, a new repository is encrypted
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl Password {
    /// The file that holds the password.
    pub fn file(&self) -> Option<&Path> {
        self.password_file.as_deref()
    }

    pub(super) fn is_set(&self) -> bool {
        self.password_file.is_some()
    }

    pub(crate) fn read(&self) -> Result<Option<String>, Failure> {
        let read = |path: &PathBuf| {
            std::fs::read(path).and_then(|bytes| first_line(&bytes).map(str::to_owned)).map_err(
                |error| {
                    let what = format!("read a password from {}", path.display());
                    Failure::new(
                        Kind::BadInput,
                        what,
                        error,
                        "write it on the first line, in UTF-8",
                    )
                },
            )
        };
        self.password_file.as_ref().map(read).transpose()
    }

    pub(super) fn open(&self, root: &Path, access: Access) -> Result<Repository, Failure> {
        let password = self.read()?;
        Repository::open(root, password.as_deref().map(str::as_bytes), access).map_err(|error| {
            let what = format!("open the repository {}", root.display());
            Failure::new(
                Kind::Data,
                what,
                error,
                "check the directory and --password-file; nothing was changed",
            )
        })
    }
}

fn first_line(file: &[u8]) -> io::Result<&str> {
    let text = str::from_utf8(file).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| io::Error::other("it is not text in UTF-8"))?;
    let line = text.trim_start_matches('\u{feff}').split(['\r', '\n']).next();
    line.filter(|line| !line.is_empty()).ok_or_else(|| io::Error::other("its first line is empty"))
}

/// `--bump-revision` and `--keep-revisions`
#[derive(Args)]
pub struct RevisionOptions {
    /// How far etcd's revision jumps ahead. Older revisions count as compacted, so watchers list again
    #[arg(long, value_name = "N", default_value_t = 1_000_000_000, value_parser = clap::value_parser!(u64).range(..=1 << 50))]
    bump_revision: u64,

    /// Keep etcd's revision and history. Clients that have seen a later revision then miss events
    #[arg(long, conflicts_with = "bump_revision")]
    keep_revisions: bool,
}

impl RevisionOptions {
    /// The revisions to skip.
    pub fn gap(&self) -> RevisionGap {
        RevisionGap(if self.keep_revisions { 0 } else { self.bump_revision })
    }
}

pub(super) fn unreadable(error: io::Error) -> Failure {
    let help = "`quorate backup verify` says which backups are whole";
    Failure::new(Kind::Data, "read the repository", error, help)
}

pub(super) fn unwritable(error: io::Error) -> Failure {
    let help = "is there free space? earlier backups are whole, and the command can be repeated";
    Failure::new(Kind::Data, "write to the repository", error, help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_same_however_its_file_was_saved() {
        for file in ["a é", "a é\n", "a é\r\nnote", "a é\r", "\u{feff}a é\n"] {
            assert_eq!(first_line(file.as_bytes()).unwrap(), "a é");
        }
        for file in [&b""[..], b"\na", b"\xff\xfea\0", b"a\0b\0", b"a \xe9"] {
            assert!(first_line(file).is_err(), "{file:?}");
        }
    }
}
