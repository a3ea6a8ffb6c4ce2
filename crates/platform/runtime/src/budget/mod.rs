//! Divides the node's memory, file descriptors and disk space among its services. `docs/running/budgets.md`
//! describes the rules for operators.
//!
//! | file | what it does |
//! | --- | --- |
//! | `resources` | reads the limits of the host, the cgroup and the process |
//! | `plan` | divides them into a reserve and the services' shares |
//! | `demand` | tracks each service's demand for memory from the pool |
//! | `meter` | tracks the usage of a limited resource |
//! | `buffers` | fits the log's buffers into the reserve |
//! | `trimming` | decides when to return freed memory |

mod buffers;
mod demand;
mod meter;
mod plan;
mod resources;
mod trimming;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_roster::{Placement, Records};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::os::{open_files, release_free_memory, resident_bytes};
use crate::threads::sync::{Mutex, lock};
use crate::threads::tasks::spawn_blocking;

pub use buffers::Buffers;
pub use demand::{Demand, DemandGauge, Sizing};
use meter::Pool;
pub use meter::{Meter, MeterStatus, Taken, Unit};
pub use plan::{Claim, Plan, Share, Weights};
pub use resources::{MemorySource, Resources};
use trimming::Trimming;

/// The name under which the node's own meters appear, in place of a service's.
pub const NODE: &str = "node";

/// How often the node samples its own resource usage.
const SAMPLE_EVERY: Duration = Duration::from_secs(2);

/// A port of the node itself.
#[derive(Clone, Copy, Debug)]
pub enum OwnPort {
    /// The admin port.
    Admin,
    /// The metrics port.
    Metrics,
    /// The member port. Only connections that have not authenticated count.
    Members,
}

/// A service's part of the pool of memory, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Granted {
    /// The memory that the service is currently granted.
    pub bytes: u64,
    /// The most that it could be granted if no other service grew.
    pub most: u64,
}

/// How much data a service can hold, as reported in `/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capacity {
    /// The service.
    pub service: String,
    /// The size of its data on this node.
    pub used_bytes: u64,
    /// How much more fits if no other service grows.
    pub free_bytes: u64,
}

/// The memory that each node has for the replicas of named instances, including what those have already
/// reserved.
#[derive(Clone, Debug, Default)]
pub struct InstanceCapacity {
    /// The bytes on each node.
    pub bytes: BTreeMap<NodeId, u64>,
    /// Whether every service has reported its demand. In a new cluster, the capacity grows until then.
    pub is_final: bool,
}

/// Computes the capacity for named instances from a node's plan, the services' memory claims and the
/// placement.
pub type CapacityFinder = fn(&Plan, &Records, &Placement, service: &str) -> InstanceCapacity;

/// The services' shares, and all meters. Clones share the meters.
#[derive(Clone)]
pub struct Budgets(Arc<BudgetState>);

struct BudgetState {
    plan: Plan,
    pool: Arc<Pool>,
    meters: Mutex<Vec<Meter>>,
    grants: watch::Sender<BTreeMap<String, Granted>>,
    demands: Mutex<BTreeMap<String, DemandGauge>>,
    demand_changed: Arc<Notify>,
    find_room: OnceLock<CapacityFinder>,
}

impl Budgets {
    /// Starts without any meter.
    pub fn new(plan: Plan) -> Self {
        let pool = Arc::new(Pool::new(plan.common_descriptors));
        let (meters, grants, demands, demand_changed) = Default::default();
        let find_room = OnceLock::new();
        Self(Arc::new(BudgetState {
            plan,
            pool,
            meters,
            grants,
            demands,
            demand_changed,
            find_room,
        }))
    }

    /// How the node's resources are divided.
    pub fn plan(&self) -> &Plan {
        &self.0.plan
    }

    /// Returns the resources that a service may use, including its child processes. A service that is
    /// disabled on this node still gets a share, because the node may hold a replica of the service's data.
    pub fn share(&self, service: &str) -> Share {
        Share { granted_bytes: self.granted(service).bytes, ..self.0.plan.share(service) }
    }

    fn granted(&self, service: &str) -> Granted {
        let bytes = self.0.plan.share(service).memory_bytes;
        self.0.grants.borrow().get(service).copied().unwrap_or(Granted { bytes, most: bytes })
    }

    /// Replaces the services' memory grants. The services must be reconfigured before the new grants take
    /// effect.
    pub fn set_grants(&self, new: BTreeMap<String, Granted>) {
        self.0.grants.send_if_modified(|grants| {
            let old = std::mem::replace(grants, new);
            old.values().map(|it| it.bytes).ne(grants.values().map(|it| it.bytes))
        });
    }

    /// Installs the function that implements [`Self::capacity_for_instances`]. The pool's manager provides
    /// it.
    pub fn set_capacity_finder(&self, find: CapacityFinder) {
        _ = self.0.find_room.set(find);
    }

    /// The memory that the pool leaves for a service's named instances.
    pub fn capacity_for_instances(
        &self,
        records: &Records,
        placement: &Placement,
        service: &str,
    ) -> InstanceCapacity {
        let find = self.0.find_room.get();
        find.map(|find| find(&self.0.plan, records, placement, service)).unwrap_or_default()
    }

    /// Subscribes to changes of the grants.
    pub fn watch_grants(&self) -> watch::Receiver<BTreeMap<String, Granted>> {
        self.0.grants.subscribe()
    }

    /// Returns the gauge through which a service reports its memory demand.
    pub fn demand(&self, service: &str) -> DemandGauge {
        let new = || DemandGauge::new(self.0.demand_changed.clone());
        lock(&self.0.demands).entry(service.to_owned()).or_insert_with(new).clone()
    }

    /// Waits until any demand has changed noticeably. Only one task may wait.
    pub async fn demand_changed(&self) {
        self.0.demand_changed.notified().await;
    }

    /// The capacity of each service that stores data.
    pub fn capacities(&self) -> Vec<Capacity> {
        let capacity = |(service, _): (&str, Share)| {
            let most = self.0.plan.data_bytes(service, self.granted(service).most)?;
            let Demand { data_bytes, configured_bytes, .. } = self.demand(service).get();
            let (used_bytes, limit) = match self.demand(service).on_disk() {
                Some(meter) => (meter.used(), meter.limit()),
                None => (data_bytes.unwrap_or(0), configured_bytes.unwrap_or(most)),
            };
            let free_bytes = limit.saturating_sub(used_bytes);
            Some(Capacity { service: service.to_owned(), used_bytes, free_bytes })
        };
        self.0.plan.shares().filter_map(capacity).collect()
    }

    /// Returns a meter that appears in the status, the metrics and the dashboard. Asking for the
    /// same meter again returns it with the new limit.
    pub fn meter(&self, service: &str, name: &'static str, unit: Unit, limit: u64) -> Meter {
        let mut meters = lock(&self.0.meters);
        if let Some(known) = meters.iter().find(|it| it.service() == service && it.name() == name) {
            known.set_limit(limit);
            return known.clone();
        }
        let own =
            if unit == Unit::Descriptors { self.0.plan.own_descriptors(service) } else { None };
        let account = own.map(|own| self.0.pool.account(service, own));
        let meter = Meter::with_account(service, name, unit, limit, account);
        meters.push(meter.clone());
        meter
    }

    /// The meter for a port's connections. Each port has its own part of the reserve.
    pub fn own_port(&self, port: OwnPort) -> Meter {
        let (name, eighths) = match port {
            OwnPort::Admin => ("admin_connections", 4),
            OwnPort::Metrics => ("metrics_connections", 1),
            OwnPort::Members => ("member_handshakes", 2),
        };
        let limit = (self.0.plan.own_port_descriptors() / 8 * eighths).max(4);
        self.meter(NODE, name, Unit::Descriptors, limit)
    }

    /// The sizes of the log's buffers.
    pub fn buffers(&self) -> Buffers {
        Buffers(self.0.plan.reserve.memory_bytes)
    }

    /// Keeps the meters of the node's process up to date, and returns freed memory to the system when the
    /// data shrinks.
    pub async fn watch(self) {
        let Resources { memory_bytes, descriptors, .. } = self.0.plan.resources;
        let memory = self.meter(NODE, "memory", Unit::Bytes, memory_bytes);
        let files = self.meter(NODE, "descriptors", Unit::Descriptors, descriptors as u64);
        let mut trimming = Trimming::default();
        loop {
            memory.set(resident_bytes());
            files.set(open_files::count());
            let held = self.status().into_iter().filter(|it| it.unit == Unit::Bytes);
            if trimming.is_due(held.filter(|it| it.service != NODE).map(|it| it.used).sum()) {
                spawn_blocking(release_free_memory);
            }
            tokio::time::sleep(SAMPLE_EVERY).await;
        }
    }

    /// The current values of all meters, by service.
    pub fn status(&self) -> Vec<MeterStatus> {
        let mut all: Vec<_> = lock(&self.0.meters).iter().map(Meter::status).collect();
        all.sort_by(|a, b| a.service.cmp(&b.service));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BudgetConfig;

    fn budgets(descriptors: usize) -> Budgets {
        let claim =
            |service| Claim { service, weights: Weights::DEFAULT, sizing: None, is_on: true };
        let resources = Resources { descriptors, ..plan::tests::small_host() };
        Budgets::new(Plan::new(&BudgetConfig::default(), resources, &[claim("a"), claim("b")]))
    }

    #[test]
    fn a_meter_is_listed_once_and_keeps_its_counts() {
        let budgets = budgets(1_024);
        budgets.meter("a", "data", Unit::Bytes, 10).set(7);
        budgets.meter("a", "data", Unit::Bytes, 20).count_refusal();
        let [only] = &budgets.status()[..] else { panic!("not one meter") };
        assert_eq!((only.used, only.limit, only.refusals), (7, 20, 1));
    }

    /// Fills a service's share of descriptors.
    fn flood(budgets: &Budgets, service: &str) -> Vec<Taken> {
        let limit = budgets.share(service).descriptors as u64;
        let meter = budgets.meter(service, "connections", Unit::Descriptors, limit);
        std::iter::from_fn(|| meter.try_take(1)).collect()
    }

    #[test]
    fn one_service_may_use_most_of_many_descriptors_but_not_the_others_own() {
        let budgets = budgets(20_000);
        let first = flood(&budgets, "a");
        let second = flood(&budgets, "b");
        assert!(first.len() > 15_000 && second.len() > 1_000, "{} {}", first.len(), second.len());
        assert!(first.len() + second.len() + budgets.plan().reserve.descriptors <= 20_000);
        let most = first.len();
        drop((first, second));
        assert_eq!(flood(&budgets, "b").len(), most);
    }
}
