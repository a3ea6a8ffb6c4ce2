//! The metrics of failed threads and tasks.

use super::Metrics;
use crate::threads::supervision::FailureStatus;

pub(super) fn add_metrics(metrics: &mut Metrics, failures: &[FailureStatus], panics: u64) {
    metrics.counter("quorate_panics_total", "panics in the node's process; each is a bug", panics);
    type Value = fn(&FailureStatus) -> u64;
    let families: [(&str, &str, &str, Value); 3] = [
        ("quorate_component_failures_total", "failures of a thread or task", "counter", |it| {
            it.count
        }),
        ("quorate_component_down", "1 while a thread or task awaits its restart", "gauge", |it| {
            it.is_down.into()
        }),
        (
            "quorate_component_last_failure_timestamp_seconds",
            "when a thread or task last failed",
            "gauge",
            |it| it.unix_ms / 1_000,
        ),
    ];
    for (name, help, kind, value) in families {
        metrics.head(name, help, kind);
        for failure in failures {
            metrics.labelled(name, "component", &failure.name, value(failure));
        }
    }
}
