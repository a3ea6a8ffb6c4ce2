//! Tests against scripted servers on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{sleep, spawn};

use super::*;

const PATIENCE: Duration = Duration::from_secs(30);
const SIZED: &str = "HTTP/1.1 200 OK\r\ncontent-LENGTH:5\r\n\r\nhello";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n\
                       2\r\nhe\r\n3;x\r\nllo\r\n0\r\nTrailer: 1\r\n\r\n";

fn listen(timeout: Duration) -> (TcpListener, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::new(Server::new(listener.local_addr().unwrap(), PATIENCE, timeout));
    (listener, client)
}

fn read_head(socket: &TcpStream) -> bool {
    BufReader::new(socket).lines().map_while(Result::ok).any(|line| line.is_empty())
}

/// Serves one script of replies on each connection, and then closes it. The channel yields the number of
/// each closed connection's requests.
fn serve(scripts: &[&[&str]]) -> (Client, Receiver<usize>) {
    let (listener, client) = listen(PATIENCE);
    let owned = |script: &&[&str]| Vec::from_iter(script.iter().map(ToString::to_string));
    let scripts = Vec::from_iter(scripts.iter().map(owned));
    let (closed, requests) = channel();
    spawn(move || {
        for (script, socket) in scripts.iter().zip(listener.incoming().flatten()) {
            let mut count = 0;
            for reply in script.iter().take_while(|_| read_head(&socket)) {
                _ = (&socket).write_all(reply.as_bytes());
                count += 1;
            }
            drop(socket);
            _ = closed.send(count);
        }
    });
    (client, requests)
}

fn post(client: &Client) -> Result<Response, SendError> {
    client.send(head("POST", "/", None), &[])
}

fn text(client: &Client) -> io::Result<String> {
    io::read_to_string(post(client)?)
}

fn text_of(reply: &str) -> io::Result<String> {
    text(&serve(&[&[reply]]).0)
}

#[test]
fn a_body_ends_by_its_length_its_last_chunk_or_the_connection() {
    let interim = format!("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n{SIZED}");
    for reply in [SIZED, CHUNKED, &interim, "HTTP/1.0 200 OK\nServer: old\n\nhello"] {
        assert_eq!(text_of(reply).unwrap(), "hello", "{reply}");
    }
    assert_eq!(text_of("HTTP/1.1 204 No Content\r\n\r\nnext").unwrap(), "");
}

#[test]
fn a_truncated_response_is_an_error() {
    // A body is complete with its last chunk, also without the trailer (RFC 9112, 8).
    for reply in [SIZED, CHUNKED.split_once("Trailer").unwrap().0] {
        for cut in 0..reply.len() {
            let error = text_of(&reply[..cut]).unwrap_err();
            assert_eq!(error.to_string(), "the server closed the connection", "{}", &reply[..cut]);
        }
    }
}

#[test]
fn other_protocols_and_endless_heads_are_malformed() {
    let tls_alert = "\x15\x03\x03\x00\x02\x02\x32";
    let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(BUFFER_BYTES / 16);
    let long = format!("HTTP/1.1 200 OK\r\nLink: {}", "a".repeat(BUFFER_BYTES));
    let bad_length = "HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n";
    let two_lengths = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n";
    for reply in [tls_alert, "-ERR unknown command\r\n", &endless, &long, bad_length, two_lengths] {
        assert!(is_malformed(&text_of(reply).unwrap_err()), "{reply:.40}");
    }
}

#[test]
fn redirects_and_errors_are_responses() {
    for status in [302, 307, 404, 503] {
        let reply = format!("HTTP/1.1 {status} -\r\nLocation: /a\r\nContent-Length: 0\r\n\r\n");
        assert_eq!(post(&serve(&[&[&reply, SIZED]]).0).unwrap().status, status);
    }
}

#[test]
fn a_connection_is_reused_only_after_a_whole_body() {
    let (client, requests) = serve(&[&[CHUNKED, SIZED, SIZED, SIZED], &[SIZED]]);
    assert_eq!([text(&client).unwrap(), text(&client).unwrap()], ["hello"; 2]);
    drop(post(&client).unwrap());
    assert_eq!(text(&client).unwrap(), "hello");
    assert_eq!(Vec::from_iter(requests), [3, 1]);
}

#[test]
fn a_connection_that_the_server_has_closed_is_not_used() {
    let (client, requests) = serve(&[&[SIZED], &[SIZED]]);
    for _ in 0..2 {
        assert_eq!(text(&client).unwrap(), "hello");
        assert_eq!(requests.recv(), Ok(1));
    }
}

#[test]
fn a_request_is_not_repeated_if_a_reused_connection_breaks() {
    for method in ["GET", "POST"] {
        let (client, requests) = serve(&[&[SIZED, ""], &[SIZED]]);
        text(&client).unwrap();
        assert!(matches!(client.send(head(method, "/", None), &[]), Err(SendError::Unknown(_))));
        assert_eq!(text(&client).unwrap(), "hello");
        assert_eq!(Vec::from_iter(requests), [2, 1]);
    }
}

#[test]
fn an_error_says_whether_the_server_may_have_the_request() {
    let (_silent, client) = listen(Duration::from_millis(100));
    let Err(SendError::Unknown(error)) = post(&client) else { panic!("it was sent") };
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
    assert!(matches!(client.send(head("GET", "/a b", None), &[]), Err(SendError::Local(_))));
    let short = client.stream(head("PUT", "/", None), Some(9), &mut &b"short"[..]);
    assert!(matches!(short, Err(SendError::Local(_))));
    let nowhere = Client::new(Server::new("no port", PATIENCE, PATIENCE));
    assert!(matches!(post(&nowhere), Err(SendError::NotSent(_))));
}

#[test]
fn a_slow_reply_may_take_longer_than_the_timeout() {
    let (listener, client) = listen(Duration::from_secs(1));
    spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        read_head(&socket);
        for byte in SIZED.bytes() {
            sleep(Duration::from_millis(40));
            socket.write_all(&[byte]).unwrap();
        }
    });
    assert_eq!(text(&client).unwrap(), "hello");
}

#[test]
fn a_refusal_is_read_although_the_body_cannot_be_sent() {
    let (client, _) = serve(&[&["HTTP/1.1 403 No\r\nContent-Length: 4\r\n\r\nfull"]]);
    let response = client.stream(head("PUT", "/", None), None, &mut io::repeat(0)).unwrap();
    assert_eq!((response.status, &*io::read_to_string(response).unwrap()), (403, "full"));
}
