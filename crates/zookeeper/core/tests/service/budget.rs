//! Tests that floods are refused, and that other clients are still served.

use quorate_contracts::{NodeId, ServiceInput, StateMachine};
use quorate_zookeeper::command::{AclEntry, CreateMode, Identity, Op};
use quorate_zookeeper::limits::{Limit, Limits};
use quorate_zookeeper::wire::opcode;

use crate::bench::{Bench, Client, attach_to, create, new_session, open_acl};

/// Creates two servers. Only the leader has these limits.
fn limited(change: impl Fn(&mut Limits)) -> Bench {
    let mut bench = Bench::configured(2, |config| {
        config.requests_in_flight_max = 1_000;
        if config.node == NodeId(1) {
            change(&mut config.limits);
        }
    });
    bench.admits = true;
    bench
}

fn create_with<'a>(path: &'a str, data: &'a [u8], acl: Vec<AclEntry>) -> Op<'a> {
    Op::Create { path, data: Some(data), acl, mode: CreateMode::Persistent }
}

/// An ACL that grants everything to everybody, after 999 other entries.
fn long_acl() -> Vec<AclEntry> {
    let user = |n| Identity { scheme: "digest".into(), id: format!("u{n}:h") };
    (0..999).map(|n| AclEntry { perms: 1, identity: user(n) }).chain(open_acl()).collect()
}

#[test]
fn writes_in_flight_count_and_a_refusal_keeps_the_sessions_order() {
    let mut bench = limited(|limits| limits.data_bytes = 25_000);
    let (client, _) = bench.client(1);
    for (xid, path) in (1..).zip(["/a", "/b", "/c"]) {
        bench.write(client, xid, &create_with(path, &[0; 10_000], open_acl()));
    }
    bench.read(client, 4, opcode::EXISTS, "/c", false);
    bench.write(client, 5, &Op::Delete { path: "/a", version: -1 });
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok", "3 error -125", "4 error -101", "5 ok"]);
    assert_eq!(bench.tree(0).digest(), bench.tree(1).digest());
    assert!(bench.word(0, *b"mntr").contains("zk_budget_data_refusals\t1\n"));
    let again = create_with("/c", &[0; 10_000], open_acl());
    assert_eq!(bench.run(client, 1, &again), "1 ok");
}

#[test]
fn a_full_tree_accepts_what_does_not_grow_it() {
    let mut bench = limited(|limits| limits.data_bytes = 12_000);
    let (client, _) = bench.client(0);
    let large = create_with("/a", &[0; 10_000], open_acl());
    let set = |data| Op::SetData { path: "/a", data: Some(data), version: -1 };
    for (op, expected) in [
        (&large, "1 ok"),
        (&large, "1 error -110"),
        (&set(&[1; 10_000]), "1 ok"),
        (&set(&[1; 11_000]), "1 error -125"),
        (&Op::SetAcl { path: "/a", acl: long_acl(), version: -1 }, "1 error -125"),
    ] {
        assert_eq!(bench.run(client, 1, op), expected);
    }
}

#[test]
fn a_follower_applies_writes_beyond_its_own_limit() {
    let mut bench = Bench::configured(2, |config| {
        config.limits.data_bytes = if config.node == NodeId(1) { 1 << 20 } else { 1 };
    });
    bench.admits = true;
    let (client, _) = bench.client(1);
    let op = create("/a", CreateMode::Persistent);
    assert_eq!(bench.run(client, 1, &op), "1 ok");
}

#[test]
fn deleting_gives_back_all_memory() {
    let mut bench = limited(|_| {});
    let (client, _) = bench.client(0);
    let empty = bench.tree(0).memory_bytes();
    bench.run(client, 1, &create("/e", CreateMode::Ephemeral));
    bench.run(client, 1, &Op::SetAcl { path: "/e", acl: long_acl(), version: -1 });
    assert!(bench.tree(0).memory_bytes() > empty + 80_000);
    bench.run(client, 1, &Op::CloseSession);
    assert_eq!(bench.tree(0).memory_bytes(), empty);
}

#[test]
fn at_the_limit_of_sessions_only_new_ones_are_refused() {
    let mut bench = limited(|limits| limits.sessions = 1);
    let (_, first) = bench.client(0);
    let refused = bench.open(1);
    assert!(bench.join(refused, &new_session()).is_none() && bench.is_closed(refused));
    let old = attach_to(&first);
    let moved = bench.open(1);
    assert_eq!(bench.join(moved, &old).map(|response| response.session), Some(first.session));
}

#[test]
fn a_session_has_a_limit_of_ephemeral_znodes() {
    let mut bench = limited(|limits| limits.ephemerals_per_session = 2);
    let [(greedy, _), (other, _)] = [1, 1].map(|server| bench.client(server));
    let op = create("/e", CreateMode::EphemeralSequential);
    (1..=3).for_each(|xid| bench.write(greedy, xid, &op));
    assert_eq!(bench.run(other, 1, &op), "1 ok");
    assert_eq!(bench.transcript(greedy), ["1 ok", "2 ok", "3 error -125"]);
}

#[test]
fn large_sessions_do_not_all_end_in_one_tick() {
    let mut bench = limited(|limits| limits.work_ms = 1);
    let op = create("/e", CreateMode::EphemeralSequential);
    for _ in 0..3 {
        let (client, _) = bench.client(0);
        bench.multi(client, 1, &[&op; 300]);
        bench.run_until_idle();
        bench.hang_up(client);
    }
    let mut left = vec![bench.tree(0).ephemerals()];
    for _ in 0..40 {
        bench.pass(250);
        left.push(bench.tree(0).ephemerals());
    }
    left.dedup();
    assert_eq!(left, [900, 600, 300, 0]);
}

#[test]
fn requests_that_multiply_their_work_are_refused() {
    let mut bench = limited(|limits| limits.work_ms = 20);
    let (client, _) = bench.client(0);
    let check = Op::Check { path: "/a", version: -1 };
    // The long ACL has not been applied when the leader sees the multis.
    bench.write(client, 1, &create_with("/a", b"", long_acl()));
    bench.multi(client, 2, &[&check; 1_000]);
    bench.multi(client, 3, &[&check; 10]);
    let limits = create_with("/zookeeper/quota/a/zookeeper_limits", &[b','; 1_000], open_acl());
    bench.write(client, 4, &limits);
    bench.run_until_idle();
    bench.ask(client, 5, opcode::MULTI_READ, |out| {
        for _ in 0..1_000 {
            out.int(opcode::GET_CHILDREN);
            out.bool(false);
            out.int(-1);
            out.str("/a");
            out.bool(false);
        }
        out.int(-1);
        out.bool(true);
        out.int(-1);
    });
    let expected = ["1 ok", "2 error -127", "3 ok", "4 error -127", "5 error -127"];
    assert_eq!(bench.transcript(client), expected);
}

#[test]
fn costly_reads_are_spread_over_rounds() {
    let mut bench = limited(|_| {});
    let (client, _) = bench.client(0);
    bench.run(client, 1, &create_with("/a", b"", long_acl()));
    (0..900).for_each(|xid| bench.read(client, xid, opcode::EXISTS, "/a", false));
    let first = bench.transcript(client).len();
    bench.run_until_idle();
    let first = first + bench.transcript(client).len();
    assert!(first < 900, "{first}");
    bench.now = bench.now.next();
    bench.step(0, ServiceInput::Wake);
    bench.run_until_idle();
    assert_eq!(first + bench.transcript(client).len(), 900);
}

#[test]
fn clients_that_do_not_read_lose_their_memory_to_those_that_do() {
    let mut bench = limited(|limits| limits.reply_bytes = 400_000);
    let (good, _) = bench.client(0);
    bench.run(good, 1, &create_with("/a", &[0; 50_000], open_acl()));
    let flood: Vec<Client> = (0..20).map(|_| bench.client(0).0).collect();
    for client in &flood {
        bench.stall(*client, true);
        (0..5).for_each(|xid| bench.read(*client, xid, opcode::GET_DATA, "/a", false));
    }
    assert!(flood.iter().map(|client| bench.unread(*client)).sum::<usize>() < 260_000);
    bench.read(good, 2, opcode::EXISTS, "/a", false);
    bench.read(good, 3, opcode::GET_DATA, "/a", false);
    assert_eq!(bench.transcript(good), ["2 ok"]);
    bench.pass_with_progress(6, &[&flood[..], &[good]].concat(), &[]);
    assert_eq!(bench.transcript(good), ["3 ok"]);
    assert!(bench.is_closed(flood[0]) && bench.limit_use(0, Limit::Replies).refusals > 0);
}

#[test]
fn slow_clients_keep_their_replies_and_their_sessions() {
    let mut bench = limited(|limits| limits.reply_bytes = 400_000);
    let (writer, _) = bench.client(0);
    bench.run(writer, 1, &create_with("/a", &[0; 50_000], open_acl()));
    let readers: Vec<Client> = (0..20).map(|_| bench.client(0).0).collect();
    for reader in &readers {
        bench.stall(*reader, true);
        bench.read(*reader, 1, opcode::GET_DATA, "/a", false);
    }
    bench.pass_with_progress(50, &[writer], &readers);
    assert_eq!(bench.tree(0).sessions().len(), 21);
    readers.iter().for_each(|reader| bench.stall(*reader, false));
    bench.pass(1_000);
    for reader in readers {
        assert_eq!(bench.transcript(reader), ["1 ok"]);
    }
}

#[test]
fn events_that_fan_out_stay_within_the_memory_for_replies() {
    let mut bench = limited(|limits| limits.reply_bytes = 100_000);
    let (writer, _) = bench.client(1);
    let watchers: Vec<Client> = (0..10).map(|_| bench.client(0).0).collect();
    for watcher in &watchers {
        bench.stall(*watcher, true);
        bench.add_watch(*watcher, 1, "/", 1);
    }
    let op = create("/a", CreateMode::PersistentSequential);
    bench.multi(writer, 1, &[&op; 2_000]);
    bench.run_until_idle();
    assert_eq!(bench.transcript(writer), ["1 ok"]);
    assert!(bench.is_closed(watchers[0]) && bench.limit_use(0, Limit::Replies).used < 120_000);
}

#[test]
fn watches_share_a_limit_but_every_client_may_set_a_few() {
    let mut bench = Bench::configured(1, |config| {
        config.watch_bytes_max = 1 << 20;
        config.limits.watch_bytes = 20_000;
    });
    let [(greedy, _), (modest, _)] = [0, 0].map(|server| bench.client(server));
    (0..100).for_each(|n| bench.read(greedy, n, opcode::EXISTS, &format!("/{n}"), true));
    assert_eq!(bench.transcript(greedy).last().map(String::as_str), Some("99 error -125"));
    bench.read(greedy, 1, opcode::EXISTS, "/0", true);
    bench.read(modest, 1, opcode::EXISTS, "/other", true);
    assert_eq!([bench.transcript(greedy), bench.transcript(modest)], [["1 error -101"]; 2]);
    [greedy, modest].into_iter().for_each(|client| bench.hang_up(client));
    assert_eq!(bench.limit_use(0, Limit::Watches).used, 0);
}
