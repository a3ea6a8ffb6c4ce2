//! Refuses the requests that would delete a guest's files. Only the primary knows whether there are any.

use quorate_admin::ApiError;
use quorate_guests::{Content, Export, Record, Rejection, Spec, Tree};

use super::api::refusal;
use super::calls::{Shared, rejected};
use super::exports;
use super::local_guests::LocalGuests;

/// A larger image is described by its size, so that the node need not hold it.
const LISTED_BYTES_MAX: u64 = 1 << 20;
const NAMES_SHOWN: usize = 3;

pub(super) async fn check_stop(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
) -> Result<(), ApiError> {
    let record = shared.current(local_guests, name).await?.record.borrow().clone();
    check(local_guests, shared, name, &record).await
}

/// A new guest replaces one of its name that has ended.
pub(super) async fn check_run(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    spec: &Spec,
) -> Result<(), ApiError> {
    shared.catch_up(local_guests).await?;
    let Some(guest) = local_guests.guest(name) else { return Ok(()) };
    let record = guest.record.borrow().clone();
    if record.spec.id == spec.id {
        // This is a retry.
        return Ok(());
    }
    if record.ended.is_none() {
        // The registry would accept the request if the guest ended before the entry was applied.
        return Err(rejected(&Rejection::Exists));
    }
    check(local_guests, shared, name, &record).await
}

async fn check(
    local_guests: &LocalGuests,
    shared: &Shared,
    name: &str,
    record: &Record,
) -> Result<(), ApiError> {
    let has_started = record.primary().is_some() || record.condition().is_some();
    if !has_started || !record.has_replicas() {
        return Ok(());
    }
    let unknown = |cause: String| {
        let cause = format!("{name} may have files, but {cause}; --discard-files deletes them");
        refusal(503, &cause)
    };
    let image = exports::request(local_guests, shared, name, record, Export::Files("/".into()));
    let (mut image, bytes) = image.await.map_err(|error| unknown(error.1.error))?;
    let files = if bytes > LISTED_BYTES_MAX {
        Some(format!("{} MiB", bytes >> 20))
    } else {
        let image = image.read(bytes as usize).await.map_err(|it| unknown(it.to_string()))?;
        describe(&Tree::from_image(&image.into()).map_err(|it| unknown(it.to_string()))?)
    };
    let Some(files) = files else { return Ok(()) };
    let restart = match record.ended {
        Some(_) => format!("`quorate guest upgrade {name} MODULE` starts it again with them, "),
        None => String::new(),
    };
    let cause = format!(
        "this would delete the files of {name} ({files}). {restart}`quorate guest cp {name}:/ DIR` \
         copies them, and --discard-files deletes them"
    );
    Err(refusal(409, &cause))
}

/// Names the first files and links. Directories do not count, because every guest has `/tmp`.
fn describe(tree: &Tree) -> Option<String> {
    let mut files = tree.0.iter().filter(|entry| entry.content != Content::Directory);
    let shown = files.by_ref().take(NAMES_SHOWN);
    let mut parts = Vec::from_iter(shown.map(|it| format!("/{}", it.path.escape_ascii())));
    if let more @ 1.. = files.count() {
        parts.push(format!("and {more} more"));
    }
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use quorate_guests::TreeEntry;

    use super::*;

    #[test]
    fn files_are_named_and_directories_do_not_count() {
        let entry = |path: &'static str| {
            let is_directory = ["", "tmp"].contains(&path);
            let content = if is_directory { Content::Directory } else { Content::File("".into()) };
            TreeEntry { path: path.into(), modified_ns: 0, content }
        };
        for (paths, expected) in [
            (&["", "tmp"][..], None),
            (&["", "tmp", "tmp/a\n"], Some("/tmp/a\\n")),
            (&["", "a", "b", "c", "d", "e"], Some("/a, /b, /c, and 2 more")),
        ] {
            let tree = Tree(paths.iter().copied().map(entry).collect());
            assert_eq!(describe(&tree).as_deref(), expected);
        }
    }
}
