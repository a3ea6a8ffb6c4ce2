//! Tests `quorate import` on the files in `tests/import`, which were left by ZooKeeper 3.8 and etcd
//! 3.4 servers that were killed. ZooKeeper used a separate `dataLogDir`, which contains the znodes
//! `/w00` to `/w24`. Nearly all of etcd's writes exist only in its write-ahead log.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_client::kv::{Kv, Options, pb};
use serde_json::Value;

use super::clients::run;
use super::cluster::{Cluster, Directory};
use crate::{Ran, quorate};

fn files(name: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/import").join(name).display().to_string()
}

fn import(words: &[&str]) -> Ran {
    quorate(&[&["import"], words].concat())
}

fn json_output(ran: &Ran) -> Value {
    assert_eq!(ran.code, 0, "{ran:?}");
    serde_json::from_str(&ran.stdout).unwrap()
}

/// ZK-19: a separate `dataLogDir` is not skipped silently.
#[test]
fn a_separate_log_directory_is_reported_missing_until_it_is_given() {
    let data = files("zookeeper/data");
    let logs = files("zookeeper/logs");
    let refused = import(&["zookeeper", "--from", &data]);
    assert_eq!(refused.code, 65, "{refused:?}");
    assert!(refused.stderr.contains("acknowledged writes may be missing"), "{refused:?}");
    assert!(refused.stderr.contains("--log-from"), "{refused:?}");
    assert!(refused.stdout.contains("found     24 znodes"), "{refused:?}");
    let taken =
        json_output(&import(&["zookeeper", "--from", &data, "--allow-incomplete", "--json"]));
    assert_eq!(taken["lacking"].as_array().unwrap().len(), 1, "{taken}");
    assert_eq!(taken["znodes"], 24);
    let all = json_output(&import(&["zookeeper", "--from", &data, "--log-from", &logs, "--json"]));
    assert_eq!(all["znodes"], 29);
    let place = Directory::new();
    let configuration = place.path.join("zoo.cfg");
    std::fs::write(&configuration, format!("dataDir: {data}\ndataLogDir: {logs}\n")).unwrap();
    let configuration = configuration.display().to_string();
    assert_eq!(json_output(&import(&["zookeeper", "--zoo-cfg", &configuration, "--json"])), all);
}

/// ZK-19: a damaged snapshot is skipped regardless of its compression format. The logs are then
/// replayed on top of the previous snapshot.
#[test]
fn a_damaged_compressed_snapshot_is_skipped() {
    let content = std::fs::read(files("zookeeper/data/version-2/snapshot.15")).unwrap();
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&content).unwrap();
    let packed = encoder.finish().unwrap();
    let cases: [(&str, &[u8]); 4] = [
        ("snapshot.17.gz", &packed[..packed.len() - 20]),
        (
            "snapshot.17.snappy",
            b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\0\0\x13\x88and nothing that unpacks",
        ),
        ("snapshot.17", &content[..content.len() - 200]),
        ("snapshot.17.gz", b""),
    ];
    for (name, bytes) in cases {
        let place = Directory::new();
        for file in ["data/version-2/snapshot.0", "logs/version-2/log.1", "logs/version-2/log.16"] {
            let name = PathBuf::from(file);
            std::fs::copy(
                files(&format!("zookeeper/{file}")),
                place.path.join(name.file_name().unwrap()),
            )
            .unwrap();
        }
        std::fs::write(place.path.join(name), bytes).unwrap();
        let found = json_output(&import(&[
            "zookeeper",
            "--from",
            &place.path.display().to_string(),
            "--json",
        ]));
        assert!(found["read"][0].to_string().contains(&format!("damaged   {name}")), "{found}");
        assert_eq!(found["znodes"], 29, "{name}: {found}");
    }
}

/// KV-8: users, leases and authorized writes are imported even if they exist only in the
/// write-ahead log of an etcd server that was killed.
#[test]
fn writes_found_only_in_the_etcd_wal_are_imported() {
    let member = files("etcd");
    let place = Directory::new();
    let database = place.path.join("db");
    std::fs::copy(files("etcd/member/snap/db"), &database).unwrap();
    let alone = import(&["etcd", "--from", &database.display().to_string()]);
    assert_eq!(alone.code, 65, "{alone:?}");
    assert!(alone.stderr.contains("acknowledged writes may be missing"), "{alone:?}");
    let node = place.path.join("n1").display().to_string();
    let found = json_output(&import(&["etcd", "--from", &member, "--to", &node, "--json"]));
    let counts =
        ["revision", "keys", "leases", "users", "compacted"].map(|name| found[name].as_i64());
    assert_eq!(counts, [36, 13, 1, 2, 20].map(Some), "{found}");
    let named = json_output(&import(&["etcd", "--from", &files("etcd/member/snap/db"), "--json"]));
    assert_eq!(named["read"], found["read"]);

    let cluster = Cluster::start_on(place);
    run(async {
        let user = Some(("root".to_owned(), "secret".to_owned()));
        let client =
            Kv::new(&cluster.addresses("etcd"), Options { user, ..Options::default() }).unwrap();
        for (key, value, revision) in
            [("a/1", "ann's", 35), ("k00", "root's", 36), ("t/2", "two", 33), ("leased", "x", 34)]
        {
            let reply = client
                .range(pb::RangeRequest { key: key.into(), ..Default::default() })
                .await
                .unwrap();
            assert_eq!(
                (&reply.kvs[0].value[..], reply.kvs[0].mod_revision),
                (value.as_bytes(), revision)
            );
        }
    });
}
