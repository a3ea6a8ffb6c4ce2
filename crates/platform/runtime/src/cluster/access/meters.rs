//! Counts the load by service and user. The log may drop lines, but these counters miss no request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_contracts::{Histogram, Usage};
use serde::{Deserialize, Serialize};

use super::ADMIN_SERVICE;
use crate::status::{ClientsStatus, Column, Metrics};
use crate::threads::sync::lock;

/// Once there are this many meters, further users share one in each service.
pub(super) const METERS_MAX: usize = 1_000;
const OTHERS: &str = "(others)";
const NAME_BYTES_MAX: usize = 64;

/// The load of one user on one service of a node.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct UserUsage {
    /// The service, or one of its instances.
    pub service: String,
    /// The user's name. It is empty for anonymous clients.
    pub user: String,
    /// The open connections.
    pub clients: u64,
    /// The counters since the node has started.
    #[serde(flatten)]
    pub usage: Usage,
}

impl UserUsage {
    /// Reports the total load of a service's clients under the anonymous user.
    pub fn of_all(service: &str, status: &ClientsStatus) -> Self {
        let durations = Histogram::of_counts(&status.answers_us, status.answers_sum_us);
        let usage = Usage { requests: durations.count(), durations, ..Usage::default() };
        Self {
            service: service.into(),
            clients: status.connections as u64,
            usage,
            ..Self::default()
        }
    }
}

/// Counts for one user and service.
#[derive(Clone)]
pub struct Meter(Arc<Mutex<UserUsage>>);

impl Meter {
    /// Changes the counters.
    pub fn update(&self, change: impl FnOnce(&mut Usage)) {
        change(&mut lock(&self.0).usage);
    }

    /// Counts connections until the result is dropped.
    pub fn connect(&self, count: u64) -> Clients {
        lock(&self.0).clients += count;
        Clients { meter: self.clone(), count }
    }
}

/// Open connections of one user.
pub struct Clients {
    /// The user's meter.
    pub meter: Meter,
    count: u64,
}

impl Clients {
    /// Whether these connections are counted by this meter.
    pub fn are_of(&self, meter: &Meter) -> bool {
        Arc::ptr_eq(&self.meter.0, &meter.0)
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        lock(&self.meter.0).clients -= self.count;
    }
}

#[derive(Default)]
struct OfService {
    users: BTreeMap<String, Meter>,
    failed_logins: u64,
}

/// All meters of a node.
#[derive(Default)]
pub struct Meters(Mutex<BTreeMap<String, OfService>>);

/// Strips the `@INSTANCE` suffix from a service's name.
fn kind_of(service: &str) -> &str {
    service.split('@').next().unwrap_or_default()
}

impl Meters {
    /// Finds or adds a meter.
    pub fn of(&self, service: &str, user: &str) -> Meter {
        let user = &user[..user.floor_char_boundary(NAME_BYTES_MAX)];
        let mut all = lock(&self.0);
        if let Some(meter) = all.get(service).and_then(|it| it.users.get(user)) {
            return meter.clone();
        }
        let is_full = all.values().map(|it| it.users.len()).sum::<usize>() >= METERS_MAX;
        let (service, user) = if is_full { (kind_of(service), OTHERS) } else { (service, user) };
        let new =
            || UserUsage { service: service.into(), user: user.into(), ..UserUsage::default() };
        let users = &mut all.entry(service.into()).or_default().users;
        users.entry(user.into()).or_insert_with(|| Meter(Arc::new(new().into()))).clone()
    }

    pub(super) fn count_failed_logins(&self, service: &str, count: u64) {
        lock(&self.0).entry(kind_of(service).into()).or_default().failed_logins += count;
    }

    /// Reads all meters.
    pub fn read(&self) -> Vec<UserUsage> {
        let all = lock(&self.0);
        all.values().flat_map(|it| it.users.values()).map(|it| lock(&it.0).clone()).collect()
    }

    /// Each service's totals over all its users and instances. The admin port is left out.
    pub fn totals(&self) -> BTreeMap<String, ClientsStatus> {
        let mut sums = BTreeMap::<String, (u64, Usage)>::new();
        for one in self.read().iter().filter(|it| it.service != ADMIN_SERVICE) {
            let (clients, usage) = sums.entry(kind_of(&one.service).into()).or_default();
            (*clients, *usage) = (*clients + one.clients, usage.plus(&one.usage));
        }
        let status = |(clients, Usage { durations, .. })| ClientsStatus {
            serving: true,
            connections: clients as usize,
            answers_us: durations.counts().collect(),
            answers_sum_us: durations.sum_us(),
            ..ClientsStatus::default()
        };
        sums.into_iter().map(|(service, sum)| (service, status(sum))).collect()
    }

    pub(super) fn add_metrics(&self, metrics: &mut Metrics) {
        let columns: [Column<UserUsage, f64>; 6] = [
            ("quorate_user_clients", "a user's open connections", |it| it.clients as f64),
            ("quorate_user_requests_total", "a user's requests", |it| it.usage.requests as f64),
            ("quorate_user_errors_total", "a user's requests that were refused or failed", |it| {
                it.usage.errors as f64
            }),
            ("quorate_user_received_bytes_total", "bytes from a user's clients", |it| {
                it.usage.received_bytes as f64
            }),
            ("quorate_user_sent_bytes_total", "bytes to a user's clients", |it| {
                it.usage.sent_bytes as f64
            }),
            ("quorate_user_answer_seconds_total", "how long a user's clients waited", |it| {
                it.usage.durations.sum_us() as f64 / 1e6
            }),
        ];
        let all = self.read();
        let rows = all.iter().map(|it| ([("service", &it.service), ("user", &it.user)], it));
        metrics.table(&columns, rows);
        let name = "quorate_failed_logins_total";
        metrics.head(name, "logins and requests whose credential was refused", "counter");
        for (service, of_service) in lock(&self.0).iter().filter(|(it, _)| !it.contains('@')) {
            metrics.labelled(name, "service", service, of_service.failed_logins);
        }
    }
}
