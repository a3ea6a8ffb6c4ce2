//! Faults that target the leader and membership changes in progress. Targeting is necessary because
//! random faults rarely occur during the few milliseconds in which a quorum is at risk.
//!
//! Like everything in `plan`, these faults are generated before the run starts. The affected
//! servers are not determined until a fault is injected.

use std::time::Duration;

use quorate_contracts::{Random, Time};

use super::fault_profile::FaultProfile;
use super::plan::{Action, Planned, TICK};

/// Generates targeted faults from a separate random stream.
pub(super) struct TargetedFaults<'a> {
    random: Random,
    profile: &'a FaultProfile,
}

impl<'a> TargetedFaults<'a> {
    pub(super) fn new(profile: &'a FaultProfile, random: &Random) -> Self {
        Self { random: random.derive("aimed"), profile }
    }

    /// Plans one tick's fault and its follow-up actions.
    pub(super) fn act(&mut self, at: Time, plan: &mut Vec<Planned>) {
        if !self.random.chance_ppm(self.profile.targeted_ppm) {
            return;
        }
        match self.random.below(10) {
            0..=1 => {
                let noticed = self.random.chance_ppm(500_000);
                plan.push(Planned { at, action: Action::CrashLeader { noticed } });
            }
            2..=5 => {
                self.cut_off(at, plan);
            }
            _ => self.secede(at, plan),
        }
    }

    /// Temporarily isolates the leader and some followers from the other servers. Returns the
    /// number of isolated followers.
    fn cut_off(&mut self, at: Time, plan: &mut Vec<Planned>) -> u64 {
        let with = self.random.below(self.profile.nodes / 2 + 1);
        let noticed = self.random.chance_ppm(300_000);
        plan.push(Planned { at, action: Action::CutOff { with, noticed } });
        let heal_at = at + Duration::from_millis(self.random.between(300, 6_000));
        plan.push(Planned { at: heal_at, action: Action::Heal });
        with
    }

    /// Isolates the leader and some followers. The leader then requests a series of membership
    /// changes that would turn the isolated servers into a majority.
    fn secede(&mut self, at: Time, plan: &mut Vec<Planned>) {
        let with = self.cut_off(at, plan);
        if !self.profile.members_change() {
            return;
        }
        let mut at = at;
        let mut with = with;
        for _ in 0..1 + self.random.below(3) {
            at += TICK * self.random.below(5) as u32;
            let learners = self.random.chance_ppm(500_000);
            plan.push(Planned { at, action: Action::Shrink { with, learners } });
            with = self.random.below(with + 1);
        }
    }
}
