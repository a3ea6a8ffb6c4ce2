//! The metrics of failed threads and tasks.

use super::{Column, Metrics};
use crate::threads::supervision::FailureStatus;

pub(super) fn add_metrics(metrics: &mut Metrics, failures: &[FailureStatus], panics: u64) {
    metrics.counter("quorate_panics_total", "panics in the node's process; each is a bug", panics);
    let columns: [Column<FailureStatus>; 3] = [
        ("quorate_component_failures_total", "failures of a thread or task", |it| it.count),
        ("quorate_component_down", "1 while a thread or task awaits its restart", |it| {
            it.is_down.into()
        }),
        (
            "quorate_component_last_failure_timestamp_seconds",
            "when a thread or task last failed",
            |it| it.unix_ms / 1_000,
        ),
    ];
    metrics.table(&columns, failures.iter().map(|it| ([("component", &it.name)], it)));
}
