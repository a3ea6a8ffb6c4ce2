//! Reduces a failed run to a smaller one that is easier to debug. The shrinker keeps removing
//! actions, message faults and fault types as long as the run still violates the same property.

use std::collections::BTreeSet;

use quorate_sim::{MessageFault, MessageFaultKind};

use crate::faults::plan::Planned;
use crate::script::{Keep, Script};
use crate::shrink::ddmin;
use crate::simulation::{Simulation, Workload};
use crate::{Failure, Report, Shrunk, guarded};

/// A removable part of a run: an action or a message fault.
#[derive(Clone)]
enum Decision {
    Action(Planned),
    Network(MessageFault),
}

/// Reruns progressively smaller versions of a failing script, up to about `runs_max` times. Reports
/// the smallest version that fails in the same way.
pub(crate) fn shrink<W: Workload>(
    script: Script,
    failure: &Failure,
    runs_max: u32,
    make: &dyn Fn(Script, Keep) -> Simulation<W>,
) -> Report {
    let mut run = make(script.clone(), Keep { message_faults: true, trace: false });
    let _ = guarded(|| run.run());
    let end = run.cluster.now();
    // Drop the actions scheduled after the failure, since they cannot have caused it.
    let actions = script.plan.iter().filter(|planned| planned.at <= end).cloned();
    let mut decisions: Vec<Decision> = actions.map(Decision::Action).collect();
    decisions.extend(run.cluster.message_faults().iter().copied().map(Decision::Network));
    let before = decisions.len();

    let mut shrinking = Shrinking { script, failure, runs: runs_max, make };
    let is_action = |decision: &Decision| matches!(decision, Decision::Action(_));
    let (mut actions, mut message_faults): (Vec<_>, Vec<_>) =
        decisions.into_iter().partition(is_action);
    if shrinking.fails(&actions) {
        message_faults.clear();
    }
    let keep = message_faults.clone();
    actions = shrinking.ddmin(actions, |some| [some, &keep].concat());
    message_faults = shrinking.ddmin(message_faults, |some| [&actions, some].concat());
    let mut rest = [actions, message_faults].concat();
    shrinking.stop_faults(&rest);
    rest = shrinking.ddmin(rest, <[_]>::to_vec);

    let mut run = make(shrinking.with(&rest), Keep { trace: true, message_faults: false });
    // The original run is a violation, even if the checker cannot decide the smaller one.
    let again = guarded(|| run.run()).err().filter(|again| !again.is_undecided());
    let mut report = shrinking.script.report(&run, again.unwrap_or_else(|| failure.clone()));
    let actions = rest.iter().map(ToString::to_string).collect();
    report.shrunk = Some(Shrunk { before, runs: runs_max - shrinking.runs, actions });
    report
}

struct Shrinking<'a, W> {
    script: Script,
    failure: &'a Failure,
    /// The number of runs left in the budget.
    runs: u32,
    make: &'a dyn Fn(Script, Keep) -> Simulation<W>,
}

impl<W: Workload> Shrinking<'_, W> {
    /// Returns a copy of the script that contains only these decisions.
    fn with(&self, decisions: &[Decision]) -> Script {
        let mut script = Script { plan: Vec::new(), ..self.script.clone() };
        let mut message_faults = BTreeSet::new();
        for decision in decisions {
            match decision {
                Decision::Action(planned) => script.plan.push(planned.clone()),
                Decision::Network(fault) => {
                    message_faults.insert(*fault);
                }
            }
        }
        script.message_faults = Some(message_faults);
        script
    }

    /// Whether a run with only these decisions violates the same property.
    fn fails(&mut self, decisions: &[Decision]) -> bool {
        self.runs = self.runs.saturating_sub(1);
        let mut run = (self.make)(self.with(decisions), Keep::default());
        guarded(|| run.run()).is_err_and(|failure| failure.violates_same_property(self.failure))
    }

    fn ddmin(
        &mut self,
        decisions: Vec<Decision>,
        whole: impl Fn(&[Decision]) -> Vec<Decision>,
    ) -> Vec<Decision> {
        ddmin(decisions, |some| {
            if self.runs == 0 {
                return None;
            }
            Some(self.fails(&whole(some)))
        })
    }

    fn stop_faults(&mut self, decisions: &[Decision]) {
        let mut found = true;
        while found && self.runs > 0 {
            found = false;
            for simplifications in self.script.profile.simplifications() {
                let original_profile = std::mem::replace(&mut self.script.profile, simplifications);
                if self.fails(decisions) {
                    found = true;
                    break;
                }
                self.script.profile = original_profile;
            }
        }
    }
}

impl std::fmt::Display for Decision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Action(planned) => write!(f, "{planned}"),
            Self::Network(MessageFault { from, to, nth, fault_kind }) => {
                let verb = match fault_kind {
                    MessageFaultKind::Lost => "drop",
                    MessageFaultKind::Late => "delay",
                    MessageFaultKind::Doubled => "duplicate",
                };
                write!(f, "{:12} {verb} message {nth} from {from} to {to}", "")
            }
        }
    }
}
