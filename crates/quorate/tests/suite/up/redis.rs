//! Tests the Redis service on real processes: failover, status commands, backups and recovery.

use serde_json::Value;

use super::clients::exchange;
use super::cluster::{Cluster, Directory, kill, until};
use crate::{Ran, exits_with};

/// Sends inline commands to a node, and returns the raw replies.
pub(crate) fn send(cluster: &Cluster, node: usize, commands: &str) -> String {
    let replies = exchange(&cluster.address(node, "redis"), &format!("{commands}\r\nQUIT\r\n"));
    replies.strip_suffix("+OK\r\n").unwrap_or(&replies).to_owned()
}

/// Runs a command line in which `DIR` stands for the directory, and checks its exit code.
fn run(directory: &Directory, line: &str, code: i32) -> Ran {
    let words: Vec<_> =
        line.split(' ').map(|word| word.replace("DIR", directory.path.to_str().unwrap())).collect();
    exits_with(code, &words.iter().map(String::as_str).collect::<Vec<_>>())
}

fn json(directory: &Directory, line: &str, code: i32) -> Value {
    serde_json::from_str(&run(directory, &format!("{line} --json"), code).stdout).unwrap()
}

/// Waits until the chain has `length` serving nodes, and returns them from head to tail.
pub(crate) fn chain(cluster: &Cluster, length: usize) -> Vec<usize> {
    let mut serving = Vec::new();
    until("the chain has its length", || {
        let view = &json(&cluster.directory, "view list --cluster DIR", 0)[0];
        serving = serde_json::from_value(view["serving"].clone()).unwrap_or_default();
        let ready =
            cluster.status().iter().filter(|node| node["redis"]["state"] == "serving").count();
        (serving.len(), ready) == (length, length)
    });
    serving
}

/// Starts a cluster in which the key `counter` is set to 1.
fn counting(size: u64) -> Cluster {
    let cluster = Cluster::start(size);
    send(&cluster, 1, "DBSIZE");
    chain(&cluster, size as usize);
    assert_eq!(send(&cluster, 1, "INCR counter"), ":1\r\n");
    cluster
}

#[test]
fn every_node_reads_what_another_wrote() {
    let cluster = counting(3);
    for writer in 1..=3 {
        assert_eq!(send(&cluster, writer, &format!("SET writer {writer}")), "+OK\r\n");
        for reader in 1..=3 {
            assert_eq!(send(&cluster, reader, "GET writer"), format!("$1\r\n{writer}\r\n"));
        }
    }
    let servers = cluster.addresses("redis").join(",");
    run(&cluster.directory, &format!("verify --api redis --servers {servers} --duration 1"), 0);
    let load = "--clients 3 --pipeline 4 --keys 50 --fill --rate 200 --duration 1 --warmup 0";
    run(&cluster.directory, &format!("bench redis --servers {servers} {load}"), 0);
    assert_eq!(send(&cluster, 2, "DBSIZE"), ":52\r\n");
}

#[test]
fn the_middle_replaces_a_killed_head() {
    let cluster = counting(3);
    let [head, middle, tail] = chain(&cluster, 3)[..] else { unreachable!() };
    kill(cluster.nodes()[head - 1]["pid"].as_u64().unwrap());
    assert_eq!(send(&cluster, tail, "INCR counter"), ":2\r\n");
    assert_eq!(chain(&cluster, 2), [middle, tail]);

    run(&cluster.directory, &format!("node start --dir DIR {head}"), 0);
    assert_eq!(chain(&cluster, 3), [middle, tail, head]);
    assert_eq!(send(&cluster, head, "GET counter"), "$1\r\n2\r\n");
    for (verb, text) in [
        ("view list", format!("n{middle} n{tail} n{head}")),
        ("view show redis", format!("n{middle}  head")),
        ("status", format!("Redis chain: n{middle} -> n{tail} -> n{head}")),
    ] {
        let shown = run(&cluster.directory, &format!("{verb} --cluster DIR"), 0).stdout;
        assert!(shown.contains(&text), "{shown}");
    }
}

#[test]
fn an_unused_chain_is_neither_shown_nor_saved() {
    let cluster = Cluster::start(1);
    let place = &cluster.directory;
    let admin = cluster.address(1, "admin");
    assert_eq!(
        json(place, &format!("backup --cluster {admin} --to DIR/backup"), 0)["redis_keys"],
        Value::Null
    );
    assert_eq!(json(place, "export redis --from DIR/backup --to DIR/dump.rdb", 0)["keys"], 0);
    assert!(!run(place, "status --cluster DIR", 0).stdout.contains("Redis"));
    run(place, "view show redis --cluster DIR", 1);
}

#[test]
fn a_backup_and_an_export_each_start_a_new_cluster() {
    let old = counting(3);
    let admin = old.address(2, "admin");
    for (save, load) in [("backup", "restore"), ("export redis", "import redis")] {
        let place = Directory::new();
        run(&place, &format!("{save} --cluster {admin} --to DIR/saved"), 0);
        run(&place, &format!("{load} --from DIR/saved --to DIR/n1 DIR/n2 DIR/n3"), 0);
        let mut new = Cluster::start_nodes_on(place, 3);
        chain(&new, 3);
        assert_eq!(send(&new, 3, "INCR counter"), ":2\r\n", "{load}");
        assert_eq!(new.interrupt(), Some(0));
        let new = new.start_again();
        chain(&new, 3);
        assert_eq!(send(&new, 1, "INCR counter"), ":3\r\n", "{load}");
    }
}

#[test]
fn a_recovered_member_keeps_the_data() {
    let mut old = counting(3);
    assert_eq!(old.interrupt(), Some(0));
    run(&old.directory, "recover --config DIR/n1/serve.toml --give-up 2,3", 0);
    let place = Directory::new();
    std::fs::rename(old.directory.path.join("n1"), place.path.join("n1")).unwrap();
    assert_eq!(json(&place, "log verify DIR/n1", 0)["redis"]["whole"], true);
    let new = Cluster::start_on(place);
    assert_eq!(chain(&new, 1), [1]);
    assert_eq!(send(&new, 1, "INCR counter"), ":2\r\n");
}

#[test]
fn a_damaged_log_shows_in_log_verify_and_in_status() {
    let mut cluster = counting(1);
    assert_eq!(send(&cluster, 1, "SET later 1"), "+OK\r\n");
    assert_eq!(cluster.interrupt(), Some(0));
    let place = &cluster.directory;
    assert!(run(place, "log verify DIR/n1", 0).stdout.contains("n1/redis is whole"));
    super::damage_entry(&place.path.join("n1/redis/log/000001.log"), "counter");
    let refusal = run(place, "log verify DIR/n1", 74).stderr;
    assert!(refusal.contains("n1/redis") && refusal.contains("000001.log, byte "), "{refusal}");
    assert_eq!(json(place, "log inspect DIR/n1", 0)["whole"], false);

    let cluster = cluster.start_again();
    until("the replica has failed", || cluster.status()[0]["redis"]["state"] == "failed");
    // During each restart of the process, the status says that it is starting.
    let status = || run(&cluster.directory, "status --cluster DIR", 0).stdout;
    until("the status names it", || status().contains("n1 has stopped serving Redis"));
}

#[test]
fn an_instance_keeps_its_own_keys_and_policy_across_a_restart_until_it_is_deleted() {
    let mut cluster = Cluster::start(1);
    let create = "redis --cluster DIR create shop --shards 2 --policy ALLKEYS-LRU";
    let url = json(&cluster.directory, create, 0)["url"].as_str().unwrap().to_owned();
    let (password, _) = url.strip_prefix("redis://shop:").unwrap().split_once('@').unwrap();
    let in_shop = |cluster: &Cluster, commands: &str| {
        send(cluster, 1, &format!("AUTH shop {password}\r\n{commands}")).replace("\r\n", " ")
    };
    assert_eq!(in_shop(&cluster, "SET a 1\r\nSET b 2"), "+OK +OK +OK ");
    assert_eq!(send(&cluster, 1, "FLUSHALL\r\nGET a"), "+OK\r\n$-1\r\n");
    run(&cluster.directory, "redis --cluster DIR set shop --maxmemory 20M", 0);
    until("each shard has half", || in_shop(&cluster, "CONFIG GET maxmemory").contains("10485760"));
    let refused = run(&cluster.directory, "redis --cluster DIR create huge --maxmemory 15T", 1);
    assert!(refused.stderr.contains("does not fit"), "{refused:?}");
    cluster.interrupt();
    let verified = run(&cluster.directory, "log verify DIR/n1", 0);
    assert_eq!(verified.stdout.matches("redis-shop-").count(), 2, "{verified:?}");

    let cluster = cluster.start_again();
    let expected = "+OK :2 *2 $16 maxmemory-policy $11 allkeys-lru ";
    assert_eq!(in_shop(&cluster, "DBSIZE\r\nCONFIG GET maxmemory-policy"), expected);
    run(&cluster.directory, "redis --cluster DIR delete shop", 0);
    until("its files are gone", || {
        let mut files = cluster.directory.path.join("n1").read_dir().unwrap().flatten();
        !files.any(|file| file.file_name().to_string_lossy().starts_with("redis-"))
    });
}
