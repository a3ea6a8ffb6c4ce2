//! Supplies this node's data to the dashboards of all members. The data includes the node's status,
//! time series, round-trip times, clients and watches.
//!
//! The node takes a sample every two seconds even if no page is open, so that a new page can draw
//! its plots immediately. This costs one status query per sample and a bounded `history`.
//! Everything else is computed on demand.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_contracts::NodeId;
use quorate_runtime::catalog::Catalog;
use quorate_runtime::catalog::query::{Clients, ListClients, ListSessions, Sessions, Watched};
use quorate_runtime::service::{ChartMetric, Services};
use quorate_runtime::status::{NodeStatus, Stats};
use quorate_runtime::threads::tasks::{keep_running, spawn_local};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::STATUS_TIMEOUT;
use super::history::{History, Point, Range, Series};
use crate::calls::{MemberClient, MemberListed, MemberRequest, WorkerListed};

/// The sampling interval.
const EVERY: Duration = Duration::from_secs(2);
/// The metrics that every node has, in the order of `NODE_KEYS` in `pages/figures.js`.
const STATS: [&str; 15] = [
    "ops",
    "p50",
    "p99",
    "writes",
    "fsyncs",
    "fsync99",
    "log",
    "outstanding",
    "clients",
    "sessions",
    "watches",
    "keys",
    "leases",
    "memory",
    "cpu",
];
/// The shortest interval between round-trip measurements.
const TRIPS_EVERY: Duration = Duration::from_millis(500);

/// Each worker adds this much to the interval at which dashboards get the workers' status.
const INTERVAL_PER_WORKER: Duration = Duration::from_millis(20);

/// The status fields that the dashboard uses. No other fields are sent to the browser.
const USED: [&str; 22] = [
    "id",
    "rack",
    "draining",
    "ports",
    "version",
    "rejections",
    "resident_bytes",
    "segments",
    "segment_bytes",
    "snapshots",
    "snapshot_bytes",
    "unix_ms",
    "clock",
    "uptime_ms",
    "room",
    "disk_free_bytes",
    "certificates",
    "expiries",
    "budgets",
    "writes",
    "groups",
    "views",
];
/// If a service's status has a `serving` field, only these fields and its `dashboard_fields` are sent
/// to the browser. Otherwise, the whole status is sent.
const USED_OF_SERVICES: [&str; 3] = ["serving", "connections", "alarms"];

/// The newest data point that the caller has already received from a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cursor {
    /// Identifies the process that produced the data point. The value changes with every restart.
    pub incarnation: u64,
    /// The data point's timestamp, in milliseconds since that process started.
    pub through_ms: u64,
}

/// The data that a node sends to a dashboard at each poll.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    /// The fields of its status that the pages use.
    pub status: Value,
    /// See [`Cursor::incarnation`].
    #[serde(rename = "life")]
    pub incarnation: u64,
    /// The data points that the caller has not received yet. Each begins with its timestamp.
    pub points: Vec<Value>,
    /// The round-trip time to each member, in microseconds.
    pub trips_us: BTreeMap<NodeId, u64>,
}

/// Each member's answer, or `None` if it gave none.
type Answers<T> = BTreeMap<NodeId, Option<T>>;

/// The result of a dashboard's poll.
pub struct ClusterUpdates {
    /// The member list.
    pub members: BTreeMap<NodeId, MemberListed>,
    /// Each member's response, or `None` if the member did not respond.
    pub answers: Answers<Update>,
    /// The workers' recent status.
    pub workers: BTreeMap<NodeId, WorkerListed>,
}

/// Answers dashboard queries.
#[derive(Clone)]
pub struct Reporter(Rc<Samples>);

struct Samples {
    client: MemberClient,
    incarnation: u64,
    history: RefCell<History>,
    /// The round-trip time to each member, in microseconds.
    trips_us: RefCell<BTreeMap<NodeId, u64>>,
    measured: Cell<Option<Instant>>,
    /// The workers' status, and when to fetch it again.
    workers: RefCell<Option<(BTreeMap<NodeId, WorkerListed>, Instant)>>,
}

impl Reporter {
    /// `incarnation` must be different each time the process starts.
    pub(crate) fn new(client: MemberClient, incarnation: u64) -> Self {
        Self(Rc::new(Samples {
            client,
            incarnation,
            history: RefCell::default(),
            trips_us: RefCell::default(),
            measured: Cell::default(),
            workers: RefCell::default(),
        }))
    }

    pub(crate) fn start_sampling(&self, services: Services) {
        let sampling = self.clone();
        keep_running("dashboard sampling", move || sampling.clone().sample(services.clone()));
    }

    /// The handle used to call the other members.
    pub fn client(&self) -> &MemberClient {
        &self.0.client
    }

    /// This node's status with its certificates, or `None` if the node is shutting down.
    pub async fn status(&self) -> Option<NodeStatus> {
        self.0.client.status().await
    }

    async fn sample(self, services: Services) {
        let mut before: Option<(NodeStatus, Vec<ChartMetric>)> = None;
        loop {
            tokio::time::sleep(EVERY).await;
            let Some(now) = self.0.client.inbox.status().await else { return };
            let figures = services.chart_metrics(&now);
            if let Some((status, earlier)) = &before {
                let seconds = now.uptime_ms.saturating_sub(status.uptime_ms).max(1) as f32 / 1e3;
                let stats = STATS.into_iter().zip(values(&Stats::between(&now, Some(status))));
                let all = stats.chain(figures.iter().map(|it| measure(*it, earlier, seconds)));
                let named = all.map(|(name, value)| (name.to_owned(), value));
                self.0.history.borrow_mut().add(now.uptime_ms, named);
            }
            before = Some((now, figures));
        }
    }

    /// This node's time series of metrics, or `None` if the node is shutting down.
    pub(super) async fn history(&self, range: Range) -> Option<Series> {
        let now_ms = self.0.client.inbox.status().await?.uptime_ms;
        Some(self.0.history.borrow().series(now_ms, range))
    }

    /// Returns this node's dashboard data, or `None` if the node is shutting down.
    pub async fn dashboard_update(&self, seen: Cursor) -> Option<Update> {
        let status = self.status().await?;
        // Only leaders measure round-trip times, because the dashboard shows them only between a
        // leader and its followers.
        if status.groups.iter().any(|group| group.role.is_leader()) {
            self.measure();
        } else {
            self.0.trips_us.borrow_mut().clear();
        }
        let known = if seen.incarnation == self.0.incarnation { seen.through_ms } else { 0 };
        let history = self.0.history.borrow();
        let fresh = history.samples.iter().filter(|point| point.at_ms > known);
        Some(Update {
            status: keep_dashboard_fields(json!(status), self.0.client.catalog),
            incarnation: self.0.incarnation,
            points: fresh.map(|point| point_json(point, &history.names)).collect(),
            trips_us: self.0.trips_us.borrow().clone(),
        })
    }

    /// The clients of all services on this node.
    pub async fn clients(&self) -> Option<Clients> {
        let mut answers = Vec::new();
        for group in self.0.client.catalog.groups() {
            answers.extend(self.0.client.inbox.query(group, ListClients).await);
        }
        answers.into_iter().reduce(Clients::merge)
    }

    /// The cluster's sessions, from the service that has them.
    pub async fn sessions(&self) -> Option<Sessions> {
        for group in self.0.client.catalog.groups() {
            if let Some(sessions) = self.0.client.inbox.query(group, ListSessions).await {
                return Some(sessions);
            }
        }
        None
    }

    /// Lists the clients of this node that are watching an item.
    pub async fn watches(&self, watched: Watched) -> Option<Value> {
        self.0.client.inbox.query(watched.group, watched).await
    }

    fn measure(&self) {
        if self.0.measured.get().is_some_and(|at| at.elapsed() < TRIPS_EVERY) {
            return;
        }
        self.0.measured.set(Some(Instant::now()));
        let MemberClient { own, members, .. } = &self.0.client;
        for member in members.roster().members.into_keys().filter(|member| member != own) {
            spawn_local(self.clone().ping(member));
        }
    }

    async fn ping(self, member: NodeId) {
        let began = Instant::now();
        let answer = self.0.client.ask(member, MemberRequest::Ping, STATUS_TIMEOUT).await;
        let took = began.elapsed().as_micros() as u64;
        let mut trips = self.0.trips_us.borrow_mut();
        if matches!(answer, Ok(Ok(_))) {
            // Use a moving average, so that the displayed number is steady enough to read.
            trips.entry(member).and_modify(|us| *us = (3 * *us + took) / 4).or_insert(took);
        } else {
            trips.remove(&member);
        }
    }

    /// Each member's clients.
    pub async fn all_clients(&self) -> Answers<Clients> {
        self.gather(|_| MemberRequest::Clients, self.clients()).await
    }

    /// The clients that are watching an item on each member.
    pub async fn all_watches(&self, watched: Watched) -> Answers<Value> {
        let request = |_| MemberRequest::Watches(watched.clone());
        self.gather(request, self.watches(watched.clone())).await
    }

    /// Each node's status, and the members' data points after `seen`.
    pub async fn all_updates(&self, seen: BTreeMap<NodeId, Cursor>) -> ClusterUpdates {
        let MemberClient { own, members, catalog, .. } = &self.0.client;
        let members = members.roster().members.into_iter();
        let members = members.map(|(id, it)| (id, MemberListed::new(&it, *catalog))).collect();
        let cursor = |member: NodeId| seen.get(&member).copied().unwrap_or_default();
        let answers = self.gather(
            |member| MemberRequest::Updates(cursor(member)),
            self.dashboard_update(cursor(*own)),
        );
        let (mut answers, workers) = tokio::join!(answers, self.recent_workers());
        if workers.contains_key(own) {
            answers.remove(own);
        }
        ClusterUpdates { members, answers, workers }
    }

    /// Asks the other members in parallel, and adds this node's answer.
    async fn gather<T: DeserializeOwned>(
        &self,
        request: impl Fn(NodeId) -> MemberRequest,
        own_answer: impl Future<Output = Option<T>>,
    ) -> Answers<T> {
        let MemberClient { own, members, .. } = &self.0.client;
        let others = members.roster().members.into_keys().filter(|member| member != own);
        let ask = |to: NodeId| (to, self.0.client.ask(to, request(to), STATUS_TIMEOUT));
        let asked: Vec<_> = others.map(ask).collect();
        let mut answers = BTreeMap::from_iter(own_answer.await.map(|it| (*own, Some(it))));
        for (member, answer) in asked {
            let answer = match answer.await {
                Ok(Ok(json)) => serde_json::from_slice(&json).ok(),
                _ => None,
            };
            answers.insert(member, answer);
        }
        answers
    }

    async fn recent_workers(&self) -> BTreeMap<NodeId, WorkerListed> {
        if let Some((workers, until)) = &*self.0.workers.borrow()
            && Instant::now() < *until
        {
            return workers.clone();
        }
        let mut workers = self.0.client.workers().await;
        for worker in workers.values_mut() {
            worker.status =
                worker.status.take().map(|it| keep_dashboard_fields(it, self.0.client.catalog));
        }
        let until = Instant::now() + INTERVAL_PER_WORKER * workers.len() as u32;
        self.0.workers.replace(Some((workers.clone(), until)));
        workers
    }
}

/// Removes the status fields that the dashboard does not use.
fn keep_dashboard_fields(mut value: Value, catalog: Catalog) -> Value {
    let is_counted = |key: &str| catalog.services().any(|it| it.dashboard_fields.contains(&key));
    let is_used = |key: &str| USED_OF_SERVICES.contains(&key) || is_counted(key);
    let is_service = |key: &str| catalog.services().any(|service| service.name == key);
    if let Some(status) = value.as_object_mut() {
        // A service's fields are either in a nested object or at the top level of the node's
        // status.
        status.retain(|key, part| {
            USED.contains(&&**key)
                || is_used(key)
                || is_service(key)
                || part["serving"].is_boolean()
        });
        for service in status.values_mut().filter(|part| part["serving"].is_boolean()) {
            service.as_object_mut().into_iter().for_each(|part| part.retain(|key, _| is_used(key)));
        }
    }
    value
}

/// A gauge's value, or a counter's rate since the earlier sample.
fn measure(figure: ChartMetric, earlier: &[ChartMetric], seconds: f32) -> (&'static str, f32) {
    match figure {
        ChartMetric::Gauge(name, value) => (name, value as f32),
        ChartMetric::Counter(name, count) => {
            let before = earlier.iter().find_map(|it| match it {
                ChartMetric::Counter(other, count) if *other == name => Some(*count),
                _ => None,
            });
            (name, count.saturating_sub(before.unwrap_or(count)) as f32 / seconds)
        }
    }
}

/// Returns the values in the order of [`STATS`].
fn values(stats: &Stats) -> [f32; STATS.len()] {
    let time = |us: Option<u64>| us.map_or(f32::NAN, |us| us as f32);
    [
        stats.requests_per_s as f32,
        time(stats.p50_us),
        time(stats.p99_us),
        stats.commits_per_s as f32,
        stats.fsyncs_per_s as f32,
        time(stats.fsync_p99_us),
        stats.log_bytes_per_s as f32,
        stats.outstanding as f32,
        stats.clients as f32,
        stats.sessions as f32,
        stats.watches as f32,
        stats.keys as f32,
        stats.leases as f32,
        stats.resident_bytes as f32,
        stats.cpu_percent as f32,
    ]
}

/// Encodes a data point as its timestamp, the values of [`STATS`], and an object with the services' metrics
/// that are not 0. Values below 100 are rounded to one decimal place, and others to integers.
fn point_json(point: &Point, names: &[String]) -> Value {
    let value = |value: &f32| match f64::from(*value) {
        value if value.is_nan() => Value::Null,
        value if value < 100.0 && value.fract() != 0.0 => ((value * 10.0).round() / 10.0).into(),
        value => (value.round() as u64).into(),
    };
    let of_node = point.values.iter().take(STATS.len()).map(value);
    let of_services = names.iter().zip(&point.values).skip(STATS.len());
    let used = of_services.filter(|(_, it)| **it > 0.0).map(|(name, it)| (name.clone(), value(it)));
    std::iter::once(point.at_ms.into()).chain(of_node).chain([used.collect()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::NoStatus;
    use quorate_runtime::catalog::Descriptor;

    #[test]
    fn a_point_has_rounded_values_and_null_for_missing_ones() {
        let stats = Stats {
            requests_per_s: 1234.567,
            p50_us: Some(320),
            commits_per_s: 0.25,
            cpu_percent: 12.34,
            ..Stats::default()
        };
        let names = STATS.into_iter().chain(["one.busy", "one.idle"]).map(str::to_owned);
        let point =
            Point { at_ms: 4_000, values: [&values(&stats)[..], &[7.0, 0.0]].concat().into() };
        let shown = point_json(&point, &Vec::from_iter(names)).to_string();
        assert_eq!(shown, r#"[4000,1235,320,null,0.3,0,null,0,0,0,0,0,0,0,0,12.3,{"one.busy":7}]"#);
    }

    /// The status is filtered because it consists mostly of histograms and counters that the
    /// dashboard does not use.
    #[test]
    fn the_dashboard_status_contains_only_the_fields_that_pages_use() {
        const CATALOG: Catalog = Catalog(&[&Descriptor::new::<NoStatus>(
            "second",
            quorate_runtime::catalog::Backup::Items,
        )]);
        let mut status = json!(<NodeStatus>::default());
        let clients =
            json!({ "serving": false, "connections": 0, "answers_us": [[8, 1]], "zxid": "0x1" });
        status.as_object_mut().unwrap().extend(clients.as_object().unwrap().clone());
        status["first"] = clients;
        status["second"] = json!({ "state": "off" });
        let shown = keep_dashboard_fields(status, CATALOG);
        assert!(
            USED.iter().all(|key| !shown[*key].is_null()
                || matches!(*key, "certificates" | "disk_free_bytes" | "rejections")
                || matches!(*key, "rack" | "draining" | "ports" | "expiries")),
            "{shown}"
        );
        assert!(shown["answers_us"].is_null() && shown["zxid"].is_null(), "{shown}");
        assert_eq!((&shown["serving"], &shown["connections"]), (&json!(false), &json!(0)));
        assert_eq!(shown["first"], json!({ "serving": false, "connections": 0 }));
        assert_eq!(shown["second"]["state"], "off");
    }
}
