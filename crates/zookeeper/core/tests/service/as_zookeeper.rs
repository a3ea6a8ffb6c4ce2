//! Compares admin output with output recorded from ZooKeeper 3.9.3, for one client with a znode, an ephemeral child and
//! watches. Names, order and types must match; numbers may differ.

use std::collections::BTreeSet;

use quorate_zookeeper::command::CreateMode;
use quorate_zookeeper::server::{ClientRequest, HostFacts};
use quorate_zookeeper::wire::opcode;
use serde_json::Value;

use crate::bench::{Bench, create};

const SERVERS: &str = "server.1=127.0.0.1:2888:3888:participant;127.0.0.1:2181\n\
                       server.2=127.0.0.1:2889:3889:participant;127.0.0.1:2182\n\
                       server.3=127.0.0.1:2890:3890:participant;127.0.0.1:2183\nversion=0";
/// The configuration keys that the driver supplies.
const CONF: &str = "clientPort secureClientPort dataDir dataLogDir tickTime maxClientCnxns minSessionTimeout maxSessionTimeout \
                    clientPortListenBacklog serverId initLimit syncLimit electionAlg electionPort quorumPort";

/// The output recorded from a ZooKeeper server with the given role.
fn reference(role: &str) -> Value {
    let all: Value = serde_json::from_str(include_str!("zookeeper-3.9.3.json")).unwrap();
    all[role].clone()
}

/// Recreates the recorded scenario and returns the server to query.
fn bench(role: &str) -> (Bench, usize) {
    let size = if role == "standalone" { 1 } else { 3 };
    let mut bench = Bench::configured(size, |config| {
        let value =
            |key: &str| if key.ends_with("Dir") { "/data/version-2".into() } else { "1".into() };
        config.conf = CONF.split(' ').map(|key| (key.to_string(), value(key))).collect();
        config.servers = SERVERS.to_string();
        config.open_words = quorate_zookeeper::server::OpenWords::named(["*"]).unwrap();
    });
    let server = usize::from(role == "follower");
    for at in 0..size as usize {
        let facts = HostFacts { voters: size as usize, ..HostFacts::default() };
        bench.submit(at, ClientRequest::HostFacts(Box::new(facts)));
    }
    let (client, _) = bench.client(server);
    bench.write(client, 1, &create("/a", CreateMode::Persistent));
    bench.write(client, 2, &create("/a/e", CreateMode::Ephemeral));
    bench.run_until_idle();
    bench.read(client, 3, opcode::GET_DATA, "/a", true);
    bench.read(client, 4, opcode::GET_CHILDREN, "/a", true);
    bench.heard(client);
    (bench, server)
}

/// Normalizes a line by removing its numbers, dates and version.
fn shape(line: &str) -> String {
    let line = line.split(" expire at ").next().unwrap_or_default();
    let line = if line.contains("ersion") {
        &line[..line.find("3.9.3").unwrap_or(line.len())]
    } else {
        line
    };
    let words = line.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric());
    let blank = |word: &str| {
        let end = word.find(|letter: char| !letter.is_ascii_alphanumeric()).unwrap_or(word.len());
        let numeric = word[..end].starts_with(|first: char| first.is_ascii_digit());
        if numeric { format!("#{}", &word[end..]) } else { word.to_string() }
    };
    words.map(blank).collect::<String>().replace("-#", "#")
}

/// Normalizes the lines of a command's output. Connection and expiry lines vary in order and
/// number, so they are returned as a set.
fn shapes<'a>(lines: impl Iterator<Item = &'a str>) -> (Vec<String>, BTreeSet<String>) {
    let any = |line: &String| line.starts_with(" /") || line.starts_with('\t') || line == "#";
    let (any, ordered): (Vec<String>, Vec<String>) = lines.map(shape).partition(any);
    (ordered, any.into_iter().collect())
}

/// Each four-letter command prints the same lines as ZooKeeper, in the same order. The exception is
/// `mntr`, which may use a different order and print extra lines.
#[test]
fn four_letter_words_print_the_same_lines_as_zookeeper() {
    for role in ["leader", "follower", "standalone"] {
        let (mut bench, server) = bench(role);
        for (word, lines) in reference(role)["words"].as_object().unwrap() {
            let theirs = lines.as_array().unwrap().iter().filter_map(Value::as_str);
            let ours = bench.word(server, word.as_bytes().try_into().unwrap());
            if word == "mntr" {
                let ours: BTreeSet<String> = ours.split('\n').map(shape).collect();
                let missing: Vec<String> =
                    theirs.map(shape).filter(|line| !ours.contains(line)).collect();
                assert_eq!(missing, [""; 0], "{role}: {ours:#?}");
            } else {
                assert_eq!(shapes(ours.split('\n')), shapes(theirs), "{role}: {word}");
            }
        }
    }
}

/// Records each field of ZooKeeper's output that is missing from ours or has a different type.
fn compare(theirs: &Value, ours: &Value, place: &str, complaints: &mut Vec<String>) {
    let is_id = |key: &String| key.starts_with(|first: char| first.is_ascii_digit());
    match (theirs, ours) {
        (Value::Object(theirs), Value::Object(ours)) if theirs.keys().any(is_id) => {
            match (theirs.values().next(), ours.values().next()) {
                (Some(theirs), Some(ours)) => compare(theirs, ours, place, complaints),
                _ => complaints.push(format!("{place} is empty")),
            }
        }
        (Value::Object(theirs), Value::Object(ours)) => {
            for (key, theirs) in theirs {
                let place = format!("{place}.{key}");
                match ours.get(key) {
                    Some(ours) => compare(theirs, ours, &place, complaints),
                    None => complaints.push(format!("{place} is not there")),
                }
            }
        }
        (Value::Array(theirs), Value::Array(ours)) => match (theirs.first(), ours.first()) {
            (Some(theirs), Some(ours)) => compare(theirs, ours, place, complaints),
            (Some(_), None) => complaints.push(format!("{place} is empty")),
            (None, _) => {}
        },
        (Value::Number(theirs), Value::Number(ours)) if theirs.is_f64() == ours.is_f64() => {}
        (Value::String(_), Value::String(_))
        | (Value::Bool(_), Value::Bool(_))
        | (Value::Null, _) => {}
        _ => complaints.push(format!("{place} is {ours}, not {theirs}")),
    }
}

#[test]
fn admin_commands_have_zookeepers_fields() {
    for role in ["leader", "follower", "standalone"] {
        let (mut bench, server) = bench(role);
        let mut complaints = Vec::new();
        for (command, theirs) in reference(role)["commands"].as_object().unwrap() {
            let ours = serde_json::from_str(&bench.admin_command(server, command)).unwrap();
            compare(theirs, &ours, command, &mut complaints);
        }
        assert_eq!(complaints, [""; 0], "{role}");
    }
}

/// Admin commands report the correct ids and modes. Scripts depend on these values.
#[test]
fn admin_commands_report_the_actual_server_state() {
    let (mut bench, server) = bench("follower");
    let mut reported =
        |name: &str| -> Value { serde_json::from_str(&bench.admin_command(server, name)).unwrap() };
    assert_eq!(reported("stat")["server_stats"]["server_state"], "follower");
    assert_eq!(
        (&reported("lead")["leader_id"], &reported("lead")["leader_ip"]),
        (&1.into(), &"127.0.0.1".into())
    );
    assert_eq!(reported("conf")["client_port"], 1);
    assert_eq!(reported("nonsense")["error"], "Unknown command: nonsense");
    let watches = reported("wchc")["session_id_to_watched_paths"].clone();
    let sessions = reported("wchp")["path_to_session_ids"]["/a"].clone();
    assert_eq!(watches[sessions[0].to_string()], serde_json::json!(["/a"]));
    let mut away = Bench::without_leader(2);
    let reported: Value = serde_json::from_str(&away.admin_command(0, "srvr")).unwrap();
    assert_eq!(reported["error"], "This ZooKeeper instance is not currently serving requests");
}
