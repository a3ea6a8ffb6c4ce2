//! Tests of leases, marks, refilling and importing.

use quorate_contracts::{Random, hex};
use quorate_namespace::{Change, ChunkId, Command, ErrorKind, Extent, Inode, Namespace};

use crate::support::{DONE, Files, TRASH, edit, restored};

/// Files that share extents with each other, with a snapshot and with the trash.
fn original() -> Files {
    let mut files = Files::default();
    files.put("/d/a", "the first file").unwrap();
    files.snapshot("/d", "s").unwrap();
    files.append("/d/a", " has grown").unwrap();
    files.change("/d/a", Change::Clone { destination: "/d/b".into() }).unwrap();
    files.change("/d/b", Change::Truncate { length: 9 }).unwrap();
    files.seal();
    files.put("/c", "in the trash").unwrap();
    files.change("/c", TRASH).unwrap();
    files
}

fn contents(files: &Files) -> Vec<(String, Inode, String)> {
    let read = |(path, inode): (String, Inode)| {
        let extents =
            inode.file().into_iter().flat_map(|it| files.namespace.extents(it, 0..it.length));
        (path, inode, extents.map(|extent| files.bytes(extent)).collect())
    };
    files.namespace.everything().map(read).collect()
}

#[test]
fn refilling_in_any_order_and_any_pieces_restores_everything() {
    let mut old = original();
    let paths = Vec::from_iter(old.namespace.everything().map(|(path, _)| path));
    assert_eq!(paths, ["", "/d", "/d/a", "/d/b", "/d/.snapshot/s", "/d/.snapshot/s/a", "trash:/c"]);
    for seed in 0..50 {
        let mut new = Files::default();
        let mut random = Random::new(seed);
        let mut below = |end: u32| random.next_u64() as u32 % end;
        new.namespace = restored(&mut old.namespace);
        new.namespace.reset_for_new_cluster(7);
        assert_eq!(new.namespace.origin(), Some((7, ChunkId(3))));
        for _ in 0..1_000 {
            let Some((chunk @ ChunkId(..3), found)) = new.namespace.chunks_from(ChunkId(0)).next()
            else {
                break;
            };
            let offset = below(found.length);
            let range = Extent { chunk, offset, length: 1 + below(found.length - offset) };
            let text = old.bytes(range);
            let (first, second) = text.split_at(below(range.length) as usize);
            let [second, first] = [second, first].map(|part| new.upload(part));
            assert_eq!(
                new.change(
                    "/",
                    Change::Refill { ranges: vec![range], extents: vec![first, second] }
                ),
                DONE
            );
        }
        assert_eq!(contents(&new), contents(&old), "seed {seed}");
    }
}

#[test]
fn only_restored_chunks_can_be_refilled() {
    let mut files = original();
    let ranges = files.extents("/d/a", 0, 3);
    let extents = vec![files.upload("bad")];
    let refused = files.change("/", Change::Refill { ranges, extents });
    assert_eq!(refused.unwrap_err().kind, ErrorKind::InvalidArgument);
}

#[test]
fn an_import_needs_all_bytes_and_replaces_nothing() {
    let mut files = Files::default();
    let (_, inode) = original().list("/d").remove(1);
    for (text, is_done) in [("short", false), ("the first", true), ("or second", true)] {
        let import =
            Change::Import { inode: inode.clone().into(), extents: vec![files.upload(text)] };
        assert_eq!(files.change("/b", import).is_ok(), is_done);
    }
    assert_eq!(files.read("/b"), "the first");
}

#[test]
fn a_lease_covers_older_chunks_until_it_ends_or_expires() {
    let mut files = Files::default();
    let lease = |below| Command::Lease { backup: 7, until_ms: 100, below: ChunkId(below) };
    for (command, leased) in [
        (lease(2), [true, false]),
        (lease(0), [false, false]),
        (lease(3), [true, true]),
        (Command::Collect { unix_ms: 99 }, [true, true]),
        (Command::Collect { unix_ms: 100 }, [false, false]),
    ] {
        files.run(command).unwrap();
        assert_eq!([1, 2].map(|id| files.namespace.is_leased(ChunkId(id))), leased);
        assert_eq!(files.namespace.collect_due_ms(), leased[0].then_some(100));
    }
}

#[test]
fn the_oldest_marks_are_forgotten() {
    let mut files = Files::default();
    (1..=1_026).for_each(|backup| assert_eq!(files.run(Command::Mark { backup }), DONE));
    assert_eq!(
        [2, 3, 1_026, 1_027].map(|it| files.namespace.descends_from(it)),
        [false, true, true, false]
    );
}

#[test]
fn the_commands_keep_their_stored_form() {
    let extents = vec![Extent { chunk: ChunkId(3), offset: 4, length: 5 }];
    let (_, root) = Namespace::default().everything().next().unwrap();
    let commands = [
        Command::Lease { backup: 7, until_ms: 100, below: ChunkId(2) },
        Command::Mark { backup: 7 },
        edit("/", Change::Refill { ranges: extents.clone(), extents: extents.clone() }).into(),
        edit("/", Change::Import { inode: root.into(), extents }).into(),
    ];
    assert_eq!(
        commands.map(|command| hex(&command.to_versioned())),
        [
            "010000000408076402",
            "01000000020907",
            "01000000170100f9138804686466730001012f170103040501030405",
            "01000000370100f9138804686466730001012f1800f9400104686466730a737570657267726f7570f901ed0000000200000100000000000001030405"
        ]
    );
}
