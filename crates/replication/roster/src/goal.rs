//! When a change of the members may be acknowledged.

use std::time::Duration;

use crate::{Convergence, RosterVersion};

/// The condition that a membership change must meet to succeed. If the condition is not met in
/// time, the outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// A majority of the new voters must be active. The remaining voters are given some time to
    /// catch up.
    InForce,
    /// No member may hold a role that the new list does not allow. New members do not have to be
    /// running yet.
    Listed,
    /// Every new voter must have caught up beforehand.
    Complete,
}

/// How far a node's groups have applied its roster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupProgress {
    /// The roster's version.
    pub version: RosterVersion,
    /// The stage of the slowest group.
    pub stage: Convergence,
    /// Whether the node has caught up in every group, and each has committed the roster's members.
    pub has_converged: bool,
}

impl Goal {
    /// The stage that must be reachable with the running nodes before the change is logged.
    pub fn reachable_stage(self) -> Convergence {
        match self {
            Self::InForce => Convergence::Settled,
            Self::Listed => Convergence::Waiting,
            Self::Complete => Convergence::Complete,
        }
    }

    /// The stage to wait for, and for how long.
    pub fn awaited_stage(self) -> (Convergence, Duration) {
        match self {
            Self::InForce => (Convergence::Complete, Duration::from_secs(8)),
            Self::Listed => (Convergence::Waiting, Duration::from_secs(8)),
            Self::Complete => (Convergence::Complete, Duration::from_secs(3)),
        }
    }

    /// The earliest stage that counts as success once that time is up.
    pub fn sufficient_stage(self) -> Convergence {
        self.reachable_stage().min(Convergence::Settled)
    }
}

impl GroupProgress {
    /// Whether the groups have reached a stage of the change to `version`.
    ///
    /// A later roster replaces that change, but does not finish it: until the groups have left
    /// [`Convergence::Unsettled`], they may still need the vote of a member that either change removes.
    pub fn has_reached(self, version: RosterVersion, stage: Convergence) -> bool {
        let needed = if self.version > version { Convergence::Waiting } else { stage };
        self.version >= version && self.stage >= needed
    }
}

#[cfg(test)]
mod tests {
    use super::Convergence::{Complete, Settled, Unsettled, Waiting};
    use super::*;

    #[test]
    fn a_later_roster_finishes_a_change_only_once_no_group_has_a_former_voter() {
        for (version, stage, is_reached) in [
            (4, Complete, false),
            (5, Waiting, false),
            (5, Settled, true),
            (6, Unsettled, false),
            (6, Waiting, true),
        ] {
            let version = RosterVersion(version);
            let progress = GroupProgress { version, stage, has_converged: true };
            assert_eq!(progress.has_reached(RosterVersion(5), Settled), is_reached, "{progress:?}");
        }
    }
}
