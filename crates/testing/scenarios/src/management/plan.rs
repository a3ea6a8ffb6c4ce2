//! The operator's requests, and their place in the plan of a run.

use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{self, Action, Planned};
use crate::script::Script;

pub(crate) const STORM: Duration = Duration::from_secs(60);
/// Faults come in waves, between which operations can make progress.
const WAVE: Duration = Duration::from_secs(10);
/// The cluster gets its first records in this time.
const FIRST_REQUEST: Duration = Duration::from_secs(3);
const REQUEST_EVERY: Duration = Duration::from_millis(300);

macro_rules! requests {
    ($($request:ident: $name:literal, $is_about_a_node:literal;)*) => {
        /// A request of the operator, or a fault that concerns only the management.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub(crate) enum Request { $($request),* }

        impl Request {
            pub(super) const ALL: &[Self] = &[$(Self::$request),*];

            /// The request's name in a plan, and the name of its coverage counter.
            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$request => $name),* }
            }

            pub(super) fn is_about_a_node(self) -> bool {
                match self { $(Self::$request => $is_about_a_node),* }
            }
        }
    };
}

requests! {
    Invite: "create a token", false;
    Join: "join with the last token", false;
    Replace: "join in the place of a node", true;
    Drain: "drain a node", true;
    Undrain: "end a drain", true;
    RemoveWorker: "remove a worker", true;
    RemoveVoter: "remove a voter", true;
    RemoveLost: "remove a lost host", true;
    Promote: "promote a worker", true;
    Demote: "demote a voter", true;
    Grow: "ask for five voters", false;
    RollingRestart: "begin a rolling restart", false;
    CancelRestart: "cancel the rolling restart", false;
    Upgrade: "install the new build", true;
    Downgrade: "install the old build", true;
    Hold: "hold the level", false;
    FinishUpgrade: "finish the upgrade", false;
    AddUser: "add a user", false;
    RemoveUser: "remove a user", false;
    RenewUsers: "renew the users", false;
    Rotate: "take a step in replacing the authority", false;
    AbandonRotation: "abandon the new authority", false;
    Backup: "ask for a backup", false;
    ChangeDemand: "change the demand for memory", false;
    Move: "give a node a new address", true;
    Renumber: "give all nodes new addresses", false;
    HangDisk: "hang a disk", true;
    BreakFile: "break or repair a configuration file", true;
    PassDays: "let some days pass", false;
    SetClock: "set a clock", true;
    LoseDisk: "lose a host with its disk", true;
}

/// Requests that belong together, each with its chance in percent.
pub(crate) type Theme = &'static [(Request, u64)];

pub(crate) mod themes {
    use super::Request::*;
    use super::Theme;

    pub(crate) const JOINS: Theme = &[(Invite, 20), (Join, 15)];
    pub(crate) const RESTARTS: Theme =
        &[(HangDisk, 10), (BreakFile, 3), (CancelRestart, 3), (RollingRestart, 50)];
    pub(crate) const UPGRADES: Theme =
        &[(Hold, 10), (FinishUpgrade, 3), (Downgrade, 12), (Upgrade, 75)];
    pub(crate) const ROTATIONS: Theme = &[(RenewUsers, 25), (Rotate, 70), (AbandonRotation, 5)];
    pub(crate) const DRAINS: Theme = &[(Drain, 20), (Undrain, 5), (RemoveWorker, 75)];
    pub(crate) const PROMOTIONS: Theme = &[(Grow, 4), (Promote, 8)];
    pub(crate) const USERS: Theme = &[(AddUser, 40), (RemoveUser, 40)];
    pub(crate) const CHORES: Theme = &[(Backup, 10), (ChangeDemand, 20)];
    pub(crate) const TIME: Theme = &[(PassDays, 10), (SetClock, 20)];

    /// A run has at most one of these themes, because together they could cause a permanent loss of the
    /// majority.
    pub(crate) const EXCLUSIVE: [Theme; 5] = [
        &[(Demote, 30)],
        &[(RemoveVoter, 30)],
        &[(LoseDisk, 15)],
        &[(Invite, 15), (Replace, 20)],
        &[(Renumber, 8), (Move, 22)],
    ];
}

/// Draws waves of faults, and requests. Each seed takes some of the themes, so that some runs have many requests of
/// one kind.
pub(crate) fn draw(name: &str, seed: u64, profile: FaultProfile, optional: &[Theme]) -> Script {
    let is_quiet = |at: Time| (at.since(Time::ZERO).as_secs() / WAVE.as_secs()).is_multiple_of(2);
    let mut plan = plan::draw(&profile, &Random::new(seed), Time::ZERO + STORM);
    plan.retain(|Planned { at, action }| match action {
        Action::Write { .. } | Action::Restart { .. } => true,
        _ => !is_quiet(*at) && !action.changes_members() && !action.harms_disk(),
    });
    for at in [2, 4].map(|waves| Time::ZERO + waves * WAVE) {
        let restarts = (1..=profile.nodes).map(|node| Action::Restart { node: NodeId(node) });
        plan.extend(restarts.chain([Action::Heal]).map(|action| Planned { at, action }));
    }
    let mut random = Random::new(seed).derive("requests");
    let mut chosen = optional.to_vec();
    chosen
        .retain(|theme| random.chance_ppm(if *theme == themes::JOINS { 800_000 } else { 500_000 }));
    chosen.push(themes::EXCLUSIVE[random.below(themes::EXCLUSIVE.len() as u64) as usize]);
    let mut at = Time::ZERO + FIRST_REQUEST;
    while at < Time::ZERO + STORM {
        let mut roll = random.below(100);
        let theme = chosen[random.below(chosen.len() as u64) as usize];
        let is_drawn = |(_, percent): &&(Request, u64)| {
            roll.checked_sub(*percent).map(|rest| roll = rest).is_none()
        };
        if let Some((request, _)) = theme.iter().find(is_drawn) {
            let node =
                NodeId(if request.is_about_a_node() { 1 + random.below(profile.nodes) } else { 0 });
            let action = Action::Custom { name: request.name(), node, pick: random.next_u64() };
            plan.push(Planned { at, action });
        }
        at += REQUEST_EVERY;
    }
    plan.sort_by_key(|planned| planned.at);
    Script { plan, ..Script::draw(name.into(), seed, profile) }
}

/// Whether a script has a request.
pub(super) fn has(script: &Script, request: Request) -> bool {
    let is_it =
        |it: &Planned| matches!(it.action, Action::Custom { name, .. } if name == request.name());
    script.plan.iter().any(is_it)
}
