//! Computes rates for a node and its clients by comparing two samples of their counters.

use std::collections::BTreeMap;

use quorate_server::{NodeStatus, Stats, seconds_between};
use serde::{Deserialize, Serialize};

/// One sample of a node.
#[derive(Default)]
pub(super) struct Sample {
    /// The node's name, such as `n1`.
    pub(super) node: String,
    /// The node's status, or `None` if the node did not respond.
    pub(super) status: Option<NodeStatus>,
    /// The node is listening, but denies access.
    pub(super) closed: bool,
    pub(super) is_worker: bool,
    /// The node's clients by address.
    pub(super) clients: BTreeMap<String, ClientCounts>,
    /// The total number of clients, including any that are not listed in `clients`.
    pub(super) clients_total: usize,
}

/// The response from `/dashboard/clients`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Clients {
    pub(super) clients: Vec<ClientCounts>,
    pub(super) clients_total: usize,
}

/// One client's counters.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct ClientCounts {
    #[serde(skip_serializing)]
    pub(super) peer: String,
    #[serde(skip_serializing)]
    pub(super) port: u16,
    /// `zookeeper` or `etcd`.
    pub(super) service: String,
    /// The session of a ZooKeeper client.
    pub(super) session: Option<String>,
    /// The authenticated user of an etcd client.
    pub(super) user: Option<String>,
    pub(super) outstanding: u64,
    #[serde(skip_serializing)]
    pub(super) received: u64,
    /// The number of watches. For an etcd client, this counts watch streams instead.
    pub(super) watches: u64,
    /// The client's most recent operation. This is the abbreviation used by `cons` for a ZooKeeper
    /// client, or the method name for an etcd client.
    pub(super) last: String,
    /// The mean latency since the client connected, for ZooKeeper clients only.
    pub(super) mean_ms: Option<f64>,
}

/// A node's rates.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct NodeRates {
    pub(super) node: String,
    #[serde(flatten)]
    pub(super) did: Stats,
}

/// A client's rates.
#[derive(Serialize)]
pub(super) struct ClientRates {
    pub(super) address: String,
    pub(super) node: String,
    pub(super) requests_per_s: f64,
    #[serde(flatten)]
    pub(super) counts: ClientCounts,
}

/// Computes a node's rates from two samples. If there is no earlier sample, only the current values
/// are filled in.
pub(super) fn of_node(now: &Sample, before: Option<&Sample>) -> Option<NodeRates> {
    let before = before.and_then(|before| before.status.as_ref());
    let did = Stats::between(now.status.as_ref()?, before);
    Some(NodeRates { node: now.node.clone(), did })
}

/// The rates of a node's clients between two samples.
pub(super) fn of_clients(now: &Sample, before: Option<&Sample>) -> Vec<ClientRates> {
    let Some(status) = &now.status else { return Vec::new() };
    let seconds = before.and_then(|before| seconds_between(status, before.status.as_ref()?));
    let figures = |(address, client): (&String, &ClientCounts)| {
        // If the client is missing from the previous sample, assume that it is new and its counters
        // started at zero.
        let earlier = before.and_then(|before| before.clients.get(address));
        let asked = client.received.saturating_sub(earlier.map_or(0, |earlier| earlier.received));
        ClientRates {
            address: address.clone(),
            node: now.node.clone(),
            requests_per_s: seconds.map_or(0.0, |seconds| asked as f64 / seconds),
            counts: client.clone(),
        }
    };
    now.clients.iter().map(figures).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(uptime_ms: u64, received: u64) -> Sample {
        let status = NodeStatus { pid: 7, uptime_ms, ..NodeStatus::default() };
        let client = ClientCounts { received, ..ClientCounts::default() };
        Sample {
            is_worker: false,
            node: "n1".to_string(),
            status: Some(status),
            clients: [("127.0.0.1:9".to_string(), client)].into(),
            clients_total: 1,
            ..Sample::default()
        }
    }

    #[test]
    fn client_rates_are_measured_since_the_previous_sample() {
        let before = look(1_000, 90);
        let now = look(3_000, 190);
        assert_eq!(of_clients(&now, Some(&before))[0].requests_per_s, 50.0);
        assert_eq!(of_clients(&now, None)[0].requests_per_s, 0.0);
    }
}
