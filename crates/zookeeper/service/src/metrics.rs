//! Exports metrics under the names that ZooKeeper uses, so that existing dashboards keep working.
//! The names are the `mntr` keys without the `zk_` prefix.

use std::collections::{BTreeMap, BTreeSet};

use quorate_runtime::status::Metrics;

/// ZooKeeper's alert rules watch the JVM's heap, because it holds the znodes. Quorate reports the znodes'
/// memory budget under those names. Each row has a key of `mntr`, and the metric's name and help text.
const HEAP: [(&str, &str, &str); 2] = [
    (
        "budget_data_used",
        "jvm_memory_bytes_used",
        "the memory of the znodes, in place of a JVM's heap",
    ),
    ("budget_data_limit", "jvm_memory_bytes_max", "the limit on the memory of the znodes"),
];

/// Converts `mntr` output to Prometheus metrics. Distributions become summaries, and other numbers
/// become gauges.
pub(super) fn add(metrics: &mut Metrics, mntr: &str) {
    let pairs = mntr.lines().filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
    for (key, value) in pairs.clone() {
        if let Some((_, name, help)) = HEAP.iter().find(|it| it.0 == key) {
            metrics.head(name, help, "gauge");
            metrics.labelled(name, "area", "heap", value);
        }
    }
    // The meters already export the budgets.
    let pairs = pairs.filter(|(name, _)| !name.starts_with("budget_"));
    let numbers: BTreeMap<&str, &str> =
        pairs.filter(|(_, value)| value.parse::<f64>().is_ok()).collect();
    let distributions: BTreeSet<&str> =
        numbers.keys().filter_map(|name| name.strip_prefix("cnt_")).collect();
    for (name, value) in &numbers {
        let of = name.split_once('_').map(|(_, of)| of).filter(|of| distributions.contains(of));
        match of {
            None => metrics.gauge(name, "as in ZooKeeper's mntr", value),
            Some(of) if name.starts_with("cnt_") => summary(metrics, of, &numbers),
            Some(_) => {}
        }
    }
}

/// Adds a Prometheus summary built from the count, sum and quantiles that `mntr` reports. Durations
/// are in milliseconds.
fn summary(metrics: &mut Metrics, name: &str, numbers: &BTreeMap<&str, &str>) {
    metrics.head(name, "as in ZooKeeper, in milliseconds", "summary");
    let number = |part: &str| numbers.get(&*format!("{part}_{name}")).copied().unwrap_or("0");
    for (part, quantile) in
        [("p50", "0.5"), ("p90", "0.9"), ("p95", "0.95"), ("p99", "0.99"), ("p999", "0.999")]
    {
        metrics.labelled(name, "quantile", quantile, number(part));
    }
    metrics.plain(&format!("{name}_count"), number("cnt"));
    metrics.plain(&format!("{name}_sum"), number("sum"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(mntr: &str) -> String {
        let mut metrics = Metrics::default();
        add(&mut metrics, mntr);
        metrics.to_string()
    }

    /// ZK-18: metrics keep ZooKeeper's names, so existing dashboards work.
    #[test]
    fn numeric_mntr_values_become_gauges_and_strings_are_omitted() {
        let text = text("zk_version\t3.9.3\nzk_avg_latency\t0.5\nzk_znode_count\t5\n");
        assert!(text.contains("# TYPE znode_count gauge\nznode_count 5\n"), "{text}");
        assert!(text.contains("\navg_latency 0.5\n"), "{text}");
        assert!(!text.contains("3.9.3"), "{text}");
    }

    /// ZK-18: summaries match ZooKeeper's, so `rate(fsynctime_sum) / rate(fsynctime_count)` works.
    #[test]
    fn distributions_are_exported_as_summaries() {
        let text = text(
            "zk_max_latency\t7\nzk_avg_fsynctime\t1.5\nzk_min_fsynctime\t1\nzk_max_fsynctime\t2\n\
             zk_cnt_fsynctime\t2\nzk_sum_fsynctime\t3\nzk_p50_fsynctime\t1\nzk_p99_fsynctime\t2\n",
        );
        let summary = "# TYPE fsynctime summary\nfsynctime{quantile=\"0.5\"} 1\nfsynctime{quantile=\"0.9\"} 0\nfsynctime{quantile=\"0.95\"} 0\n\
                       fsynctime{quantile=\"0.99\"} 2\nfsynctime{quantile=\"0.999\"} 0\nfsynctime_count 2\nfsynctime_sum 3\n";
        assert!(text.contains(summary), "{text}");
        assert!(text.contains("\nmax_latency 7\n") && !text.contains("p50_fsynctime"), "{text}");
    }
}
