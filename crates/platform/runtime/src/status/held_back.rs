//! Reports how long bulk work has been throttled by each resource, and whether it currently is.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Metrics;
use super::metrics::Column;

/// Bulk work counts as held back if it has waited this long within the last second.
const HELD_BACK_MS: u64 = 250;

/// The waits of a node's bulk work for one resource.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BulkWaits {
    /// `disk`, `cores` or `network`.
    pub resource: String,
    /// The sum of all waits since startup.
    pub waited_ms: u64,
    /// Whether bulk work has waited for at least `HELD_BACK_MS` in the last second.
    pub is_held_back: bool,
}

/// Updates the status from each resource's cumulative wait time. Call this once a second.
pub(crate) fn sample_waits(all: &mut Vec<BulkWaits>, sums: [(&str, Duration); 3]) {
    all.resize_with(sums.len(), BulkWaits::default);
    for (waits, (resource, sum)) in all.iter_mut().zip(sums) {
        let waited_ms = sum.as_millis() as u64;
        let is_held_back = waited_ms.saturating_sub(waits.waited_ms) >= HELD_BACK_MS;
        *waits = BulkWaits { resource: resource.into(), waited_ms, is_held_back };
    }
}

pub(super) fn add_metrics(metrics: &mut Metrics, all: &[BulkWaits]) {
    let columns: [Column<BulkWaits, f64>; 2] = [
        ("quorate_bulk_held_back", "1 while bulk work waits for a resource", |it| {
            it.is_held_back.into()
        }),
        ("quorate_bulk_waited_seconds_total", "how long bulk work has waited for it", |it| {
            it.waited_ms as f64 / 1e3
        }),
    ];
    metrics.table(&columns, all.iter().map(|it| ([("resource", &it.resource)], it)));
}
