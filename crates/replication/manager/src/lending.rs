//! Claims memory for the services that this node leads. `quorate_controller::lending` decides how much they get.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_controller::lending::Claims;

use crate::Node;
use crate::effects::{Effect, Query};
use crate::inputs::MemoryDemands;
use crate::waiting::first;

/// A service gives memory back once its claim has exceeded its demand for this long.
const EXCESS_FOR: Duration = Duration::from_secs(4);
/// The interval for rechecking a claim that exceeds the demand, or that could not be committed.
const RETRY: Duration = Duration::from_millis(500);

/// Since when each service's claim has exceeded its demand.
type Excesses = BTreeMap<String, Time>;

impl Node {
    /// Keeps the claims in line with the services' demand.
    pub(crate) async fn keep_memory_claimed(&self) {
        let mut excesses = Excesses::new();
        loop {
            let seen = self.observed().demand_changes;
            let demand_change = self.until(|| self.observed().demand_changes != seen);
            let changed =
                first(demand_change, first(self.records_change(), self.placement_change()));
            let records = self.records();
            let ask = |done| Effect::Query(Query::MemoryDemands(records.clone(), done));
            // If the record is malformed, the free memory is unknown, so no claim is changed.
            if let Some(demands) = self.ask(ask).await
                && let Ok(old) = Claims::read(&records)
            {
                let new = adapt(self.now(), &demands, old.clone(), &mut excesses);
                if new != old && self.commit(vec![new.put(&records)]).await.is_err() {
                    // After a conflict, the records have changed already, so this wait ends at once.
                    self.timeout(
                        RETRY,
                        self.until(|| self.records().version() != records.version()),
                    )
                    .await;
                    continue;
                }
            } else {
                excesses.clear();
            }
            if excesses.is_empty() {
                changed.await;
            } else {
                self.timeout(RETRY, changed).await;
            }
        }
    }
}

fn adapt(
    now: Time,
    demands: &MemoryDemands,
    mut claims: Claims,
    excesses: &mut Excesses,
) -> Claims {
    let MemoryDemands { pool, services } = demands;
    let earlier = std::mem::take(excesses);
    for (service, demand) in services {
        if demand.leads && pool.has_excess(&claims, service, demand.request) {
            excesses.insert(service.clone(), earlier.get(service).copied().unwrap_or(now));
        }
        let may_fall = excesses.get(service).is_some_and(|since| now.since(*since) >= EXCESS_FOR);
        if demand.leads || demand.stands_in && !claims.contains(service) {
            pool.claim(&mut claims, service, demand.request, may_fall);
        }
    }
    claims
}

#[cfg(test)]
mod tests {
    use quorate_controller::lending::{LoanRequest, Pool, Terms};

    use super::*;
    use crate::inputs::MemoryDemand;

    #[test]
    fn a_voter_that_stands_in_makes_only_the_first_claim() {
        let terms = Terms { floor: 10, share: 100, most: 190 };
        let pool = Pool(["cache", "other"].map(|name| (name.into(), terms)).into());
        let adapt = |claims, stands_in, promised| {
            let request = LoanRequest { promised, ..LoanRequest::default() };
            let demand = MemoryDemand { request, leads: false, stands_in };
            let services = [("cache".into(), demand), ("other".into(), MemoryDemand::default())];
            let demands = MemoryDemands { pool: pool.clone(), services: services.into() };
            adapt(Time::ZERO, &demands, claims, &mut Excesses::new())
        };
        assert_eq!(adapt(Claims::default(), false, 0), Claims::default());
        let claims = adapt(Claims::default(), true, 0);
        assert!(claims.contains("cache") && !claims.contains("other"));
        assert_eq!(adapt(claims.clone(), true, 150), claims);
    }
}
