//! The ZooKeeper and admin ports answer clients that half-close after a request, as `nc -N`, `socat` and
//! `zkServer.sh status` do.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use super::cluster::Cluster;

/// Sends a request, half-closes, and reads to the end.
fn ask(address: &str, question: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream.write_all(question.as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn a_client_that_half_closes_is_answered() {
    let cluster = Cluster::start(1);
    let node = cluster.nodes().remove(0);
    let get = |path: &str| format!("GET {path} HTTP/1.0\r\n\r\n");
    let questions = [
        ("zookeeper", "ruok".to_owned(), "imok"),
        ("zookeeper", "srvr\n".to_owned(), "Mode: standalone"),
        ("admin", get("/commands/ruok"), "\"command\" : \"ruok\""),
        ("admin", get("/metrics"), "quorate_serving 1"),
    ];
    for (port, question, expected) in questions {
        let address = node[port].as_str().unwrap();
        for attempt in 0..20 {
            let answer = ask(address, &question);
            assert!(answer.contains(expected), "{port}, {question:?}, {attempt}: {answer:?}");
        }
    }
}
