//! Microbenchmarks of hot paths: `cargo bench -p quorate-server --bench hot`. With `-- PART TIMES`,
//! only the named benchmark runs, and it prints nothing. `bench/instructions` uses this mode to
//! count instructions and warn of regressions.

#![expect(clippy::print_stdout, reason = "a benchmark prints")]

use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use quorate_contracts::{LogIndex, NodeId, RequestId, StateMachine, WireWriter};
use quorate_etcd::command as etcd;
use quorate_etcd::http2::{Connection, Field, FieldList, Limits};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::store::Store;
use quorate_zookeeper::command::{
    AclEntry, Attachment, Body, Command, CreateMode, Op, OpReply, Outcome, SessionId,
};
use quorate_zookeeper::tree::{Tree, anyone, perms};

type Part = (&'static str, fn(u64));

const PARTS: [Part; 4] =
    [("http2-call", calls), ("tree-set", sets), ("store-put", puts), ("store-range", ranges)];
const TIMES: u64 = 200_000;
/// The number of znodes or keys to cycle through.
const ENTRIES: u64 = 1_000;
const VALUE: [u8; 100] = [b'v'; 100];

/// The headers of a gRPC request, and the headers and trailers of its response.
static REQUEST: [Field<'static>; 4] = [
    Field::new(":method", b"POST"),
    Field::new(":scheme", b"http"),
    Field::new(":path", b"/etcdserverpb.KV/Put"),
    Field::new("content-type", b"application/grpc"),
];
static HEAD: [Field<'static>; 2] =
    [Field::new(":status", b"200"), Field::new("content-type", b"application/grpc")];
static GOOD: [Field<'static>; 1] = [Field::new("grpc-status", b"0")];

fn main() {
    // Cargo itself adds `--bench`.
    let words: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    if let [name, times] = &words[..] {
        let part = PARTS.iter().find(|part| part.0 == name.as_str()).expect("there is such a part");
        return part.1(times.parse().expect("TIMES is a number"));
    }
    for (name, run) in PARTS {
        let start = Instant::now();
        run(TIMES);
        println!("{name:12} {:6.0} ns", start.elapsed().as_secs_f64() * 1e9 / TIMES as f64);
    }
}

/// Sends gRPC requests and responses, running both the client and the server.
fn calls(times: u64) {
    let limits =
        Limits { streams: 100, stream_window_bytes: 65_535, connection_window_bytes: 1 << 20 };
    let mut client = Connection::client(limits);
    let mut server = Connection::server(limits);
    carry(&mut client, &mut server);
    carry(&mut server, &mut client);
    let body = Bytes::from_static(&VALUE);
    for _ in 0..times {
        let stream =
            client.open(FieldList::Fixed(&REQUEST), false).expect("the call before is over");
        client.send_data(stream, body.clone(), true);
        carry(&mut client, &mut server);
        server.send_head(stream, FieldList::Fixed(&HEAD), false);
        server.send_data(stream, body.clone(), false);
        server.send_trailers(stream, FieldList::Fixed(&GOOD));
        carry(&mut server, &mut client);
    }
}

/// Passes one end's output to the other end.
fn carry(from: &mut Connection, to: &mut Connection) {
    let bytes = from.pending().len();
    to.receive(from.pending());
    from.wrote(bytes);
    while let Some(event) = to.next_event() {
        black_box(event);
    }
}

/// Encodes, decodes and applies setData commands.
fn sets(times: u64) {
    let mut znodes = Znodes::new();
    let paths: Vec<String> = (0..ENTRIES).map(|number| format!("/znode-{number}")).collect();
    for path in &paths {
        let acl = vec![AclEntry { perms: perms::ALL, identity: anyone() }];
        let data = Some(&VALUE[..]);
        let mode = CreateMode::Persistent;
        znodes.write(Op::Create { path, data, acl, mode });
    }
    for path in paths.iter().cycle().take(times as usize) {
        let reply = znodes.write(Op::SetData { path, data: Some(&VALUE), version: -1 });
        assert!(matches!(reply, Outcome::Done(Ok(OpReply::Stat(_)))), "{reply:?}");
    }
}

/// A tree, and one session that writes to it.
struct Znodes {
    tree: Tree,
    entries: u64,
}

impl Znodes {
    fn new() -> Self {
        let mut znodes = Self { tree: Tree::new(), entries: 0 };
        let server = NodeId(1);
        let nonce = RequestId(1);
        let password = [1; 16];
        znodes.apply(Body::CreateSession { server, nonce, password, timeout_ms: 4_000 });
        znodes
    }

    fn apply(&mut self, body: Body<'_>) -> Outcome {
        self.entries += 1;
        let mut command = WireWriter::default();
        Command { unix_ms: 1_000_000, body }.encode(&mut command);
        self.tree.apply(LogIndex(self.entries), &command.finish(), &mut Vec::new())
    }

    fn write(&mut self, op: Op<'_>) -> Outcome {
        let session = SessionId(1 << 56 | 1);
        let attachment = Attachment(1);
        // Entry 1 created the session, so the first write has sequence number 1.
        let sequence = self.entries;
        let identities = Vec::new();
        self.apply(Body::Write { session, attachment, sequence, identities, op })
    }
}

/// Encodes, decodes and applies Put commands.
fn puts(times: u64) {
    black_box(filled(times));
}

/// Runs Range requests that each read a single key.
fn ranges(times: u64) {
    let store = filled(ENTRIES);
    for number in 0..times {
        let request = pb::RangeRequest { key: key(number), ..Default::default() };
        let found = store.range(&request).expect("the newest revision is there");
        assert_eq!(found.kvs.len(), 1);
    }
}

/// Creates a store and applies `puts` Put commands to it.
fn filled(puts: u64) -> Store {
    let mut store = Store::default();
    for number in 0..puts {
        let value = Bytes::from_static(&VALUE);
        let put = pb::PutRequest { key: key(number), value, ..Default::default() };
        let mut command = WireWriter::default();
        etcd::Command::of_server(etcd::Body::Put(put)).encode(&mut command);
        store.apply(LogIndex(number + 1), &command.finish(), &mut Vec::new());
    }
    store
}

fn key(number: u64) -> Bytes {
    format!("key-{:04}", number % ENTRIES).into()
}
