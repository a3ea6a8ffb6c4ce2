//! Tests that connect a client and a server in memory.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_etcd::http2::{Connection, ErrorCode, Event, Field, Limits, PREFACE, StreamId};

const LIMITS: Limits =
    Limits { streams: 100, stream_window_bytes: 65_535, connection_window_bytes: 1 << 20 };

struct Pair {
    client: Connection,
    server: Connection,
}

impl Pair {
    fn new(server: Limits) -> Self {
        let mut pair =
            Self { client: Connection::client(LIMITS), server: Connection::server(server) };
        pair.run_until_idle();
        pair
    }

    /// Transfers bytes in both directions until neither side has output.
    fn run_until_idle(&mut self) {
        while carry(&mut self.client, &mut self.server) + carry(&mut self.server, &mut self.client)
            > 0
        {}
    }

    fn ask(&mut self, path: &str) -> StreamId {
        let stream = self.client.open(&request(path), false).expect("there is room for a stream");
        self.run_until_idle();
        stream
    }
}

fn carry(from: &mut Connection, to: &mut Connection) -> usize {
    let bytes = from.pending().to_vec();
    to.receive(&bytes);
    from.wrote(bytes.len());
    bytes.len()
}

fn request(path: &str) -> [Field<'_>; 3] {
    [
        Field::new(":method", b"POST"),
        Field::new(":scheme", b"http"),
        Field::new(":path", path.as_bytes()),
    ]
}

fn take_events(end: &mut Connection) -> Vec<String> {
    std::iter::from_fn(|| end.next_event()).map(|event| words(&event)).collect()
}

fn words(event: &Event) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let list = |fields: &quorate_etcd::http2::Fields| {
        let pairs: Vec<String> =
            fields.iter().map(|(n, v)| format!("{}={}", text(n), text(v))).collect();
        pairs.join(" ")
    };
    let last = |end: &bool| if *end { ", the last" } else { "" };
    match event {
        Event::Head { stream, fields, end } => {
            format!("{}: {}{}", stream.0, list(fields), last(end))
        }
        Event::Data { stream, data, end } if data.len() > 20 => {
            format!("{}: {} bytes{}", stream.0, data.len(), last(end))
        }
        Event::Data { stream, data, end } => {
            format!("{}: \"{}\"{}", stream.0, text(data), last(end))
        }
        Event::Trailers { stream, fields } => format!("{}: at the end {}", stream.0, list(fields)),
        Event::Reset { stream, code } => format!("{}: reset {}", stream.0, code.0),
        Event::Room { stream } => format!("{}: room", stream.0),
        Event::GoAway { code } => format!("go away {}", code.0),
    }
}

#[test]
fn a_request_and_its_response_arrive_and_close_the_stream() {
    let mut pair = Pair::new(LIMITS);
    let stream = pair.ask("/a.B/C");
    pair.client.send_data(stream, Bytes::from("hello"), true);
    pair.run_until_idle();
    assert_eq!(
        take_events(&mut pair.server),
        ["1: :method=POST :scheme=http :path=/a.B/C", "1: \"hello\", the last"]
    );
    pair.server.send_head(stream, &[Field::new(":status", b"200")], false);
    pair.server.send_data(stream, Bytes::from("hi"), false);
    pair.server.send_trailers(stream, &[Field::new("grpc-status", b"0")]);
    pair.run_until_idle();
    assert_eq!(
        take_events(&mut pair.client),
        ["1: :status=200", "1: \"hi\"", "1: at the end grpc-status=0"]
    );
    assert_eq!((pair.client.streams(), pair.server.streams()), (0, 0));
}

/// RFC 7541, section 2.3.3: table indexes shift as entries are added, so the same bytes can decode
/// to `/a` first and to `/b` later.
#[test]
fn repeated_header_blocks_decode_correctly_after_the_table_changes() {
    let mut pair = Pair::new(LIMITS);
    for path in ["/a", "/a", "/a", "/b", "/b", "/b", "/a"] {
        let stream = pair.ask(path);
        let asked = format!("{}: :method=POST :scheme=http :path={path}", stream.0);
        assert_eq!(take_events(&mut pair.server), [asked]);
    }
}

/// A server that responds early cancels the rest of the request.
#[test]
fn an_early_answer_ends_the_stream() {
    let mut pair = Pair::new(LIMITS);
    let stream = pair.ask("/a.B/C");
    pair.server.send_head(stream, &[Field::new(":status", b"404")], true);
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.client), ["1: :status=404, the last"]);
    assert_eq!((pair.client.streams(), pair.server.streams()), (0, 0));
    pair.client.send_data(stream, Bytes::from("late"), true);
    pair.run_until_idle();
    assert_eq!(pair.server.is_over(), None);
}

/// Section 6.9: the sender stops when the window is exhausted, and resumes as the receiver consumes
/// data.
#[test]
fn data_is_held_back_until_the_flow_control_window_opens() {
    let mut pair = Pair::new(Limits { stream_window_bytes: 20_000, ..LIMITS });
    let stream = pair.ask("/");
    pair.client.send_data(stream, Bytes::from(vec![b'x'; 50_000]), false);
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.server)[1..], ["1: 16384 bytes", "1: 3616 bytes"]);
    assert_eq!(pair.client.queued_bytes(), 30_000);
    assert_eq!(pair.client.held_back_bytes(stream), 30_000);
    assert!(!pair.client.has_room(stream));
    pair.server.taken(stream, 20_000);
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.server), ["1: 16384 bytes", "1: 3616 bytes"]);
    pair.server.taken(stream, 20_000);
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.server), ["1: 10000 bytes"]);
    assert_eq!(take_events(&mut pair.client), ["1: room"]);
    assert_eq!(pair.client.queued_bytes(), 0);
}

/// Trailers are sent after all queued data, no matter how late the window opens.
#[test]
fn trailers_come_last() {
    let mut pair = Pair::new(LIMITS);
    let stream = pair.ask("/");
    pair.server.send_head(stream, &[Field::new(":status", b"200")], false);
    pair.server.send_data(stream, Bytes::from(vec![b'x'; 70_000]), false);
    pair.server.send_trailers(stream, &[Field::new("grpc-status", b"0")]);
    pair.run_until_idle();
    let before = take_events(&mut pair.client);
    assert_eq!(before.len(), 5, "{before:?}");
    pair.client.taken(stream, 65_535);
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.client), ["1: 4465 bytes", "1: at the end grpc-status=0"]);
}

/// While the peer is not reading, data stays in the stream queues. When the peer resumes reading,
/// the streams take turns sending.
#[test]
fn the_output_buffer_stays_bounded_when_the_peer_stops_reading() {
    let mut pair = Pair::new(LIMITS);
    let many: Vec<StreamId> = (0..8).map(|_| pair.ask("/")).collect();
    for stream in &many {
        pair.server.send_head(*stream, &[Field::new(":status", b"200")], false);
        pair.server.send_data(*stream, Bytes::from(vec![b'x'; 60_000]), true);
    }
    assert!(
        pair.server.pending().len() < (256 << 10) + (32 << 10),
        "{}",
        pair.server.pending().len()
    );
    assert!(pair.server.queued_bytes() > 0);
    assert!(many.iter().all(|stream| pair.server.held_back_bytes(*stream) == 0), "by no window");
    pair.run_until_idle();
    let ends =
        take_events(&mut pair.client).iter().filter(|event| event.ends_with("the last")).count();
    assert_eq!(ends, 8, "the rest follows as it reads");
}

#[test]
fn a_reset_reaches_the_peer_and_a_late_response_is_harmless() {
    let mut pair = Pair::new(LIMITS);
    let stream = pair.ask("/");
    pair.client.reset(stream, ErrorCode::CANCEL);
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.server)[1..], ["1: reset 8"]);
    assert_eq!(take_events(&mut pair.client), [""; 0]);
    // A late response to a reset stream is ignored.
    pair.server.send_head(stream, &[Field::new(":status", b"200")], true);
    pair.run_until_idle();
    assert_eq!(pair.client.is_over(), None);
}

/// Section 5.1.2: the client respects the server's stream limit.
#[test]
fn the_concurrent_stream_limit_is_enforced() {
    let mut pair = Pair::new(Limits { streams: 2, ..LIMITS });
    pair.ask("/");
    let second = pair.ask("/");
    assert_eq!(pair.client.open(&request("/"), false), None);
    pair.server.send_head(second, &[Field::new(":status", b"200")], true);
    pair.run_until_idle();
    assert!(pair.client.open(&request("/"), false).is_some());
}

/// Section 6.8: after GOAWAY, open streams can finish, but no new streams can be opened.
#[test]
fn goaway_blocks_new_streams_and_lets_open_ones_finish() {
    let mut pair = Pair::new(LIMITS);
    let stream = pair.ask("/");
    pair.server.leave();
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.client), ["go away 0"]);
    assert_eq!(pair.client.open(&request("/"), false), None);
    pair.server.send_head(stream, &[Field::new(":status", b"200")], true);
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.client), ["1: :status=200, the last"]);
}

/// The output of a client that opens several streams, sends data and resets one.
fn conversation() -> Vec<u8> {
    let mut client = Connection::client(LIMITS);
    for path in ["/one", "/two", "/three"] {
        let stream = client.open(&request(path), false).expect("there is room for a stream");
        client.send_data(stream, Bytes::from(vec![b'y'; 300]), path != "/three");
    }
    client.ping();
    client.reset(StreamId(5), ErrorCode::CANCEL);
    client.pending().to_vec()
}

/// The events do not depend on how the input is split.
#[test]
fn fragmented_input_produces_the_same_events() {
    let bytes = conversation();
    let mut whole = Connection::server(LIMITS);
    whole.receive(&bytes);
    let expected = take_events(&mut whole);
    assert_eq!(expected.len(), 7);
    for size in 1..40 {
        let mut server = Connection::server(LIMITS);
        bytes.chunks(size).for_each(|piece| server.receive(piece));
        assert_eq!(take_events(&mut server), expected, "pieces of {size}");
        assert_eq!(server.pending(), whole.pending());
    }
}

/// Sections 5 and 6: each protocol violation gets the correct error code.
#[test]
fn protocol_violations_send_goaway_with_the_matching_error_code() {
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let table: [(&str, &[u8], u32); 9] = [
        ("a frame before settings", &[0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8], 1),
        ("a frame beyond the limit", &[0, 64, 1, 0, 0, 0, 0, 0, 1], 6),
        ("data of a stream that was never begun", &[0, 0, 1, 0, 0, 0, 0, 0, 1, b'x'], 1),
        ("headers of an even stream", &[0, 0, 1, 1, 4, 0, 0, 0, 2, 0x82], 1),
        ("headers that cannot be unpacked", &[0, 0, 1, 1, 4, 0, 0, 0, 1, 0xbe], 9),
        (
            "a ping within headers",
            &[0, 0, 1, 1, 0, 0, 0, 0, 1, 0x82, 0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8],
            1,
        ),
        ("a window without growth", &[0, 0, 4, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0], 1),
        ("a push", &[0, 0, 4, 5, 4, 0, 0, 0, 1, 0, 0, 0, 2], 1),
        ("settings of a wrong length", &[0, 0, 3, 4, 0, 0, 0, 0, 0, 1, 2, 3], 6),
    ];
    for (fault, bytes, code) in table {
        let mut server = Connection::server(LIMITS);
        server.receive(PREFACE);
        if fault != "a frame before settings" {
            server.receive(&settings);
        }
        server.wrote(server.pending().len());
        server.receive(bytes);
        assert!(server.is_over().is_some(), "{fault}");
        let goodbye = server.pending();
        assert_eq!((goodbye[3], &goodbye[13..17]), (7, &u32::to_be_bytes(code)[..]), "{fault}");
    }
}

/// An endless header block is rejected.
#[test]
fn a_continuation_flood_ends_the_connection() {
    let mut server = Connection::server(LIMITS);
    server.receive(PREFACE);
    server.receive(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
    server.receive(&[0, 0, 1, 1, 0, 0, 0, 0, 1, 0x82]);
    for _ in 0..70 {
        let head = [0, 4, 0, 9, 0, 0, 0, 0, 1];
        server.receive(&[&head[..], &[0; 1024]].concat());
    }
    assert_eq!(server.is_over(), Some("a block of headers without end"));
}

/// Empty DATA frames produce no events. Such frames bypass flow control, so a client could
/// otherwise use them to exhaust memory.
#[test]
fn empty_data_frames_produce_no_event_unless_they_end_the_stream() {
    let mut pair = Pair::new(LIMITS);
    let stream = pair.ask("/");
    for end in [false, false, true] {
        pair.client.send_data(stream, Bytes::new(), end);
        pair.run_until_idle();
    }
    assert_eq!(take_events(&mut pair.server)[1..], ["1: \"\", the last"]);
}

/// Section 6.9.2: changes to the initial window size are limited, because they are cheap to send but affect every
/// stream.
#[test]
fn a_flood_of_window_size_changes_ends_the_connection() {
    let mut server = Connection::server(LIMITS);
    server.receive(PREFACE);
    let mut change = |times: u16| {
        for window in 0..times {
            let window = (window % 2) as u8;
            server.receive(&[0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, window]);
        }
        server.is_over()
    };
    assert_eq!(change(1_000), None);
    assert_eq!(change(1), Some("windows that change again and again"));
}

/// RFC 7541, section 7.3: the expansion of compressed headers is limited. An indexed field takes
/// only one byte to send, but the server could otherwise store it in full for each of thousands of
/// requests.
#[test]
fn an_hpack_bomb_resets_the_stream() {
    let mut pair = Pair::new(LIMITS);
    let token = [b'x'; 3_000];
    let with_tokens = |tokens: usize| {
        [&request("/")[..], &vec![Field::new("token", &token); tokens][..]].concat()
    };
    for _ in 0..3 {
        pair.client.open(&with_tokens(1), true).expect("there is room for a stream");
    }
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.server).len(), 3);
    assert_eq!(take_events(&mut pair.client), [""; 0]);
    pair.client.open(&with_tokens(15), true).expect("there is room for a stream");
    pair.run_until_idle();
    assert_eq!(take_events(&mut pair.server), [""; 0]);
    assert_eq!(take_events(&mut pair.client), ["7: reset 11"]);
}

proptest! {
    /// Arbitrary input causes no panic.
    #[test]
    fn random_input_never_causes_a_panic(noise in prop::collection::vec(any::<u8>(), 0..2000), settled in any::<bool>()) {
        let mut server = Connection::server(LIMITS);
        if settled {
            server.receive(&conversation());
        }
        server.receive(&noise);
        while server.next_event().is_some() {}
    }

    /// Corrupting any single byte of a conversation causes no panic.
    #[test]
    fn a_corrupted_byte_never_causes_a_panic(at in 0usize..1300, to in any::<u8>()) {
        let mut bytes = conversation();
        let at = at % bytes.len();
        bytes[at] = to;
        let mut server = Connection::server(LIMITS);
        server.receive(&bytes);
        server.leave();
        while server.next_event().is_some() {}
    }

    /// Concurrent bodies arrive complete and in order, for any chunking and window size.
    #[test]
    fn every_body_arrives(sizes in prop::collection::vec(0usize..60_000, 1..6), window in 1000u32..70_000) {
        let mut pair = Pair::new(Limits { stream_window_bytes: window, connection_window_bytes: 65_535, ..LIMITS });
        let streams: Vec<StreamId> = sizes.iter().map(|_| pair.ask("/")).collect();
        for (stream, size) in streams.iter().zip(&sizes) {
            pair.client.send_data(*stream, Bytes::from(vec![stream.0 as u8; *size]), true);
        }
        let mut heard = std::collections::BTreeMap::new();
        loop {
            pair.run_until_idle();
            let mut any = false;
            while let Some(event) = pair.server.next_event() {
                if let Event::Data { stream, data, .. } = event {
                    prop_assert!(data.iter().all(|byte| *byte == stream.0 as u8));
                    *heard.entry(stream).or_insert(0) += data.len();
                    pair.server.taken(stream, data.len());
                    any = true;
                }
            }
            if !any { break }
        }
        for (stream, size) in streams.iter().zip(&sizes) {
            prop_assert_eq!(heard.get(stream), Some(size));
        }
    }
}
