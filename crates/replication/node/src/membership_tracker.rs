//! Tracks the newest roster (member list) and the groups' progress in applying it. Before each step
//! of a membership change, the node confirms that its roster is still the newest. The `roster`
//! crate decides which step to take.

use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_roster::{Convergence, Roster, RosterVersion};

/// The interval between steps during a membership change.
const STEP: Duration = Duration::from_millis(50);
/// The longer interval that is used once [`SOON`] has passed. If a change takes that long, a new
/// member has probably failed to start.
const LATE_STEP: Duration = Duration::from_secs(1);
/// How long the short interval is used after a new roster arrives.
const SOON: Duration = Duration::from_secs(10);
/// The interval between checks after a membership change completes. The checks continue because a
/// lagging or partitioned node may have mistaken an older membership for the final one.
const REVIEW: Duration = Duration::from_secs(1);
/// If a removed node knows of no leader, it assumes after this long that its removal is complete.
/// The timeout is needed because the other nodes may have finished the change and stopped
/// contacting it.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// How a received roster compares with the known one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RosterComparison {
    /// The received roster is identical or older.
    Known,
    /// The received roster has the same version, but contains more information about the members.
    Amended,
    /// The received roster has a newer version.
    Newer,
}

/// The actions required after a progress check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Due {
    /// Whether to confirm that the roster is the newest, so that each leader can take the next step
    /// of the change.
    pub confirm: bool,
    /// Whether to notify each group's client adapter that the roster has taken effect.
    pub notify_adapters: bool,
}

/// The newest roster that a node knows of, and the node's progress in applying it.
#[derive(Clone, Debug)]
pub struct MembershipTracker {
    node: NodeId,
    roster: Roster,
    /// When the node received this roster.
    taken_at: Time,
    convergence: Convergence,
    /// The last roster version that was reported to the groups' client adapters.
    announced: RosterVersion,
    /// The time of the next progress check. `None` if the roster has never changed.
    check_at: Option<Time>,
}

impl MembershipTracker {
    /// Creates the tracker from the configured roster, or from a newer one that was saved to disk.
    pub fn new(node: NodeId, roster: Roster) -> Self {
        // The node may have restarted during a membership change, so schedule a progress check to
        // resume the change.
        let (convergence, check_at) = match roster.version {
            RosterVersion(0) => (Convergence::Complete, None),
            _ => (Convergence::Unsettled, Some(Time::ZERO)),
        };
        let taken_at = Time::ZERO;
        let announced = RosterVersion(0);
        Self { node, roster, taken_at, convergence, announced, check_at }
    }

    /// The id of this node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The newest roster.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// The groups' progress at the last check.
    pub fn convergence(&self) -> Convergence {
        self.convergence
    }

    /// Whether this node is in the roster.
    pub fn is_member(&self) -> bool {
        self.roster.members.contains_key(&self.node)
    }

    /// Whether a progress check is due. During a membership change, this is always true.
    /// Afterwards, checks are due at regular intervals.
    pub fn is_due(&self, now: Time) -> bool {
        self.check_at.is_some_and(|at| at <= now || self.convergence != Convergence::Complete)
    }

    /// The time of the next progress check.
    pub fn deadline(&self) -> Option<Time> {
        self.check_at
    }

    /// Switches to the given roster, unless this node already has a newer one.
    pub fn take(&mut self, now: Time, roster: Roster) -> RosterComparison {
        if roster.version < self.roster.version || roster == self.roster {
            return RosterComparison::Known;
        }
        let is_newer = roster.version > self.roster.version;
        self.roster = roster;
        if !is_newer {
            return RosterComparison::Amended;
        }
        self.taken_at = now;
        self.convergence = Convergence::Unsettled;
        self.check_at = Some(Time::ZERO);
        RosterComparison::Newer
    }

    /// Records the groups' progress and returns the actions that are due. `is_led` says whether any
    /// group has a known leader.
    pub fn reached(&mut self, now: Time, convergence: Convergence, is_led: bool) -> Due {
        let parted = !is_led && !self.is_member() && self.taken_at + REMOVAL_TIMEOUT <= now;
        self.convergence = if parted { Convergence::Complete } else { convergence };
        let mut due = Due::default();
        if self.convergence == Convergence::Complete {
            self.check_at = self.check_at.map(|_| now + REVIEW);
        } else if self.check_at.is_none_or(|at| at <= now) {
            let soon = now < self.taken_at + SOON;
            self.check_at = Some(now + if soon { STEP } else { LATE_STEP });
            due.confirm = true;
        }
        if self.convergence >= Convergence::Settled && self.announced < self.roster.version {
            self.announced = self.roster.version;
            due.notify_adapters = true;
        }
        self.check();
        due
    }

    fn check(&self) {
        let announced = self.announced;
        let version = self.roster.version;
        assert!(
            announced <= version,
            "Newest roster: {version:?} must not be older than the announced {announced:?}"
        );
        assert!(
            self.convergence == Convergence::Complete || self.check_at.is_some(),
            "Resumed changes: the change to {version:?} must have a next check"
        );
    }
}

#[cfg(test)]
mod tests {
    use quorate_roster::Member;

    use super::*;

    fn list(version: u64, members: &[u64]) -> Roster {
        let members = members.iter().map(|id| (NodeId(*id), Member::default())).collect();
        Roster { version: RosterVersion(version), members }
    }

    fn at(millis: u64) -> Time {
        Time::from_millis(millis)
    }

    #[test]
    fn an_older_roster_is_ignored() {
        let mut tracker = MembershipTracker::new(NodeId(1), list(3, &[1, 2]));
        assert_eq!(tracker.take(at(0), list(2, &[1])), RosterComparison::Known);
        assert_eq!(tracker.take(at(0), list(3, &[1, 2])), RosterComparison::Known);
        assert_eq!(tracker.take(at(0), list(4, &[1, 2, 3])), RosterComparison::Newer);
        assert_eq!(tracker.roster().version, RosterVersion(4));
    }

    /// RAFT-22: the roster is confirmed repeatedly until all groups match it. Clients are notified once.
    #[test]
    fn the_roster_is_reconfirmed_until_the_groups_match_it() {
        let mut tracker = MembershipTracker::new(NodeId(1), list(0, &[1]));
        assert!(!tracker.is_due(at(0)));
        tracker.take(at(0), list(1, &[1, 2]));
        let due = |confirm, notify_adapters| Due { confirm, notify_adapters };
        assert_eq!(tracker.reached(at(0), Convergence::Unsettled, true), due(true, false));
        assert_eq!(tracker.reached(at(10), Convergence::Unsettled, true), due(false, false));
        assert_eq!(tracker.reached(at(60), Convergence::Settled, true), due(true, true));
        assert_eq!(tracker.reached(at(70), Convergence::Complete, true), due(false, false));
        assert!(!tracker.is_due(at(80)));
    }

    /// Checks continue after a change appears complete, because a lagging node may first see an
    /// older membership that happens to match the roster.
    #[test]
    fn a_periodic_recheck_detects_a_group_marked_complete_too_early() {
        let mut tracker = MembershipTracker::new(NodeId(1), list(3, &[1, 2]));
        tracker.reached(at(0), Convergence::Complete, true);
        assert!(!tracker.is_due(at(900)) && tracker.is_due(at(1_000)));
        assert!(tracker.reached(at(1_000), Convergence::Unsettled, true).confirm);
        assert!(tracker.is_due(at(1_010)));
    }

    /// A removed node must not wait forever, because the other nodes may have finished the change
    /// and stopped contacting it.
    #[test]
    fn a_removed_node_without_a_leader_completes_after_a_timeout() {
        let mut tracker = MembershipTracker::new(NodeId(1), list(1, &[1, 2]));
        tracker.take(at(0), list(2, &[2]));
        tracker.reached(at(4_000), Convergence::Unsettled, false);
        assert_eq!(tracker.convergence(), Convergence::Unsettled);
        tracker.reached(at(6_000), Convergence::Unsettled, false);
        assert_eq!(tracker.convergence(), Convergence::Complete);
    }
}
