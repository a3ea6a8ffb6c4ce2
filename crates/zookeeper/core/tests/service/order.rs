//! Tests that requests are applied and answered in order, and that invalid ones affect no other client.

use quorate_zookeeper::command::{CreateMode, Op};
use quorate_zookeeper::wire::{ConnectRequest, JuteReader, opcode};

use crate::bench::{Bench, Client, Received, create, data_of};

/// ZK-6: pipelined reads see exactly the writes before them, and replies stay in request order.
#[test]
fn a_pipeline_is_answered_in_order() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    for (xid, data) in [(2, "one"), (4, "two")] {
        bench.set(client, xid, "/a", data);
        bench.read(client, xid + 1, opcode::GET_DATA, "/a", false);
    }
    assert!(bench.heard(client).is_empty(), "nothing is answered before it is committed");
    bench.run_until_idle();
    let heard = bench.heard(client);
    let xids: Vec<i32> =
        heard.iter().map(|h| if let Received::Reply(xid, ..) = h { *xid } else { 0 }).collect();
    assert_eq!(xids, [1, 2, 3, 4, 5]);
    assert_eq!((data_of(&heard[2]).0, data_of(&heard[4]).0), ("one".into(), "two".into()));
}

/// ZK-6: pending writes are proposed again after a leader change. Those that were already committed
/// take effect only once.
#[test]
fn writes_in_flight_are_applied_exactly_once_across_a_leader_change() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(1);
    bench.write(client, 1, &create("/n-", CreateMode::PersistentSequential));
    bench.commit();
    bench.write(client, 2, &create("/n-", CreateMode::PersistentSequential));
    bench.proposed.clear(); // lost with the old leader
    bench.elect(0, 2);
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok"]);
    let names: Vec<&str> = bench.tree(0).znode("/").expect("the root").children().collect();
    let made = names.iter().filter(|name| name.starts_with("n-")).count();
    assert_eq!(made, 2, "{names:?}");
}

/// ZK-6: if a write is lost but a later one reaches the log, both are proposed again, in order.
#[test]
fn a_lost_write_is_proposed_again_before_later_ones_apply() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.proposed.clear();
    for (xid, path) in [(2, "/a/b"), (3, "/a/b/c")] {
        bench.write(client, xid, &create(path, CreateMode::Persistent));
    }
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok", "3 ok"]);
    assert!(!bench.is_closed(client));
}

/// ZK-6: if the retry of a write is lost after a leader change, a later write reveals the gap and
/// both writes succeed.
#[test]
fn a_write_lost_after_a_leader_change_is_proposed_again() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(1);
    bench.set(client, 1, "/zookeeper", "a");
    bench.elect(0, 2);
    bench.proposed.clear();
    bench.pass(250);
    bench.set(client, 2, "/zookeeper", "b");
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok"]);
}

/// ZK-6: if a busy leader refuses part of a pipeline, the client sees only a delay.
#[test]
fn a_refused_proposal_is_retried_without_reordering_the_pipeline() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(1);
    let paths = ["/a", "/a/b", "/a/b/c", "/a/b/c/d"];
    for (xid, path) in (1..).zip(paths) {
        bench.write(client, xid, &create(path, CreateMode::Persistent));
    }
    bench.refuse(0);
    bench.run_until_idle();
    bench.read(client, 5, opcode::EXISTS, "/a/b/c/d", false);
    bench.set(client, 6, "/a/b", "x");
    assert_eq!(bench.proposed, [], "what follows a refused write waits");
    bench.pass(1_000);
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok", "3 ok", "4 ok", "5 ok", "6 ok"]);
    (7..10).for_each(|xid| bench.set(client, xid, "/a/b", "y"));
    bench.refuse(1);
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["7 ok", "8 ok", "9 ok"], "one before it got through");
    (10..12).for_each(|xid| bench.set(client, xid, "/a/b", "z"));
    (0..2).for_each(|_| bench.refuse(0));
    bench.elect(0, 2);
    bench.run_until_idle();
    assert_eq!(bench.transcript(client), ["10 ok", "11 ok"], "a new leader is asked at once");
}

/// ZK-1, ZK-2: as in ZooKeeper, cversion counts creations and deletions, while the sequential suffix counts only
/// creations.
#[test]
fn sequence_suffixes_count_creates_and_cversion_also_counts_deletes() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.write(client, 1, &create("/d", CreateMode::Persistent));
    for xid in 2..4 {
        bench.write(client, xid, &create("/d/s-", CreateMode::PersistentSequential));
    }
    bench.write(client, 4, &Op::Delete { path: "/d/s-0000000000", version: -1 });
    bench.write(client, 5, &create("/d/s-", CreateMode::PersistentSequential));
    bench.read(client, 6, opcode::GET_DATA, "/d", false);
    bench.run_until_idle();
    let heard = bench.heard(client);
    let Received::Reply(5, 0, path) = &heard[4] else { panic!("{heard:?}") };
    assert_eq!(JuteReader::new(path).str(), Ok("/d/s-0000000002"));
    let (_, stat) = data_of(&heard[5]);
    assert_eq!((stat.cversion, stat.num_children, stat.version), (4, 2, 0));
}

/// ZK-3: failed operations return ZooKeeper's error codes and change nothing.
#[test]
fn refusals_have_zookeepers_codes() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.write(client, 2, &create("/e", CreateMode::Ephemeral));
    bench.write(client, 3, &create("/a/c", CreateMode::Persistent));
    let cases: [(Op<'_>, i32); 9] = [
        (create("/a", CreateMode::Persistent), -110),
        (create("/x/y", CreateMode::Persistent), -101),
        (create("/e/c", CreateMode::Persistent), -108),
        (create("/a/", CreateMode::Persistent), -8),
        (Op::Delete { path: "/a", version: -1 }, -111),
        (Op::Delete { path: "/", version: -1 }, -8),
        (Op::Delete { path: "/none", version: -1 }, -101),
        (Op::SetData { path: "/a", data: None, version: 7 }, -103),
        (Op::SetAcl { path: "/a", acl: vec![], version: -1 }, -114),
    ];
    bench.run_until_idle();
    bench.heard(client);
    let before = bench.tree(0).znodes();
    for (op, error) in cases {
        assert_eq!(bench.run(client, 9, &op), format!("9 error {error}"), "{op:?}");
    }
    assert_eq!(bench.tree(0).znodes(), before);
}

/// ZK-3: as in ZooKeeper, `exists` rejects a path with a NUL and sets no watch.
#[test]
fn a_path_with_a_nul_byte_is_refused() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    bench.read(client, 1, opcode::EXISTS, "/a\0b", true);
    assert_eq!(bench.transcript(client), ["1 error -8"]);
}

/// ZK-20: a request with a malformed body gets error -5. A packet without a header closes the
/// connection. An unknown opcode gets an error reply, and the connection is then closed.
#[test]
fn malformed_packets_affect_only_their_own_connection() {
    let mut bench = Bench::new(1);
    let (bystander, _) = bench.client(0);
    let (client, _) = bench.client(0);
    for packet in [&b"\0\0\0\x01\0\0\0\x04\x7f\xff\xff\xff"[..], b"\0\0\0\x01\0\0\0\x0e\xff"] {
        bench.send(client, packet.to_vec());
        assert_eq!(bench.transcript(client), ["1 error -5"], "{packet:?}");
    }
    bench.send(client, &b"\0\0"[..]);
    assert!(bench.is_closed(client), "not even a header");
    let (client, _) = bench.client(0);
    bench.ask(client, 1, 77, |_| {});
    assert_eq!(
        (bench.transcript(client), bench.is_closed(client)),
        (vec!["1 error -6".to_string()], true)
    );
    let fresh = bench.open(0);
    bench.send(fresh, b"not a handshake".to_vec());
    assert!(bench.is_closed(fresh) && !bench.is_closed(bystander));
}

/// ZK-20: if a client has too many requests or bytes in flight, its connection is paused until the
/// requests are answered.
#[test]
fn too_many_pending_requests_or_bytes_pause_the_connection() {
    let mut bench = Bench::new(1);
    let (many, _) = bench.client(0);
    let (large, _) = bench.client(0);
    for xid in 1..=10 {
        assert!(!bench.is_paused(many));
        bench.set(many, xid, "/zookeeper", "x");
    }
    let data = "x".repeat(40_000);
    for xid in 1..=3 {
        assert!(!bench.is_paused(large));
        bench.set(large, xid, "/zookeeper", &data);
    }
    assert!(bench.is_paused(many) && bench.is_paused(large));
    bench.run_until_idle();
    assert!(!bench.is_paused(many) && !bench.is_paused(large));
}

fn large_znode(bench: &mut Bench, client: Client) {
    bench.write(client, 1, &create("/large", CreateMode::Persistent));
    bench.set(client, 2, "/large", &"x".repeat(15_000));
    bench.run_until_idle();
    bench.heard(client);
}

/// ZK-20, ZK-6: a slow reader gets its replies in order at its own pace, and its writes wait for earlier reads.
#[test]
fn replies_wait_for_a_slow_client() {
    let mut bench = Bench::new(1);
    let (client, _) = bench.client(0);
    large_znode(&mut bench, client);
    bench.stall(client, true);
    for xid in 1..=8 {
        bench.read(client, xid, opcode::GET_DATA, "/large", false);
    }
    bench.set(client, 9, "/large", "small");
    bench.read(client, 10, opcode::GET_DATA, "/large", false);
    bench.run_until_idle();
    assert!(bench.unread(client) < 40_000, "{} bytes wait", bench.unread(client));
    bench.stall(client, false);
    bench.run_until_idle();
    let heard = bench.heard(client);
    let reported: Vec<(i32, usize)> = heard
        .iter()
        .map(|heard| match heard {
            Received::Reply(xid, 0, record) => (*xid, record.len() / 15_000),
            other => panic!("{other:?}"),
        })
        .collect();
    let expected: Vec<(i32, usize)> = (1..=10).map(|xid| (xid, usize::from(xid < 9))).collect();
    assert_eq!(reported, expected);
}

/// ZK-20: a client that stops reading is disconnected once its backlog exceeds the limit.
#[test]
fn a_client_that_never_reads_is_disconnected() {
    let mut bench = Bench::new(1);
    let (deaf, _) = bench.client(0);
    let (writer, _) = bench.client(0);
    bench.add_watch(deaf, 1, "/zookeeper", 0);
    bench.stall(deaf, true);
    for xid in 0..6_000 {
        bench.set(writer, xid, "/zookeeper", "x");
        bench.run_until_idle();
        bench.heard(writer);
    }
    assert!(bench.is_closed(deaf) && !bench.is_closed(writer));
    assert!(bench.unread(deaf) < 210_000);
}

/// ZK-18: the four-letter commands produce the output that scripts expect.
#[test]
fn four_letter_words() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(0);
    let request = ConnectRequest::default();
    assert_eq!((request.session, bench.is_closed(client)), (0, false));
    assert_eq!((bench.word(0, *b"ruok"), bench.word(0, *b"isro")), ("imok".into(), "rw".into()));
    let srvr = bench.word(0, *b"srvr");
    assert!(
        srvr.starts_with("Zookeeper version: 3.9.3-") && srvr.contains("\nMode: leader\n"),
        "{srvr}"
    );
    assert!(bench.word(1, *b"srvr").contains("\nMode: follower\n"));
    assert!(bench.word(0, *b"mntr").contains("zk_global_sessions\t1\n"));
    assert!(bench.word(0, *b"envi").starts_with("Environment:\nzookeeper.version=3.9.3-"));
    assert!(bench.word(0, *b"nope").contains("not in the whitelist"));
}

/// ZK-18: the commands that list all watches are always available over HTTP. On the client port,
/// they must be enabled explicitly.
#[test]
fn wchc_and_wchp_are_restricted_to_administrators_by_default() {
    let mut bench = Bench::new(1);
    let (client, session) = bench.client(0);
    bench.read(client, 1, opcode::EXISTS, "/a", true);
    bench.read(client, 2, opcode::EXISTS, "/b", true);
    let sid = session.session;
    let by_session = format!("0x{sid:x}\n\t/a\n\t/b\n\n");
    let by_path = format!("/a\n\t0x{sid:x}\n/b\n\t0x{sid:x}\n\n");
    for (word, reported) in [(*b"wchc", by_session), (*b"wchp", by_path)] {
        assert!(bench.word(0, word).contains("not in the whitelist"));
        assert_eq!(bench.administrators_word(0, word), reported);
    }
    assert_eq!(bench.word(0, *b"dirs"), "datadir_size: 0\nlogdir_size: 0\n");
    assert!(
        bench.word(0, *b"wchs").starts_with("1 connections watching 2 paths\nTotal watches:2\n")
    );
}

/// ZK-18: latencies and proposal sizes are reported under ZooKeeper's metric names.
#[test]
fn mntr_and_srvr_report_latencies_and_proposal_sizes() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(0);
    bench.set(client, 1, "/zookeeper", "x");
    bench.run_until_idle();
    bench.read(client, 2, opcode::EXISTS, "/", false);
    let mntr = bench.word(0, *b"mntr");
    for line in [
        "zk_cnt_readlatency\t1\n",
        "zk_cnt_updatelatency\t1\n",
        "zk_cnt_fsynctime\t0\n",
        "zk_leader_uptime\t",
    ] {
        assert!(mntr.contains(line), "no {line:?} in {mntr}");
    }
    assert!(bench.word(0, *b"srvr").contains("\nProposal sizes last/min/max: "));
    assert!(!bench.word(1, *b"srvr").contains("Proposal sizes"));
}

/// ZK-18: connections are listed with their statistics.
#[test]
fn cons_and_stat_report_connection_counters_and_crst_resets_them() {
    let mut bench = Bench::new(1);
    let (client, session) = bench.client(0);
    bench.set(client, 0x1a, "/zookeeper", "x");
    bench.run_until_idle();
    let cons = bench.word(0, *b"cons");
    let stat = bench.word(0, *b"stat");
    let sid = session.session;
    let expected = format!(
        " /127.0.0.1:4000[1](queued=0,recved=2,sent=2,sid=0x{sid:x},lop=SETD,est=0,to=6000,lcxid=0x1a,\
         lzxid=0x2,lresp=0,llat=0,minlat=0,avglat=0,maxlat=0)\n"
    );
    assert!(cons.starts_with(&expected), "{cons}");
    let brief = "\nClients:\n /127.0.0.1:4000[1](queued=0,recved=2,sent=2)\n";
    assert!(stat.contains(brief), "{stat}");
    assert_eq!(bench.word(0, *b"crst"), "Connection stats reset.\n");
    assert!(bench.word(0, *b"stat").contains("(queued=0,recved=0,sent=0)\n"));
    assert_eq!(bench.word(0, *b"srst"), "Server stats reset.\n");
}

/// ZK-18: a server without a leader reports that it is not serving and shows no mode.
#[test]
fn four_letter_words_report_not_serving_without_a_leader() {
    let mut bench = Bench::without_leader(2);
    for word in [b"srvr", b"stat", b"mntr", b"cons", b"dump", b"wchs"] {
        let answer = bench.word(0, *word);
        assert_eq!(answer, "This ZooKeeper instance is not currently serving requests\n");
    }
    assert_eq!((bench.word(0, *b"ruok"), bench.word(0, *b"isro")), ("imok".into(), "null".into()));
    assert!(bench.word(0, *b"envi").starts_with("Environment:\n"));
}

/// ZK-9: a follower answers a write only after applying it locally, even if the leader has already applied it.
#[test]
fn a_write_is_answered_only_after_the_clients_server_applies_it() {
    let mut bench = Bench::new(2);
    let (client, _) = bench.client(1);
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.commit();
    bench.apply(0);
    assert!(bench.tree(0).znode("/a").is_some() && bench.transcript(client).is_empty());
    bench.apply(1);
    assert_eq!(bench.transcript(client), ["1 ok"]);
}
