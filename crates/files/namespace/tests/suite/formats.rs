//! Tests of the command and snapshot formats. Each file in `tests/formats/` was written by the
//! first build that used its format version, and must never change.

use quorate_contracts::{BadSnapshot, Snapshottable, StateMachine};
use quorate_namespace::{
    AclChange, AclEntry, CallId, Change, Command, Edit, Namespace, RenameMode, XattrChange,
};

use crate::support::{Files, TRASH, check_mutations, edit, saved};

const LOG: &[u8] = include_bytes!("../formats/1/log");
const SNAPSHOT: &[u8] = include_bytes!("../formats/1/snapshot");

/// Runs every kind of command.
fn sample() -> Files {
    let mut files = Files::default();
    files.put("/d/e/f", "first").unwrap();
    files.snapshot("/d", "s").unwrap();
    let record = Some(CallId { client: u64::MAX, sequence: 300 });
    let acl = Vec::from_iter(AclEntry::parse("default:user:alice:r-x", true));
    let changes = [
        ("/d/e/f", Change::Append { record, extents: vec![files.upload(" second")] }),
        ("/d/e/f", Change::Clone { destination: "/g".into() }),
        ("/g", Change::Truncate { length: 3 }),
        ("/d/e/f", Change::Concat { sources: vec!["/g".into()] }),
        ("/d/e/f", Change::Rename { destination: "/é".into(), mode: RenameMode::Exact }),
        ("/é", Change::SetReplication { replication: 4 }),
        ("/é", Change::SetOwner { owner: Some("bob".into()), group: None }),
        ("/é", Change::SetPermission { permission: 0o600 }),
        ("/é", Change::SetTimes { modified_ms: Some(1 << 41), accessed_ms: None }),
        ("/d", Change::SetAcl(AclChange::Modify(acl))),
        ("/d", Change::SetQuota { names: Some(Some(9)), space: Some(None) }),
        ("/d", Change::CreateSnapshot { name: "t".into() }),
        ("/d", Change::RenameSnapshot { old: "t".into(), new: "u".into() }),
        ("/d", Change::DeleteSnapshot { name: "u".into() }),
        ("/d/x/y", Change::MakeDirectory { mode: 0o750.into() }),
        ("/d/x", TRASH),
        ("/d/x", Change::Undelete { id: None, destination: None }),
        ("/", Change::Expunge),
        ("/d/e", TRASH),
    ];
    for (sequence, (path, change)) in (1..).zip(changes) {
        let id = Some(CallId { client: 7, sequence });
        files.run(Edit { id, ..edit(path, change) }.into()).unwrap();
    }
    files.run(Command::SkipIds).unwrap();
    files.compact();
    files.run(Command::Collect { unix_ms: 5_500 }).unwrap();
    files
}

#[test]
fn the_log_and_the_snapshot_of_version_1_keep_their_meaning() {
    let mut files = sample();
    files.check_and_load(LOG, SNAPSHOT);
    assert_eq!([files.read("/é"), files.read("/d/.snapshot/s/e/f")], ["first secondfir", "first"]);
}

/// A command that sets `user.a` of the root to `b`, and the root's row after it.
#[test]
fn extended_attributes_keep_their_encoding() {
    const COMMAND: &[u8] =
        b"\x01\0\0\0\x1b\x01\0\xf9\x13\x88\x04hdfs\0\x01\x01/\x15\x06user.a\x01\x01b\x01\0";
    const ROW: &[u8] = b"\x0asupergroup\xf9\x01\xed\0\0\0\x03\x01\x06user.a\x01b\x02";
    let change = XattrChange::Set { value: "b".into(), create: true, replace: false };
    let command = Command::from(edit("/", Change::Xattr { name: "user.a".into(), change }));
    assert_eq!(command.to_versioned(), COMMAND);
    let mut namespace = Namespace::default();
    let before = namespace.memory_bytes();
    let refused = namespace.apply_within(COMMAND, before - 1);
    assert_eq!(refused.unwrap_err().kind, quorate_namespace::ErrorKind::MemoryFull);
    namespace.apply_within(COMMAND, before).unwrap();
    assert!(namespace.memory_bytes() > before);
    let bytes = saved(&mut namespace);
    assert!(bytes.windows(ROW.len()).any(|window| window == ROW), "{}", bytes.escape_ascii());
    assert_eq!(Namespace::restore(&mut &bytes[..]).unwrap().digest(), namespace.digest());
}

/// A step of a clone, and the row of its draft: the expiry time, the new extent list, and the
/// source's extent list with the bytes that are done.
#[test]
fn steps_and_drafts_keep_their_encoding() {
    const COMMAND: &[u8] = b"\x01\0\0\0\x13\x07\0\xf9\x13\x88\x04hdfs\0\x01\x02/f\x0a\x02/g";
    const ROW: &[u8] = b"\xfa\x01\xe8\x48\xf9\x40\x04\x01\xf9\x40\x02\xf9\x80\0";
    let step = Command::Step(Box::new(edit("/f", Change::Clone { destination: "/g".into() })));
    assert_eq!(step.to_versioned(), COMMAND);
    let (mut files, _) = crate::drafts::fragmented();
    files.run(step).unwrap_err();
    assert!(saved(&mut files.namespace).windows(ROW.len()).any(|window| window == ROW));
}

#[test]
fn a_truncated_corrupt_or_newer_snapshot_is_refused() {
    let mut bytes = saved(&mut sample().namespace);
    for at in 0..bytes.len() {
        assert!(Namespace::restore(&mut &bytes[..at]).is_err(), "cut at {at}");
        bytes[at] ^= 1 << (at % 8);
        assert!(Namespace::restore(&mut &bytes[..]).is_err(), "changed at {at}");
        bytes[at] ^= 1 << (at % 8);
    }
    bytes[4] = 3;
    let newer = Namespace::restore(&mut &bytes[..]);
    assert!(matches!(newer, Err(BadSnapshot::Version { found: 3, known: 2 })));
}

#[test]
fn mutated_commands_leave_a_valid_state_and_refused_ones_do_not_change_usage() {
    check_mutations(&sample().log, 500);
}

#[test]
fn the_command_of_level_9_keeps_its_encoding() {
    let first = quorate_namespace::Place { content: 1, end: 2 };
    assert_eq!(
        Command::Coalesce { first, count: 3 }.to_versioned(),
        b"\x01\0\0\0\x04\x0a\x01\x02\x03"[..]
    );
}
