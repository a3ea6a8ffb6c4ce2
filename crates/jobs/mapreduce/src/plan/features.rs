//! Decides which features of version 2 a job needs.

use crate::compression::Codec;
use crate::definition::Definition;
use crate::error::Result;
use crate::job::{Builtin, Step};
use crate::steps::Pattern;
use crate::storage::Entry;

/// Turns on the features that the job's files and steps need.
pub(super) fn select(Definition { job, options }: &mut Definition, files: &[Entry]) -> Result<()> {
    options.has_later_codecs = files
        .iter()
        .any(|file| Codec::of_name(&file.path).is_some_and(|codec| !codec.is_in_version_1()));
    options.has_nested_files = job.files.iter().any(|file| file.name.contains('/'));
    options.is_unicode = match &job.mapper {
        Step::Builtin(Builtin::Grep(pattern)) => {
            matches!(Pattern::new(pattern, true)?, Pattern::Unicode(..))
        }
        mapper => *mapper == Step::Builtin(Builtin::Postings),
    };
    Ok(())
}
