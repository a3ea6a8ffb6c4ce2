//! Decides which features of version 2 a job needs, and whether the cluster's workers have them.

use crate::compression::Codec;
use crate::context::Host;
use crate::definition::{Definition, Options};
use crate::error::{Error, Result};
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

/// Prepares a job for workers that read only version 1. A job that such workers can run on their
/// own terms keeps running during an upgrade, with a warning. Any other job is refused.
pub(super) fn fall_back(
    Definition { job, options }: &mut Definition,
    host: Host<'_>,
) -> Result<()> {
    let needs_unicode = match &job.mapper {
        Step::Builtin(Builtin::Grep(text)) => {
            Pattern::new(text, false).is_err() || (text.contains("(?i") && !text.is_ascii())
        }
        _ => false,
    };
    let mut warnings = Vec::new();
    if !needs_unicode && std::mem::take(&mut options.is_unicode) {
        warnings.push("`grep` matches bytes, and `index` ends a word at a combining mark");
    }
    if options.map_memory_bytes.take().or(options.reduce_memory_bytes.take()).is_some() {
        warnings.push("tasks get their node's usual memory");
    }
    if !options.fit_version_1() {
        return Err(Error::Invalid(format!(
            "{} needs cluster level 3, which starts when all nodes are upgraded and have been up together",
            first_feature(options)
        )));
    }
    for warning in warnings {
        (host.log)(format!("warning: until all nodes are upgraded, {warning}").as_bytes());
    }
    Ok(())
}

fn first_feature(options: &Options) -> &'static str {
    let features = [
        (options.csv.is_some(), "CSV input"),
        (options.encoding.is_some(), "input in another encoding"),
        (options.has_later_codecs, "zstd, Snappy or LZ4 input"),
        (options.has_nested_files, "a script in a subfolder"),
        (options.is_unicode, "a pattern that depends on Unicode"),
        (options.pipefail, "a pipeline without --no-pipefail"),
    ];
    features
        .iter()
        .find(|(is_used, _)| *is_used)
        .map_or("one of the job's settings", |(_, name)| name)
}
