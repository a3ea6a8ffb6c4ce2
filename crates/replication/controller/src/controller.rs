//! The decisions of the system group's leader. About twice a second, it asks [`Controller::to_ask`]
//! which nodes matter, gathers their reports, and carries out [`Controller::next`].

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{LogIndex, NodeId, Time};
use quorate_roster::{Change, Edit, Promotion, RoleChange, RosterVersion};

use crate::joining::settling;
use crate::operation::{self, Operation};
use crate::replacer::{Replacer, has_vacancy};
use crate::restarts::Pacer;
use crate::{Policy, RunId, Survey, View, hosts, levels, skips};

/// A change for the leader to propose.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Decision {
    /// The change. It is refused if the state that it was derived from has changed.
    pub change: Change,
    /// A description for the log.
    pub summary: String,
}

/// The leader's next action. A step that fails or is lost is derived again in a later round.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Proposes a change.
    Propose(Decision),
    /// Tells a node to restart. If it refuses, see `restarts::stop`.
    Restart {
        /// The node.
        node: NodeId,
        /// The run of the node's process that must end.
        run: RunId,
    },
}

/// The versions of the roster, the table and the records.
type Versions = (RosterVersion, LogIndex, u64);

/// A member's controller. It keeps only timers, which a new leader starts again.
#[derive(Clone, Debug)]
pub struct Controller {
    build_level: u32,
    replacer: Replacer,
    pacer: Pacer,
    /// The last versions for which there was no work. While they are current, an idle cluster decodes no
    /// records.
    settled: Option<Versions>,
}

impl Controller {
    /// Creates a controller. `build_level` is the newest feature level that this build supports.
    pub fn new(build_level: u32) -> Self {
        Self { build_level, replacer: Replacer::default(), pacer: Pacer::default(), settled: None }
    }

    /// Returns the nodes whose reports the next decision needs, or `None` if nothing can be due.
    /// `silent_for` is the longest time for which this node has not heard a member.
    pub fn to_ask(
        &mut self,
        view: View<'_>,
        delay: Option<Duration>,
        silent_for: Duration,
    ) -> Option<BTreeSet<NodeId>> {
        let placement = view.placement;
        let versions = (placement.roster.version, placement.table.version, view.records.version());
        let is_settled = self.settled == Some(versions) || !self.has_work(view);
        self.settled = is_settled.then_some(versions);
        if is_settled && delay.is_none_or(|delay| silent_for < delay) {
            return None;
        }
        Some(match Operation::current(view) {
            Some(Operation::Restart(_)) => placement.addresses().into_keys().collect(),
            _ => placement.roster.members.keys().copied().collect(),
        })
    }

    fn has_work(&self, view: View<'_>) -> bool {
        view.placement.table.promotion.is_some()
            || has_vacancy(view)
            || levels::may_rise(view, self.build_level)
            || Operation::current(view).is_some()
            || settling::has_work(view)
            || skips::has_work(view)
            || hosts::remove_former(view).is_some()
    }

    /// Returns the steps that are due. Call it only on the system group's leader.
    pub fn next(&mut self, now: Time, policy: Policy, survey: Survey<'_>) -> Vec<Step> {
        let view = survey.view;
        // A restarted node can win an election before it has replayed its log. Its placement table then lacks
        // the workers, which would look removed.
        if !survey.has_converged(view.node) {
            return Vec::new();
        }
        let decision = |change, summary: &str| Decision { change, summary: summary.to_owned() };
        let mut decisions = settling::decisions(view);
        decisions.extend(hosts::remove_former(view).map(|change| {
            decision(change, "removed the administrator of a host that has stopped voting")
        }));
        decisions.extend(levels::raised(survey).map(|new| {
            decision(new.store(view), &format!("raised the cluster's level to {}", new.level))
        }));
        decisions.extend(skips::next(survey));
        let operation = Operation::current(view);
        let is_busy = operation.is_some() || Operation::last(view).is_err();
        let role_change = self.change_roles(now, policy, survey, is_busy);
        decisions
            .extend(role_change.map(|it| decision(view.change(Edit::Role(it)), &describe(it))));
        let step = match operation {
            Some(Operation::Restart(restart)) => self.pacer.next(now, survey, restart),
            Some(Operation::Demote { node, .. }) => {
                let summary = describe(RoleChange::Demote(node));
                let change = operation::demotion(survey, node).ok();
                change.map(|change| Step::Propose(decision(change, &summary)))
            }
            None => None,
        };
        decisions.into_iter().map(Step::Propose).chain(step).collect()
    }

    /// Resets the timers of a rolling restart. Call it while another node leads.
    pub fn follow(&mut self) {
        self.pacer = Pacer::default();
    }

    /// Gives a worker the lowest priority among the candidates for promotion, because its disk is too full.
    pub fn pass_over(&mut self, now: Time, candidate: NodeId) {
        self.replacer.pass_over(now, candidate);
    }

    /// Advances the promotion in progress, or begins one. A promotion restarts its worker, so during another
    /// operation (`is_busy`) one begins only to replace a dead voter.
    fn change_roles(
        &mut self,
        now: Time,
        policy: Policy,
        survey: Survey<'_>,
        is_busy: bool,
    ) -> Option<RoleChange> {
        if let Some(promotion) = survey.view.placement.table.promotion {
            return self.replacer.advance(now, policy, survey, promotion);
        }
        let mut promotion = self.replacer.replace(policy, survey);
        if promotion.is_none() && !is_busy {
            promotion = settling::promotion(survey);
            if promotion.is_none() && has_vacancy(survey.view) {
                promotion = self.replacer.choose(policy, survey, None);
            }
        }
        promotion.map(RoleChange::Begin)
    }
}

fn describe(change: RoleChange) -> String {
    match change {
        RoleChange::Begin(Promotion { candidate, replaces: Some(dead) }) => {
            format!("a worker is replacing a dead voter: {candidate} for {dead}")
        }
        RoleChange::Begin(Promotion { candidate, .. }) => {
            format!("{candidate} is becoming a voter")
        }
        RoleChange::Finish(node) => format!("a worker has become a voter: {node}"),
        RoleChange::Abandon(node) => format!("gave up a promotion; {node} stays a worker"),
        RoleChange::Demote(node) => format!("{node} is a worker"),
    }
}
