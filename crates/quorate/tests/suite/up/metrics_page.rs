//! Generates `docs/reference/metrics.md` from what a node exports.

use std::collections::{BTreeMap, BTreeSet};

use quorate_runtime::status::Metrics;
use quorate_server::NodeStatus;

#[path = "../../released/page.rs"]
mod page;

const INTRODUCTION: &str = "\
Each node serves these at `/metrics` of its [admin port](admin-api.md), in Prometheus' text format.
A service's metrics appear on the nodes that run it, and those of S3 and of guests after their first use.
The etcd port has a `/metrics` of its own, [with etcd's names](../using/etcd.md).
";

/// Each section's heading, and how its names start. The longest match wins.
const SECTIONS: [(&str, &[&str]); 9] = [
    ("Node and cluster", &["quorate_", "process_"]),
    ("Replication and the log", &["quorate_raft_", "quorate_log_", "quorate_digest_"]),
    ("etcd", &["quorate_kv_"]),
    ("Redis", &["redis_", "quorate_redis_", "quorate_chain_"]),
    ("Files", &["quorate_fs_", "quorate_file_"]),
    ("S3", &["quorate_s3_"]),
    ("Jobs", &["quorate_jobs_"]),
    ("Guests", &["quorate_guest_"]),
    ("ZooKeeper", &[""]),
];

const ZOOKEEPER_NOTE: &str = "
Apart from `jvm_memory_*`, these are the keys of `mntr` without the prefix `zk_`. The summaries have more quantiles than ZooKeeper's.
They include all that the [alert rules](../using/zookeeper.md#alert-rules) of ZooKeeper's guide use.
";

#[derive(Default)]
struct Family<'a> {
    kind: &'a str,
    help: &'a str,
    labels: BTreeSet<&'a str>,
}

/// `exported` comes from a running node with all services.
pub(super) fn check(exported: &str) {
    let all = rare_metrics() + exported;
    let families = parse(&all);
    let mut text = INTRODUCTION.to_owned();
    for (heading, _) in SECTIONS {
        text += &format!("\n## {heading}\n\n| metric | type | labels | meaning |\n");
        text += "| --- | --- | --- | --- |\n";
        let own = families.iter().filter(|(name, _)| section_of(name) == heading);
        text.extend(own.map(|(name, family)| row(name, family)));
    }
    page::check("metrics.md", "Metrics", &(text + ZOOKEEPER_NOTE));
}

/// The metrics of a node that has a guest, and a thread that has failed.
fn rare_metrics() -> String {
    let mut status = NodeStatus::default();
    status.services.guests.all.push(Default::default());
    status.failures.push(Default::default());
    let mut metrics = Metrics::default();
    metrics.add_node(&status);
    metrics.to_string()
}

fn parse(text: &str) -> BTreeMap<&str, Family<'_>> {
    let mut families = BTreeMap::<_, Family<'_>>::new();
    for block in text.split("# HELP ").skip(1) {
        let mut lines = block.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let family = families.entry(name).or_default();
        family.help = help;
        family.kind = lines.next().unwrap().rsplit(' ').next().unwrap();
        let lists = lines.filter_map(|sample| Some(sample.split_once('{')?.1));
        let labels = lists.flat_map(|list| list.split("\",")).filter_map(|it| it.split('=').next());
        family.labels.extend(labels.filter(|label| !["le", "quantile"].contains(label)));
    }
    families
}

fn section_of(name: &str) -> &'static str {
    let longest_match = |starts: &[&str]| {
        starts.iter().filter(|start| name.starts_with(**start)).map(|start| start.len()).max()
    };
    SECTIONS.into_iter().max_by_key(|(_, starts)| longest_match(starts)).unwrap().0
}

fn row(name: &str, Family { kind, help, labels }: &Family<'_>) -> String {
    let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
    format!("| `{name}` | {kind} | {} | {} |\n", labels.join(", "), help.trim_end_matches('.'))
}
