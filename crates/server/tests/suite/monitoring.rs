//! Checks the files in `packaging/monitoring` against the exported metrics.

use quorate_runtime::status::{GroupStatus, Metrics};
use quorate_runtime::tls::CertificateStatus;
use quorate_server::health::{Cluster, assess};
use quorate_server::{FilesState, FilesStatus, NodeStatus, RedisState};

/// Identifiers in the alert rules and the dashboard that are not Quorate metrics. They are part
/// of PromQL, except for `up`, which Prometheus generates.
const PROMQL: &[&str] = &[
    "min",
    "up",
    "by",
    "job",
    "on",
    "max",
    "rate",
    "sum",
    "operation",
    "bucket",
    "histogram_quantile",
    "changes",
    "predict_linear",
    "group_right",
    "quorate",
    "time",
    "unless",
    "or",
    "and",
    "increase",
];

/// Extracts the metric names from an expression, skipping labels, ranges, functions and
/// numbers.
fn names(expression: &str) -> Vec<String> {
    let mut depth = 0;
    let bare: String = expression
        .chars()
        .map(|letter| {
            depth += i32::from("{[".contains(letter));
            let shown = if depth == 0 { letter } else { ' ' };
            depth -= i32::from("}]".contains(letter));
            shown
        })
        .collect();
    let bare = bare.replace("(job, group)", " ").replace("(job, kind, name)", " ");
    let bare = bare.replace("(job, name)", " ").replace("(job, finding)", " ");
    let words = bare.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let named = words.filter(|word| word.starts_with(|first: char| first.is_ascii_alphabetic()));
    named.filter(|word| !PROMQL.contains(word)).map(str::to_string).collect()
}

fn expressions(value: &serde_json::Value, found: &mut Vec<String>) {
    match value {
        serde_json::Value::Object(map) => {
            found.extend(map.get("expr").and_then(|text| text.as_str()).map(str::to_string));
            map.values().for_each(|value| expressions(value, found));
        }
        serde_json::Value::Array(values) => {
            values.iter().for_each(|value| expressions(value, found));
        }
        _ => {}
    }
}

/// The alert rules and the dashboard in `packaging/monitoring` use only metrics that exist.
#[test]
fn rules_and_dashboard_name_metrics_that_exist() {
    let rules = include_str!("../../../../packaging/monitoring/quorate-alerts.yml");
    let board = include_str!("../../../../packaging/monitoring/quorate-dashboard.json");
    let of_a_rule = |line: &str| line.trim().strip_prefix("expr: ").map(str::to_string);
    let mut asked: Vec<String> = rules.lines().filter_map(of_a_rule).collect();
    assert_eq!(asked.len(), rules.matches("- alert: ").count());
    expressions(&serde_json::from_str(board).unwrap(), &mut asked);
    let group = GroupStatus { name: "kv".to_string(), ..GroupStatus::default() };
    let mut status = NodeStatus {
        groups: vec![group],
        disk_free_bytes: Some(1),
        certificates: vec![CertificateStatus::default()],
        ..NodeStatus::default()
    };
    status.services.redis.state = RedisState::Serving;
    status.services.redis.instances.push(Default::default());
    status.services.jobs.slots = Some(1);
    status.services.guests.all.push(Default::default());
    let mut metrics = Metrics::default();
    FilesStatus { state: FilesState::Failed, ..FilesStatus::default() }
        .add_metrics(&Default::default(), &mut metrics);
    metrics.add_node(&status);
    metrics.add_expiries(&[]);
    assess(&Cluster { nodes: Vec::new() }).add_metrics(&mut metrics);
    let exported = metrics.to_string();
    let asked: Vec<String> = asked.iter().flat_map(|expression| names(expression)).collect();
    // The S3 metrics appear only after the first request, so tests/dashboard/test_actions.py checks them.
    let asked = Vec::from_iter(asked.into_iter().filter(|name| !name.starts_with("quorate_s3_")));
    assert!(asked.len() > 15, "{asked:?}");
    // The admin port adds the metrics of backups, so tests/backup/test_drill.py checks those.
    for name in asked.into_iter().filter(|name| !name.starts_with("quorate_backup_")) {
        let parts = ["_bucket", "_count", "_sum"];
        let name = parts.iter().find_map(|part| name.strip_suffix(part)).unwrap_or(&name);
        assert!(exported.contains(&format!("# TYPE {name} ")), "{name}");
    }
}

/// Otherwise several series of a panel have one name.
#[test]
fn a_legend_names_every_label_of_its_metric() {
    let board = include_str!("../../../../packaging/monitoring/quorate-dashboard.json");
    let page = include_str!("../../../../docs/reference/metrics.md");
    let board: serde_json::Value = serde_json::from_str(board).unwrap();
    let panels = board["panels"].as_array().unwrap().iter();
    let mut labels = 0;
    for target in panels.filter_map(|panel| panel["targets"].as_array()).flatten() {
        let [expression, legend] = ["expr", "legendFormat"].map(|it| target[it].as_str().unwrap());
        if expression.contains(" by (") {
            continue;
        }
        for name in names(expression) {
            let row = page.lines().find(|line| line.starts_with(&format!("| `{name}` |")));
            let cell = row.and_then(|row| row.split('|').nth(3)).unwrap_or_default();
            for label in cell.split('`').skip(1).step_by(2) {
                assert!(legend.contains(&format!("{{{{{label}}}}}")), "{expression}: {label}");
                labels += 1;
            }
        }
    }
    assert!(labels > 10, "{labels}");
}
