//! Tests of the gRPC channel against an echo server. `crates/quorate/tests` runs it against real nodes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use bytes::Bytes;
use quorate_etcd::http2::{Event, Field, Limits};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;

const STREAMS_MAX: u32 = 2;

/// Starts a server that echoes each call, and returns the number of connections it has accepted.
/// The method `/leave` also sends GOAWAY, `/refuse` fails, and `/crash` closes the connection.
fn echo_server() -> (Arc<Channel>, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let channel = Channel::new(&listener.local_addr().unwrap().to_string());
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = connections.clone();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            counter.fetch_add(1, SeqCst);
            std::thread::spawn(move || echo(socket));
        }
    });
    (Arc::new(channel), connections)
}

fn echo(mut socket: TcpStream) -> io::Result<()> {
    let stream_window_bytes = 64 << 10;
    let connection_window_bytes = 1 << 20;
    let limits = Limits { streams: STREAMS_MAX, stream_window_bytes, connection_window_bytes };
    let mut http = quorate_etcd::http2::Connection::server(limits);
    let mut buffer = vec![0; 64 << 10];
    let ok = Field::new(":status", b"200");
    let status = |code| Field::new("grpc-status", code);
    socket.set_nodelay(true)?;
    while let count @ 1.. = socket.read(&mut buffer)? {
        http.receive(&buffer[..count]);
        while let Some(event) = http.next_event() {
            match event {
                Event::Head { stream, fields, .. } => match fields.text(":path").unwrap() {
                    "/crash" => return Ok(()),
                    "/refuse" => http.send_head(stream, &[ok, status(b"5")], true),
                    method => {
                        if method == "/leave" {
                            http.leave();
                        }
                        http.send_head(stream, &[ok], false);
                    }
                },
                Event::Data { stream, data, end } => {
                    http.taken(stream, data.len());
                    http.send_data(stream, data, false);
                    if end {
                        http.send_trailers(stream, &[status(b"0")]);
                    }
                }
                _ => {}
            }
        }
        while !http.pending().is_empty() {
            let count = socket.write(http.pending())?;
            http.wrote(count);
        }
    }
    Ok(())
}

async fn call(channel: &Channel, method: &str, message: &[u8]) -> Result<Bytes, CallError> {
    let reply = timeout(Duration::from_secs(30), channel.unary(method, &Vec::new(), message)).await;
    reply.expect("the call ends").map(|reply| reply.message)
}

#[tokio::test]
async fn calls_wait_for_a_free_stream_and_for_flow_control() {
    let (channel, connections) = echo_server();
    assert_eq!(call(&channel, "/echo", b"").await.unwrap(), "");
    let mut calls = JoinSet::new();
    for number in 0..20 {
        let channel = channel.clone();
        let message = vec![number; if number < 2 { 5 << 20 } else { 9 }];
        calls.spawn(async move { call(&channel, "/echo", &message).await.unwrap() == message });
    }
    assert_eq!(calls.join_all().await, [true; 20]);
    assert_eq!(connections.load(SeqCst), 1);
}

#[tokio::test]
async fn errors_say_whether_a_call_was_sent() {
    let (channel, _) = echo_server();
    let refused = call(&channel, "/refuse", b"").await;
    assert!(matches!(refused, Err(CallError::Refused(status)) if status.code == Code::NotFound));
    assert!(matches!(call(&channel, "/crash", b"").await, Err(CallError::Lost(_))));
    assert!(matches!(call(&channel, "/a\n", b"").await, Err(CallError::NotSent(_))));
    assert_eq!(call(&channel, "/echo", b"again").await.unwrap(), "again");
}

#[tokio::test]
async fn a_stream_outlives_goaway_and_new_calls_reconnect() {
    let (channel, connections) = echo_server();
    let (requests, queue) = mpsc::channel(1);
    let mut responses = channel.stream("/leave", &Vec::new(), queue).await.unwrap();
    assert_eq!(call(&channel, "/echo", b"new").await.unwrap(), "new");
    assert_eq!(connections.load(SeqCst), 2);
    requests.send("old".into()).await.unwrap();
    drop(requests);
    assert_eq!(responses.next().await, Some(Ok("old".into())));
    assert_eq!(responses.next().await, None);
}

#[tokio::test]
async fn an_unread_stream_delays_no_other_call_and_dropping_it_frees_its_place() {
    let (channel, connections) = echo_server();
    for _ in 0..=STREAMS_MAX {
        let (requests, queue) = mpsc::channel(1);
        let _unread = channel.stream("/echo", &Vec::new(), queue).await.unwrap();
        for _ in 0..5 {
            requests.send(vec![0; 1 << 20].into()).await.unwrap();
        }
        assert_eq!(call(&channel, "/echo", b"other").await.unwrap(), "other");
    }
    assert_eq!(connections.load(SeqCst), 1);
}
