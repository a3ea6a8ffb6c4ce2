//! Tests the health model with a table of faults. Each changes the status of a healthy cluster.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_runtime::status::ServiceStatus;
use quorate_server::health::{Cluster, Health, Name, Node, Severity, assess};
use quorate_server::{NodeStatus, REDIS_CHAIN, RedisStatus};
use serde_json::{Value, json};

const NOW_S: u64 = 1_800_000_000;
const ALL: &[u64] = &[1, 2, 3];

/// A voter of three that is led by n1, and has files and a Redis replica.
fn healthy(id: u64) -> Value {
    let role = if id == 1 { "leader" } else { "follower" };
    let group =
        |name| json!({ "name": name, "service": name, "role": role, "leader": 1, "voters": ALL });
    json!({
        "id": id, "cluster": "5f", "uptime_ms": 60_000, "unix_ms": NOW_S * 1_000,
        "clock": { "unix_ms": NOW_S * 1_000 },
        "hears": Vec::from_iter(ALL.iter().filter(|it| **it != id)),
        "voters_wanted": 3, "backed_up_unix_s": NOW_S - 60, "disk_free_bytes": 1_u64 << 40,
        "serving": true, "kv": { "serving": true },
        "redis": { "state": "serving", "min_replicas": 2, "placed": ALL, "missing": [], "replicas": 3 },
        "files": { "state": "serving", "chunks": 9, "replicas": 9, "spare_chunkservers": 1 },
        "views": [{ "name": REDIS_CHAIN.name, "serving": ALL }],
        "groups": [group("system"), group("files")],
    })
}

/// Merges objects. An object changes the elements of a list, by their indexes.
fn merge(old: &mut Value, new: &Value) {
    let fields = match new.as_object() {
        Some(fields) if old.is_object() || old.is_array() => fields,
        _ => return old.clone_from(new),
    };
    for (key, part) in fields {
        match key.parse::<usize>() {
            Ok(index) => merge(&mut old[index], part),
            Err(_) => merge(&mut old[key], part),
        }
    }
}

/// Applies a change to some of the three voters. `null` means that they do not answer.
/// The key `racks_of_workers` adds a worker in each of these racks.
fn health_with(changed: &[u64], change: &Value) -> Health {
    let status = |id: &u64| {
        let mut status = healthy(*id);
        if changed.contains(id) {
            merge(&mut status, change);
        } else if change.is_null() {
            status["hears"]
                .as_array_mut()
                .unwrap()
                .retain(|it| !changed.contains(&it.as_u64().unwrap()));
        }
        serde_json::from_value::<Option<NodeStatus>>(status).unwrap()
    };
    let statuses = Vec::from_iter(ALL.iter().map(status));
    let nodes = ALL.iter().zip(&statuses).map(|(id, status)| Node {
        id: Some(NodeId(*id)),
        status: status.as_ref(),
        is_worker: false,
        is_removed: false,
    });
    let racks = change["racks_of_workers"].as_array().into_iter().flatten();
    let workers = Vec::from_iter((4..).zip(racks).map(|(id, rack)| worker(id, rack)));
    let workers = workers.iter().map(|it| Node {
        id: Some(it.id),
        status: Some(it),
        is_worker: true,
        is_removed: false,
    });
    assess(&Cluster { nodes: nodes.chain(workers).collect() })
}

fn worker(id: u64, rack: &Value) -> NodeStatus {
    let mut status = healthy(id);
    merge(
        &mut status,
        &json!({ "rack": rack, "links": ALL, "hears": null, "groups": [], "redis": { "state": "off" } }),
    );
    status["node_role"] = "worker".into();
    serde_json::from_value(status).unwrap()
}

/// A daily schedule whose last success has this age.
fn schedule(age_s: u64, last_error: Value) -> Value {
    json!({
        "repository": "/backups", "every_s": 86_400, "keep": {}, "keeps_authority": false,
        "created_unix_ms": 0, "next_unix_ms": 0,
        "last_success_unix_ms": (NOW_S - age_s) * 1_000, "last_error": last_error,
    })
}

/// The changed nodes, the change, the hosts that may still fail, and the start of the first finding.
type Fault = (&'static [u64], Value, usize, &'static str);

#[rustfmt::skip]
fn faults_of_hosts() -> Vec<Fault> {
    let failure = |is_down| json!({ "failures": [{ "name": "log", "cause": "a bug", "count": 2, "is_down": is_down, "unix_ms": NOW_S * 1_000 - 300_000 }] });
    let expiry = json!({ "kind": "user", "name": "shop", "until_unix_s": NOW_S + 260_000, "remedy": "renew" });
    vec![
        (&[3], Value::Null, 0, "node_down: n3 does not answer"),
        (&[2, 3], Value::Null, 0, "no_majority: only 1 of 3 voters serve"),
        (&[3], json!({ "serving": false }), 0, "not_serving: not serving: n3"),
        (&[2], json!({ "cluster": "7b" }), 1, "node_rejected: n1 belongs to cluster 5f, n2 belongs to cluster 7b"),
        (&[2], json!({ "rejections": [[1, "wrong secret"]] }), 1, "node_rejected: n2 is rejected by n1: wrong secret"),
        (&[1, 2], json!({ "wiped": [3] }), 1, "node_rejected: n3 has lost its data directory"),
        (ALL, json!({ "not_started": [4] }), 1, "not_started: n4 has joined, but has never started"),
        (&[3], json!({ "log_busy_ms": 60_000 }), 0, "disk_hangs: n3: the log's disk has not finished a write for 1 min"),
        (&[2], json!({ "room": "little", "disk_free_bytes": 4_096 }), 0, "disk_full: n2: the disk is full, 4.0 K free"),
        (ALL, json!({ "room": "little" }), 0, "writes_refused: writes to the groups that n1 leads are refused"),
        (&[2], json!({ "disk_free_bytes": 1 << 29 }), 1, "nearly_full: n2: the log's disk is nearly full"),
        (&[2], json!({ "hears": [1] }), 0, "link_down: n2's link to n3 is down"),
        (&[3], json!({ "unsteady": [1] }), 0, "link_down: n1's link to n3 keeps breaking"),
        (ALL, json!({ "voters_wanted": 5 }), 1, "voters_missing: the cluster has 3 of the 5 voters"),
        (ALL, json!({ "voters_wanted": 1, "groups": { "0": { "voters": [1] } } }), 0, "few_voters: "),
        (ALL, json!({ "rack": "a", "links": [4, 5], "racks_of_workers": ["b", "c"] }), 1, "voters_share_rack: the voters n1, n2, n3 are in rack a"),
        (&[2], json!({ "clock": { "host_ahead_ms": -3_600_000 } }), 1, "clock_wrong: the clock of n2 is 1 h 0 min behind"),
        (ALL, json!({ "clock": { "jump_ms": 172_800_000 } }), 1, "expiry_paused: no file expires, because the cluster's time has jumped and is 2 d"),
        (&[2, 3], json!({ "clock": { "source": "provisional" } }), 1, "expiry_paused: the time is provisional on n2, n3"),
        (&[1], json!({ "certificates": [{ "table": "admin_tls", "until_unix_s": NOW_S - 1, "renewed": 0 }] }), 1, "certificate_expired: the certificate of admin_tls has expired on n1"),
        (&[1], json!({ "certificates": [{ "table": "admin_tls", "until_unix_s": 2 * NOW_S, "renewed": 0, "refused": "no key" }] }), 1, "certificate_refused: "),
        (ALL, json!({ "expiries": [expiry] }), 1, "certificate_expires: the certificate of user shop expires in 3 days"),
        (ALL, json!({ "backed_up_unix_s": null }), 1, "backup_old: there is no backup yet"),
        (ALL, json!({ "backed_up_unix_s": NOW_S - 3 * 86_400 }), 1, "backup_old: the last complete backup is 3 d 0 h old"),
        (ALL, json!({ "backup_schedule": schedule(60, json!("no room")) }), 1, "backup_failing: the last scheduled backup has failed: no room"),
        (ALL, json!({ "backup_schedule": schedule(3 * 86_400, Value::Null) }), 1, "backup_failing: no scheduled backup has succeeded for 3 d"),
        (&[3], failure(true), 1, "component_down: n3: `log` is down and will restart (2 failures): a bug"),
        (&[3], failure(false), 1, "recent_failure: n3: `log` failed 5 min ago and restarted (2 failures): a bug"),
        (&[2], json!({ "malformed_records": ["cannot read it"] }), 1, "record_malformed: n2: cannot read it"),
        (ALL, json!({ "is_level_held": true, "cluster_level": 7 }), 1, "level_held: level 7 is held"),
    ]
}

#[rustfmt::skip]
fn faults_of_services() -> Vec<Fault> {
    let group = |change| json!({ "groups": { "1": change } });
    let outage = |kind| group(json!({ "outage": { "kind": kind, "index": 17, "term": 3 }, "failures": 1, "failure": "a bug" }));
    let instance = |state| json!({ "instance": "shop", "chain": "shop-0", "state": state, "min_replicas": 2, "placed": ALL, "missing": [], "replicas": 3 });
    let meter = json!({ "service": "etcd", "name": "quota", "unit": "bytes", "used": 85, "limit": 100, "refusals": 0 });
    vec![
        (ALL, outage("parked"), 0, "group_parked: files is parked at the entry 17@3 on n1, n2, n3: a bug"),
        (&[1], outage("stuck"), 0, "component_down: files is stuck at the entry 17@3 on n1: a bug"),
        (&[1], outage("rebuilding"), 0, "component_down: files is being rebuilt on n1"),
        (&[1], group(json!({ "stalled_ms": 2_500 })), 0, "component_down: files has stalled on n1: its thread has not run for 3 s"),
        (&[1], group(json!({ "failures": 1 })), 1, "recent_failure: files has failed and serves again on n1"),
        (&[2], group(json!({ "leader": null })), 1, "no_leader: n2 knows no leader for files"),
        (&[2], group(json!({ "missing": "entry 5" })), 0, "disk_failed: n2 lacks some of the log of group files: entry 5"),
        (&[2], group(json!({ "stranded": true })), 1, "data_unavailable: no member can lead"),
        (&[2, 3], json!({ "redis": { "digests": { "differing": [1] } } }), 1, "replicas_differ: the replicas of redis differ (n1 from n2, n1 from n3)"),
        (&[1, 3], json!({ "writes": [{ "service": "redis", "refused": "no room; delete keys" }] }), 1, "writes_refused: writes to redis fail on n1, n3: no room"),
        (ALL, json!({ "kv": { "alarms": [[1, 1], [2, 1]] } }), 1, "writes_refused: the key/value store refuses puts (alarm NOSPACE)"),
        (ALL, json!({ "importing": "/app" }), 1, "import_unfinished: an import into \"/app\" is unfinished, so clients cannot use that"),
        (&[2], json!({ "budgets": [meter] }), 1, "nearly_full: etcd's data has reached 80% of its limit on n2"),
        (&[2], json!({ "redis": { "state": "failed" } }), 1, "component_down: n2 has stopped serving Redis"),
        (ALL, json!({ "redis": { "state": "joining" } }), 0, "data_unavailable: Redis has no replica that serves"),
        (&[2], json!({ "redis": { "state": "unused" } }), 1, "redundancy_low: the Redis replica on n2 does not serve"),
        (ALL, json!({ "views": { "0": { "serving": [1, 2] } } }), 0, "redundancy_low: the Redis replica on n3 does not serve"),
        (&[1, 2], json!({ "redis": { "instances": [instance("serving")] } }), 0, "redundancy_low: a Redis replica of shop does not serve on n3"),
        (ALL, json!({ "redis": { "instance_chains": ["shop-1"] } }), 0, "data_unavailable: shop-1 has no replica that serves"),
        (&[1], json!({ "files": { "under_replicated": 2 } }), 0, "redundancy_low: 2 chunks lack replicas"),
        (&[1], json!({ "files": { "missing": 2 } }), 0, "data_unavailable: 2 chunks cannot be read"),
        (&[2], json!({ "files": { "failed_disks": 1, "disk_problems": ["/a is empty"] } }), 1, "disk_failed: n2 has a failed disk for chunks: /a is empty"),
        (&[2], json!({ "files": { "disk_problems": ["/a hangs"] } }), 1, "disk_hangs: n2 avoids a disk for chunks: /a hangs"),
        (&[2], json!({ "files": { "scrub": { "period_seconds": 60, "age_seconds": 121 } } }), 1, "scrub_late: "),
        (&[2], json!({ "files": { "used_bytes": 90, "free_bytes": 10 } }), 1, "nearly_full: n2 has filled 90% of its room for chunks"),
        (&[1], json!({ "files": { "full_buckets": ["photos"] } }), 1, "nearly_full: the bucket photos "),
        (&[1], json!({ "files": { "space": { "coding_lacks_room": true } } }), 1, "nearly_full: the hosts need a narrower layout"),
        (&[1], json!({ "files": { "space": { "overdue_chunks": [7] } } }), 1, "erasure_overdue: deleted bytes are past"),
        (&[1], json!({ "files": { "space": { "absent_nodes": [9] } } }), 1, "erasure_overdue: deleted bytes may be past `erase_within_ms` on n9"),
        (&[2], json!({ "files": { "expiry_fails": true } }), 1, "lifecycle_failing: n2 "),
        (&[2], json!({ "files": { "malformed_value": "x" } }), 1, "data_unavailable: n2 has refused"),
    ]
}

#[test]
fn each_fault_is_named_once_and_only_advice_leaves_the_cluster_whole() {
    let mut named = BTreeSet::new();
    for (nodes, change, hosts, expected) in
        faults_of_hosts().into_iter().chain(faults_of_services())
    {
        let health = health_with(nodes, &change);
        let lines =
            Vec::from_iter(health.findings.iter().map(|it| format!("{}: {}", it.name, it.cause)));
        let matches = lines.iter().filter(|line| line.starts_with(expected)).count();
        assert!(matches == 1 && lines[0].starts_with(expected), "{expected}, but {lines:?}");
        assert_eq!(health.tolerance.as_ref().unwrap().hosts, hosts, "{expected}");
        assert_eq!(
            health.is_whole(),
            health.findings[0].severity == Severity::Advice,
            "{expected}"
        );
        named.insert(health.findings[0].name);
    }
    assert_eq!(Vec::from_iter(named), Name::ALL, "each name needs a fault");
}

#[test]
fn a_replica_that_is_joining_the_chain_is_only_a_warning() {
    for (state, severity) in [("joining", Severity::Warning), ("serving", Severity::Error)] {
        let redis = json!({ "state": state, "writes_refused": "a cause" });
        let section: RedisStatus = serde_json::from_value(redis.clone()).unwrap();
        let writes = json!([{ "service": "redis", "refused": section.writes_refused() }]);
        let health = health_with(&[3], &json!({ "redis": redis, "writes": writes }));
        assert_eq!(health.findings[0].severity, severity, "{health:?}");
    }
}

#[test]
fn a_finding_names_the_services_that_it_affects() {
    let stalled = json!({ "groups": { "1": { "stalled_ms": 9_000 } } });
    for (change, name, services) in [
        (Value::Null, Name::NodeDown, &["files", "system"][..]),
        (json!({ "redis": { "state": "joining" } }), Name::RedundancyLow, &["redis"]),
        (stalled, Name::ComponentDown, &["files"]),
        (json!({ "files": { "failed_disks": 1 } }), Name::DiskFailed, &["files"]),
        (json!({ "clock": { "host_ahead_ms": 60_000 } }), Name::ClockWrong, &[]),
    ] {
        let health = health_with(&[3], &change);
        let finding = health.findings.iter().find(|it| it.name == name).unwrap();
        assert_eq!(Vec::from_iter(&finding.services), Vec::from_iter(services), "{name}");
    }
}

#[test]
fn what_is_normal_is_no_finding() {
    for (what, change) in [
        ("nothing", json!({})),
        ("a slow sync", json!({ "log_busy_ms": 3_000 })),
        ("a node that has just started", json!({ "hears": [], "uptime_ms": 2_000 })),
        ("a schedule that works", json!({ "backup_schedule": schedule(80_000, Value::Null) })),
        ("an older build", json!({ "hears": null, "voters_wanted": null })),
        ("a clock within the tolerance", json!({ "clock": { "host_ahead_ms": 4_000 } })),
        ("a follower's old count", json!({ "files": { "under_replicated": 2 } })),
    ] {
        let health = health_with(&[2], &change);
        assert!(health.is_whole() && health.findings.is_empty(), "{what}: {health:?}");
        assert_eq!(
            health.tolerance.unwrap().to_string(),
            "1 more host may fail (limited by the voters)."
        );
    }
}

#[test]
fn observers_count_for_no_majority_and_a_part_of_the_cluster_is_not_whole() {
    let status = |id| {
        let mut status = healthy(id);
        status["groups"][0]["learners"] = json!([4, 5]);
        serde_json::from_value::<NodeStatus>(status).unwrap()
    };
    let statuses = [1, 2, 3, 4, 5].map(status);
    let health = |asked: &[usize], up: &[usize]| {
        let nodes = asked.iter().map(|id| Node {
            id: Some(NodeId(*id as u64)),
            status: up.contains(id).then(|| &statuses[id - 1]),
            is_worker: false,
            is_removed: false,
        });
        assess(&Cluster { nodes: nodes.collect() })
    };
    assert!(health(&[1, 2, 3, 4, 5], &[1, 2]).is_available);
    assert!(!health(&[1, 2, 3, 4, 5], &[1, 4, 5]).is_available);
    let part = health(&[4], &[4]);
    assert!(part.is_available && !part.is_whole() && part.tolerance.is_none());
}

#[test]
fn the_manual_explains_each_name_with_its_severity() {
    let page = include_str!("../../../../docs/running/health.md");
    for name in Name::ALL {
        assert!(page.contains(&format!("| `{name}` | {} |", name.severity())), "{name}");
    }
}

/// n3 has failed just as n2 was being removed.
#[test]
fn a_voter_whose_removal_is_pending_must_keep_running() {
    let statuses = [1, 2].map(|id| serde_json::from_value::<NodeStatus>(healthy(id)).unwrap());
    let node = |id: u64| Node {
        id: Some(NodeId(id)),
        status: statuses.get(id as usize - 1),
        is_worker: false,
        is_removed: id == 2,
    };
    let health = assess(&Cluster { nodes: [1, 2, 3].map(node).into() });
    for name in [Name::NoMajority, Name::NodeRejected] {
        let finding = health.findings.iter().find(|it| it.name == name).unwrap();
        assert!(finding.next.starts_with("keep it running"), "{}", finding.next);
    }
}
