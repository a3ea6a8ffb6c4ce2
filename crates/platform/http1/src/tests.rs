//! Tests of response parsing, against recorded bytes.

use super::*;

/// A server that ignores the request and sends these bytes.
#[derive(Debug)]
struct Script(io::Cursor<Vec<u8>>);

impl Read for Script {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Script {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn get(reply: &str) -> io::Result<Response> {
    let script = Script(io::Cursor::new(reply.into()));
    Connection::new(Box::new(script))?.exchange(Head::new("GET /", "host"), &[])
}

const SIZED: &str = "HTTP/1.1 200 OK\r\ncontent-LENGTH:5\r\n\r\nhello";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n\
                       2\r\nhe\r\n3;x\r\nllo\r\n0\r\nTrailer: 1\r\n\r\n";

#[test]
fn a_body_ends_by_its_length_its_last_chunk_or_the_connection() {
    let interim = format!("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n{SIZED}");
    for reply in [SIZED, CHUNKED, &interim, "HTTP/1.0 200 OK\nServer: old\n\nhello"] {
        let response = get(reply).unwrap();
        assert_eq!((response.status, &*response.text().unwrap()), (200, "hello"), "{reply}");
    }
    assert_eq!(get("HTTP/1.1 204 No Content\r\n\r\nnext").unwrap().text().unwrap(), "");
}

#[test]
fn unusual_heads_are_read_as_browsers_read_them() {
    let many = "Set-Cookie: a=b\r\n".repeat(300) + "Content-Length: 5";
    for (fields, body) in [
        ("Content-Length: 5, 5\r\nContent-Length: 5", "hello!"),
        ("Link: <a>,\r\n <b>\r\nContent-Length : 5", "hello!"),
        ("no colon\r\nContent-Length: 5", "hello!"),
        (&many, "hello!"),
        ("Transfer-Encoding: gzip, Chunked", "5\r\nhello\r\n0\r\n\r\n"),
        ("Transfer-Encoding: gzip\r\nContent-Length: 1", "hello"),
    ] {
        let response = get(&format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{body}")).unwrap();
        assert_eq!(response.text().unwrap(), "hello", "{fields:.60}");
    }
}

#[test]
fn a_truncated_response_is_an_error() {
    for reply in [SIZED, CHUNKED] {
        for cut in 0..reply.len() {
            assert!(get(&reply[..cut]).and_then(Response::text).is_err(), "{}", &reply[..cut]);
        }
    }
}

#[test]
fn a_connection_is_reused_only_after_a_whole_body() {
    assert!(get(SIZED).unwrap().into_idle().is_none());
    let mut response = get(&format!("{CHUNKED}{SIZED}HTTP/1.1 200 OK\r\n\r\nhello")).unwrap();
    for _ in 0..2 {
        assert_eq!(io::read_to_string(&mut response).unwrap(), "hello");
        response = response.into_idle().unwrap().exchange(Head::new("GET /", "host"), &[]).unwrap();
    }
    assert_eq!(io::read_to_string(&mut response).unwrap(), "hello");
    assert!(response.into_idle().is_none(), "this body ended with the connection");
}

#[test]
fn other_protocols_and_endless_heads_are_malformed() {
    let tls_alert = "\x15\x03\x03\x00\x02\x02\x32";
    let endless = "HTTP/1.1 100 Continue\r\n\r\n".repeat(HEAD_BYTES_MAX / 16);
    let bad_length = "HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n";
    let two_lengths = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n";
    for reply in [tls_alert, "-ERR unknown command\r\n", &endless, bad_length, two_lengths] {
        assert!(is_malformed(&get(reply).unwrap_err()), "{reply:.40}");
    }
}
