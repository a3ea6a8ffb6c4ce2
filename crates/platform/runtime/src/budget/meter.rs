//! Meters. A meter tracks the usage of one limited resource, and counts the refusals that its limit causes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use serde::{Deserialize, Serialize};

use crate::threads::sync::{Mutex, lock};

/// The unit of a meter.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Unit {
    /// Bytes of memory or disk.
    Bytes,
    /// Connections or open files. All such meters of a service together stay within its share.
    Descriptors,
    /// Anything else, such as watches.
    #[default]
    #[serde(other)]
    Count,
}

/// Tracks the usage of one limited resource. Clones share the counts.
///
/// Either report the usage with [`Self::set`], or let the meter track it with [`Self::try_take`].
#[derive(Clone)]
pub struct Meter(Arc<Counts>);

struct Counts {
    service: String,
    name: &'static str,
    unit: Unit,
    used: AtomicU64,
    limit: AtomicU64,
    refusals: AtomicU64,
    account: Option<Account>,
}

/// A reservation. Its amount counts as used until this guard is dropped.
#[must_use = "dropping it gives the amount back"]
#[derive(Debug)]
pub struct Taken {
    meter: Meter,
    amount: u64,
}

/// A meter's values, as reported in `/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MeterStatus {
    /// The service, or `node`.
    pub service: String,
    /// The name of the limited resource.
    pub name: String,
    /// The unit of `used` and `limit`.
    pub unit: Unit,
    /// The current use.
    pub used: u64,
    /// The limit.
    pub limit: u64,
    /// How often the limit has caused a refusal since the node started.
    pub refusals: u64,
}

impl MeterStatus {
    /// Whether at least four fifths of the limit are used.
    pub fn is_near_limit(&self) -> bool {
        self.limit > 0 && self.used >= self.limit - self.limit / 5
    }
}

impl Meter {
    /// Returns a meter that operators do not see. A node's meters come from `Budgets::meter`.
    pub fn unlisted(name: &'static str, unit: Unit, limit: u64) -> Self {
        Self::with_account("", name, unit, limit, None)
    }

    pub(super) fn with_account(
        service: &str,
        name: &'static str,
        unit: Unit,
        limit: u64,
        account: Option<Account>,
    ) -> Self {
        let service = service.to_owned();
        let limit = limit.into();
        let (used, refusals) = Default::default();
        Self(Arc::new(Counts { service, name, unit, used, limit, refusals, account }))
    }

    /// Reports the current use, which may exceed the limit.
    pub fn set(&self, used: u64) {
        self.0.used.store(used, Relaxed);
    }

    /// Changes the limit. Existing reservations stay valid, even if they exceed the new limit.
    pub fn set_limit(&self, limit: u64) {
        self.0.limit.store(limit, Relaxed);
    }

    /// Reserves an amount if it fits within the limit. A failure does not count as a refusal, because the
    /// caller may wait and try again.
    pub fn try_take(&self, amount: u64) -> Option<Taken> {
        let add = |used: u64| used.checked_add(amount).filter(|sum| *sum <= self.limit());
        self.0.used.fetch_update(Relaxed, Relaxed, add).ok()?;
        if self.0.account.as_ref().is_some_and(|account| !account.try_take(amount)) {
            self.subtract(amount);
            return None;
        }
        Some(Taken { meter: self.clone(), amount })
    }

    fn subtract(&self, amount: u64) {
        _ = self.0.used.fetch_update(Relaxed, Relaxed, |used| Some(used.saturating_sub(amount)));
    }

    /// Counts one refusal that this limit caused.
    pub fn count_refusal(&self) {
        self.0.refusals.fetch_add(1, Relaxed);
    }

    /// Reports the number of refusals so far, for code that counts them itself.
    pub fn set_refusals(&self, refusals: u64) {
        self.0.refusals.store(refusals, Relaxed);
    }

    /// The current use.
    pub fn used(&self) -> u64 {
        self.0.used.load(Relaxed)
    }

    /// The limit.
    pub fn limit(&self) -> u64 {
        self.0.limit.load(Relaxed)
    }

    pub(super) fn service(&self) -> &str {
        &self.0.service
    }

    pub(super) fn name(&self) -> &'static str {
        self.0.name
    }

    /// The current values.
    pub fn status(&self) -> MeterStatus {
        MeterStatus {
            service: self.0.service.clone(),
            name: self.0.name.to_owned(),
            unit: self.0.unit,
            used: self.used(),
            limit: self.limit(),
            refusals: self.0.refusals.load(Relaxed),
        }
    }
}

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.status().fmt(f)
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        if let Some(account) = &self.meter.0.account {
            account.give_back(self.amount);
        }
        self.meter.subtract(self.amount);
    }
}

/// The shared pool of file descriptors. A service borrows from it once it has used up its own.
pub(super) struct Pool {
    common: u64,
    services: Mutex<BTreeMap<String, Balance>>,
}

/// The number of descriptors that are set aside for a service, and the number that it uses.
struct Balance {
    own: u64,
    used: u64,
}

/// A service's access to the pool.
pub(super) struct Account {
    pool: Arc<Pool>,
    service: String,
}

impl Pool {
    pub(super) fn new(common: usize) -> Self {
        Self { common: common as u64, services: Mutex::default() }
    }

    pub(super) fn account(self: &Arc<Self>, service: &str, own: usize) -> Account {
        let balance = Balance { own: own as u64, used: 0 };
        lock(&self.services).entry(service.to_owned()).or_insert(balance);
        Account { pool: self.clone(), service: service.to_owned() }
    }
}

impl Account {
    fn try_take(&self, amount: u64) -> bool {
        let mut services = lock(&self.pool.services);
        let borrowed = services.iter().map(|(service, balance)| {
            let more = if *service == self.service { amount } else { 0 };
            (balance.used + more).saturating_sub(balance.own)
        });
        let fits = borrowed.sum::<u64>() <= self.pool.common;
        if fits && let Some(balance) = services.get_mut(&self.service) {
            balance.used += amount;
        }
        fits
    }

    fn give_back(&self, amount: u64) {
        if let Some(balance) = lock(&self.pool.services).get_mut(&self.service) {
            balance.used -= amount;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_taken_counts_until_it_is_dropped() {
        let meter = Meter::unlisted("replies", Unit::Bytes, 10);
        let taken = meter.try_take(8).unwrap();
        assert!(meter.status().is_near_limit());
        assert!(meter.try_take(3).is_none() && meter.try_take(u64::MAX).is_none());
        assert_eq!(meter.used(), 8);
        drop(taken);
        assert!(!meter.status().is_near_limit());
        assert!(meter.try_take(10).is_some());
    }
}
