//! Counts S3 requests by operation and bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::StatusCode;
use quorate_runtime::service::ChartMetric;
use quorate_runtime::status::Metrics;
use quorate_s3::Served;

/// Further buckets are counted under the empty name.
const SERIES_MAX: usize = 1_000;

const COUNTERS: [(&str, &str); 6] = [
    ("requests", "S3 requests"),
    ("client_errors", "S3 responses with a status of 400 to 499"),
    ("server_errors", "S3 responses with a status of 500 or more"),
    ("received_bytes", "bytes in the bodies of S3 requests"),
    ("sent_bytes", "bytes in the bodies of S3 responses"),
    ("request_seconds", "time until the S3 responses began"),
];

/// The values of [`COUNTERS`] for each operation and bucket.
#[derive(Default)]
pub(crate) struct Requests(BTreeMap<Served, [f64; COUNTERS.len()]>);

impl Requests {
    pub(super) fn count(
        &mut self,
        served: &Served,
        status: StatusCode,
        received: u64,
        sent: u64,
        took: Duration,
    ) {
        let [of_client, of_server] =
            [status.is_client_error(), status.is_server_error()].map(f64::from);
        let values = [1.0, of_client, of_server, received as f64, sent as f64, took.as_secs_f64()];
        let has_room = self.0.len() < SERIES_MAX;
        let sums = match self.0.get_mut(served) {
            Some(sums) => sums,
            None if has_room => self.0.entry(served.clone()).or_default(),
            None => self.0.entry(Served { bucket: String::new(), ..*served }).or_default(),
        };
        sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
    }

    pub(crate) fn chart_metrics(&self) -> [ChartMetric; 4] {
        let total = |at: usize| self.0.values().map(|values| values[at]).sum::<f64>() as u64;
        [("s3.requests", 0), ("s3.errors", 2), ("s3.received", 3), ("s3.sent", 4)]
            .map(|(name, at)| ChartMetric::Counter(name, total(at)))
    }

    pub(crate) fn add_metrics(&self, metrics: &mut Metrics) {
        if self.0.is_empty() {
            return;
        }
        for (at, (name, help)) in COUNTERS.into_iter().enumerate() {
            let name = format!("quorate_s3_{name}_total");
            metrics.head(&name, help, "counter");
            for (Served { operation, bucket }, values) in &self.0 {
                let labels = [("operation", operation.to_string()), ("bucket", bucket.to_string())];
                metrics.sample(&name, &labels, values[at]);
            }
        }
    }
}
