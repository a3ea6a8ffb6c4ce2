//! Restarts nodes one by one.
//!
//! ```text
//!  waiting ──guard──▶ chosen ──guard──▶ granted ──guard──▶ told to restart ──another run──▶ done
//! ```
//!
//! Each of the first two arrows is a write on every member. A disk that hangs is therefore detected before
//! any node stops, also in a cluster that is otherwise idle.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{ClusterId, NodeId, Time};
use quorate_roster::{Change, Role};
use serde::{Deserialize, Serialize};

use crate::Refusal::Refused;
use crate::guard::{self, Loss, Obstacle};
use crate::operation::Operation;
use crate::{Decision, Refusal, RunId, Step, Survey, View};

/// How long the cluster must have been fully healthy before the next node is chosen. The other nodes need a
/// moment to notice which data a restarted one has missed.
const STABLE_FOR: Duration = Duration::from_secs(1);

/// An operator's request for a rolling restart.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestartRequest {
    /// The nodes to restart. Empty means all.
    pub only: BTreeSet<NodeId>,
    /// How long to wait for one node, or for the cluster to become fully healthy.
    pub timeout_s: u64,
    /// Whether to restart the voters of a cluster that has fewer than three.
    pub allow_downtime: bool,
    /// Whether the operator's command restarts each node once its turn is granted.
    pub by_command: bool,
}

/// A rolling restart.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Restart {
    /// Distinguishes this restart from earlier and later ones.
    pub id: u64,
    /// The cluster's id. A recovery ends the restart.
    pub cluster: ClusterId,
    /// The operator's request.
    pub wish: RestartRequest,
    /// The nodes that have yet to restart.
    pub waiting: BTreeSet<NodeId>,
    /// The node that may be down.
    pub turn: Option<Turn>,
    /// The nodes that are back, in order.
    pub done: Vec<NodeId>,
    /// How it has ended.
    pub end: Option<End>,
}

/// The restart of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Turn {
    /// The node.
    pub node: NodeId,
    /// The run that must end.
    pub run: RunId,
    /// Whether the node may stop.
    pub is_granted: bool,
}

/// How a rolling restart has ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// All nodes are back, and the cluster is fully healthy.
    Done,
    /// No further node is stopped, for this reason.
    Stopped(String),
}

/// The current or the last rolling restart.
pub fn last(view: View<'_>) -> Option<Restart> {
    match Operation::last(view).ok()?? {
        Operation::Restart(restart) => Some(restart),
        Operation::Demote { .. } => None,
    }
}

fn current(view: View<'_>) -> Option<Restart> {
    if Operation::current(view).is_some() { last(view) } else { None }
}

/// Decides on a request. Returns the restart's id, and no change if the same one is under way.
pub fn begin(survey: Survey<'_>, wish: RestartRequest) -> Result<(u64, Option<Change>), Refusal> {
    let view = survey.view;
    if let Some(same) = current(view).filter(|restart| restart.wish == wish) {
        return Ok((same.id, None));
    }
    let mut waiting: BTreeSet<NodeId> = view.placement.addresses().into_keys().collect();
    if let Some(unknown) = wish.only.difference(&waiting).next() {
        return Err(Refused(format!("the cluster has no node {}", unknown.0)));
    }
    waiting.retain(|node| wish.only.is_empty() || wish.only.contains(node));
    for node in &waiting {
        guard::check_voters(survey, *node, wish.allow_downtime)
            .map_err(|obstacle| Refused(obstacle.to_string()))?;
    }
    let id = view.records.version();
    let cluster = view.cluster;
    let restart = Restart { id, cluster, wish, waiting, turn: None, done: Vec::new(), end: None };
    Ok((id, Some(Operation::Restart(restart).begin(view)?)))
}

/// Ends the restart that is under way, if there is one.
pub fn stop(view: View<'_>, cause: &str) -> Option<Change> {
    let end = Some(End::Stopped(cause.to_owned()));
    Some(Operation::Restart(Restart { end, ..current(view)? }).store(view))
}

/// Whether this node must obey an order to end this run. The order may be stale, so it is checked against the
/// record.
pub fn is_granted(view: View<'_>, run: RunId) -> bool {
    let granted = Turn { node: view.node, run, is_granted: true };
    current(view).is_some_and(|restart| restart.turn == Some(granted))
}

impl Restart {
    /// The reason why the restart cannot take its next step, if there is one.
    pub fn obstacle(&self, survey: Survey<'_>) -> Option<String> {
        let blocked = self.check(survey).err().map(|obstacle| obstacle.to_string());
        let granted = self.turn.filter(|turn| turn.is_granted);
        blocked.or(granted.map(|turn| format!("{} has not restarted", turn.node)))
    }

    fn check(&self, survey: Survey<'_>) -> Result<(), Obstacle> {
        let loss = Loss::Process { allow_downtime: self.wish.allow_downtime };
        match self.turn.map(|turn| turn.node).or(self.next_node(survey)) {
            Some(node) => guard::may_lose(survey, node, loss),
            None => guard::is_whole(survey, None),
        }
    }

    /// Chooses the next node to restart. Workers come first, because the level rises as soon as all members
    /// have a new build. Leaders come last, which saves elections. An impaired node comes before all, since
    /// it blocks the others.
    fn next_node(&self, survey: Survey<'_>) -> Option<NodeId> {
        let placement = survey.view.placement;
        let nodes = self.waiting.iter().copied();
        nodes.filter(|node| placement.role(*node).is_some()).min_by_key(|node| {
            let report = survey.reports.get(node);
            let is_well = report.is_none_or(|it| it.impairment.is_none());
            let is_member = placement.role(*node) != Some(Role::Worker);
            (is_well, is_member, report.map(|it| it.leaderships))
        })
    }

    /// Returns the new state if the current node has come back, or has left the cluster.
    fn after_turn(&self, survey: Survey<'_>) -> Option<Self> {
        let turn = self.turn?;
        let node = turn.node;
        let is_back = survey.reports.get(&node).is_some_and(|report| report.run != turn.run);
        let mut next = Self { turn: None, ..self.clone() };
        if is_back && turn.is_granted {
            next.done.push(turn.node);
        } else if is_back {
            // The node restarted without permission, perhaps before the new binary was installed, so queue it
            // again.
            next.waiting.insert(turn.node);
        }
        (is_back || survey.view.placement.role(node).is_none()).then_some(next)
    }
}

/// The leader's timers for a rolling restart. A new leader starts them again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pacer {
    /// The last seen state of the restart, and when it was first seen.
    unchanged: Option<(Restart, Time)>,
    whole_since: Option<Time>,
}

impl Pacer {
    pub(crate) fn next(&mut self, now: Time, survey: Survey<'_>, restart: Restart) -> Option<Step> {
        let since = self.unchanged.take().filter(|(known, _)| *known == restart);
        let since = since.map_or(now, |(_, since)| since);
        self.unchanged = Some((restart.clone(), since));
        let obstacle = restart.check(survey).err();
        self.whole_since = obstacle.is_none().then(|| self.whole_since.unwrap_or(now));
        let propose = |next: Restart, summary: String| {
            let change = Operation::Restart(next).store(survey.view);
            Some(Step::Propose(Decision { change, summary }))
        };
        if let Some(next) = restart.after_turn(survey) {
            self.whole_since = None;
            return propose(next, "a node's turn to restart is over".into());
        }
        // Too few voters means that one has left since the restart began. No replacement is promoted during a
        // restart, so waiting would not help.
        let is_stuck = obstacle == Some(Obstacle::TooFewVoters);
        if (is_stuck || now.since(since).as_secs() >= restart.wish.timeout_s)
            && let Some(cause) = restart.obstacle(survey)
        {
            let summary = format!("stopped the rolling restart: {cause}");
            return propose(Restart { end: Some(End::Stopped(cause)), ..restart }, summary);
        }
        let is_stable = now.since(self.whole_since?) >= STABLE_FOR;
        match (restart.turn, restart.next_node(survey)) {
            (Some(turn), _) if !turn.is_granted => {
                let summary = format!("{} may restart", turn.node);
                propose(
                    Restart { turn: Some(Turn { is_granted: true, ..turn }), ..restart },
                    summary,
                )
            }
            (Some(_), _) if restart.wish.by_command => None,
            (Some(turn), _) => Some(Step::Restart { node: turn.node, run: turn.run }),
            (None, _) if !is_stable => None,
            (None, Some(node)) => {
                let run = survey.reports.get(&node)?.run;
                let turn = Some(Turn { node, run, is_granted: false });
                let mut next = Restart { turn, ..restart };
                next.waiting.remove(&node);
                propose(next, format!("{node} restarts next"))
            }
            (None, None) => {
                let summary = "the rolling restart is done".into();
                propose(Restart { end: Some(End::Done), ..restart }, summary)
            }
        }
    }
}
