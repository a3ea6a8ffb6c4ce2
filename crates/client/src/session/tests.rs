//! Packet-level tests of the session.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_zookeeper::command::Zxid;
use quorate_zookeeper::wire::{
    ConnectRequest, ConnectResponse, ReplyHeader, Request, notification, packet,
};

use super::*;
use crate::failure::{Cause, Failure, Refusal};
use crate::watches::EventKind;

/// A test fixture with a session, a clock and the collected outputs.
struct World {
    session: Session,
    now: Time,
    out: Vec<Output>,
}

impl World {
    fn new(servers: usize) -> Self {
        let options = SessionOptions {
            servers,
            timeout: Duration::from_secs(6),
            connect_timeout: Duration::from_secs(1),
            queue_timeout: Duration::from_secs(10),
            packet_bytes_max: 1000,
            seed: 7,
        };
        Self { session: Session::new(options), now: Time::from_millis(1), out: Vec::new() }
    }

    /// Creates a fixture with a session that is already attached to a server.
    fn attached() -> Self {
        let mut world = Self::new(3);
        world.attach();
        world
    }

    fn step(&mut self, input: Input) -> Vec<Output> {
        self.out.clear();
        self.session.step(self.now, input, &mut self.out);
        self.out.clone()
    }

    fn attach(&mut self) -> Vec<Output> {
        self.step(Input::Wake);
        self.step(Input::Connected);
        let welcome =
            ConnectResponse { timeout_ms: 6000, session: 5, password: [1; 16], read_only: None };
        self.receive(welcome.encode())
    }

    /// Delivers a packet after stripping its length prefix, as the framer would.
    fn receive(&mut self, packet: Bytes) -> Vec<Output> {
        self.step(Input::Received(packet.slice(4..)))
    }

    fn answer(&mut self, xid: i32, zxid: i64, error: i32) -> Vec<Output> {
        self.receive(packet(ReplyHeader { xid, zxid: Zxid(zxid), error }, |_| {}))
    }

    fn after(&mut self, millis: u64) -> Vec<Output> {
        self.now += Duration::from_millis(millis);
        self.step(Input::Wake)
    }

    fn call(&mut self, id: u64, call: Call) -> Vec<Output> {
        self.step(Input::Call(CallId(id), call))
    }
}

fn sent(out: &[Output]) -> Vec<(i32, i32)> {
    let packets = out.iter().filter_map(|output| match output {
        Output::Send(packet) => Some(packet),
        _ => None,
    });
    packets
        .map(|packet| {
            let (header, _) = Request::decode(&packet[4..]).expect("a server reads it");
            (header.xid, header.opcode)
        })
        .collect()
}

fn answers(out: &[Output]) -> Vec<(u64, Result<usize, Failure>)> {
    let reported = out.iter().filter_map(|output| match output {
        Output::Answer(id, result) => Some((id.0, result.clone().map(|body| body.len()))),
        _ => None,
    });
    reported.collect()
}

fn disconnects(out: &[Output]) -> bool {
    out.iter().any(|output| matches!(output, Output::Disconnect))
}

fn set_data() -> Call {
    use quorate_zookeeper::command::Op;
    Call::write(5, &Op::SetData { path: "/a", data: Some(b"x"), version: -1 })
}

const LOST: Failure = Failure::Unknown(Cause::ConnectionLost);

/// ZK-6: when many requests are in flight, each reply is matched to the oldest unanswered request.
#[test]
fn replies_are_matched_to_requests_in_order() {
    let mut world = World::attached();
    assert_eq!(sent(&world.call(1, set_data())), [(1, 5)]);
    assert_eq!(sent(&world.call(2, Call::exists("/a", None))), [(2, 3)]);
    assert_eq!(answers(&world.answer(1, 10, 0)), [(1, Ok(0))]);
    assert_eq!(answers(&world.answer(2, 10, -101)), [(2, Err(Failure::answered(-101)))]);
}

/// ZK-6: an out-of-order reply closes the connection, and in-flight writes have an unknown outcome.
#[test]
fn an_answer_out_of_order_ends_the_connection() {
    let mut world = World::attached();
    world.call(1, set_data());
    world.call(2, set_data());
    let out = world.answer(2, 10, 0);
    assert!(disconnects(&out));
    assert_eq!(answers(&out), [(1, Err(LOST)), (2, Err(LOST))]);
}

/// ZK-7: the session reconnects with the highest zxid seen. In-flight reads are retried, and in-flight writes have an
/// unknown outcome.
#[test]
fn the_session_resumes_on_a_new_connection_after_a_disconnect() {
    let mut world = World::attached();
    world.call(1, set_data());
    world.answer(1, 77, 0);
    world.call(2, set_data());
    world.call(3, Call::get_data("/a", None));
    assert_eq!(answers(&world.step(Input::Disconnected)), [(2, Err(LOST))]);
    let out = world.step(Input::Wake);
    assert!(matches!(out[..], [Output::Connect(_)]), "{out:?}");
    let out = world.step(Input::Connected);
    let [Output::Send(greeting)] = &out[..] else { panic!("{out:?}") };
    let greeting = ConnectRequest::decode(&greeting[4..]).expect("a server reads it");
    assert_eq!(
        (greeting.session, greeting.last_zxid_seen, greeting.password),
        (5, 77, vec![1; 16])
    );
    let welcome =
        ConnectResponse { timeout_ms: 6000, session: 5, password: [1; 16], read_only: None };
    assert_eq!(sent(&world.receive(welcome.encode())), [(4, 4)]);
}

/// ZK-12: watches and credentials are restored before any other request.
#[test]
fn a_new_connection_begins_with_credentials_and_watches() {
    let mut world = World::attached();
    world.call(1, Call::auth("digest", b"bob:pw"));
    world.answer(-4, 0, 0);
    world.call(2, Call::exists("/a", Some(WatchId(9))));
    world.answer(1, 30, -101);
    world.step(Input::Disconnected);
    world.call(3, set_data());
    assert_eq!(sent(&world.attach()), [(-4, 100), (-8, 101), (2, 5)]);
    let out = world.receive(notification(1, "/a", Zxid(7)));
    assert!(
        matches!(&out[..], [Output::Fired(WatchId(9), Event { kind: EventKind::Created, .. })]),
        "{out:?}"
    );
    assert!(world.receive(notification(1, "/a", Zxid(7))).is_empty(), "a watch fires once");
}

/// ZK-11: the client sends pings on schedule. It disconnects from an unresponsive server early
/// enough to reach another one before the session expires.
#[test]
fn the_client_leaves_a_silent_server_before_the_session_expires() {
    let mut world = World::attached();
    assert_eq!(world.session.deadline().map(|(_, why)| why), Some("a ping"));
    assert_eq!(sent(&world.after(2000)), [(-2, 11)]);
    assert!(!disconnects(&world.after(1000)));
    assert!(disconnects(&world.after(1000)));
    assert!(matches!(world.step(Input::Wake)[..], [Output::Connect(_)]));
}

/// ZK-13: when a session expires, all waiters are notified and further requests fail.
#[test]
fn session_expiry_fails_requests_and_notifies_watches() {
    let mut world = World::attached();
    world.call(1, Call::get_data("/a", Some(WatchId(4))));
    world.receive(packet(ReplyHeader { xid: 1, zxid: Zxid(1), error: 0 }, |out| out.buffer(None)));
    world.step(Input::Disconnected);
    world.call(2, set_data());
    world.step(Input::Wake);
    world.step(Input::Connected);
    let out = world.receive(ConnectResponse::default().encode());
    assert_eq!(answers(&out), [(2, Err(Failure::Refused(Refusal::SessionExpired)))]);
    assert!(out.iter().any(|o| matches!(
        o,
        Output::Fired(WatchId(4), Event { kind: EventKind::SessionOver, .. })
    )));
    assert!(out.iter().any(|o| matches!(o, Output::State(State::Expired))));
    assert_eq!(
        answers(&world.call(3, set_data())),
        [(3, Err(Failure::Refused(Refusal::SessionExpired)))]
    );
    assert_eq!(world.session.deadline(), None);
}

/// If no server is reachable, a request eventually fails without taking effect.
#[test]
fn a_request_without_a_server_is_refused_after_a_while() {
    let mut world = World::new(2);
    world.call(1, set_data());
    let mut reported = Vec::new();
    for _ in 0..200 {
        reported.extend(answers(&world.after(100)));
        reported.extend(answers(&world.step(Input::Disconnected)));
    }
    assert_eq!(reported, [(1, Err(Failure::Refused(Refusal::NotConnected)))]);
}

/// Servers are tried in round-robin order.
#[test]
fn servers_are_tried_round_robin() {
    let mut world = World::new(3);
    let mut tried = Vec::new();
    for _ in 0..6 {
        while world.session.deadline().is_some_and(|(at, _)| at > world.now) {
            world.now += Duration::from_millis(10);
        }
        let out = world.step(Input::Wake);
        tried.extend(
            out.iter().filter_map(|o| if let Output::Connect(s) = o { Some(s.0) } else { None }),
        );
        world.step(Input::Disconnected);
    }
    assert_eq!(tried.len(), 6);
    assert_eq!(tried[..3], tried[3..]);
    assert_eq!(tried[..3].iter().collect::<std::collections::BTreeSet<_>>().len(), 3);
}

/// Returns the number of failed attempts after which the client stops trying to establish a session.
fn given_up_after(servers: usize, attempts: &[&[Input]]) -> Option<usize> {
    let mut world = World::new(servers);
    let ends = attempts.iter().position(|attempt| {
        world.after(500);
        attempt.iter().for_each(|input| drop(world.step(input.clone())));
        world.session.is_over()
    });
    ends.map(|at| at + 1)
}

/// ZK-18: if every connection fails with a certificate error on either side, the client gives up
/// after trying each server once. It keeps retrying servers that are merely down or not ready.
#[test]
fn the_first_connect_gives_up_after_a_round_with_rejected_certificates() {
    let down: &[Input] = &[Input::Disconnected];
    let distrusted: &[Input] = &[Input::Distrusted];
    let refused_late: &[Input] = &[Input::Connected, Input::Distrusted];
    let not_serving: &[Input] = &[Input::Connected, Input::Disconnected];
    assert_eq!(given_up_after(1, &[distrusted]), Some(1));
    assert_eq!(given_up_after(3, &[distrusted, refused_late, refused_late]), Some(3));
    assert_eq!(given_up_after(3, &[distrusted, down, down]), Some(3));
    assert_eq!(given_up_after(2, &[down, down, down, distrusted]), Some(4));
    assert_eq!(given_up_after(2, &[down; 9]), None);
    assert_eq!(given_up_after(2, &[not_serving, distrusted, not_serving, distrusted]), None);
}

/// ZK-11: an established session survives certificate errors, because a certificate renewal may be
/// in progress.
#[test]
fn an_established_session_survives_rejected_certificates() {
    let mut world = World::attached();
    for _ in 0..6 {
        world.step(Input::Distrusted);
        world.after(500);
    }
    world.step(Input::Connected);
    let welcome =
        ConnectResponse { timeout_ms: 6000, session: 5, password: [1; 16], read_only: None };
    world.receive(welcome.encode());
    assert_eq!(sent(&world.call(1, set_data())), [(1, 5)]);
}

#[test]
fn close_completes_pending_requests_and_refuses_new_ones() {
    let mut world = World::attached();
    world.call(1, set_data());
    assert_eq!(sent(&world.step(Input::Close(CallId(2)))), [(2, -11)]);
    assert_eq!(answers(&world.call(3, set_data())), [(3, Err(Failure::Refused(Refusal::Closed)))]);
    assert_eq!(answers(&world.answer(1, 5, 0)), [(1, Ok(0))]);
    let out = world.answer(2, 6, 0);
    assert!(disconnects(&out) && world.session.is_over());
    assert_eq!(answers(&out), [(2, Ok(0))]);
}

/// ZK-20 for clients: a malformed packet closes the connection without a panic.
#[test]
fn malformed_replies_disconnect_and_oversized_requests_are_refused() {
    for nonsense in
        [&b""[..], b"x", b"\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\0\0", b"\xff\xff\xff\xff0000000000000123"]
    {
        let mut world = World::attached();
        assert!(
            disconnects(&world.step(Input::Received(Bytes::copy_from_slice(nonsense)))),
            "{nonsense:?}"
        );
    }
    let mut world = World::attached();
    let large = Call::auth("digest", &[0; 2000]);
    assert!(matches!(
        answers(&world.call(1, large))[..],
        [(1, Err(Failure::Refused(Refusal::TooLarge { .. })))]
    ));
}
