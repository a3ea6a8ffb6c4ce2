//! Tests an upgrade that adds Raft groups to an existing cluster.

use std::fmt::Write;

use super::cluster::until;
use super::served::Served;

/// Builds a node's configuration, with the member list as it was when the node was added. `groups`
/// is the number of extra Raft groups, which simulate a newer build.
fn config(served: &Served, node: u16, groups: u64) -> String {
    let data = served.data_dir(node);
    let mut text = format!("node = {node}\ndata_dir = \"{data}\"\nidle_groups = {groups}\n");
    let joins = node > 3;
    text += if joins { "join = true\n" } else { "" };
    for id in if joins { node - 3..=node } else { 1..=3 } {
        let _ = writeln!(text, "[[members]]\nid = {id}");
        for (key, port) in [("member", 7400), ("zookeeper", 2181), ("etcd", 2379), ("admin", 8080)]
        {
            let _ = writeln!(text, "{key} = \"127.0.0.1:{}\"", served.port(port, id));
        }
    }
    text
}

/// How many new groups have a leader, according to a node; `None` if it does not answer.
fn led(served: &Served, node: u16) -> Option<u64> {
    let status = served.status(node);
    status["uptime_ms"].as_u64().map(|_| status["idle_groups_with_leader"].as_u64().unwrap_or(0))
}

/// RAFT-22: all founding members are replaced, and the new members are upgraded one by one. The new
/// groups start once all three members are upgraded, and they survive a restart.
#[test]
fn new_groups_start_only_after_all_members_are_upgraded() {
    let mut served = Served::new(6);
    for node in 1..=3 {
        served.format(node);
        served.start(node, &config(&served, node, 0));
    }
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        let address = format!("127.0.0.1:{}", served.port(7400, new));
        until("a member is added", || served.member(3, &["add", &address]).code == 0);
        served.format(new);
        served.start(new, &config(&served, new, 0));
        let by = if old == 3 { 4 } else { 3 };
        until("another one leaves", || served.member(by, &["remove", &old.to_string()]).code == 0);
        served.stop(old);
    }

    for node in 4..=6 {
        until("nothing has begun", || (4..=6).all(|node| led(&served, node) == Some(0)));
        served.start(node, &config(&served, node, 2));
    }
    for round in ["after the upgrade", "after all have started again"] {
        until(round, || (4..=6).all(|node| led(&served, node) == Some(2)));
        (4..=6).for_each(|node| served.start(node, &config(&served, node, 2)));
    }
}
