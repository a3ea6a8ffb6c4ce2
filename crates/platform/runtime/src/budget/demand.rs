//! Tracks each service's memory demand: the size of its data, and how much of the memory pool that needs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_contracts::RaftService;
use quorate_raft::Replica;
use tokio::sync::Notify;

use super::{Meter, Share};
use crate::threads::sync::{Mutex, lock};

/// A smaller change in the size of the data does not wake the task that waits for changes in demand.
const CHANGE_BYTES_MIN: u64 = 256 << 10;
/// A leader reports at least once a second. After this long without a report, the node stops counting as the
/// leader, because it has stalled and may have been replaced.
const STALE_AFTER: Duration = Duration::from_secs(3);

/// The formula that derives a service's data limit from its memory share, and from any memory that it
/// borrows.
#[derive(Clone, Copy, Debug)]
pub struct Sizing {
    /// The fixed overhead: the part of the share that the service needs regardless of its data.
    pub fixed_bytes: u64,
    /// The percentage of the remaining share that data may use. Buffers and snapshots in progress get the
    /// rest.
    pub percent: u64,
    /// The percentage of borrowed memory that data may use. Borrowed memory needs no additional buffers.
    pub loan_percent: u64,
}

impl Sizing {
    /// For data that a snapshot in progress may copy.
    pub const COPIED: Self = Self { fixed_bytes: 0, percent: 40, loan_percent: 50 };
    /// For services that throttle writes during a snapshot, and so need less headroom.
    pub const PACED: Self = Self { loan_percent: 70, ..Self::COPIED };

    /// Returns the data limit for this share and its current grant.
    pub fn data_bytes(self, Share { memory_bytes: share, granted_bytes, .. }: Share) -> u64 {
        match granted_bytes.checked_sub(share) {
            Some(loan) => self.of_share(share) + part(loan, self.loan_percent, 100),
            None => part(self.of_share(share), granted_bytes, share),
        }
    }

    /// Returns the memory grant that allows this much data. It is the inverse of [`Self::data_bytes`].
    pub fn grant_for(self, data_bytes: u64, share: u64) -> u64 {
        match data_bytes.checked_sub(self.of_share(share)) {
            Some(more) => share.saturating_add(part(more, 100, self.loan_percent)),
            None => part(share, data_bytes, self.of_share(share)),
        }
    }

    /// Returns the size of the data plus headroom for growth. The headroom must last until the next loan
    /// arrives. It also keeps a service that can still borrow below 80% of its limit, the threshold for
    /// alerts.
    pub fn with_room(self, data_bytes: u64, share: u64) -> u64 {
        let limit = self.of_share(share);
        data_bytes + limit.min(limit / 4 + 4 * data_bytes).max(data_bytes / 2)
    }

    fn of_share(self, share: u64) -> u64 {
        part(share.saturating_sub(self.fixed_bytes), self.percent, 100)
    }
}

pub(super) fn part(whole: u64, weight: u64, weights: u64) -> u64 {
    let part = u128::from(whole) * u128::from(weight) / u128::from(weights.max(1));
    u64::try_from(part).unwrap_or(u64::MAX)
}

/// What this node knows of a service's need for memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Demand {
    /// The size of its data, or `None` if it is unused.
    pub data_bytes: Option<u64>,
    /// Whether this node leads the service, and so claims its memory.
    pub leads: bool,
    /// Whether this node makes the service's first claim, because the service has no leader yet.
    pub stands_in: bool,
    /// The limit on data, if an operator has set one.
    pub configured_bytes: Option<u64>,
}

/// The handle through which a service reports its memory demand. Any thread can use it.
#[derive(Clone)]
pub struct DemandGauge {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct State {
    demand: Demand,
    /// The demand when a change was last announced.
    announced: Demand,
    reported: Option<Instant>,
    /// The data limit from the configuration, and the one that a client has set. The lower one applies.
    limits: [Option<u64>; 2],
    on_disk: Option<Meter>,
}

impl State {
    fn is_fresh(&self, now: Instant) -> bool {
        self.reported.is_some_and(|at| now.saturating_duration_since(at) < STALE_AFTER)
    }
}

impl DemandGauge {
    pub(super) fn new(changed: Arc<Notify>) -> Self {
        Self { state: Arc::default(), changed }
    }

    /// Reports the size of the data, and whether this node leads the service. The call is cheap enough for
    /// each round of an event loop.
    pub fn set(&self, data_bytes: Option<u64>, leads: bool) {
        let now = Instant::now();
        self.change(|state| {
            state.announced.leads &= state.is_fresh(now);
            state.demand.data_bytes = data_bytes;
            state.demand.leads = leads;
            state.reported = Some(now);
        });
    }

    /// Reports the size of a Raft group's data. `data_bytes` is not called during an outage.
    pub fn observe<S: RaftService>(
        &self,
        replica: &Replica<S>,
        data_bytes: impl FnOnce() -> Option<u64>,
    ) {
        match replica.outage() {
            Some(_) => self.change(|state| state.demand.leads = false),
            None => self.set(data_bytes(), replica.raft().is_leader() && replica.is_serving()),
        }
    }

    /// See [`Demand::stands_in`].
    pub fn set_stands_in(&self, stands_in: bool) {
        self.change(|state| state.demand.stands_in = stands_in);
    }

    /// Reports a limit that a client has set. It cannot exceed the configured one.
    pub fn set_lowered(&self, bytes: Option<u64>) {
        self.change(|state| state.limits[1] = bytes);
    }

    /// Reports the limit in the configuration.
    pub fn set_configured(&self, bytes: Option<u64>) {
        self.change(|state| state.limits[0] = bytes);
    }

    /// Declares that the service stores its data on disk. Its free capacity is then read from this meter.
    pub fn set_on_disk(&self, meter: Meter) {
        lock(&self.state).on_disk = Some(meter);
    }

    pub(super) fn on_disk(&self) -> Option<Meter> {
        lock(&self.state).on_disk.clone()
    }

    /// The last report.
    pub fn get(&self) -> Demand {
        let state = lock(&self.state);
        Demand { leads: state.demand.leads && state.is_fresh(Instant::now()), ..state.demand }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *lock(&self.state);
        change(state);
        state.demand.configured_bytes = state.limits.into_iter().flatten().min();
        let State { demand, announced, .. } = state;
        let is_near = |(new, old): (u64, u64)| new.abs_diff(old) < CHANGE_BYTES_MIN.max(old / 32);
        let data_bytes = match demand.data_bytes.zip(announced.data_bytes) {
            Some(both) if is_near(both) => announced.data_bytes,
            _ => demand.data_bytes,
        };
        if *announced != (Demand { data_bytes, ..*demand }) {
            *announced = *demand;
            self.changed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_allows_the_data_that_it_was_claimed_for() {
        let sizing = Sizing { fixed_bytes: 200, percent: 50, loan_percent: 75 };
        for (granted_bytes, data_bytes) in [(250, 100), (1_000, 400), (3_000, 1_900)] {
            let share = Share { granted_bytes, ..Share::new(1_000, 0) };
            assert_eq!(sizing.data_bytes(share), data_bytes);
            assert_eq!(sizing.grant_for(data_bytes, 1_000), granted_bytes);
        }
    }

    #[test]
    fn the_room_grows_with_the_data() {
        let room = |data| Sizing::COPIED.with_room(data, 1_000) - data;
        assert_eq!([0, 50, 100, 800, 4_000].map(room), [100, 300, 400, 400, 2_000]);
    }
}
