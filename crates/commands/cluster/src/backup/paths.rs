//! `quorate backup ls`.

use std::io::{self, BufWriter, Write};

use clap::Args;
use quorate_backup::{Access, Fault, Index};
use quorate_cli::failure::{Done, Failure, Kind};
use quorate_cli::terminal::{bytes, harmless, printable, second};
use quorate_namespace::{Inode, Namespace};
use serde_json::json;

use super::options::{Location, explain};
use super::restore::absolute;
use super::saved::{namespace_of, select};

#[derive(Args)]
#[command(after_help = "Examples:
  quorate backup ls --repository /backups /photos
  quorate backup ls --repository /backups --backup 5f3a --recursive --json

`quorate restore --path` takes these paths. A bucket is a directory at the top.")]
pub(super) struct Paths {
    #[command(flatten)]
    location: Location,

    /// A file, or a directory whose entries to list
    #[arg(value_name = "PATH", default_value = "/", value_parser = absolute)]
    path: String,

    /// The backup's id, or its start [default: the latest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,

    /// List everything below the directory
    #[arg(short = 'R', long)]
    recursive: bool,
}

/// A file or directory in a backup.
struct Listed {
    path: String,
    inode: Inode,
    /// Whether the backup has all of its bytes.
    is_whole: bool,
}

impl Listed {
    fn new(path: String, inode: Inode, names: &Namespace, index: &Index) -> Self {
        let file = inode.file();
        let is_whole =
            file.is_none_or(|it| names.extents(it, 0..it.length).all(|it| index.covers(it)));
        Self { path, inode, is_whole }
    }

    fn json(&self) -> String {
        let Self { path, inode, is_whole } = self;
        let value = json!({
            "path": path, "type": if inode.is_directory() { "directory" } else { "file" },
            "bytes": inode.usage().length, "modified_unix_ms": inode.modified_ms,
            "owner": &*inode.owner, "group": &*inode.group,
            "permission": format!("{:o}", inode.permission), "is_whole": is_whole,
        });
        harmless(&value.to_string(), false).into_owned()
    }

    fn text(&self) -> String {
        let time = second(self.inode.modified_ms.max(0).cast_unsigned());
        let size = bytes(self.inode.usage().length);
        let slash = if self.inode.is_directory() { "/" } else { "" };
        let note = if self.is_whole { "" } else { "  (some bytes were not saved)" };
        format!("{time}  {size:>10}  {}{slash}{note}", printable(&self.path))
    }
}

impl Paths {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let repository = self.location.open(Access::Read)?;
        let manifest = select(&repository, self.backup.as_deref())?;
        let names = namespace_of(&repository, &manifest)?;
        let index = repository.index_of(&manifest, &|_| true);
        let index =
            index.map_err(|it| explain("read the list of ranges", Fault::Unreadable(it)))?;
        let entries = names.subtree(&format!("{}/", self.path)).map_err(|_| {
            let cause = format!("it is not in backup {}", manifest.name());
            let help = "`quorate backup list` shows the other backups for --backup";
            Failure::new(Kind::BadInput, format!("list {}", self.path), cause, help)
        })?;
        let shown = entries.filter(|(rest, inode)| match rest.matches('/').count() {
            0 => !inode.is_directory(),
            depth => depth == 1 || self.recursive,
        });
        let path = |rest| format!("{}{rest}", self.path);
        match self.print(shown.map(|(rest, inode)| Listed::new(path(rest), inode, &names, &index)))
        {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(Failure::new(Kind::Data, "print the paths", error, "is there free space?"))
            }
            _ => Ok(Done::Yes),
        }
    }

    /// Prints the entries as they are produced, because there may be millions.
    fn print(&self, mut all: impl Iterator<Item = Listed>) -> io::Result<()> {
        let mut out = BufWriter::new(io::stdout().lock());
        if self.location.json {
            write!(out, "[")?;
            for (at, entry) in all.enumerate() {
                write!(out, "{}{}", if at == 0 { "" } else { ",\n" }, entry.json())?;
            }
            writeln!(out, "]")?;
        } else {
            all.try_for_each(|entry| writeln!(out, "{}", entry.text()))?;
        }
        out.flush()
    }
}
