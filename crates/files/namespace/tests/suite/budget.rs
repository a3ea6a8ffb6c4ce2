//! Tests the limit on memory, and the bounds on work.

use quorate_namespace::{
    AclChange, AclEntry, AclTag, Answer, CallId, Caller, Change, Done, Edit, ErrorKind, Outcome,
    QueryKind,
};

use crate::support::{DONE, Files, PURGE, TRASH, edit};

const LIMIT: u64 = 10_000;

fn mkdir() -> Change {
    Change::MakeDirectory { mode: 0o777.into() }
}

fn is_refused(outcome: &Outcome) -> bool {
    outcome.as_ref().is_err_and(|error| {
        error.kind == ErrorKind::MemoryFull && error.message.contains("`namespace_bytes_max`")
    })
}

#[test]
fn a_full_namespace_refuses_growth_until_files_are_gone_for_good() {
    let mut files = Files::default();
    let make = |files: &mut Files, path: &str| files.within(edit(path, mkdir()), LIMIT);
    let count = (0..1_000).take_while(|n| make(&mut files, &format!("/a/{n}")) == DONE).count();
    assert!((100..1_000).contains(&count) && files.namespace.memory_bytes() < LIMIT + 200);
    assert_eq!(make(&mut files, "/a/0"), DONE, "it exists");
    assert_eq!(files.within(edit("/a", TRASH), LIMIT), DONE);
    assert!(is_refused(&make(&mut files, "/b")), "the trash takes memory");
    assert_eq!(files.within(edit("/", Change::Expunge), 0), DONE);
    assert_eq!(make(&mut files, "/b"), DONE);
    assert!(is_refused(&files.within(edit("/b", TRASH), 0)));
    assert_eq!(files.within(edit("/b", PURGE), 0), DONE);
}

#[test]
fn a_retry_of_an_applied_edit_is_not_refused() {
    let mut files = Files::default();
    files.put("/log", "a").unwrap();
    let id = Some(CallId { client: 1, sequence: 1 });
    let append = edit("/log", Change::Append { record: id, extents: vec![files.upload("b")] });
    let copy = Edit { id, ..edit("/log", Change::Clone { destination: "/copy".into() }) };
    for limit in [LIMIT, 0] {
        let appended = Done::Appended { offset: 1, duplicate: limit == 0 };
        assert_eq!(files.within(append.clone(), limit), Ok(appended));
        assert_eq!(files.within(copy.clone(), limit), DONE);
    }
}

#[test]
fn a_deletion_is_slow_if_it_checks_many_permissions() {
    let mut files = Files::default();
    (0..1_001).for_each(|n| assert_eq!(files.change(&format!("/a/{n}"), mkdir()), DONE));
    let by_user = |path| Edit { caller: Caller::default(), ..edit(path, PURGE) };
    let slow = [by_user("/a"), by_user("/a/1"), edit("/a", PURGE)];
    assert_eq!(slow.map(|edit| files.namespace.is_slow(&edit.into())), [true, false, false]);
}

#[test]
fn a_page_of_large_entries_is_short() {
    let mut files = Files::default();
    files.change("/a", mkdir()).unwrap();
    let user =
        |n| AclEntry { default: true, tag: AclTag::User, name: format!("{n:0200}"), bits: 7 };
    files.change("/a", Change::SetAcl(AclChange::Modify((0..20).map(user).collect()))).unwrap();
    (0..200).for_each(|n| assert_eq!(files.change(&format!("/a/{n}"), mkdir()), DONE));
    let pages: Vec<Answer> = files.pages("/a", QueryKind::List { after: String::new() }).collect();
    assert!(pages.len() > 1 && pages.iter().all(|page| page.memory_bytes() < 1_100_000));
    assert_eq!(files.list("/a").len(), 200);
}
