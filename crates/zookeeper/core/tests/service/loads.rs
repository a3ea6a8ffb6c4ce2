//! Imports a subtree into a running tree, and exports it.

use bytes::Bytes;
use quorate_contracts::Snapshottable;
use quorate_contracts::load::{Import, Next, Page, Read, Rest, Subject, Verdict};
use quorate_zookeeper::command::{CreateMode, Op, Zxid};
use quorate_zookeeper::import::{ImportedTree, compare, read_snapshot, write_snapshot};
use quorate_zookeeper::server::{ClientRequest, ConnectionId};
use quorate_zookeeper::tree::Tree;
use quorate_zookeeper::wire::opcode;

use crate::bench::{Bench, create};

const ABOVE: u64 = 7 << 32;

/// `/app` with a counter, a version, a container and this many further znodes.
fn source(children: usize) -> ImportedTree {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    let paths = Vec::from_iter((0..children).map(|at| format!("/app/{at}")));
    let ops = [
        create("/app", CreateMode::Persistent),
        create("/app/box", CreateMode::Container),
        create("/app/box/n-", CreateMode::PersistentSequential),
        create("/app/mine", CreateMode::Ephemeral),
        Op::SetData { path: "/app", data: Some(b"top"), version: -1 },
    ];
    let ops = ops.into_iter().chain(paths.iter().map(|path| create(path, CreateMode::Persistent)));
    for (op, xid) in ops.zip(1..) {
        bench.run(client, xid, &op);
    }
    let mut tree = bench.tree(0).subtree("/app").unwrap();
    assert_eq!(tree.keep_subtree("/app"), 1);
    tree
}

fn import_of(tree: &ImportedTree) -> Import {
    let mut items = tree.items("/app", "/app");
    let top = items.remove(0);
    Import::new("/app", ABOVE, items, Some(top))
}

/// Runs an import, but for at most `steps` steps.
fn run(bench: &mut Bench, mut import: Import, steps: usize) -> Next {
    let mut next = Next::Send(import.first());
    for _ in 0..steps {
        let Next::Send(step) = next else { break };
        bench
            .submit(0, ClientRequest::Load { connection: ConnectionId(999), step: Box::new(step) });
        bench.run_until_idle();
        let reply = bench.loaded.pop().expect("a step is answered");
        if reply.verdict == Verdict::NoRoom {
            import.give_up("no room");
        }
        next = import.next(&reply);
    }
    next
}

#[test]
fn clients_get_a_retryable_error_and_then_the_whole_subtree() {
    let source = source(2);
    let mut bench = Bench::new(3);
    let (client, _) = bench.client(1);
    run(&mut bench, import_of(&source), 2);
    bench.read(client, 1, opcode::EXISTS, "/app/absent", false);
    bench.read(client, 2, opcode::GET_DATA, "/app/0", false);
    bench.write(client, 3, &create("/app/new", CreateMode::Persistent));
    bench.write(client, 4, &create("/apple", CreateMode::Persistent));
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 error -7", "2 error -7", "3 error -7", "4 ok"]);
    for _ in 0..2 {
        assert_eq!(run(&mut bench, import_of(&source), 9), Next::Complete);
    }
    let copy = bench.tree(2).subtree("/app").unwrap();
    assert_eq!(copy.items("/app", "/app"), source.items("/app", "/app"));
    assert!(bench.tree(2).last_zxid() > Zxid(ABOVE as i64));
}

#[test]
fn a_failed_import_leaves_only_a_raised_zxid_and_a_grants_znode() {
    let source = source(1_200);
    for (cause, data_bytes) in [("aborted", 1 << 30), ("no room", 40_000)] {
        for has_top in [false, true] {
            let mut bench = Bench::configured(1, |config| config.limits.data_bytes = data_bytes);
            bench.admits = true;
            let (client, _) = bench.client(0);
            bench.run(
                client,
                1,
                &create(if has_top { "/app" } else { "/other" }, CreateMode::Persistent),
            );
            let before = bench.tree(0).znodes();
            let mut import = import_of(&source);
            if cause == "aborted" {
                run(&mut bench, import, 3);
                import = Import::aborted("/app", cause);
            }
            assert_eq!(run(&mut bench, import, 20), Next::Failed(cause.into()));
            let tree = bench.tree(0);
            assert_eq!(
                (tree.znodes(), tree.fence(), tree.znode("/app").is_some()),
                (before, None, has_top)
            );
            assert!(tree.last_zxid() > Zxid(ABOVE as i64));
        }
    }
}

#[test]
fn an_exported_subtree_reads_back() {
    let mut tree = source(2);
    tree.add_ancestors("/app");
    let found = read_snapshot(tree.last_zxid, &write_snapshot(&tree)).unwrap();
    assert_eq!((found.flaw(), compare(&found, &tree).len()), (None, 0));
}

/// The fixture has an unfinished import.
#[test]
fn a_snapshot_of_level_14_opens() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/service/level-14.snapshot");
    let tree = Tree::restore(&mut std::fs::File::open(path).unwrap()).unwrap();
    assert_eq!(tree.fence(), Some("/app"));
    assert!(tree.znode("/app/box/n-0000000000").is_some());
}

#[test]
fn the_pages_of_an_export_show_one_state_or_report_a_change() {
    let source = source(2_000);
    let set = |path| Op::SetData { path, data: Some(b"new"), version: -1 };
    for (change, is_inside) in [
        (create("/apple", CreateMode::Persistent), false),
        (set("/app/1999"), true),
        (create("/app/1999/child", CreateMode::Persistent), true),
        (create("/app/mine", CreateMode::Ephemeral), true),
        (Op::Delete { path: "/app/0", version: -1 }, true),
    ] {
        let mut bench = Bench::new(1);
        let (client, _) = bench.client(0);
        let mut read = Read { root: "/app".into(), subject: Subject::Items, cursor: Bytes::new() };
        run(&mut bench, import_of(&source), 2);
        assert_eq!(bench.tree(0).page(&read).rest, Rest::Fenced("/app".into()));
        assert_eq!(run(&mut bench, import_of(&source), 9), Next::Complete);
        let (mut all, mut change) = (Page::default(), Some(change));
        loop {
            let mut page = bench.tree(0).page(&read);
            assert!(page.items.len() <= Page::BYTES / Page::VISIT_BYTES);
            all.items.append(&mut page.items);
            all = Page { items: all.items, ..page };
            let Rest::More(cursor) = &all.rest else { break };
            read.cursor = cursor.clone();
            if all.items.len() == source.znodes.len() {
                change.take().inspect(|op| drop(bench.run(client, 1, op)));
            }
        }
        assert_eq!(matches!(all.rest, Rest::Changed(_)), is_inside);
        if !is_inside {
            let [copy, quotas] = ImportedTree::of_pages(all, "/app").unwrap();
            assert_eq!(copy.items("/app", "/app"), source.items("/app", "/app"));
            assert_eq!((copy.last_zxid, quotas.znodes.len()), (bench.tree(0).last_zxid(), 0));
        }
    }
}
