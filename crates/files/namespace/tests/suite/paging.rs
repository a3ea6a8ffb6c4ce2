//! Tests of operations that span more than one page or command.

use quorate_contracts::Snapshottable;
use quorate_namespace::{Answer, CallId, Change, Done, Edit, ErrorKind, Extent, QueryKind};

use crate::support::{DONE, Files, PURGE, TRASH, edit};

fn many_files() -> (Files, Vec<String>) {
    let flat = (0..2_000).map(|number| format!("/top/flat/{number:04}"));
    let nested = (0..700).map(|number| format!("/top/nested/{number:03}/d/f"));
    let mut files = Files::default();
    let paths = Vec::from_iter(flat.chain(nested));
    paths.iter().for_each(|path| assert_eq!(files.put(path, "x"), DONE));
    files.seal();
    (files, paths)
}

#[test]
fn listings_and_walks_continue_across_pages() {
    let (files, paths) = many_files();
    let listed = files.list("/top/flat").into_iter().map(|(name, _)| format!("/top/flat/{name}"));
    assert_eq!(Vec::from_iter(listed), paths[..2_000]);
    for top in ["/", "/top"] {
        let pages = Vec::from_iter(files.pages(top, QueryKind::Walk { after: String::new() }));
        assert_eq!(pages.len(), 5);
        let walked = pages.into_iter().flat_map(|page| match page {
            Answer::Walked { files, .. } => files,
            other => panic!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(walked.map(|file| file.path)), paths);
    }
}

#[test]
fn a_snapshot_and_a_change_after_it_copy_only_one_path() {
    let (mut files, paths) = many_files();
    let before = files.namespace.snapshot_bytes_estimate();
    files.snapshot("/", "s").unwrap();
    files.put(&paths[7], "y").unwrap();
    assert!(files.namespace.snapshot_bytes_estimate() - before < 400);
}

#[test]
fn a_tree_vanishes_at_once_and_is_freed_over_many_commands() {
    let (mut files, _) = many_files();
    files.change("/top", PURGE).unwrap();
    assert_eq!((files.namespace.usage().files, files.chunks.len()), (0, 1));
    assert!(files.collect(0) > 3);
    assert_eq!(files.chunks.len(), 0);
}

#[test]
fn a_long_expunge_keeps_entries_trashed_after_it_started() {
    let (mut files, paths) = many_files();
    paths[..2_000].iter().for_each(|path| assert_eq!(files.change(path, TRASH), DONE));
    files.change("/", Change::Expunge).unwrap();
    files.change("/top/nested", TRASH).unwrap();
    assert!(files.collect(0) > 0);
    let Some(Answer::Trash(left)) = files.pages("/", QueryKind::Trash).next() else { panic!() };
    assert_eq!(Vec::from_iter(left.iter().map(|entry| &entry.path)), ["/top/nested"]);
}

#[test]
fn a_fragmented_file_is_read_in_pages_and_too_large_for_one_command() {
    let mut files = Files::default();
    files.put("/f", "").unwrap();
    let chunk = files.upload(&"x-".repeat(33_000)).chunk;
    let extents = (0..33_000).map(|at| Extent { chunk, offset: 2 * at, length: 1 }).collect();
    files.change("/f", Change::Append { record: None, extents }).unwrap();
    assert!(files.read("/f") == "x".repeat(33_000));
    let cloned = files.change("/f", Change::Clone { destination: "/g".into() });
    assert_eq!(cloned.unwrap_err().kind, ErrorKind::Other);
    assert_eq!(files.change("/f", Change::Truncate { length: 3 }), DONE);
}

#[test]
fn deduplication_evicts_only_the_least_recently_active_client() {
    let mut files = Files::default();
    let delete = |client, sequence| {
        Edit { id: Some(CallId { client, sequence }), ..edit("/f", PURGE) }.into()
    };
    for (client, sequence) in (0..65_536).map(|client| (client, 1)).chain([(0, 2), (65_536, 1)]) {
        files.run(delete(client, sequence)).unwrap();
    }
    files.put("/f", "x").unwrap();
    assert_eq!(files.run(delete(0, 2)), Ok(Done::Bool(false)));
    assert_eq!(files.run(delete(2, 1)), Ok(Done::Bool(false)));
    assert_eq!(files.run(delete(1, 1)), DONE);
}
