//! `quorate guest cp`: copies a point-in-time snapshot of files out of a guest.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::request::fetch;
use quorate_guests::{Content, Tree};
use quorate_server::guests_api;

use super::target::{self, CALL_TIMEOUT, Target};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  quorate guest cp notes:/notes.db notes.db\n  quorate guest cp notes:/ all-files"
)]
pub(crate) struct Copy {
    /// Guest, and the path of a file or a directory in it
    #[arg(value_name = "NAME:PATH", value_parser = source)]
    source: (String, String),

    /// Local path of the copy, which must not exist
    destination: PathBuf,
}

fn source(text: &str) -> Result<(String, String), &'static str> {
    let (name, path) = text
        .split_once(':')
        .ok_or("expected NAME:PATH; files enter a guest only with `run --files`")?;
    Ok((target::name(name)?, format!("/{path}")))
}

impl Copy {
    pub(super) fn run(self) -> Result<(), Failure> {
        let Self { source: (name, path), destination } = self;
        let request = guests_api::FILES.at(&name).body(path.into()).request;
        let target = Target { name };
        let (_, image) = target.retry("copy from", |node| fetch(node, &request, CALL_TIMEOUT))?;
        let tree = Tree::from_image(&image.into()).map_err(io::Error::other);
        tree.and_then(|tree| write(&tree, &destination)).map_err(|error| {
            Failure::new(
                Kind::Refused,
                format!("write {}", destination.display()),
                error,
                "give a new path in a writable directory",
            )
        })
    }
}

/// Writes the tree. Each entry goes into a directory that this call has created, so no symbolic link can
/// redirect a write outside the copy.
fn write(tree: &Tree, top: &Path) -> io::Result<()> {
    let mut directories = BTreeSet::new();
    for entry in &tree.0 {
        let path = if entry.path.is_empty() {
            top.into()
        } else {
            top.join(OsStr::from_bytes(&entry.path))
        };
        if path != top && !path.parent().is_some_and(|parent| directories.contains(parent)) {
            return Err(io::Error::other(format!("{} is outside the copy", path.display())));
        }
        match &entry.content {
            Content::Directory => fs::create_dir(&path).map(|()| _ = directories.insert(path))?,
            Content::Link(target) => std::os::unix::fs::symlink(OsStr::from_bytes(target), path)?,
            Content::File(data) => {
                let mut file = File::create_new(path)?;
                file.write_all(data)?;
                file.set_modified(UNIX_EPOCH + Duration::from_nanos(entry.modified_ns))?;
            }
        }
    }
    Ok(())
}
