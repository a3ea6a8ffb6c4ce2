//! Tests of the chunk table: fencing, lifetimes and replication.

use quorate_contracts::StateMachine;
use quorate_namespace::{CallId, Change, ChunkId, Command, Edit, ErrorKind};

use crate::support::{DONE, Files, PURGE, TRASH, create, edit};

#[test]
fn a_write_to_a_sealed_chunk_keeps_the_old_content_and_can_be_repeated_under_its_id() {
    let mut files = Files::default();
    files.put("/f", "old").unwrap();
    let id = Some(CallId { client: 1, sequence: 1 });
    let commit = |extent| Edit { id, ..edit("/f", create(extent)) }.into();
    let late = files.upload("new");
    files.seal();
    let append = edit("/f", Change::Append { record: None, extents: vec![late] }).into();
    for command in [commit(late), append, Command::Relocate { from: late, to: late }] {
        assert_eq!(files.run(command).unwrap_err().kind, ErrorKind::Fenced);
    }
    assert_eq!(files.read("/f"), "old");
    assert_eq!(files.namespace.chunk(late.chunk).unwrap().length, 3);
    let again = files.upload("new");
    assert_eq!(files.run(commit(again)), DONE);
    assert_eq!(files.read("/f"), "new");
}

/// GFS-6: a deleted file keeps its chunks until its trash entry expires.
#[test]
fn chunks_outlive_their_file_until_the_trash_expires() {
    let mut files = Files::default();
    files.put("/d/f", "text").unwrap();
    files.seal();
    files.change("/d", TRASH).unwrap();
    assert_eq!(files.namespace.collect_due_ms(), Some(6_000));
    files.run(Command::Collect { unix_ms: 5_999 }).unwrap();
    assert_eq!(files.chunks.len(), 1);
    files.collect(6_000);
    assert_eq!((files.chunks.len(), files.namespace.collect_due_ms()), (0, None));
}

#[test]
fn a_snapshot_retains_only_the_files_that_it_contains() {
    let mut files = Files::default();
    files.put("/outside", "1").unwrap();
    files.put("/d/before", "22").unwrap();
    files.snapshot("/d", "s").unwrap();
    files.put("/d/after", "4444").unwrap();
    for path in ["/outside", "/d/before", "/d/after"] {
        files.change(path, PURGE).unwrap();
    }
    assert_eq!(files.namespace.chunk(ChunkId(1)).unwrap().live_bytes, 2);
}

#[test]
fn adjacent_appends_form_one_extent() {
    let mut files = Files::default();
    files.put("/f", "a").unwrap();
    files.append("/f", "b").unwrap();
    files.upload("uncommitted");
    files.append("/f", "c").unwrap();
    assert_eq!((files.extents("/f", 0, 9).len(), files.read("/f").as_str()), (2, "abc"));
}

#[test]
fn replication_is_lowered_only_if_the_file_has_the_chunk_to_itself() {
    let mut files = Files::default();
    let set = |files: &mut Files, replication| {
        files.change("/d/a", Change::SetReplication { replication }).unwrap();
        files.compact();
        files.namespace.chunks_from(ChunkId(0)).next().unwrap().1.replication
    };
    files.put("/d/a", "a").unwrap();
    files.put("/d/b", "b").unwrap();
    assert_eq!([set(&mut files, 1), set(&mut files, 5)], [3, 5]);
    files.change("/d/b", PURGE).unwrap();
    assert_eq!(set(&mut files, 2), 2);
    files.snapshot("/d", "s").unwrap();
    assert_eq!(set(&mut files, 1), 2);
}

#[test]
fn skip_ids_advances_chunk_ids_past_those_of_a_lost_log() {
    let mut files = Files::default();
    files.run(Command::SkipIds).unwrap();
    assert_eq!(files.upload("x").chunk, ChunkId((1 << 32) + 1));
}

#[test]
fn merged_extents_keep_the_bytes_of_the_file_its_snapshot_and_its_clone() {
    let mut files = Files::default();
    files.put("/d/f", "a").unwrap();
    for text in ["bb", "ccc", "dddd"] {
        files.put("/other", "x").unwrap();
        files.append("/d/f", text).unwrap();
        files.snapshot("/d", text).unwrap();
    }
    files.change("/d/f", Change::Clone { destination: "/clone".into() }).unwrap();
    files.merge("/d/f");
    assert_eq!(files.extents("/d/f", 0, 99).len(), 1);
    files.append("/d/f", "e").unwrap();
    let paths = ["/d/f", "/d/.snapshot/bb/f", "/clone", "/other"];
    assert_eq!(paths.map(|path| files.read(path)), ["abbcccdddde", "abb", "abbcccdddd", "x"]);
}

#[test]
fn extents_of_two_files_are_not_joined() {
    let mut files = Files::default();
    files.put("/a", "a").unwrap();
    files.put("/b", "bb").unwrap();
    let before = files.namespace.digest();
    files.run(Command::Coalesce { first: Default::default(), count: 2 }).unwrap();
    assert_eq!(files.namespace.digest(), before);
}
