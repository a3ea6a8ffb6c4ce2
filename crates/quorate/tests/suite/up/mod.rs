//! Tests of `quorate up` with real processes, on free loopback ports and in temporary directories.
//!
//! They cover the command itself: its files, its errors and its child processes. The tests in
//! `tests/` cover what real clients see when nodes fail.

mod added_group;
mod clients;
mod cluster;
mod compatibility;
mod formats;
mod gateway;
mod half_closed;
mod import;
mod kv;
mod locks;
mod metrics_page;
mod nodes;
mod operations;
mod own_address;
mod recipes;
mod redis;
mod releases;
mod served;
mod tls;
mod zoo_cfg;

use cluster::{Cluster, Directory, ended, until};

use crate::{exits_with, quorate};

/// Runs the README's first command. Three nodes start, `cluster.json` and `status` describe them,
/// and a client is served.
#[test]
fn three_nodes_serve_and_stop_cleanly() {
    let mut cluster = Cluster::start(3);
    let nodes = cluster.nodes();
    assert_eq!(nodes.len(), 3);
    for (at, node) in nodes.iter().enumerate() {
        assert_eq!(node["id"], at as u64 + 1);
        let port = 2181 + at as u16 + cluster.offset;
        assert_eq!(node["zookeeper"], format!("127.0.0.1:{port}"));
        let port = 2379 + at as u16 + cluster.offset;
        assert_eq!(node["etcd"], format!("127.0.0.1:{port}"));
    }
    let status = cluster.status();
    let leaders = status.iter().filter(|node| node["role"] == "leader").count();
    assert_eq!(leaders, 1, "{status:?}");
    assert!(status.iter().all(|node| node["alive"] == true), "{status:?}");

    for node in &status {
        let names: Vec<_> = node["groups"].as_array().unwrap().iter().map(|g| &g["name"]).collect();
        assert_eq!(names, ["coordination", "kv", "system"]);
        assert_ne!(node["groups"][1]["leader"], serde_json::Value::Null, "{node}");
    }

    let servers = cluster.servers();
    let zk = |words: &[&str]| quorate(&[&["zk", "--servers", &servers], words].concat());
    assert_eq!(zk(&["create", "/greeting", "hello"]).code, 0);
    let got = zk(&["get", "/greeting"]);
    assert_eq!((got.code, got.stdout.trim()), (0, "hello"), "{got:?}");

    assert_eq!(cluster.interrupt(), Some(0));
    for node in &nodes {
        let pid = node["pid"].as_u64().unwrap();
        assert!(ended(pid), "node {} still runs as {pid}", node["id"]);
    }
}

/// Ctrl-C during startup stops the nodes, and `up` exits cleanly.
#[test]
fn ctrl_c_stops_nodes_that_are_still_starting() {
    let directory = Directory::new();
    let offset = cluster::free_offset(3);
    let mut up = directory.up(3, offset);
    let file = directory.path.join("cluster.json");
    until("the nodes are started", || file.exists());
    assert_eq!(up.interrupt(), Some(0));
    let cluster: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    assert_eq!(cluster["up_pid"], serde_json::Value::Null);
    for node in cluster["nodes"].as_array().unwrap() {
        assert!(ended(node["pid"].as_u64().unwrap()), "{node}");
    }
}

/// A killed node is reported and stays down. `node start` restarts it and records its new pid.
#[test]
fn a_killed_node_is_left_dead_until_it_is_started_again() {
    let mut cluster = Cluster::start(3);
    let pid = cluster.nodes()[0]["pid"].as_u64().unwrap();
    cluster::kill(pid);
    until("the death is reported", || cluster.stderr().contains("node 1 ended"));
    assert_eq!(cluster.status()[0]["alive"], false);

    let directory = cluster.directory.path.display().to_string();
    let start = ["node", "start", "--dir", &directory, "1"];
    exits_with(0, &start);
    let new = cluster.nodes()[0]["pid"].as_u64().unwrap();
    assert_ne!(new, pid);
    assert_eq!(cluster.status()[0]["alive"], true);
    until("`up` adopts it", || cluster.stderr().contains("node 1 is back"));

    let again = quorate(&start);
    assert_ne!(again.code, 0);
    assert!(again.stderr.contains("it is already running, as process"), "{again:?}");
    assert_eq!(cluster.interrupt(), Some(0));
    until("the adopted node ends too", || ended(new));
}

/// RAFT-23: an idle cluster hibernates. If its leader is then killed, another node takes over and serves clients.
#[test]
fn the_killed_leader_of_a_quiescent_cluster_is_replaced() {
    let cluster = Cluster::start(3);
    let sleeps = |node: &serde_json::Value| {
        let groups = node["groups"].as_array();
        groups.is_some_and(|groups| groups.iter().all(|group| group["asleep"] == true))
    };
    until("all groups of all nodes sleep", || cluster.status().iter().all(sleeps));
    let leader = |node: &serde_json::Value| node["role"] == "leader";
    let old = cluster.status().into_iter().find(leader).expect("one leads");
    cluster::kill(old["pid"].as_u64().unwrap());
    until("another one leads", || {
        cluster.status().iter().any(|node| leader(node) && node["id"] != old["id"])
    });
    let servers = cluster.servers();
    exits_with(0, &["zk", "--servers", &servers, "create", "/awake", "yes"]);
}

/// The nodes die with `up`, even after SIGKILL. The next `up` finds their data.
#[test]
fn killing_up_stops_its_nodes_and_keeps_their_data() {
    let mut cluster = Cluster::start(1);
    let servers = cluster.servers();
    exits_with(0, &["zk", "--servers", &servers, "create", "/kept", "data"]);
    let pid = cluster.nodes()[0]["pid"].as_u64().unwrap();
    cluster.kill();
    until("the child died with `up`", || ended(pid));

    let _running = cluster.start_again();
    let got = quorate(&["zk", "--servers", &servers, "get", "/kept"]);
    assert_eq!((got.code, got.stdout.trim()), (0, "data"), "{got:?}");
}

/// Starting a second `up` or node in the same directory fails with an explanation.
#[test]
fn a_second_up_or_serve_on_the_same_directory_is_refused() {
    let cluster = Cluster::start(1);
    let up = cluster.directory.up(1, cluster.offset).wait();
    assert_eq!(up.code, 74, "{up:?}");
    assert!(up.stderr.contains("`quorate up` is already running there"), "{up:?}");

    let config = cluster.directory.path.join("n1/serve.toml");
    let node = exits_with(74, &["serve", "--config", &config.display().to_string()]);
    assert!(node.stderr.contains("in use"), "{node:?}");
}

/// `up` refuses to create a cluster inside a node's data directory.
#[test]
fn up_refuses_the_data_directory_of_a_node() {
    let cluster = Cluster::start(1);
    let own = cluster.directory.path.join("n1");
    for path in [own.clone(), own.join("log")] {
        let up = exits_with(64, &["up", "--dir", &path.display().to_string()]);
        assert!(up.stderr.contains("is the data directory of a node"), "{up:?}");
    }
    assert!(!own.join("n1").exists());
}

/// With `--port-offset`, a port conflict is an error, because scripts compute their addresses from
/// the offset.
#[test]
fn a_port_in_use_is_an_error_with_an_explicit_offset() {
    let first = Cluster::start(1);
    let second = Directory::new();
    let up = second.up(1, first.offset).wait();
    assert_eq!((up.code, up.stdout.as_str()), (69, ""), "{up:?}");
    assert!(up.stderr.contains(&format!("cannot listen on {}", first.servers())), "{up:?}");
    assert!(up.stderr.contains("--port-offset"), "no next step: {up:?}");
}

#[test]
fn a_redis_port_in_use_moves_even_with_an_explicit_offset() {
    // The port moves by 10, so this test also reserves the ports of an eleventh node.
    let mut cluster = Cluster::start_at(Directory::new(), 1, cluster::free_offset(11));
    assert_eq!(cluster.interrupt(), Some(0));
    let _taken = std::net::TcpListener::bind(cluster.address(1, "redis")).unwrap();
    let cluster = cluster.start_again();
    assert!(
        cluster.stderr().contains("is in use: the Redis ports start at"),
        "{}",
        cluster.stderr()
    );
    assert_eq!(redis::send(&cluster, 1, "PING"), "+PONG\r\n");
}

/// A node with a damaged log refuses to start, with exit code 74. The error gives the file and byte
/// offset, and the log is not modified.
#[test]
fn a_damaged_log_is_refused_and_left_as_it_is() {
    let mut cluster = Cluster::start(1);
    let servers = cluster.servers();
    for name in ["/a", "/b", "/c"] {
        quorate(&["zk", "--servers", &servers, "create", name, "data"]);
    }
    assert_eq!(cluster.interrupt(), Some(0));
    let segment = cluster.directory.path.join("n1/log/000001.log");
    let bytes = damage_entry(&segment, "/b");
    let before = cluster::names_and_sizes(&cluster.directory.path.join("n1/log"));

    let up = cluster.directory.up(1, cluster.offset).wait();
    assert_eq!(up.code, 74, "{up:?}");
    assert!(up.stderr.contains("000001.log, byte "), "{up:?}");
    assert_eq!(cluster::names_and_sizes(&cluster.directory.path.join("n1/log")), before);
    assert_eq!(std::fs::read(&segment).unwrap(), bytes, "the damaged file was changed");
}

/// Corrupts the entry that created a znode, leaving valid batches after it. Returns the file's new content.
fn damage_entry(segment: &std::path::Path, znode: &str) -> Vec<u8> {
    let mut bytes = std::fs::read(segment).unwrap();
    let found = bytes.windows(znode.len()).position(|window| window == znode.as_bytes());
    bytes[found.expect("the znode is in the log")] ^= 1;
    std::fs::write(segment, &bytes).unwrap();
    bytes
}

/// RAFT-16: if the same entry is damaged on every node, none can repair it. No node leads or serves, and
/// `quorate status` gives the cause and the remedy.
#[test]
fn status_reports_when_no_majority_has_undamaged_logs() {
    let mut cluster = Cluster::start(3);
    let servers = cluster.servers();
    for name in ["/a", "/rot", "/c"] {
        exits_with(0, &["zk", "--servers", &servers, "create", name, "data"]);
    }
    // Wait until the idle log has recorded that its last batch is durable. Damage in that batch then cannot
    // be mistaken for a torn write.
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert_eq!(cluster.interrupt(), Some(0));
    for node in 1..=3 {
        damage_entry(&cluster.directory.path.join(format!("n{node}/log/000001.log")), "/rot");
    }
    let _up = cluster.directory.up(3, cluster.offset);
    let directory = cluster.directory.path.display().to_string();
    let mut output = String::new();
    until("status says that nobody can lead", || {
        let ran = quorate(&["status", "--cluster", &directory]);
        output = ran.stdout;
        ran.code == 1 && output.contains("no majority with undamaged data is up")
    });
    for node in 1..=3 {
        let lacks = format!("n{node} lacks some of the log of group coordination: entry ");
        assert!(output.contains(&lacks), "{output}");
    }
    assert!(output.contains("quorate restore"), "no way out: {output}");
}

/// Bad arguments, a bad configuration and an unusable directory each have their own exit code and advice.
#[test]
fn each_kind_of_error_has_its_own_exit_code_and_hint() {
    let directory = Directory::new();
    let config = directory.path.join("bad.toml");
    std::fs::write(&config, "nonsense = 1\n").unwrap();
    let config = config.display().to_string();
    let table: [(&[&str], i32, &str); 5] = [
        (&["up", "--nodes", "2"], 64, "1, 3 or 5"),
        (&["serve", "--config", &config], 78, "nonsense"),
        (&["serve", "--config", "/nonexistent/serve.toml"], 78, "/nonexistent/serve.toml"),
        (&["up", "--dir", "/proc/nonexistent"], 74, "--dir"),
        (&["zk", "--servers", "127.0.0.1:1", "get", "/"], 69, "--servers"),
    ];
    for (words, code, tells) in table {
        let ran = exits_with(code, words);
        assert!(ran.stderr.contains(tells), "{words:?}: {ran:?}");
    }
}
