//! The input of one map, written as `PATH:START+LENGTH`.

use std::fmt;
use std::ops::Range;

use crate::error::{Error, Result};
use crate::job::Job;
use crate::storage::LOCAL;

/// A byte range of an input file. A record belongs to the split that contains its first byte.
#[derive(Clone, Debug)]
pub(crate) struct Split {
    /// The path that the user specified, even if tasks read an uploaded copy.
    pub(crate) path: String,
    pub(crate) range: Range<u64>,
}

impl Split {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let parse = || {
            let (path, range) = text.rsplit_once(':')?;
            let (start, length) = range.split_once('+')?;
            let start: u64 = start.parse().ok()?;
            Some(Self { path: path.into(), range: start..start.checked_add(length.parse().ok()?)? })
        };
        parse()
            .ok_or_else(|| Error::Invalid(format!("the split `{text}` is not PATH:START+LENGTH")))
    }

    pub(crate) fn length(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl fmt::Display for Split {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}+{}", self.path, self.range.start, self.length())
    }
}

/// Returns the path from which tasks read a file. If the job writes its output to the cluster,
/// tasks read uploaded copies of local files.
pub(crate) fn stored_at(job: &Job, path: &str) -> String {
    match path.strip_prefix(LOCAL) {
        // Escape colons, because the file system does not allow them in names.
        Some(local) if !job.temporary.starts_with(LOCAL) => {
            format!("{}/uploads{}", job.temporary, local.replace('%', "%25").replace(':', "%3A"))
        }
        _ => path.to_owned(),
    }
}
