//! Chooses the connection for a group's entries. A busy group gets one of its own, so that the
//! control connection never has a backlog, and no group waits behind another.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{GroupId, Time};

/// A group is busy once it has sent this much within one [`PERIOD`]. At 100 Mbit/s, that much data delays the
/// other groups by 5 ms.
const BUSY_BYTES: usize = 64 << 10;
const PERIOD: Duration = Duration::from_millis(250);
/// The maximum number of dedicated connections. A node has fewer groups than this, unless a benchmark adds
/// some.
const CONNECTIONS_MAX: usize = 8;
/// How long no new connection is opened after one has failed.
const PAUSE: Duration = Duration::from_secs(2);

/// The connections of groups to one member. `C` is the driver's handle to one.
#[derive(Debug)]
pub struct Router<C> {
    own: BTreeMap<GroupId, C>,
    /// The bytes sent in this period by each group without a connection of its own.
    sent_bytes: BTreeMap<GroupId, usize>,
    period_ends: Time,
    paused_until: Time,
}

impl<C> Default for Router<C> {
    fn default() -> Self {
        Self {
            own: BTreeMap::new(),
            sent_bytes: BTreeMap::new(),
            period_ends: Time::ZERO,
            paused_until: Time::ZERO,
        }
    }
}

impl<C> Router<C> {
    /// Returns the connection for a message that [must keep its order](quorate_raft::ReplicaMessage::may_overtake),
    /// or `None` for the control connection. A group keeps its connection, because a change could
    /// reorder its messages.
    pub fn route(
        &mut self,
        now: Time,
        group: GroupId,
        bytes: usize,
        open: impl FnOnce() -> C,
    ) -> Option<&C> {
        if !self.own.contains_key(&group) && self.count(now, group, bytes) >= BUSY_BYTES {
            let may_open = self.paused_until <= now && self.own.len() < CONNECTIONS_MAX;
            if may_open {
                self.own.insert(group, open());
            }
        }
        self.own.get(&group)
    }

    fn count(&mut self, now: Time, group: GroupId, bytes: usize) -> usize {
        if self.period_ends <= now {
            self.period_ends = now + PERIOD;
            self.sent_bytes.clear();
        }
        let sent = self.sent_bytes.entry(group).or_default();
        *sent += bytes;
        *sent
    }

    /// Moves a group back to the control connection, after its own connection has failed.
    pub fn failed(&mut self, now: Time, group: GroupId) {
        self.own.remove(&group);
        self.paused_until = now + PAUSE;
    }

    /// The groups' connections.
    pub fn connections(&self) -> impl Iterator<Item = &C> {
        self.own.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_has_its_own_connection_from_its_first_burst_until_that_fails() {
        const FAILS: usize = 0;
        let mut router = Router::default();
        for (at_ms, group, bytes, is_own) in [
            (0, 1, 40_000, false),
            (0, 2, 40_000, false),
            (300, 1, 40_000, false),
            (400, 1, 40_000, true),
            (400, 2, 100, false),
            (9_000, 1, 100, true),
            (9_000, 1, FAILS, false),
            (10_000, 1, 500_000, false),
            (11_000, 1, 500_000, true),
        ] {
            let now = Time::from_millis(at_ms);
            if bytes == FAILS {
                router.failed(now, GroupId(group));
            }
            let found = router.route(now, GroupId(group), bytes, || ());
            assert_eq!(found.is_some(), is_own, "group {group} at {at_ms} ms");
        }
    }
}
