//! Copies within the cluster. No data is transferred, because a copy shares its chunks with the
//! original.

use quorate_cli::terminal::Progress;
use quorate_client::files::{Files, Result, Status};

use super::side::Side;
use super::staging::staging_path;
use super::{Direction, NewFile};
use crate::fs::session::invalid;

/// A transfer within the cluster.
pub(crate) struct Cloning<'a>(pub(crate) &'a Files);

impl Cloning<'_> {
    /// Fails if a copy would be inside its source.
    pub(crate) fn check(pairs: &[(Status, String)]) -> Result<()> {
        let is_inside = |(top, target): &&(Status, String)| {
            format!("{target}/").starts_with(&format!("{}/", top.path.trim_end_matches('/')))
        };
        pairs
            .iter()
            .find(is_inside)
            .map_or(Ok(()), |(top, _)| Err(invalid(&top.path, "Cannot be copied into itself")))
    }
}

impl Direction for Cloning<'_> {
    fn source(&self) -> &dyn Side {
        self.0
    }

    fn destination(&self) -> &dyn Side {
        self.0
    }

    fn copy(&self, file: &Status, to: &NewFile<'_>, progress: &Progress) -> Result<()> {
        let files = self.0;
        if to.overwrite {
            let staged = staging_path(to.path);
            files.discard(&staged)?;
            files.copy(&file.path, &staged)?;
            // The clone has the source's mode, which may be more permissive than the destination's. Set the
            // mode before the clone replaces the destination.
            let narrow =
                to.attributes.mode.map_or(Ok(()), |_| files.set_permission(&staged, to.mode));
            let replaced = narrow.and_then(|()| files.replace(&staged, to.path));
            replaced.inspect_err(|_| drop(files.discard(&staged)))?;
        } else {
            files.copy(&file.path, to.path)?;
        }
        progress.advance(file.length as usize);
        files.apply(to.path, &to.attributes)
    }
}
