//! Tests of failover against scripted servers. `tests/files/test_shell.py` tests the client against real nodes.

use std::io::{BufRead, BufReader, Cursor, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use super::*;

/// A script entry that makes the server close the connection without replying.
const LOST: &str = "";

fn reply(status: u16, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
}

fn refusal(status: u16, exception: &str, message: &str) -> String {
    let error = serde_json::json!({"exception": exception, "message": message});
    reply(status, &format!(r#"{{"RemoteException":{error}}}"#))
}

/// Starts one server per script. A script lists one reply per connection. The returned channel
/// yields each request line and body.
fn cluster(scripts: &[&[&str]]) -> (Files, Receiver<String>) {
    let (seen, requests) = channel();
    let start = |script: &&[&str]| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let script: Vec<String> = script.iter().map(ToString::to_string).collect();
        let seen = seen.clone();
        let mut replies = script.into_iter();
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let _ = seen.send(read_request(&mut BufReader::new(&socket)));
                let _ = socket.write_all(replies.next().unwrap_or_default().as_bytes());
            }
        });
        address
    };
    let servers: Vec<String> = scripts.iter().map(start).collect();
    (Files::new(&servers, Options { user: "ann".to_owned(), ..Options::default() }), requests)
}

fn read_request(socket: &mut impl BufRead) -> String {
    let lines = socket.lines().map(|line| line.unwrap());
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap().parse().unwrap()];
    socket.read_exact(&mut body).unwrap();
    format!("{} {}", head[0], body.escape_ascii())
}

/// GFS-2: clients fail over automatically when a node dies.
#[test]
fn an_upload_is_repeated_at_the_next_node_under_the_same_id() {
    let busy = refusal(503, "RetriableException", "no leader");
    let (files, requests) = cluster(&[&[LOST], &[&busy], &[&reply(201, ""), &reply(200, "")]]);
    files.upload("/a b+é", &mut Cursor::new("hello"), Create::default()).unwrap();
    files.mkdirs("/d").unwrap();
    let seen: Vec<String> = requests.try_iter().collect();
    assert!(seen[0].starts_with("PUT /webhdfs/v1/a%20b%2B%C3%A9?op=CREATE"), "{seen:?}");
    assert!(seen[0].ends_with("&sequence=1&user.name=ann HTTP/1.1 hello"), "{seen:?}");
    assert_eq!([&seen[1], &seen[2]], [&seen[0]; 2]);
    assert!(seen[3].contains("&sequence=2&"), "{seen:?}");
}

#[test]
fn errors_say_whether_a_change_may_have_happened() {
    let full = refusal(403, "IOException", "the disks are full");
    let exists = refusal(403, "FileAlreadyExistsException", "/d exists");
    let error = |script| cluster(&[script]).0.mkdirs("/d").unwrap_err();
    let scripts: [&[&str]; 3] = [&[&full], &[LOST, &full], &[LOST, &exists]];
    let [refused, unknown, settled] = scripts.map(error);
    assert!(matches!(refused, Error::Refused { .. }));
    assert!(matches!(unknown, Error::Unknown(_)));
    assert!(settled.is_already_exists());

    let options = Options { timeout: Duration::from_millis(200), ..Options::default() };
    let files = Files::new(cluster(&[&[]]).0.servers(), options);
    assert!(matches!(files.mkdirs("/d"), Err(Error::Unknown(_))));
    assert!(matches!(files.status("/d"), Err(Error::Unreachable(_))));
}

/// GFS-5: a batch whose outcome is unknown is sent again unchanged, before any later record.
#[test]
fn a_record_writer_retries_an_in_doubt_batch_before_the_next_one() {
    let found = reply(200, r#"{"FileStatus":{}}"#);
    let done = reply(200, "");
    let full = refusal(403, "IOException", "the disks are full");
    let (files, requests) = cluster(&[&[&found, LOST, &full, &done, &done]]);
    let mut writer = files.record_writer("/log").unwrap();
    assert!(matches!(writer.append(b"one"), Err(Error::Unknown(_))));
    writer.append(b"two").unwrap();
    let seen: Vec<String> = requests.try_iter().collect();
    assert_eq!(seen[3], seen[1]);
    assert!(seen[4].contains("&sequence=2&") && seen[4].ends_with("two"), "{seen:?}");
}

const BROKEN_OFF: &str = "HTTP/1.1 200 OK\r\nX-File-Id: 7\r\nContent-Length: 5\r\n\r\nhe";

#[test]
fn a_read_continues_in_the_same_file_at_another_node() {
    let (files, requests) = cluster(&[&[BROKEN_OFF], &[&reply(200, "llo")]]);
    assert_eq!(files.read("/a").unwrap(), b"hello");
    assert!(requests.try_iter().last().unwrap().contains("&offset=2&length=3&fileid=7&"));
}

#[test]
fn a_file_that_shrinks_during_a_read_is_an_error() {
    let (files, _) = cluster(&[&[BROKEN_OFF, &reply(200, "l")]]);
    assert_eq!(files.read("/a").unwrap_err().exception(), Some("EOFException"));
}

#[test]
fn a_split_can_read_past_its_range_to_the_end_of_the_file() {
    let at_end = refusal(403, "IOException", "Offset=3 out of the range [0, 3)");
    for (second, expected) in [(reply(200, "lo"), "ello"), (at_end, "el")] {
        let (files, _) = cluster(&[&[&reply(200, "el"), &second]]);
        let mut text = String::new();
        files.open_split("/a", 1..3).unwrap().read_to_string(&mut text).unwrap();
        assert_eq!(text, expected);
    }
}

#[test]
fn a_chunked_reply_counts_only_when_it_is_complete() {
    let whole = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n\
                 e\r\n{\"FileStatus\":\r\nd;x\r\n{\"length\":5}}\r\n0\r\n";
    let script: Vec<&str> = (0..=whole.len()).map(|cut| &whole[..cut]).collect();
    let (files, requests) = cluster(&[&script]);
    let files = Files::new(&vec![&files.servers()[0]; script.len()], Options::default());
    assert_eq!(files.status("/a").unwrap().length, 5);
    assert_eq!(requests.try_iter().count(), script.len());
}

/// Streams 3 MiB to a server that reads all of it and then replies. Returns what the server has read.
fn stream(last_reply: &str, end: impl FnOnce(Writer)) -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let files = Files::new(&[listener.local_addr().unwrap().to_string()], Options::default());
    let last_reply = last_reply.to_owned();
    let server = std::thread::spawn(move || {
        let (mut probe, _) = listener.accept().unwrap();
        read_request(&mut BufReader::new(&probe));
        probe.write_all(reply(200, "{}").as_bytes()).unwrap();
        let mut socket = BufReader::new(listener.accept().unwrap().0);
        let mut seen = Vec::new();
        while !seen.ends_with(LAST_CHUNK) && socket.read_until(b'\n', &mut seen).unwrap() > 0 {}
        let _ = socket.get_mut().write_all(last_reply.as_bytes());
        seen
    });
    let mut writer = files.create("/a", Create::default());
    writer.write_all(&vec![0; 3 << 20]).unwrap();
    end(writer);
    server.join().unwrap()
}

const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";

#[test]
fn a_streamed_body_ends_only_with_finish() {
    let whole = stream(&reply(201, ""), |writer| assert_eq!(writer.finish().unwrap(), 3 << 20));
    assert_eq!(whole.iter().filter(|byte| **byte == 0).count(), 3 << 20);
    stream(LOST, |writer| assert!(matches!(writer.finish(), Err(Error::Unknown(_)))));
    assert!(!stream(LOST, drop).ends_with(LAST_CHUNK));
}

#[test]
fn a_request_is_not_repeated_while_the_service_is_parked() {
    let parked = refusal(503, "RetriableException", "the service is parked, because ...");
    let (files, requests) = cluster(&[&[&parked], &[&reply(200, "")]]);
    let error = files.mkdirs("/d").unwrap_err();
    assert!(format!("{error:?}").contains("parked"), "{error:?}");
    assert_eq!(requests.try_iter().count(), 1);
}
