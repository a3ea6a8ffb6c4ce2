//! Tests of edits that take several steps, on a file of 33,000 extents.

use quorate_namespace::{CallId, Change, Command, Edit, ErrorKind, Extent, Outcome};

use crate::support::{DONE, Files, PURGE, edit, restored};

const EXTENTS: u32 = 33_000;

/// Returns a namespace with `/f`, and that file's content.
pub(crate) fn fragmented() -> (Files, String) {
    let mut files = Files::default();
    files.put("/f", "").unwrap();
    let chunk = files.upload(&"a-b-c-".repeat(EXTENTS as usize / 3)).chunk;
    let extents = (0..EXTENTS).map(|at| Extent { chunk, offset: 2 * at, length: 1 }).collect();
    files.change("/f", Change::Append { record: None, extents }).unwrap();
    files.seal();
    (files, "abc".repeat(EXTENTS as usize / 3))
}

/// Returns `None` if more steps are needed.
fn step(files: &mut Files, edit: &Edit) -> Option<Outcome> {
    let outcome = files.run(Command::Step(Box::new(edit.clone())));
    Some(outcome).filter(|it| !it.as_ref().is_err_and(|it| it.kind == ErrorKind::Unfinished))
}

fn clone() -> Edit {
    edit("/f", Change::Clone { destination: "/g".into() })
}

#[test]
fn a_fragmented_file_is_cloned_truncated_concatenated_and_replicated() {
    let (mut files, content) = fragmented();
    files.put("/head", "head").unwrap();
    let edits = [
        edit("/f", Change::SetReplication { replication: 4 }),
        clone(),
        edit("/g", Change::Truncate { length: 32_999 }),
        edit("/head", Change::Concat { sources: vec!["/g".into()] }),
    ];
    for (sequence, edit) in (1..).zip(edits) {
        let edit = Edit { id: Some(CallId { client: 1, sequence }), ..edit };
        let before = files.namespace.usage();
        assert_eq!((step(&mut files, &edit), files.namespace.usage()), (None, before));
        assert_eq!([(); 2].map(|()| step(&mut files, &edit)), [Some(DONE), Some(DONE)]);
    }
    assert!(files.read("/head") == format!("head{}", &content[..32_999]));
    let chunk = files.extents("/f", 0, 1)[0].chunk;
    assert_eq!(files.namespace.chunk(chunk).unwrap().replication, 4);
}

#[test]
fn a_draft_survives_an_append_and_a_restart() {
    let (mut files, content) = fragmented();
    assert_eq!(step(&mut files, &clone()), None);
    files.append("/f", "more").unwrap();
    files.namespace = restored(&mut files.namespace);
    assert_eq!(step(&mut files, &clone()), Some(DONE));
    assert!(files.read("/g") == content + "more");
}

#[test]
fn a_draft_of_a_replaced_source_starts_over_and_an_abandoned_one_is_freed() {
    let (mut files, _) = fragmented();
    assert_eq!(step(&mut files, &clone()), None);
    let truncate = edit("/f", Change::Truncate { length: 32_900 });
    assert_eq!([(); 2].map(|()| step(&mut files, &truncate)), [None, Some(DONE)]);
    assert_eq!(step(&mut files, &clone()), None, "the first draft would have needed one step more");
    files.change("/f", PURGE).unwrap();
    files.collect(i64::MAX);
    assert_eq!(files.chunks.len(), 0);
}
