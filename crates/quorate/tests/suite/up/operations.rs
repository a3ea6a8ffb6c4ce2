//! Tests the operator's tools: doctor, logs, leadership transfer and backups.

use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use super::cluster::{Cluster, Directory, kill, until};
use crate::{exits_with, quorate};

/// `doctor` recognizes a running cluster's own ports, and finds that its clocks agree.
#[test]
fn doctor_passes_on_a_running_cluster() {
    let cluster = Cluster::start(3);
    let directory = cluster.directory.path.display().to_string();
    let ran = quorate(&["doctor", "--dir", &directory, "--json"]);
    let report: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran:?}"));
    let findings = report["findings"].as_array().unwrap();
    let found = |topic: &str, word: &str| {
        let about = findings.iter().filter(|finding| finding["topic"] == topic);
        about.filter(|finding| finding["what"].as_str().unwrap().contains(word)).count()
    };
    assert_eq!(found("ports", "in use by this node"), 24, "{report:#}");
    assert_eq!(found("ports", "answers"), 6, "{report:#}");
    assert_eq!(found("clocks", "agrees"), 6, "{report:#}");
    assert_eq!(found("disk", "fdatasync of"), 3, "{report:#}");
    // Ignore findings about the test machine's disk.
    let own =
        findings.iter().filter(|f| !["disk", "limits"].contains(&f["topic"].as_str().unwrap()));
    assert!(own.clone().all(|finding| finding["level"] != "bad"), "{report:#}");
    // The cluster id has the form that `quorate format --cluster-id` takes.
    let status = cluster.status();
    let id = status[0]["cluster"].as_str().unwrap();
    assert_eq!(found("configuration", &format!("of cluster {id}")), 3, "{id}: {report:#}");
}

/// With `--log-format json`, each log line is a JSON object.
#[test]
fn log_format_json_writes_events_as_json() {
    let directory = Directory::new();
    let zoo = directory.path.join("zoo.cfg");
    let text = format!("dataDir={}\nclientPort=1\nforceSync=no\n", directory.path.display());
    std::fs::write(&zoo, text).unwrap();
    let zoo = zoo.display().to_string();
    let ran = quorate(&["doctor", "--zoo-cfg", &zoo, "--log-format", "json"]);
    let line = ran.stderr.lines().next().unwrap_or_else(|| panic!("{ran:?}"));
    let event: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("{ran:?}"));
    assert_eq!(event["level"], "WARN");
    assert!(event["message"].as_str().unwrap().contains("forceSync=no"), "{event}");
}

/// One node can take over the leadership of every group.
#[test]
fn node_lead_transfers_leadership_of_every_group() {
    let cluster = Cluster::start(3);
    let directory = cluster.directory.path.display().to_string();
    for id in [2, 3] {
        let number = id.to_string();
        let words = ["node", "lead", "--cluster", &directory, &number];
        until("it leads every group", || {
            quorate(&words);
            let nodes = cluster.status();
            let mut groups = nodes.iter().flat_map(|node| node["groups"].as_array().unwrap());
            groups.all(|group| group["leader"] == id)
        });
        let again = quorate(&words);
        assert!(again.code == 0 && again.stdout.contains("leads every group already"), "{again:?}");
    }
}

/// ZK-19, KV-8: a backup contains both services, is readable only by its owner, and restores completely.
#[test]
fn a_backup_has_znodes_and_keys() {
    let cluster = Cluster::start(1);
    let at = |port: &str| cluster.address(1, port);
    let run = |words: &[&str]| exits_with(0, words).stdout;
    run(&["zk", "--servers", &at("zookeeper"), "create", "/kept", "data"]);
    run(&["kv", "--servers", &at("etcd"), "put", "kept", "value"]);
    let place = Directory::new();
    let file = place.path.join("backup").display().to_string();
    let report = run(&["backup", "--cluster", &at("admin"), "--to", &file, "--json"]);
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!((&report["keys"], &report["revision"]), (&1.into(), &2.into()), "{report}");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let to = place.path.join("n1").display().to_string();
    let restored = run(&["restore", "--from", &file, "--to", &to, "--json"]);
    let restored: Value = serde_json::from_str(&restored).unwrap();
    assert_eq!(restored["founded"]["keys"], report["keys"], "{restored}");
    assert_eq!(restored["founded"]["znodes"], report["znodes"], "{restored}");
}

/// ZK-19: without a majority, a backup might be stale. The command therefore fails quickly and
/// gives the reason.
#[test]
fn a_backup_that_may_lack_writes_is_refused() {
    let cluster = Cluster::start(3);
    let nodes = cluster.nodes();
    nodes[1..].iter().for_each(|node| kill(node["pid"].as_u64().unwrap()));
    let admin = nodes[0]["admin"].as_str().unwrap();
    let file = cluster.directory.path.join("backup");
    let refused =
        exits_with(69, &["backup", "--cluster", admin, "--to", &file.display().to_string()]);
    assert!(refused.stderr.contains("may lack acknowledged writes"), "{refused:?}");
    assert!(!file.exists());
}
