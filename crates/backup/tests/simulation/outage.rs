//! Tests that tell an unreadable object from an outage, against a scripted server.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a real socket")]

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use quorate_backup::{HttpTransport, RepositoryStore, S3Store, StoreError};

use crate::process::{Process, bucket_at};
use crate::world::World;

const WHOLE: &str = "200 OK\r\n\r\ndata";
const BROKEN_OFF: &str = "200 OK\r\nContent-Length: 9\r\n\r\ndata";
const FAILING: &str = "500 Error\r\n\r\n";
const BUSY: &str = "503 Slow Down\r\n\r\n";
const ARCHIVED: &str = "403 Forbidden\r\n\r\n<Code>InvalidObjectState</Code>";
const DENIED: &str = "403 Forbidden\r\n\r\n<Code>AccessDenied</Code>";

/// Reads a piece from a server that gives this reply so many times, and then the piece.
fn outcome(reply: &'static str, times: usize, for_others: &'static str) -> &'static str {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut replies = std::iter::repeat_n(reply, times);
        for mut socket in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
            let is_piece = head.starts_with("GET /bucket/piece ");
            let reply = if is_piece { replies.next().unwrap_or(WHOLE) } else { for_others };
            write!(socket, "HTTP/1.1 {reply}").unwrap();
        }
    });
    let bucket = bucket_at(&url);
    let transport = Box::new(HttpTransport::new(&bucket).unwrap());
    match S3Store::new(bucket, transport, Box::new(Process::observer(&World::new(0)))).get("piece")
    {
        Ok(_) => "read",
        Err(error) if StoreError::of(&error).is_some() => "store fails",
        Err(_) => "object fails",
    }
}

#[test]
fn an_object_is_unreadable_only_while_others_can_be_read() {
    let cases = [
        (ARCHIVED, 1, WHOLE, "object fails"),
        (DENIED, 1, WHOLE, "object fails"),
        (DENIED, 1, DENIED, "store fails"),
        (BROKEN_OFF, 8, WHOLE, "object fails"),
        (FAILING, 8, WHOLE, "object fails"),
        (BROKEN_OFF, 3, WHOLE, "read"),
        (BROKEN_OFF, 8, BROKEN_OFF, "read"),
        (BUSY, 8, WHOLE, "read"),
        (BUSY, 22, WHOLE, "object fails"),
        (FAILING, 99, FAILING, "store fails"),
    ];
    for case in cases {
        assert_eq!(outcome(case.0, case.1, case.2), case.3, "An outage is not damage: {case:?}");
    }
}
