//! Tests nodes that list their own address as `0.0.0.0`, as shown in the documentation for
//! ZooKeeper's container image.

use std::fmt::Write;

use serde_json::Value;

use super::cluster::until;
use super::served::Served;

/// A node's configuration. The node listens on loopback, and the other nodes connect to it as
/// `localhost`.
fn config(served: &Served, node: u16) -> String {
    let mut text = format!("node = {node}\ndata_dir = \"{}\"\n", served.data_dir(node));
    for id in 1..=3 {
        let at = |port: u16| served.port(port, id);
        let (host, listens) = match id == node {
            true => ("0.0.0.0", format!("member_listen = \"127.0.0.1:{}\"\n", at(7400))),
            false => ("localhost", String::new()),
        };
        let _ = write!(
            text,
            "[[members]]\nid = {id}\nmember = \"{host}:{}\"\n{listens}zookeeper = \"127.0.0.1:{}\"\n\
             etcd = \"127.0.0.1:{}\"\nadmin = \"127.0.0.1:{}\"\n",
            at(7400),
            at(2181),
            at(2379),
            at(8080)
        );
    }
    text
}

/// ZK-18: the first membership change creates the shared member list. The list must contain
/// addresses that other hosts can connect to, not the wildcard address of the node that handled the
/// request.
#[test]
fn the_member_list_never_holds_a_wildcard_address() {
    let mut served = Served::new(4);
    for node in 1..=3 {
        served.format(node);
        served.start(node, &config(&served, node));
    }
    let newcomer = format!("127.0.0.1:{}", served.port(7400, 4));
    until("a member is added", || served.member(2, &["add", "--learner", &newcomer]).code == 0);
    let file = std::fs::read(served.directory.path.join("n2/members.json")).unwrap();
    let known: Value = serde_json::from_slice(&file).unwrap();
    let address = |id: &str| known["members"][id]["address"].as_str().unwrap().to_string();
    assert_eq!(address("2"), format!("localhost:{}", served.port(7400, 2)), "{known:#}");
    assert_eq!(address("4"), newcomer);

    let nowhere = format!("0.0.0.0:{}", served.port(7400, 4));
    let refused = served.member(2, &["move", "4", &nowhere]);
    assert!(refused.code != 0 && refused.stderr.contains("not 0.0.0.0"), "{refused:?}");
}
