//! Downloads from the cluster. An interrupted download resumes after the last byte received.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::LazyLock;

use quorate_cli::terminal::Progress;
use quorate_client::files::{Files, Result, Status, parent};
use rustix::fs::OFlags;

use super::local::{self, Local};
use super::side::Side;
use super::staging::{digest, fingerprint, staging_path};
use super::{Direction, NewFile};
use crate::fs::problems::is_fatal;
use crate::fs::session::{at, invalid};
use crate::fs::streams::pump;

/// Identifies the current boot. A partial file is not synced, so a download must not resume from it after a
/// reboot.
static BOOT: LazyLock<String> =
    LazyLock::new(|| fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default());

/// A transfer from the cluster to this machine.
pub(crate) struct Download<'a>(pub(crate) &'a Files);

impl Download<'_> {
    fn fetch(
        &self,
        file: &Status,
        partial: &str,
        to: &NewFile<'_>,
        progress: &Progress,
    ) -> io::Result<()> {
        let start = fs::metadata(partial).map_or(0, |found| found.len());
        let mut reader = self.0.open_same(file, start..file.length)?;
        fs::create_dir_all(parent(partial))?;
        let mut options = File::options();
        options.write(true).create(true).truncate(false).mode(to.mode.into());
        let mut copy = options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(partial)?;
        copy.seek(SeekFrom::Start(start))?;
        progress.skip(start);
        if start + pump(&mut reader, &mut copy, progress)? != file.length {
            return Err(invalid(&file.path, "The file shrank during the download").into());
        }
        let stored = local::apply(&copy, &to.attributes)?;
        copy.sync_all()?;
        fs::rename(partial, to.path)?;
        stored.map_err(|error| local::incomplete(to.path, &error).into())
    }
}

impl Direction for Download<'_> {
    fn source(&self) -> &dyn Side {
        self.0
    }

    fn destination(&self) -> &dyn Side {
        &Local
    }

    fn copy(&self, file: &Status, to: &NewFile<'_>, progress: &Progress) -> Result<()> {
        let partial =
            format!("{}-{}", staging_path(to.path), digest([fingerprint([file]), BOOT.clone()]));
        let fetched = self.fetch(file, &partial, to, progress).map_err(at(to.path));
        if fetched.as_ref().is_err_and(|error| !is_fatal(error)) {
            _ = fs::remove_file(&partial);
        }
        fetched
    }
}
