//! The etcd section of `/status`.

use quorate_etcd::messages::etcdserverpb::AlarmType;
use quorate_etcd::store::Store;
use quorate_runtime::status::{ClientsStatus, Metrics, ServiceStatus, Stats};
use serde::{Deserialize, Serialize};

/// The store and its clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Statistics for this node's clients. Open streams are not counted as outstanding requests.
    #[serde(flatten)]
    pub clients: ClientsStatus,
    /// The newest revision.
    pub revision: i64,
    /// The oldest readable revision, or -1 before the first compaction.
    pub compacted: i64,
    /// The number of live keys.
    pub keys: u64,
    /// The size of all keys and values, including old revisions.
    pub bytes: u64,
    /// The store size above which writes are refused. It is 0 if the node runs a version that does
    /// not report its quota.
    pub quota_bytes: u64,
    /// Why writes fail. The node reports it in `writes`.
    #[serde(skip)]
    pub writes_refused: Option<String>,
    /// The number of leases in the whole cluster.
    pub leases: usize,
    /// Calls answered since the node started.
    pub answered: u64,
    /// Proposals that were dropped or timed out since the node started.
    pub proposals_failed: u64,
    /// The active alarms, as pairs of member id and etcd alarm type.
    pub alarms: Vec<(u64, i32)>,
    /// The prefix into which an import is unfinished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub importing: Option<String>,
    /// The largest of the users' prefixes, with the bytes of their keys and history.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<(String, u64)>,
    /// A hash of the state. Nodes with the same applied index have the same hash.
    pub digest: String,
}

impl Status {
    pub(crate) fn largest_prefixes(store: &Store) -> Vec<(String, u64)> {
        let mut prefixes: Vec<_> = store.prefixes().filter(|(_, bytes)| *bytes > 0).collect();
        prefixes.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        prefixes.into_iter().take(5).map(|(name, bytes)| (name.into(), bytes)).collect()
    }
}

impl ServiceStatus for Status {
    fn to_json(&self) -> serde_json::Value {
        serde_json::json!({ "kv": self })
    }

    fn clients(&self) -> Option<(&'static str, &ClientsStatus)> {
        Some((crate::DESCRIPTOR.name, &self.clients))
    }

    fn writes_refused(&self) -> Option<&str> {
        self.writes_refused.as_deref()
    }

    fn add_stats(&self, stats: &mut Stats) {
        stats.keys = self.keys;
        stats.leases = self.leases as u64;
    }

    /// Adds metrics for the store's size, quota and alarms. An alarm stays active until it is
    /// disarmed.
    fn add_metrics(&self, metrics: &mut Metrics) {
        metrics.gauge(
            "quorate_kv_bytes",
            "size of all keys and values, including old revisions",
            self.bytes,
        );
        metrics.gauge(
            "quorate_kv_quota_bytes",
            "size above which writes are refused",
            self.quota_bytes,
        );
        let name = "quorate_kv_alarm";
        metrics.head(name, "1 while this alarm of the key/value store is raised", "gauge");
        for alarm in [AlarmType::Nospace, AlarmType::Corrupt] {
            let is_raised = self.alarms.iter().any(|(_, kind)| *kind == alarm as i32);
            metrics.labelled(name, "alarm", alarm.as_str_name(), u8::from(is_raised));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-8: an alarm that blocks writes is visible in the metrics.
    #[test]
    fn alarms_are_exported_as_metrics() {
        let status = Status { alarms: vec![(2, AlarmType::Nospace as i32)], ..Status::default() };
        let mut metrics = Metrics::default();
        status.add_metrics(&mut metrics);
        let text = metrics.to_string();
        assert!(text.contains("\nquorate_kv_alarm{alarm=\"NOSPACE\"} 1\n"), "{text}");
        assert!(text.contains("\nquorate_kv_alarm{alarm=\"CORRUPT\"} 0\n"), "{text}");
    }
}
