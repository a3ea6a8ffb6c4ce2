//! Tests linearizable reads, which see all earlier acknowledged writes on any server (ZK-8).

use quorate_zookeeper::server::{ClientRequest, ConnectionId};
use quorate_zookeeper::wire::opcode;

use crate::bench::{Bench, Client, data_of};

fn request_mode(bench: &mut Bench, client: Client, request_mode: &str) -> Vec<String> {
    bench.send_credentials(client, -4, "quorate", request_mode);
    bench.transcript(client)
}

/// ZK-8: after a client authenticates with the scheme `quorate` and the credential `linearizable`,
/// each of its reads waits for a new barrier. Other sessions still read locally.
#[test]
fn a_session_can_opt_in_to_linearizable_reads() {
    let mut bench = Bench::new(2);
    let (plain, _) = bench.client(1);
    let (client, _) = bench.client(1);
    assert_eq!(request_mode(&mut bench, client, "linearizable"), ["-4 ok"]);
    bench.read(plain, 1, opcode::GET_DATA, "/", false);
    assert_eq!((bench.transcript(plain), bench.barriers.len()), (vec!["1 ok".to_string()], 0));
    bench.read(client, 1, opcode::GET_DATA, "/", false);
    bench.read(client, 2, opcode::EXISTS, "/", false);
    assert_eq!((bench.transcript(client).len(), bench.barriers.len()), (0, 2));
    // Replies stay in order even if the second barrier completes first.
    bench.barriers.swap(0, 1);
    bench.end_barrier(true);
    assert_eq!(bench.transcript(client).len(), 0);
    bench.end_barrier(true);
    assert_eq!(bench.transcript(client), ["1 ok", "2 ok"]);
    assert_eq!(request_mode(&mut bench, client, "local"), ["-4 ok"]);
    bench.read(client, 3, opcode::GET_DATA, "/", false);
    assert_eq!(bench.transcript(client), ["3 ok"]);
    assert_eq!(request_mode(&mut bench, client, "faster"), ["-4 error -115"]);
}

/// ZK-6, ZK-8: a linearizable read sees exactly the writes that precede it. Later writes are
/// proposed only after the read is answered, and they survive a leader change.
#[test]
fn a_linearizable_read_keeps_its_place_between_writes() {
    let mut bench = Bench::configured(1, |config| config.linearizable_reads = true);
    let (client, _) = bench.client(0);
    bench.set(client, 1, "/", "one");
    bench.read(client, 2, opcode::GET_DATA, "/", false);
    bench.set(client, 3, "/", "two");
    assert_eq!((bench.proposed.len(), bench.barriers.len()), (1, 1));
    bench.proposed.clear(); // lost with the old leader
    bench.elect(0, 2);
    assert_eq!(bench.proposed.len(), 1, "the first write alone is proposed again");
    bench.end_barrier(true);
    assert!(
        bench.heard(client).is_empty(),
        "the barrier alone does not do: the own write comes first"
    );
    bench.run_until_idle();
    let heard = bench.heard(client);
    assert_eq!((heard.len(), data_of(&heard[1]).0), (3, "one".to_string()));
    bench.read(client, 4, opcode::GET_DATA, "/", false);
    bench.end_barrier(true);
    assert_eq!(data_of(&bench.heard(client)[0]).0, "two");
}

/// A failed barrier is retried unless its client has disconnected.
#[test]
fn a_refused_barrier_is_retried() {
    let mut bench = Bench::configured(1, |config| config.linearizable_reads = true);
    let (client, _) = bench.client(0);
    bench.read(client, 1, opcode::EXISTS, "/", false);
    bench.end_barrier(false);
    assert_eq!(bench.barriers.len(), 0);
    bench.pass(250);
    assert_eq!(bench.barriers.len(), 1);
    bench.end_barrier(true);
    assert_eq!(bench.transcript(client), ["1 ok"]);
    bench.read(client, 2, opcode::EXISTS, "/", false);
    bench.hang_up(client);
    bench.end_barrier(false);
    bench.pass(250);
    assert_eq!(bench.barriers.len(), 0);
}

/// ZK-19: a backup can wait until the server has applied all acknowledged writes.
#[test]
fn a_standalone_barrier_is_answered_once_it_completes() {
    let mut bench = Bench::new(2);
    let connection = ConnectionId(u64::MAX);
    let copier = Client { connection, server: 1 };
    bench.submit(1, ClientRequest::Barrier { connection });
    bench.end_barrier(false);
    assert_eq!((bench.unread(copier), bench.barriers.len()), (0, 0));
    bench.pass(250);
    assert_eq!(bench.barriers.len(), 1, "it is asked for again");
    bench.end_barrier(true);
    assert!(bench.unread(copier) > 0);
}
