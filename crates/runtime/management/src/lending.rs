//! Claims memory for the services that this node leads, and gives all its services their grants.
//! `quorate_controller::lending` decides.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_controller::lending::{Claims, Grant, Pool, Terms, Wish};
use quorate_roster::{NodeRow, Placement, Replicas, Role};
use quorate_runtime::budget::{Budgets, Demand, Granted, Plan};
use quorate_runtime::level::{ClusterLevel, MEMORY_POOL};
use quorate_runtime::members::PlacementWatch;
use quorate_runtime::records::{ClusterRecords, RecordError, Records};
use quorate_runtime::tasks::spawn_essential;
use tokio::time::{Instant, sleep};

/// A service gives memory back once it has had too much for this long.
const EXCESS_FOR: Duration = Duration::from_secs(4);
/// How soon a claim is looked at again while it has an excess, or after it has failed.
const RETRY: Duration = Duration::from_millis(500);

/// The pool, as a node sees it.
#[derive(Clone)]
pub(crate) struct Lending {
    budgets: Budgets,
    records: ClusterRecords,
    placement: PlacementWatch,
    is_worker: bool,
}

impl Lending {
    /// Sets the grants at once, so that a service starts with the loans that the node has stored.
    pub(crate) fn start(
        budgets: &Budgets,
        records: &ClusterRecords,
        placement: PlacementWatch,
        is_worker: bool,
    ) -> Self {
        let lending =
            Self { budgets: budgets.clone(), records: records.clone(), placement, is_worker };
        lending.grant();
        spawn_essential("grants of memory", lending.clone().follow());
        lending
    }

    fn grant(&self) {
        let (own, claims) = (self.budgets.plan(), Claims::read(&self.records.current()));
        let pool = pool(own, &self.placement.borrow());
        let granted = pool.grants(&claims).into_iter().map(|(service, Grant { bytes, most })| {
            let here = |bytes| on_this_node(own, self.is_worker, &service, &pool, bytes);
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

    /// Keeps the claims of the services that this node leads in line with their demand.
    pub(crate) async fn claim(mut self, level: ClusterLevel) {
        level.reached(MEMORY_POOL).await;
        let (mut records, mut excess_since) = (self.records.watch(), BTreeMap::new());
        loop {
            let plan = |records: &Records| {
                let claims = self.adapt(Claims::read(records), &mut excess_since);
                Ok::<_, RecordError>((Vec::from_iter(claims.map(|it| it.put(records))), ()))
            };
            if self.records.update(plan).await.is_err() {
                sleep(RETRY).await;
                continue;
            }
            tokio::select! {
                () = self.budgets.demand_changed() => {}
                () = sleep(RETRY), if !excess_since.is_empty() => {}
                Ok(()) = records.changed() => {}
                Ok(()) = self.placement.changed() => {}
            }
        }
    }

    /// Returns the new claims, if they differ.
    fn adapt(&self, old: Claims, excess_since: &mut BTreeMap<String, Instant>) -> Option<Claims> {
        let (own, placement) = (self.budgets.plan(), self.placement.borrow().clone());
        // A worker's own plan lacks the services that run only on voters.
        if self.is_worker && smallest_voter(&placement).is_none() {
            return None;
        }
        let (pool, mut claims) = (pool(own, &placement), old.clone());
        let earlier = std::mem::take(excess_since);
        for (service, terms) in &pool.0 {
            let demand = self.budgets.demand(service).get();
            let wish = wish(own, service, terms.share, demand);
            if demand.leads && pool.has_excess(&claims, service, wish) {
                let since = earlier.get(service).copied().unwrap_or_else(Instant::now);
                excess_since.insert(service.clone(), since);
            }
            let may_fall = excess_since.get(service).is_some_and(|it| it.elapsed() >= EXCESS_FOR);
            if demand.leads || demand.stands_in && !claims.contains(service) {
                pool.claim(&mut claims, service, wish, may_fall);
            }
        }
        (claims != old).then_some(claims)
    }
}

fn smallest_voter(placement: &Placement) -> Option<&NodeRow> {
    let rows = placement.table.nodes.iter();
    let voters = rows.filter(|(node, _)| placement.role(**node) == Some(Role::Voter));
    voters.map(|(_, row)| row).min_by_key(|row| row.registration.memory_bytes)
}

/// The pool of the smallest voter, by what it has last reported. A worker that holds a service's
/// data limits its loan too.
fn pool(own: &Plan, placement: &Placement) -> Pool {
    let plan_of = |NodeRow { registration, .. }: &NodeRow| {
        own.for_node(registration.memory_bytes, |service| registration.services.contains(service))
    };
    let plan = smallest_voter(placement).map_or_else(|| own.clone(), plan_of);
    let terms = plan.shares().map(|(service, share)| {
        let groups = placement.table.groups.values().filter(|group| group.service == service);
        let holders = groups.filter_map(|group| match &group.replicas {
            Replicas::Chain { nodes, .. } => Some(nodes),
            Replicas::Raft => None,
        });
        let rows = holders.flatten().filter_map(|node| placement.table.nodes.get(node));
        let most = rows.map(|row| plan_of(row).most(service)).fold(plan.most(service), u64::min);
        let (floor, share) = (plan.floor(service), share.memory_bytes);
        (service.to_owned(), Terms { floor, share, most: most.max(share) })
    });
    Pool(terms.collect())
}

/// Translates a grant on the smallest voter. A larger node has more to lend, and a worker holds too
/// little of the borrowed data to lend at all.
fn on_this_node(own: &Plan, is_worker: bool, service: &str, pool: &Pool, bytes: u64) -> u64 {
    let (share, in_pool) = (own.share(service).memory_bytes, pool.0[service].share);
    match in_pool.checked_sub(bytes) {
        None => bytes.min(own.most(service)).max(share),
        Some(_) if is_worker => share,
        Some(lent) => share.saturating_sub(lent).max(own.floor(service)),
    }
}

/// A service that runs programs wants its share as soon as it is used.
fn wish(own: &Plan, service: &str, share: u64, demand: Demand) -> Wish {
    let is_used = demand.data_bytes.is_some();
    let Some(sizing) = own.sizing(service) else {
        return Wish { bytes: if is_used { share } else { 0 }, promised: 0, is_used };
    };
    let data_bytes = demand.data_bytes.map_or(0, |bytes| sizing.with_room(bytes, share));
    let bytes = sizing.grant_for(data_bytes, share);
    match demand.configured_bytes.map(|limit| sizing.grant_for(limit, share)) {
        Some(promised) => Wish { bytes: bytes.max(share).min(promised), promised, is_used },
        None => Wish { bytes, promised: 0, is_used },
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::budget::{Claim, MemorySource, Resources, Sizing, Weights};
    use quorate_runtime::config::BudgetConfig;
    use tokio::sync::watch;

    use super::*;

    fn lending() -> Lending {
        let resources = Resources {
            memory_bytes: 1 << 30,
            memory_source: MemorySource::Cgroup,
            descriptors: 1_024,
            disk_bytes: None,
        };
        let sizing = Some(Sizing::PACED);
        let claim = |service| Claim { service, weights: Weights::DEFAULT, sizing, is_on: true };
        let plan = Plan::new(&BudgetConfig::default(), resources, &["cache", "other"].map(claim));
        Lending {
            budgets: Budgets::new(plan),
            records: ClusterRecords::fixed(Records::default()),
            placement: watch::channel(Placement::default()).1,
            is_worker: false,
        }
    }

    #[test]
    fn a_voter_that_stands_in_makes_only_the_first_claim() {
        let lending = lending();
        let adapt = |claims| lending.adapt(claims, &mut BTreeMap::new());
        assert_eq!(adapt(Claims::default()), None);
        let demand = lending.budgets.demand("cache");
        demand.set_stands_in(true);
        let claims = adapt(Claims::default()).expect("a first claim");
        assert!(claims.contains("cache") && !claims.contains("other"));
        demand.set_configured(Some(100 << 20));
        assert_eq!(adapt(claims), None);
    }
}
