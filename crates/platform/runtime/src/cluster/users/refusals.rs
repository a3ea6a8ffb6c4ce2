//! Remembers the requests that this node has recently denied for lack of a grant, by user.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use quorate_roster::users::Grant;
use serde::{Deserialize, Serialize};

use crate::os::unix_ms;
use crate::threads::sync::lock;

const USERS_MAX: usize = 512;
const REFUSALS_PER_USER_MAX: usize = 32;
const ACTION_BYTES_MAX: usize = 300;
/// The rate limit's window. Within it, each refusal is logged once, and each user causes at most
/// [`LINES_MAX`] lines.
const QUIET_MS: u64 = 60_000;
const LINES_MAX: u32 = 10;

/// A request that was refused, perhaps several times.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    /// The service that refused it.
    pub service: String,
    /// The action that the user attempted. It contains untrusted input.
    pub action: String,
    /// A grant that allows it.
    pub grant: Grant,
    /// How often it was refused.
    pub count: u64,
    /// When it was last refused.
    pub unix_ms: u64,
}

impl Refusal {
    /// Whether `other` is a refusal of the same request.
    pub fn repeats(&self, other: &Self) -> bool {
        self.service == other.service && self.action == other.action && self.grant == other.grant
    }
}

/// The recent refusals of all users. Each user has a list, so none can displace another's.
#[derive(Clone, Default)]
pub struct Refusals(Arc<Mutex<BTreeMap<String, History>>>);

#[derive(Default)]
struct History {
    /// The newest first, each with the time at which it was last logged.
    refusals: VecDeque<(Refusal, Option<u64>)>,
    /// The start of the current rate limit window, and the number of lines logged in it.
    lines: (u64, u32),
}

impl History {
    /// Records a refusal, and returns whether it should be logged.
    fn add(&mut self, mut new: Refusal) -> bool {
        let is_same = |(old, _): &(Refusal, _)| new.repeats(old);
        let old = self.refusals.iter().position(is_same).and_then(|at| self.refusals.remove(at));
        new.count += old.as_ref().map_or(0, |(old, _)| old.count);
        let is_past = |then_ms: u64| new.unix_ms.abs_diff(then_ms) >= QUIET_MS;
        if is_past(self.lines.0) {
            self.lines = (new.unix_ms, 0);
        }
        let logged = old.and_then(|(_, logged)| logged);
        let logs = self.lines.1 < LINES_MAX && logged.is_none_or(is_past);
        self.lines.1 += u32::from(logs);
        let logged = if logs { Some(new.unix_ms) } else { logged };
        self.refusals.truncate(REFUSALS_PER_USER_MAX - 1);
        self.refusals.push_front((new, logged));
        logs
    }

    fn newest_ms(&self) -> u64 {
        self.refusals.front().map_or(0, |(newest, _)| newest.unix_ms)
    }
}

impl Refusals {
    /// Notes that `service` has refused a user's action, which `grant` would have allowed.
    pub fn record(&self, user: &str, service: &str, action: &str, grant: Grant) {
        self.record_times(1, user, service, action, grant);
    }

    /// Like [`Self::record`], for `count` equal refusals.
    pub fn record_times(&self, count: u64, user: &str, service: &str, action: &str, grant: Grant) {
        let action = &action[..action.floor_char_boundary(ACTION_BYTES_MAX)];
        let needs = grant.to_string();
        let unix_ms = unix_ms();
        let new = Refusal { service: service.into(), action: action.into(), grant, count, unix_ms };
        if self.add(user, new) {
            tracing::warn!(user, service, action, needs, "refused for lack of a grant");
        }
    }

    fn add(&self, user: &str, new: Refusal) -> bool {
        let mut all = lock(&self.0);
        if all.len() >= USERS_MAX && !all.contains_key(user) {
            let stalest = all.iter().min_by_key(|(_, history)| history.newest_ms());
            let stalest = stalest.map(|(name, _)| name.clone()).unwrap_or_default();
            all.remove(&stalest);
        }
        all.entry(user.into()).or_default().add(new)
    }

    /// A user's refusals, the newest first.
    pub fn of(&self, user: &str) -> Vec<Refusal> {
        let all = lock(&self.0);
        let own = all.get(user).into_iter().flat_map(|history| &history.refusals);
        own.map(|(refusal, _)| refusal.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(action: impl ToString, unix_ms: u64) -> Refusal {
        let action = action.to_string();
        Refusal { service: "tree".into(), action, grant: "tree".into(), count: 1, unix_ms }
    }

    #[test]
    fn a_flood_fills_neither_the_memory_nor_the_log_and_hides_no_other_user() {
        let all = Refusals::default();
        assert!(all.add("ann", refusal("read", QUIET_MS)));
        let logged = (0..1_000).filter(|n| all.add("bob", refusal(n, QUIET_MS))).count();
        assert_eq!((logged, all.of("bob").len()), (LINES_MAX as usize, REFUSALS_PER_USER_MAX));
        assert_eq!(all.of("bob")[0].action, "999");
        assert!(!all.add("ann", refusal("read", 2 * QUIET_MS - 1)));
        assert!(all.add("ann", refusal("read", 2 * QUIET_MS)));
        assert_eq!(all.of("ann"), [Refusal { count: 3, ..refusal("read", 2 * QUIET_MS) }]);
        (0..USERS_MAX - 1).for_each(|n| _ = all.add(&n.to_string(), refusal("", 3 * QUIET_MS)));
        assert_eq!((all.of("ann").len(), all.of("bob").len()), (1, 0));
    }
}
