//! Each file or new directory is copied under a hidden name, and renamed once it is complete. The
//! hidden name includes a fingerprint of the source. Running the command again therefore resumes
//! the copy, unless the source has changed.

use quorate_client::files::{Status, join, parent};
use ring::digest::{Context, SHA256};

/// MapReduce jobs and Spark ignore names that start with a dot.
pub(super) const PREFIX: &str = ".partial-";

/// Returns a hidden path next to `target`, where the copy is kept until it is complete.
pub(super) fn staging_path(target: &str) -> String {
    join(parent(target), &format!("{PREFIX}{}", digest([target.to_owned()])))
}

/// Returns a hash that changes whenever an entry is added or removed, or a file changes.
pub(super) fn fingerprint<'a>(entries: impl IntoIterator<Item = &'a Status>) -> String {
    digest(entries.into_iter().map(|entry| match entry {
        Status { path, is_directory: true, .. } => format!("{path}\0"),
        Status { path, id, length, modified_ms, .. } => {
            format!("{path}\0{id} {length} {modified_ms}\0")
        }
    }))
}

pub(super) fn digest(texts: impl IntoIterator<Item = String>) -> String {
    let mut context = Context::new(&SHA256);
    texts.into_iter().for_each(|text| context.update(text.as_bytes()));
    context.finish().as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}
