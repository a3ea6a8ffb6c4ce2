//! Tests the import with synthetic files in ZooKeeper's format. `tests/zookeeper/test_import.py` tests files written by a real
//! ZooKeeper.

use quorate_contracts::{LogIndex, Snapshottable, StateMachine};

use super::adler;
use super::*;
use crate::command::{AclEntry, Identity};
use crate::tree::{StartPosition, Tree, anyone, perms};
use crate::wire::JuteWriter;

fn record(fill: impl FnOnce(&mut JuteWriter)) -> Vec<u8> {
    let mut out = JuteWriter::with_capacity(64);
    fill(&mut out);
    out.finish()[4..].to_vec()
}

fn secret() -> Vec<AclEntry> {
    let identity = Identity { scheme: "digest".into(), id: "bob:hash".into() };
    vec![AclEntry { perms: perms::READ, identity }]
}

fn open() -> Vec<AclEntry> {
    vec![AclEntry { perms: perms::ALL, identity: anyone() }]
}

/// Writes a znode to a snapshot, with all zxids and times set to `zxid`.
fn znode(
    out: &mut JuteWriter,
    path: &str,
    data: &[u8],
    list: i64,
    owner: i64,
    created: i32,
    zxid: i64,
) {
    out.str(path);
    out.buffer(Some(data));
    out.long(list);
    (0..4).for_each(|_| out.long(zxid));
    out.int(0);
    out.int(created);
    out.int(0);
    out.long(owner);
    out.long(zxid);
}

fn snapshot(znodes: impl FnOnce(&mut JuteWriter)) -> Vec<u8> {
    let mut bytes = record(|out| {
        out.int(i32::from_be_bytes(*b"ZKSN"));
        out.int(2);
        out.long(-1);
        out.count(1);
        out.long(0x77);
        out.int(6_000);
        out.count(1);
        out.long(1);
        out.acl(&secret());
        znode(out, "", b"", -1, 0, 3, 0);
        znode(out, "/zookeeper", b"", -1, 0, 2, 0);
        znode(out, "/zookeeper/quota", b"", -1, 0, 0, 0);
        znodes(out);
        out.str("/");
    });
    let seal = adler(&bytes);
    bytes.extend(record(|out| {
        out.long(seal);
        out.str("/");
    }));
    bytes
}

/// Builds a log from a list of (session, zxid, type, body) tuples.
fn log(transactions: &[(i64, i64, i32, Vec<u8>)]) -> Vec<u8> {
    let mut bytes = record(|out| {
        out.int(i32::from_be_bytes(*b"ZKLG"));
        out.int(2);
        out.long(0);
    });
    for (session, zxid, kind, body) in transactions {
        let mut entry = record(|out| {
            out.long(*session);
            out.int(9);
            out.long(*zxid);
            out.long(1_000 + zxid);
            out.int(*kind);
        });
        entry.extend(body);
        bytes.extend(record(|out| {
            out.long(adler(&entry));
            out.buffer(Some(&entry));
        }));
        bytes.push(b'B');
    }
    bytes.resize(bytes.len() + 1_000, 0);
    bytes
}

fn create(path: &str, data: &[u8], ephemeral: bool, parent_created: i32) -> Vec<u8> {
    record(|out| {
        out.str(path);
        out.buffer(Some(data));
        out.acl(&open());
        out.bool(ephemeral);
        out.int(parent_created);
    })
}

fn set(path: &str, data: &[u8], version: i32) -> Vec<u8> {
    record(|out| {
        out.str(path);
        out.buffer(Some(data));
        out.int(version);
    })
}

fn delete(path: &str) -> Vec<u8> {
    record(|out| out.str(path))
}

/// ZK-19: a snapshot's data, ACLs, znode kinds, sessions and counters are all imported.
#[test]
fn a_snapshot_is_imported_with_every_znode_type() {
    let ttl = 0xff00_0000_0000_0000_u64 as i64 | 5_000;
    let bytes = snapshot(|out| {
        znode(out, "/a", b"one", 1, 0, 7, 5);
        znode(out, "/a/e", b"", -1, 0x77, 0, 6);
        znode(out, "/c", b"", -1, i64::MIN, 1, 7);
        znode(out, "/t", b"", -1, ttl, 0, 8);
        znode(out, "/zookeeper/quota/a", b"", -1, 0, 1, 9);
        znode(out, "/zookeeper/quota/a/zookeeper_limits", b"count=5,bytes=-1", -1, 0, 0, 9);
    });
    let tree = read_snapshot(Zxid(3), &bytes).expect("it is whole");
    assert_eq!(tree.flaw(), None);
    let a = &tree.znodes["/a"];
    assert_eq!((a.data.as_deref(), a.created, a.stat.mzxid), (Some(&b"one"[..]), 7, Zxid(5)));
    assert_eq!(a.acl.as_deref(), Some(&secret()[..]));
    assert_eq!(tree.znodes["/t"].owner, Owner::Ttl(5_000));
    let summary = tree.summary();
    let expected = Summary {
        znodes: 9,
        data_bytes: 19,
        ephemerals: 1,
        containers: 1,
        ttl: 1,
        restricted: 1,
        quotas: 1,
        sessions: 1,
        last_zxid: Zxid(9),
    };
    assert_eq!(summary, expected);
}

/// ZK-19: replaying the log onto a fuzzy snapshot gives the same tree as replaying it onto a
/// consistent snapshot.
#[test]
fn a_fuzzy_snapshot_is_repaired_by_the_log() {
    let transactions = [
        (0x77, 0x11, 1, create("/a", b"1", false, 4)),
        (0x77, 0x12, 5, set("/a", b"2", 1)),
        (0x77, 0x13, 1, create("/a/x", b"", false, 1)),
        (0x77, 0x14, 2, delete("/a/x")),
        (0x77, 0x15, 1, create("/gone", b"", false, 5)),
        (0x77, 0x16, 2, delete("/gone")),
        (0x77, 0x17, 1, create("/e", b"", true, 6)),
        (0x77, 0x18, 5, set("/a", b"3", 2)),
    ];
    let log = log(&transactions);
    let replayed = |snapshot: Vec<u8>| {
        let mut tree = read_snapshot(Zxid(0x10), &snapshot).expect("it is whole");
        let read = read_log(Zxid(0x10), &log, &mut tree).expect("it is whole");
        assert_eq!(read, LogRead { replayed: 8, last: Some(Zxid(0x18)), ..LogRead::default() });
        assert_eq!(tree.flaw(), None);
        tree
    };
    let exact = replayed(snapshot(|_| {}));
    assert_eq!(exact.znodes["/a"].data.as_deref(), Some(&b"3"[..]));
    assert_eq!((exact.znodes["/a"].created, exact.znodes["/a"].stat.pzxid), (1, Zxid(0x14)));
    assert_eq!(exact.znodes["/"].created, 6);

    // This snapshot was written between zxids 0x12 and 0x16. The ACL of /a is missing from its ACL
    // table.
    let fuzzy = replayed(snapshot(|out| {
        out.str("/a");
        out.buffer(Some(b"2"));
        out.long(42);
        for number in [0x11, 0x12, 0x3e8 + 0x11, 0x3e8 + 0x12] {
            out.long(number);
        }
        for version in [1, 0, 0] {
            out.int(version);
        }
        out.long(0);
        out.long(0x11);
        znode(out, "/gone", b"", -1, 0, 0, 0x15);
    }));
    assert_eq!(compare(&exact, &fuzzy), []);
    assert_eq!(fuzzy, exact);
}

/// ZK-19: a snapshot starts at one transaction, and is written while the server applies others. In each case below, the
/// first znodes come from the start, and the rest from a later state.
#[test]
fn every_fuzzy_snapshot_of_a_history_is_repaired_by_the_log() {
    let close = |paths: &[&str]| {
        record(|out| {
            out.count(paths.len());
            paths.iter().for_each(|path| out.str(path));
        })
    };
    let history = [
        (0x77, 0x11, 1, create("/a", b"", false, 4)),
        (0x77, 0x12, 1, create("/a/x", b"1", false, 1)),
        (0x88, 0x13, 1, create("/a/lock", b"", true, 2)),
        (0x77, 0x14, 5, set("/a/x", b"2", 1)),
        (0x77, 0x15, 2, delete("/a/x")),
        (0x77, 0x16, 1, create("/a/x", b"3", false, 3)),
        (0x77, 0x17, 1, create("/a/x/y", b"", false, 1)),
        (0x88, 0x18, -11, close(&["/a/lock"])),
        (0x99, 0x19, 1, create("/a/lock", b"", true, 4)),
        (0x99, 0x1a, -11, close(&["/a/lock"])),
    ];
    let replayed = |mut tree: ImportedTree, count: usize| {
        read_log(tree.replayed, &log(&history[..count]), &mut tree).expect("it is whole");
        tree
    };
    let empty = read_snapshot(Zxid(0x10), &snapshot(|_| {})).expect("it is whole");
    let states: Vec<_> = (0..=history.len()).map(|count| replayed(empty.clone(), count)).collect();
    for (start, early) in states.iter().enumerate() {
        for (end, late) in states.iter().enumerate().skip(start) {
            for written in 0..early.znodes.len() {
                let mut fuzzy = early.clone();
                for path in early.znodes.keys().skip(written) {
                    fuzzy.remove(path);
                    if let Some(znode) = late.znodes.get(path) {
                        fuzzy.insert(path.clone(), znode.clone());
                    }
                }
                let case = format!("{written} znodes of state {start}, the rest of state {end}");
                assert_eq!(replayed(fuzzy, end).znodes, late.znodes, "{case}");
            }
        }
    }
}

/// ZooKeeper 3.5 does not list a closed session's ephemerals, nor does a later server with `closeSessionTxn.enabled=false`.
/// A digest of the tree may stand in place of the list.
#[test]
fn a_session_is_closed_without_a_list_of_its_ephemerals() {
    let digest = |value: i64| {
        record(|out| {
            out.int(2);
            out.long(value);
        })
    };
    for body in [Vec::new(), digest(0x1_9c86_c0fe), digest(0)] {
        let log = log(&[(0x77, 0x11, 1, create("/e", b"", true, 4)), (0x77, 0x12, -11, body)]);
        let mut tree = read_snapshot(Zxid(0x10), &snapshot(|_| {})).expect("it is whole");
        read_log(Zxid(0x10), &log, &mut tree).expect("it is whole");
        let paths: Vec<&str> = tree.znodes.keys().map(String::as_str).collect();
        assert_eq!(paths, ["/", "/zookeeper", "/zookeeper/quota"]);
        assert_eq!(tree.znodes["/"].stat.pzxid, Zxid(0x12));
    }
}

/// Covers successful and failed multis, containers, TTLs, ACLs and the ephemerals of a closed session.
#[test]
fn every_type_of_transaction_is_replayed() {
    let multi = |parts: &[(i32, Vec<u8>)]| {
        record(|out| {
            out.count(parts.len());
            for (kind, body) in parts {
                out.int(*kind);
                out.buffer(Some(body));
            }
        })
    };
    let code = |code: i32| record(|out| out.int(code));
    let extended = |path: &str, ttl: Option<i64>| {
        record(|out| {
            out.str(path);
            out.buffer(None);
            out.acl(&open());
            out.int(-1);
            ttl.into_iter().for_each(|ttl| out.long(ttl));
        })
    };
    let set_acl = record(|out| {
        out.str("/m");
        out.acl(&secret());
        out.int(1);
    });
    let log = log(&[
        (0x88, 0x11, -10, code(4_000)),
        (0x88, 0x12, 1, create("/e", b"", true, 4)),
        (
            0x77,
            0x13,
            14,
            multi(&[(1, create("/m", b"", false, 5)), (13, delete("/m")), (5, set("/m", b"m", 1))]),
        ),
        (0x77, 0x14, 14, multi(&[(-1, code(0)), (-1, code(-103))])),
        (0x77, 0x15, 19, extended("/c", None)),
        (0x77, 0x16, 21, extended("/t", Some(900))),
        (0x77, 0x17, 7, set_acl),
        (0x77, 0x18, -1, code(-101)),
        (0x88, 0x19, -11, Vec::new()),
        (0x77, 0x1a, 20, delete("/c")),
    ]);
    let mut tree = read_snapshot(Zxid(0x10), &snapshot(|_| {})).expect("it is whole");
    let read = read_log(Zxid(0x10), &log, &mut tree).expect("it is whole");
    assert_eq!((read.replayed, read.torn_at, tree.last_zxid), (10, None, Zxid(0x1a)));
    let paths: Vec<&str> = tree.znodes.keys().map(String::as_str).collect();
    assert_eq!(paths, ["/", "/m", "/t", "/zookeeper", "/zookeeper/quota"]);
    let m = &tree.znodes["/m"];
    assert_eq!((m.data.as_deref(), m.stat.version, m.stat.aversion), (Some(&b"m"[..]), 1, 1));
    assert_eq!(m.acl.as_deref(), Some(&secret()[..]));
    assert_eq!((tree.znodes["/t"].owner, &tree.znodes["/t"].data), (Owner::Ttl(900), &None));
    assert_eq!(tree.sessions.keys().copied().collect::<Vec<_>>(), [SessionId(0x77)]);
}

/// A torn final record is skipped and reported, and a truncated file is reported as an incomplete
/// copy. Any other invalid record is reported as corruption.
#[test]
fn a_torn_tail_is_cut_and_damage_is_refused() {
    let whole = log(&[
        (1, 0x11, 1, create("/a", b"1", false, 4)),
        (1, 0x12, 1, create("/b", b"2", false, 5)),
    ]);
    let end = whole.len() - 1_000;
    let second = 16 + (whole.len() - 1_000 - 16) / 2;
    let read = |bytes: &[u8]| {
        let mut tree = read_snapshot(Zxid(0x10), &snapshot(|_| {})).expect("it is whole");
        read_log(Zxid(0x10), bytes, &mut tree)
    };
    let with = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = whole.clone();
        change(&mut bytes);
        read(&bytes)
    };
    let one = LogRead { replayed: 1, last: Some(Zxid(0x11)), ..LogRead::default() };
    let torn = LogRead { torn_at: Some(second as u64), ..one };
    assert_eq!(with(&|bytes| bytes[end - 10..].fill(0)), Ok(torn));
    let cut = LogRead { cut_at: Some(second as u64), ..one };
    assert_eq!(with(&|bytes| bytes.truncate(end - 10)), Ok(cut));
    let damaged = |at: usize, what: &str| Err(BadFile { at: at as u64, what: what.to_owned() });
    let fails = "a record fails its checksum";
    assert_eq!(with(&|bytes| bytes[16 + 30] ^= 1), damaged(16, fails));
    assert_eq!(with(&|bytes| bytes[second + 30] ^= 1), damaged(second, fails));
    // An excessive length or a zeroed record must not be mistaken for the end of the log.
    let follow = "a record is damaged, and others follow";
    assert_eq!(with(&|bytes| bytes[16 + 8] = 1), damaged(16, follow));
    assert_eq!(with(&|bytes| bytes[16 + 10] = 1), damaged(16, follow));
    assert_eq!(with(&|bytes| bytes[16..second].fill(0)), damaged(16, follow));
    assert_eq!(read(&[0; 64]), Ok(LogRead::default()));
    assert!(read(b"ZKSN, not a log at all").is_err());
}

/// Gaps in the zxids reveal missing transactions. The zxid counter restarts at 1 with each new
/// leader.
#[test]
fn zxid_gaps_in_the_logs_are_detected() {
    let read = |zxids: &[&[i64]]| {
        let mut tree = read_snapshot(Zxid(0x10), &snapshot(|_| {})).expect("it is whole");
        let logs = zxids.iter().map(|zxids| {
            let error = record(|out| out.int(-101));
            let failed: Vec<_> = zxids.iter().map(|zxid| (1, *zxid, -1, error.clone())).collect();
            read_log(Zxid(0x10), &log(&failed), &mut tree).expect("it is whole").gap
        });
        logs.collect::<Vec<_>>()
    };
    assert_eq!(read(&[&[0xf, 0x10, 0x11], &[0x12, 0x1_0000_0001, 0x3_0000_0001]]), [None, None]);
    assert_eq!(read(&[&[0x11], &[0x13]]), [None, Some((Zxid(0x11), Zxid(0x13)))]);
    assert_eq!(read(&[&[0x12]]), [Some((Zxid(0x10), Zxid(0x12)))]);
    let second = Some((Zxid(0x11), Zxid(0x1_0000_0002)));
    assert_eq!(read(&[&[0x11, 0x1_0000_0002]]), [second]);
}

/// A file with a corrupt or missing byte at any offset is rejected. Reading it must not hang or
/// allocate excessive memory.
#[test]
fn corrupt_snapshots_are_refused_and_corrupt_logs_do_not_panic() {
    let whole = snapshot(|out| znode(out, "/a", b"one", 1, 0, 7, 5));
    for at in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x80;
        // Even a change to the unused database id is detected, because the checksum covers it.
        assert!(read_snapshot(Zxid(3), &bytes).is_err(), "byte {at} flipped");
        assert!(read_snapshot(Zxid(3), &whole[..at]).is_err(), "cut at {at}");
    }
    let log = log(&[(1, 0x11, 1, create("/a", b"1", false, 4))]);
    for at in 0..log.len() - 1_000 {
        let mut tree = ImportedTree::default();
        let mut bytes = log.clone();
        bytes[at] ^= 0x80;
        let _ = read_log(Zxid(0), &bytes, &mut tree);
    }
}

/// ZK-19: the new cluster's zxids are higher than those of the old cluster. Ephemeral znodes are
/// dropped and their parents are updated.
#[test]
fn an_imported_tree_continues_with_higher_zxids() {
    let bytes = snapshot(|out| {
        znode(out, "/a", b"one", 1, 0, 7, 0x5_0000_0004);
        znode(out, "/locks", b"", -1, 0, 4, 6);
        znode(out, "/locks/e", b"", -1, 0x77, 0, 6);
        znode(out, "/zookeeper/config", b"server.1=old:2888:3888", -1, 0, 0, 6);
        znode(out, "/zookeeper/quota/a", b"", -1, 0, 2, 6);
        znode(out, "/zookeeper/quota/a/zookeeper_limits", b"count=9,bytes=-1", -1, 0, 0, 6);
        znode(out, "/zookeeper/quota/a/zookeeper_stats", b"count=7,bytes=7", -1, 0, 0, 6);
    });
    let imported = read_snapshot(Zxid(3), &bytes).expect("it is whole");
    let start_position = StartPosition::after(imported.last_zxid);
    assert_eq!(start_position.zxid, Zxid(0x6_0000_0000));
    let mut tree = Tree::bootstrap(&imported, start_position).expect("it has no flaw");
    assert_eq!(tree.znodes(), 9);
    let counted = tree.znode("/zookeeper/quota/a/zookeeper_stats").expect("it was kept").data();
    assert_eq!(counted, Some(&b"count=1,bytes=3"[..]), "the usage is counted anew");
    assert!(tree.znode("/locks/e").is_none());
    let locks = tree.znode("/locks").expect("it was kept").stat();
    assert_eq!((locks.pzxid, locks.cversion, locks.num_children), (start_position.zxid, 8, 0));
    assert_eq!(tree.znode("/a").expect("it was kept").stat().cversion, 14);
    assert_eq!(tree.znode("/zookeeper/config").and_then(|znode| znode.data()), Some(&b""[..]));

    // A snapshot of the new tree preserves its state, including the zxid offset.
    let mut bytes = Vec::new();
    tree.begin_snapshot();
    while tree.snapshot_slice(64, &mut bytes) == quorate_contracts::Progress::More {}
    let mut restored = Tree::restore(&mut &bytes[..]).expect("it is whole");
    assert_eq!((restored.digest(), restored.last_zxid()), (tree.digest(), start_position.zxid));
    let body =
        crate::command::Body::Expire { session: SessionId(1), attachment: Default::default() };
    let mut command = quorate_contracts::WireWriter::default();
    crate::command::Command { unix_ms: 1, body }.encode(&mut command);
    restored.apply(LogIndex(start_position.index.0 + 1), &command.finish(), &mut Vec::new());
    assert_eq!(restored.last_zxid(), Zxid(start_position.zxid.0 + 1));
}

/// A znode with a missing parent or ACL is reported as an error.
#[test]
fn a_missing_parent_or_acl_is_reported_as_a_flaw() {
    let tree = |path: &'static str, list| {
        read_snapshot(Zxid(3), &snapshot(|out| znode(out, path, b"", list, 0, 0, 5)))
            .expect("it reads")
    };
    assert_eq!(tree("/a/b", -1).flaw().as_deref(), Some("/a/b has no parent"));
    assert!(tree("/a", 9).flaw().is_some_and(|flaw| flaw.contains("list of /a")));
    let start_position = StartPosition::after(Zxid(5));
    assert!(Tree::bootstrap(&tree("/a", 9), start_position).is_err());
}

#[test]
fn differences_are_reported_by_path() {
    let tree = |data: &'static [u8], extra: bool| {
        let bytes = snapshot(|out| {
            znode(out, "/a", data, -1, 0, 0, 5);
            if extra {
                znode(out, "/b", b"", -1, 0, 0, 6);
            }
            znode(out, "/e", b"", -1, 0x77, 0, 7);
        });
        read_snapshot(Zxid(3), &bytes).expect("it is whole")
    };
    let describe = |source, found| -> Vec<String> {
        compare(source, found).iter().map(Difference::to_string).collect()
    };
    let source = tree(b"one", true);
    let other = tree(b"two!", false);
    assert!(describe(&source, &source).is_empty());
    assert_eq!(describe(&source, &other), ["/a: data differ (3 bytes, 4 bytes)", "/b: is missing"]);
    assert_eq!(
        describe(&other, &source),
        ["/a: data differ (4 bytes, 3 bytes)", "/b: is not in the source"]
    );
}

#[test]
fn the_checksum_is_adler_32_without_a_sign() {
    assert_eq!(adler(b"Wikipedia"), 0x11e6_0398);
    assert_eq!(adler(&[0xff; 16]), 0x8788_0ff1);
}
