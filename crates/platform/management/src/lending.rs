//! Reports this node's services' demand for the shared memory pool, and applies the grants that
//! `quorate_controller::lending` decides on. Memory that no service has claimed is available to named
//! instances. The pool shrinks by the amount that those reserve on the fullest member.

use std::collections::BTreeMap;

use quorate_chain::Instances;
use quorate_contracts::NodeId;
use quorate_controller::lending::{Claims, Grant, LoanRequest, Pool, Terms};
use quorate_manager::inputs::{MemoryDemand, MemoryDemands};
use quorate_roster::{NodeRow, Placement, Replicas, Role};
use quorate_runtime::budget::{Budgets, Demand, Granted, InstanceCapacity, Plan};
use quorate_runtime::cluster::records::{ClusterRecords, Records};
use quorate_runtime::config::MemberAddress;
use quorate_runtime::members::PlacementWatch;
use quorate_runtime::threads::tasks::spawn_essential;

/// The pseudo-service under which the pool accounts for the reservations of named instances.
const INSTANCES: &str = "named instances";

/// The pool, as a node sees it.
#[derive(Clone)]
pub(crate) struct Lending {
    budgets: Budgets,
    records: ClusterRecords,
    placement: PlacementWatch,
    node: NodeId,
    is_worker: bool,
}

impl Lending {
    /// Sets the grants at once, so that a service starts with the loans that the node has stored.
    pub(crate) fn start(
        budgets: &Budgets,
        records: &ClusterRecords,
        placement: PlacementWatch,
        own: &MemberAddress,
    ) -> Self {
        let lending = Self {
            budgets: budgets.clone(),
            records: records.clone(),
            placement,
            node: own.id,
            is_worker: own.worker,
        };
        lending.grant();
        budgets.set_capacity_finder(capacity_for_instances);
        spawn_essential("grants of memory", lending.clone().follow());
        lending
    }

    /// Recomputes the services' grants. While the claims record is malformed, the grants stay unchanged.
    fn grant(&self) {
        let own = self.budgets.plan();
        let records = self.records.current();
        let placement = self.placement.borrow().clone();
        let reserved = Instances::read(&records).reserved();
        let pool = pool(own, &placement, &reserved);
        let Ok(claims) = Claims::read(&records) else { return };
        let mut grants = pool.grants(&claims);
        grants.remove(INSTANCES);
        let reserved_here = reserved.get(&self.node).copied().unwrap_or(0);
        let granted = grants.into_iter().map(|(service, Grant { bytes, most })| {
            let here = |bytes| match self.is_worker {
                true => on_worker(own, &service, &pool, bytes, reserved_here),
                false => on_member(own, &service, &pool, bytes),
            };
            let granted = Granted { bytes: here(bytes), most: here(most) };
            (service, granted)
        });
        self.budgets.set_grants(granted.collect());
    }

    /// Keeps the grants in line with the record and the nodes.
    async fn follow(mut self) {
        let mut records = self.records.watch();
        loop {
            self.grant();
            tokio::select! {
                Ok(()) = records.changed() => {}
                Ok(()) = self.placement.changed() => {}
                else => return,
            }
        }
    }

    /// Returns the services' demands, or `None` if the size of the pool is not known.
    pub(crate) fn demands(&self, records: &Records) -> Option<MemoryDemands> {
        let own = self.budgets.plan();
        let placement = self.placement.borrow().clone();
        // A worker cannot size the pool from its own plan, which lacks the services that run only on voters.
        if self.is_worker && smallest_voter(&placement).is_none() {
            return None;
        }
        let pool = pool(own, &placement, &Instances::read_all(records).ok()?.reserved());
        let demand_of = |(service, terms): (&String, &Terms)| {
            let demand = self.budgets.demand(service).get();
            let request = loan_request(own, service, terms.share, demand);
            let Demand { leads, stands_in, .. } = demand;
            (service.clone(), MemoryDemand { request, leads, stands_in })
        };
        let services =
            pool.0.iter().filter(|(name, _)| *name != INSTANCES).map(demand_of).collect();
        Some(MemoryDemands { pool, services })
    }
}

fn smallest_voter(placement: &Placement) -> Option<&NodeRow> {
    let rows = placement.table.nodes.iter();
    let voters = rows.filter(|(node, _)| placement.role(**node) == Some(Role::Voter));
    voters.map(|(_, row)| row).min_by_key(|row| row.registration.memory_bytes)
}

/// Computes the pool from the memory that the smallest voter last reported. A service's loan is also limited
/// by each worker that holds its data.
fn pool(own: &Plan, placement: &Placement, reserved: &BTreeMap<NodeId, u64>) -> Pool {
    let plan_of = |row| plan_of(own, row);
    let plan = smallest_voter(placement).map_or_else(|| own.clone(), plan_of);
    let terms = plan.shares().map(|(service, share)| {
        let groups = placement.table.groups.values().filter(|group| group.service == service);
        let holders = groups.filter_map(|group| match &group.replicas {
            Replicas::Chain { nodes, .. } => Some(nodes),
            Replicas::Raft => None,
        });
        let rows = holders.flatten().filter_map(|node| placement.table.nodes.get(node));
        let most = rows.map(|row| plan_of(row).most(service)).fold(plan.most(service), u64::min);
        let floor = plan.floor(service);
        let share = share.memory_bytes;
        (service.to_owned(), Terms { floor, share, most: most.max(share) })
    });
    let mut pool = Pool(terms.collect());
    let on_members = placement.roster.members.keys().filter_map(|node| reserved.get(node));
    pool.reserve(INSTANCES, on_members.max().copied().unwrap_or(0));
    pool
}

fn plan_of(own: &Plan, NodeRow { registration, .. }: &NodeRow) -> Plan {
    own.for_node(registration.memory_bytes, |service| registration.services.contains(service))
}

/// Computes each node's memory for named instances. On a member, that is the memory that no service has
/// claimed. On a worker, it is the memory above the floors of the services that need no more than their
/// floors.
fn capacity_for_instances(
    own: &Plan,
    records: &Records,
    placement: &Placement,
    service: &str,
) -> InstanceCapacity {
    let Ok(claims) = Claims::read(records) else { return InstanceCapacity::default() };
    let mut pool = pool(own, placement, &BTreeMap::new());
    pool.0.remove(INSTANCES);
    let holds_chain = |node| {
        let mut rows = placement.table.groups.values().filter(|group| group.service == service);
        rows.any(
            |row| matches!(&row.replicas, Replicas::Chain { nodes, .. } if nodes.contains(node)),
        )
    };
    let on_worker = |node, row| {
        let plan = plan_of(own, row);
        let kept = |name: &str, share: u64| match pool
            .0
            .get(name)
            .map(|it| (it, pool.taken(&claims, name)))
        {
            _ if name == service && !holds_chain(node) => plan.floor(name),
            Some((terms, taken)) if taken <= terms.floor => plan.floor(name),
            Some((_, taken)) if name == service => taken.max(plan.floor(name)),
            _ => share,
        };
        let all: u64 = plan.shares().map(|(_, share)| share.memory_bytes).sum();
        all.saturating_sub(plan.shares().map(|(name, share)| kept(name, share.memory_bytes)).sum())
    };
    let bytes = placement.table.nodes.iter().map(|(node, row)| match placement.role(*node) {
        Some(Role::Worker) => (*node, on_worker(node, row)),
        _ => (*node, pool.unclaimed(&claims)),
    });
    let is_final = pool.0.keys().all(|service| claims.contains(service));
    InstanceCapacity { bytes: bytes.collect(), is_final }
}

/// Converts a grant, which is sized for the smallest voter, to this member. A larger node has more to lend.
fn on_member(own: &Plan, service: &str, pool: &Pool, bytes: u64) -> u64 {
    let share = own.share(service).memory_bytes;
    match pool.0[service].share.checked_sub(bytes) {
        None => bytes.min(own.most(service)).max(share),
        Some(lent) => share.saturating_sub(lent).max(own.floor(service)),
    }
}

/// Converts a grant to this worker. A service that stores data keeps at least its share, because a worker
/// holds too little of the borrowed data to need loans between services. Reservations of named instances
/// first use the memory that those services can spare. Any excess comes out of the services that run
/// programs.
fn on_worker(own: &Plan, service: &str, pool: &Pool, bytes: u64, reserved: u64) -> u64 {
    let share = own.share(service).memory_bytes;
    if own.sizing(service).is_some() {
        return on_member(own, service, pool, bytes).max(share);
    }
    let spare = |stores_data: bool| -> u64 {
        let shares = own.shares().filter(|(name, _)| own.sizing(name).is_some() == stores_data);
        shares.map(|(name, share)| share.memory_bytes - own.floor(name)).sum()
    };
    let missing = u128::from(reserved.saturating_sub(spare(true)).min(spare(false)));
    let part = missing * u128::from(share - own.floor(service)) / u128::from(spare(false).max(1));
    share - part as u64
}

/// Converts a service's demand into a request to the pool. A service that runs programs requests its whole
/// share as soon as it is used.
fn loan_request(own: &Plan, service: &str, share: u64, demand: Demand) -> LoanRequest {
    let is_used = demand.data_bytes.is_some();
    let Some(sizing) = own.sizing(service) else {
        return LoanRequest { bytes: if is_used { share } else { 0 }, promised: 0, is_used };
    };
    let data_bytes = demand.data_bytes.map_or(0, |bytes| sizing.with_room(bytes, share));
    let bytes = sizing.grant_for(data_bytes, share);
    match demand.configured_bytes.map(|limit| sizing.grant_for(limit, share)) {
        Some(promised) => LoanRequest { bytes: bytes.max(share).min(promised), promised, is_used },
        None => LoanRequest { bytes, promised: 0, is_used },
    }
}
