//! Tests etcd's JSON gateway over raw HTTP/1.1. The expected values are those of etcd 3.7.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::Cluster;

/// A generous timeout that catches hangs.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The masking key for client frames (RFC 6455, section 5.3). An all-zero key leaves the payload
/// unchanged.
const MASK: [u8; 4] = [0; 4];

/// A connection to the first node's etcd port.
struct Client(TcpStream);

/// A response's status, headers and body so far.
#[derive(Debug)]
struct Answer {
    code: u16,
    head: String,
    body: String,
}

impl Client {
    fn new(cluster: &Cluster) -> Self {
        let socket = TcpStream::connect(("127.0.0.1", 2379 + cluster.offset)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self(socket)
    }

    fn send_raw(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).unwrap();
    }

    fn ask(&mut self, method: &str, path: &str, body: &str) -> Answer {
        let length = body.len();
        self.send_raw(&format!(
            "{method} {path} HTTP/1.1\r\nHost: q\r\nContent-Length: {length}\r\n\r\n"
        ));
        self.send_raw(body);
        self.answer(method != "HEAD")
    }

    /// Reads the next response. If the response is streamed, reads only its first chunk.
    fn answer(&mut self, has_body: bool) -> Answer {
        let head = self.until("\r\n\r\n");
        let code = head.split(' ').nth(1).unwrap().parse().unwrap();
        let field = |name: &str| {
            let lines = head.lines().filter_map(|line| line.split_once(": "));
            lines
                .filter(|(found, _)| found.eq_ignore_ascii_case(name))
                .map(|(_, value)| value)
                .next()
        };
        let body = match field("content-length") {
            Some(length) if has_body => self.bytes(length.parse().unwrap()),
            _ if field("transfer-encoding").is_some() => self.piece(),
            _ => String::new(),
        };
        Answer { code, head, body }
    }

    /// Reads a stream's next chunk. An empty chunk marks the end of the stream.
    fn piece(&mut self) -> String {
        let length = self.until("\r\n");
        let length = usize::from_str_radix(length.trim(), 16).unwrap();
        let piece = self.bytes(length);
        self.bytes(2);
        piece
    }

    fn until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            text += &self.bytes(1);
        }
        text
    }

    fn bytes(&mut self, count: usize) -> String {
        let mut bytes = vec![0; count];
        self.0.read_exact(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    /// Opens a WebSocket, and returns the response's head.
    fn upgrade(&mut self, path: &str, more: &str) -> String {
        self.send_raw(&format!(
            "GET {path} HTTP/1.1\r\nHost: q\r\nOrigin: http://q\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{more}\r\n"
        ));
        self.until("\r\n\r\n")
    }

    fn send(&mut self, text: &str) {
        let length = u8::try_from(text.len()).unwrap();
        assert!(length < 126);
        self.0.write_all(&[&[0x81, 0x80 | length][..], &MASK, text.as_bytes()].concat()).unwrap();
    }

    /// Reads the next message as JSON. Returns `None` if the server closes the WebSocket.
    fn message(&mut self) -> Option<Value> {
        let mut head = [0; 2];
        self.0.read_exact(&mut head).unwrap();
        let length = match head[1] {
            126 => {
                let mut length = [0; 2];
                self.0.read_exact(&mut length).unwrap();
                u16::from_be_bytes(length).into()
            }
            short => usize::from(short),
        };
        let mut text = vec![0; length];
        self.0.read_exact(&mut text).unwrap();
        (head[0] == 0x81).then(|| serde_json::from_slice(&text).unwrap())
    }
}

fn parsed(answer: &Answer) -> Value {
    serde_json::from_str(&answer.body).unwrap_or_else(|error| panic!("{error}: {answer:?}"))
}

fn grant(cluster: &Cluster, ttl: i64) -> String {
    let granted =
        Client::new(cluster).ask("POST", "/v3/lease/grant", &json!({"TTL": ttl}).to_string());
    parsed(&granted)["ID"].as_str().unwrap().to_string()
}

fn put(cluster: &Cluster, key: &str) {
    let body = json!({"key": key, "value": "MQ=="}).to_string();
    assert_eq!(Client::new(cluster).ask("POST", "/v3/kv/put", &body).code, 200);
}

/// KV-8: the gateway supports the HTTP methods and paths that health checks and proxies use.
#[test]
fn http_methods_and_unnormalised_paths_get_the_expected_status() {
    let cluster = Cluster::start(1);
    let mut client = Client::new(&cluster);
    for (method, path, code) in [
        ("OPTIONS", "/", 200),
        ("OPTIONS", "/v3/kv/range", 200),
        ("HEAD", "/metrics", 200),
        ("HEAD", "/health", 200),
        ("GET", "/%68ealth", 200),
        ("PUT", "/health", 405),
        ("PUT", "/nothing", 404),
        ("GET", "/health/", 404),
    ] {
        assert_eq!(client.ask(method, path, "").code, code, "{method} {path}");
    }
    let moved = client.ask("POST", "//v3/./kv/range?a=b", r#"{"key":"YQ=="}"#);
    assert!(
        moved.code == 307 && moved.head.contains("location: /v3/kv/range?a=b\r\n"),
        "{moved:?}"
    );
    let escaped = client.ask("POST", "/v3/kv%2Frange", "{\"key\":\"YQ==\\n\"} and more");
    assert_eq!(escaped.code, 200, "{escaped:?}");
}

/// KV-8: a client can half-close after its request (`nc -N`), or keep an idle connection open indefinitely.
#[test]
fn idle_connections_stay_open_and_half_closed_ones_are_answered() {
    let cluster = Cluster::start(1);
    let mut asked = Client::new(&cluster);
    let mut silent = Client::new(&cluster);
    assert_eq!(asked.ask("GET", "/version", "").code, 200);
    for body in ["", r#"{"key":"YQ=="}"#] {
        for _ in 0..20 {
            let mut client = Client::new(&cluster);
            let (method, path) =
                if body.is_empty() { ("GET", "/health") } else { ("POST", "/v3/kv/range") };
            let length = body.len();
            client.send_raw(&format!(
                "{method} {path} HTTP/1.1\r\nHost: q\r\nContent-Length: {length}\r\n\r\n{body}"
            ));
            client.0.shutdown(Shutdown::Write).unwrap();
            assert_eq!(client.answer(true).code, 200);
            assert_eq!(client.0.read(&mut [0]).unwrap(), 0, "it is closed then");
        }
    }
    let mut half = Client::new(&cluster);
    half.send_raw("POST /v3/kv/range HTTP/1.1\r\nHost: q\r\nContent-Length: 9\r\n\r\n{");
    half.0.shutdown(Shutdown::Write).unwrap();
    let mut rest = String::new();
    half.0.read_to_string(&mut rest).unwrap();
    assert!(!rest.contains(" 200 "), "{rest}");
    std::thread::sleep(Duration::from_secs(31));
    assert_eq!(asked.ask("GET", "/version", "").code, 200);
    assert_eq!(silent.ask("GET", "/version", "").code, 200);
}

/// KV-8: each streamed message is handled as it arrives, before the request body is complete.
#[test]
fn streams_begin_before_their_request_ends() {
    let cluster = Cluster::start(1);
    let lease = grant(&cluster, 60);
    for path in ["/v3/lease/keepalive", "/v3/watch"] {
        let mut client = Client::new(&cluster);
        client.send_raw(&format!(
            "POST {path} HTTP/1.1\r\nHost: q\r\nTransfer-Encoding: chunked\r\n\r\n"
        ));
        let message = match path {
            "/v3/watch" => json!({"create_request": {"key": "YQ=="}}).to_string(),
            _ => json!({"ID": lease}).to_string(),
        };
        for (at, half) in [&message[..9], &message[9..]].iter().enumerate() {
            client.send_raw(&format!("{:x}\r\n{half}\r\n", half.len()));
            std::thread::sleep(Duration::from_millis(50 * (1 - at as u64)));
        }
        let first = client.answer(true);
        assert_eq!(first.code, 200);
        let result = &parsed(&first)["result"];
        assert!(result["created"] == true || result["TTL"] == "60", "{result}");
        if path == "/v3/watch" {
            put(&cluster, "YQ==");
            assert!(client.piece().contains("\"key\":\"YQ==\""));
        } else {
            client.send_raw("0\r\n\r\n");
            assert_eq!(client.piece(), "", "all is answered, so the server ends it");
            assert_eq!(client.ask("GET", "/version", "").code, 200);
        }
    }
}

/// KV-8: if a stream is rejected before its first message, the response has an HTTP error status.
/// `curl -f` and Patroni depend on this.
#[test]
fn malformed_or_unauthenticated_streams_are_refused() {
    let cluster = Cluster::start(1);
    let mut client = Client::new(&cluster);
    let malformed = client.ask("POST", "/v3/watch", "[]");
    assert_eq!(malformed.code, 400, "{malformed:?}");
    for (path, body) in [
        ("user/add", json!({"name": "root", "password": "r"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("enable", json!({})),
    ] {
        let done = client.ask("POST", &format!("/v3/auth/{path}"), &body.to_string());
        assert_eq!(done.code, 200, "{done:?}");
    }
    for (path, body) in [("maintenance/snapshot", "{}"), ("lease/keepalive", r#"{"ID":"5"}"#)] {
        let refused = client.ask("POST", &format!("/v3/{path}"), body);
        assert_eq!((refused.code, &parsed(&refused)["code"]), (400, &json!(3)), "{refused:?}");
    }
    let body = json!({"name": "root", "password": "r"}).to_string();
    let token = parsed(&client.ask("POST", "/v3/auth/authenticate", &body));
    let token = token["token"].as_str().unwrap();
    for (more, is_known) in [
        (format!("Sec-WebSocket-Protocol: Bearer, {token}\r\n"), true),
        (format!("Cookie: a=b; token={token}\r\n"), true),
        (String::new(), false),
    ] {
        let mut socket = Client::new(&cluster);
        let head = socket.upgrade("/v3/watch", &more);
        assert_eq!(head.contains("sec-websocket-protocol: Bearer"), more.contains("Bearer"));
        socket.send(r#"{"create_request":{"key":"YQ=="}}"#);
        let created = socket.message().unwrap();
        assert_eq!(created["result"]["canceled"] != true, is_known, "{created}");
    }
}

/// KV-8: WebSockets work both for bidirectional watches and for streams that the server closes.
#[test]
fn streams_and_unary_calls_work_over_websockets() {
    let cluster = Cluster::start(1);
    let mut watch = Client::new(&cluster);
    let head = watch.upgrade("/v3/watch", "");
    // This value comes from the example in RFC 6455, section 1.3.
    assert!(
        head.starts_with("HTTP/1.1 101 ") && head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
        "{head}"
    );
    watch.send(r#"{"create_request":{"key":"YWJj"}}"#);
    assert_eq!(watch.message().unwrap()["result"]["created"], true);
    watch.send(r#"{"progress_request":{}}"#);
    assert_eq!(watch.message().unwrap()["result"]["watch_id"], "-1");
    put(&cluster, "YWJj");
    assert_eq!(watch.message().unwrap()["result"]["events"][0]["kv"]["value"], "MQ==");

    let mut single = Client::new(&cluster);
    single.upgrade("/v3/kv/range", "");
    single.send(r#"{"key":"YWJj"}"#);
    assert_eq!(single.message().unwrap()["count"], "1");
    assert_eq!(single.message(), None);
    let mut wrong = Client::new(&cluster);
    wrong.upgrade("/v3/watch", "");
    wrong.send("x");
    assert_eq!(wrong.message().unwrap()["code"], 3);
    assert_eq!(wrong.message(), None);

    // A cross-site request from a browser is rejected, regardless of the host name.
    let mut page = Client::new(&cluster);
    let head = page.upgrade("/v3/watch", "User-Agent: Mozilla/5.0\r\n");
    assert!(head.starts_with("HTTP/1.1 403 "), "{head}");
}
