//! A script holds a run's fault settings and schedule. Both are generated from the seed before the
//! run starts. A failing run can therefore be replayed with parts removed (`shrinking`).

use std::collections::BTreeSet;

use quorate_contracts::{NodeId, Random, Time};
use quorate_sim::{Cluster, Groups, MessageFault, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{self, Action, Planned};
use crate::raft::STORM;
use crate::shrinking::shrink;
use crate::simulation::{Simulation, Workload};
use crate::{CHECKER_STEPS, Failure, Report, RunOptions, Summary, guarded};

/// The complete input of a run.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    /// The scenario's name on the command line.
    pub(crate) name: String,
    pub(crate) seed: u64,
    pub(crate) profile: FaultProfile,
    pub(crate) plan: Vec<Planned>,
    /// If set, only these message faults are injected.
    pub(crate) message_faults: Option<BTreeSet<MessageFault>>,
    /// The checker's step budget per history.
    pub(crate) checker_steps: u64,
}

/// Recording options for a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Keep {
    /// Whether to record a full trace.
    pub(crate) trace: bool,
    /// Whether to record message faults.
    pub(crate) message_faults: bool,
}

impl Script {
    /// Generates a script from a seed and fault settings.
    pub(crate) fn draw(name: String, seed: u64, profile: FaultProfile) -> Self {
        let plan = plan::draw(&profile, &Random::new(seed), Time::ZERO + STORM);
        Self { name, seed, profile, plan, message_faults: None, checker_steps: CHECKER_STEPS }
    }

    /// A script without actions, for a test that injects its own faults.
    pub(crate) fn empty(seed: u64) -> Self {
        let (name, plan, message_faults) = Default::default();
        let profile = FaultProfile::of_seed(seed);
        Self { name, seed, profile, plan, message_faults, checker_steps: CHECKER_STEPS }
    }

    /// Merges more actions into the plan.
    pub(crate) fn with(mut self, actions: Vec<Planned>) -> Self {
        self.plan.extend(actions);
        self.plan.sort_by_key(|planned| planned.at);
        self
    }

    /// Removes the actions that a scenario does not want.
    pub(crate) fn without(mut self, is_unwanted: impl Fn(&Action) -> bool) -> Self {
        self.plan.retain(|planned| !is_unwanted(&planned.action));
        self
    }

    /// Adds actions at random ticks, with a probability per tick in parts per million. `draw` gets a random server.
    /// `stream` names the random numbers, so that one kind of action does not shift another.
    pub(crate) fn with_actions(
        mut self,
        stream: &str,
        ppm: u32,
        mut draw: impl FnMut(NodeId, &mut Random) -> Action,
    ) -> Self {
        let mut random = Random::new(self.seed).derive(stream);
        let mut at = Time::ZERO;
        while at < Time::ZERO + STORM {
            if random.chance_ppm(ppm) {
                let node = NodeId(1 + random.below(self.profile.nodes));
                self.plan.push(Planned { at, action: draw(node, &mut random) });
            }
            at += plan::TICK;
        }
        self.plan.sort_by_key(|planned| planned.at);
        self
    }

    /// Adds [custom actions](Action::Custom) at random ticks.
    pub(crate) fn with_custom(self, name: &'static str, ppm: u32) -> Self {
        self.with_actions(name, ppm, |node, random| Action::Custom {
            name,
            node,
            pick: random.next_u64(),
        })
    }

    /// Creates the cluster for a run of this script.
    pub(crate) fn cluster(&self, keep: Keep, options: WorldOptions, groups: Groups) -> Cluster {
        let mut cluster = Cluster::new(self.seed, options, groups);
        self.prepare(keep, &mut cluster);
        cluster
    }

    /// Builds the report for a failed run of this script.
    pub(crate) fn report(&self, run: &Simulation<impl Workload>, failure: Failure) -> Report {
        let setting = run.workload.setting(self.profile.to_string());
        Report::of(self.name.clone(), self.seed, setting, failure, &run.cluster)
    }

    /// Configures a new world's network to filter and record message faults as requested.
    pub(crate) fn prepare(&self, keep: Keep, world: &mut Cluster) {
        if let Some(message_faults) = &self.message_faults {
            world.network().only(message_faults.clone());
        }
        if keep.message_faults {
            world.network().record();
        }
    }
}

/// Runs a script, shrinking any violation if `options` allows it. An undecided run is not shrunk,
/// because a smaller run would be easier to decide.
pub(crate) fn run<W: Workload>(
    script: Script,
    options: &RunOptions,
    make: impl Fn(Script, Keep) -> Simulation<W>,
) -> Result<Summary, Box<Report>> {
    let script = Script { checker_steps: options.checker_steps, ..script };
    let mut run = make(script.clone(), Keep { trace: options.trace, message_faults: false });
    let outcome = guarded(|| run.run());
    let history = if options.history { run.workload.history() } else { None };
    match outcome {
        Ok(()) => {
            let mut summary = Summary { history, ..Summary::of(script.seed, &run.cluster) };
            run.workload.summarize(&mut summary);
            Ok(summary)
        }
        Err(failure) if options.shrink_runs > 0 && !failure.is_undecided() => {
            let report = shrink(script, &failure, options.shrink_runs, &make);
            Err(Box::new(Report { history, ..report }))
        }
        Err(failure) => Err(Box::new(Report { history, ..script.report(&run, failure) })),
    }
}
