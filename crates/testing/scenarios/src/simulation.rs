//! Runs a scenario: one cluster, one plan of faults, one recovery. A scenario only chooses its [`Workload`]s.

use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_roster::{Departure, Registration};
use quorate_sim::Cluster;

use crate::faults::plan::{self, Action, Planned};
use crate::raft::STORM;
use crate::script::Script;
use crate::{Failure, Summary};

pub(crate) type Checked = Result<(), Failure>;

/// The condition that is still unmet, if any, expressed as the failure to report if the time runs out.
pub(crate) type Awaited = Result<Option<Failure>, Failure>;

/// All pauses of the plan end within this time after the faults.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How often the recovery is checked, unless the tick is longer.
const RECOVERY_STEP: Duration = Duration::from_millis(100);

/// The components that a scenario runs on the cluster's hosts, together with their clients and checks.
pub(crate) trait Workload {
    /// Empties the workload's mailboxes, and takes its groups' replies. This is called whenever any workload
    /// has received something.
    fn poll(&mut self, _: &mut Cluster) -> Checked {
        Ok(())
    }

    /// Runs the workload's clients for one tick, and checks its invariants.
    fn tick(&mut self, _: &mut Cluster) -> Checked {
        Ok(())
    }

    /// Performs an action of the plan, if it is meant for this workload. The simulation itself injects the
    /// faults of hosts and links.
    fn perform(&mut self, _: &mut Cluster, _: &Action) -> Checked {
        Ok(())
    }

    /// Ends its own faults, such as those of its disks.
    fn stop_faults(&mut self, _: &mut Cluster) {}

    /// Takes the next step of the workload's recovery, such as a last write. Returns the condition that is
    /// still unmet, expressed as the failure to report if the time runs out.
    fn recover(&mut self, cluster: &mut Cluster) -> Awaited;

    /// Checks the history and the final state, after all workloads have recovered.
    fn check(&mut self, _: &mut Cluster) -> Checked {
        Ok(())
    }

    /// The clients' history, if it records one.
    fn history(&self) -> Option<String> {
        None
    }

    /// Adds its own settings to the description of the fault profile.
    fn setting(&self, profile: String) -> String {
        profile
    }

    /// Replaces the Raft groups' numbers in the summary with its own.
    fn summarize(&self, _: &mut Summary) {}

    /// Adds the workload's service, and the data that it publishes, to a node's registration. The result
    /// changes when the node starts.
    fn register(&self, _node: NodeId, _: &mut Registration) {}

    /// The items that must still move off a node, according to a voter: a plural noun, and the count if it is
    /// known.
    fn holdings(
        &self,
        _: &Cluster,
        _voter: NodeId,
        _node: NodeId,
    ) -> Vec<(&'static str, Option<u64>)> {
        Vec::new()
    }

    /// The data that may lose its last replica if these nodes leave, as a voter knows it.
    fn check_removal(&self, _: &Cluster, _voter: NodeId, _: &Departure) -> Option<String> {
        None
    }

    /// The data that lacks replicas, as a node knows it.
    fn shortfall(&self, _: &Cluster, _node: NodeId) -> Option<String> {
        None
    }
}

/// Several workloads on the same hosts.
impl Workload for Vec<Box<dyn Workload>> {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        self.iter_mut().try_for_each(|it| it.poll(cluster))
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.iter_mut().try_for_each(|it| it.tick(cluster))
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        self.iter_mut().try_for_each(|it| it.perform(cluster, action))
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.iter_mut().for_each(|it| it.stop_faults(cluster));
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        let mut first = None;
        for workload in self {
            first = first.or(workload.recover(cluster)?);
        }
        Ok(first)
    }

    /// A violation takes precedence over a history that the checker could not decide.
    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        let failures = self.iter_mut().filter_map(|it| it.check(cluster).err());
        failures.min_by_key(Failure::is_undecided).map_or(Ok(()), Err)
    }

    fn setting(&self, profile: String) -> String {
        self.iter().fold(profile, |text, it| it.setting(text))
    }

    fn register(&self, node: NodeId, registration: &mut Registration) {
        self.iter().for_each(|it| it.register(node, registration));
    }

    fn holdings(
        &self,
        cluster: &Cluster,
        voter: NodeId,
        node: NodeId,
    ) -> Vec<(&'static str, Option<u64>)> {
        self.iter().flat_map(|it| it.holdings(cluster, voter, node)).collect()
    }

    fn check_removal(
        &self,
        cluster: &Cluster,
        voter: NodeId,
        departure: &Departure,
    ) -> Option<String> {
        self.iter().find_map(|it| it.check_removal(cluster, voter, departure))
    }

    fn shortfall(&self, cluster: &Cluster, node: NodeId) -> Option<String> {
        self.iter().find_map(|it| it.shortfall(cluster, node))
    }
}

/// The durations of a run's phases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Phases {
    /// How often the clients act.
    pub(crate) tick: Duration,
    /// How long the faults last.
    pub(crate) storm: Duration,
    /// How long the recovery may take.
    pub(crate) recovery: Duration,
}

impl Phases {
    pub(crate) const USUAL: Self =
        Self { tick: plan::TICK, storm: STORM, recovery: Duration::from_secs(150) };
}

type Epilogue<W> = Box<dyn FnOnce(&mut Simulation<W>) -> Checked>;

/// One run of a script.
pub(crate) struct Simulation<W> {
    pub(crate) script: Script,
    pub(crate) cluster: Cluster,
    pub(crate) workload: W,
    /// Whether the recovery makes every member a voter again. A membership change of the plan sets it.
    pub(crate) restores_voters: bool,
    phases: Phases,
    course: fn(&mut Self) -> Checked,
    epilogue: Option<Epilogue<W>>,
    tick_at: Time,
}

impl<W: Workload> Simulation<W> {
    pub(crate) fn new(script: Script, phases: Phases, cluster: Cluster, workload: W) -> Self {
        Self {
            script,
            cluster,
            workload,
            restores_voters: false,
            phases,
            course: Self::usual_course,
            epilogue: None,
            tick_at: Time::ZERO,
        }
    }

    /// Adds scripted steps, which run on the recovered cluster before the final checks.
    pub(crate) fn with_epilogue(
        self,
        epilogue: impl FnOnce(&mut Self) -> Checked + 'static,
    ) -> Self {
        Self { epilogue: Some(Box::new(epilogue)), ..self }
    }

    /// Replaces the usual sequence of phases, for a scenario with several fault phases.
    pub(crate) fn with_course(self, course: fn(&mut Self) -> Checked) -> Self {
        Self { course, ..self }
    }

    /// Advances time without performing the plan's actions.
    pub(crate) fn run_until(&mut self, until: Time) -> Checked {
        loop {
            while self.cluster.run_until_mail(until.min(self.tick_at))? {
                self.workload.poll(&mut self.cluster)?;
            }
            if self.tick_at > until {
                return Ok(());
            }
            // A scripted step may have advanced the cluster itself. The ticks that it skipped are dropped.
            self.tick_at = self.cluster.now() + self.phases.tick;
            self.workload.tick(&mut self.cluster)?;
        }
    }

    pub(crate) fn run_for(&mut self, duration: Duration) -> Checked {
        self.run_until(self.cluster.now() + duration)
    }

    /// Performs an action now.
    pub(crate) fn perform(&mut self, action: &Action) -> Checked {
        self.restores_voters |= action.changes_members();
        action.inject_fault(&mut self.cluster, &self.script.profile)?;
        self.run_for(Duration::ZERO)?;
        self.workload.perform(&mut self.cluster, action)
    }

    /// Ends all faults, and waits until the workload has recovered.
    pub(crate) fn heal_and_recover(&mut self) -> Checked {
        self.cluster.annotate(None, || "the faults stop".to_string());
        self.cluster.stop_faults();
        self.workload.stop_faults(&mut self.cluster);
        self.wait(self.phases.recovery, self.phases.tick.max(RECOVERY_STEP), |it| {
            let all_vote = !it.restores_voters || plan::make_all_voters(&mut it.cluster)?;
            let awaited = it.workload.recover(&mut it.cluster)?;
            if awaited.is_some() || all_vote {
                return Ok(awaited);
            }
            let what = "not all members have become voters again".to_string();
            Ok(Some(Failure::liveness("membership changes complete", what)))
        })
    }

    /// Runs in steps until no condition is unmet, for at most `limit`. Hosts that stop in the meantime are
    /// restarted.
    pub(crate) fn wait(
        &mut self,
        limit: Duration,
        step: Duration,
        mut awaited: impl FnMut(&mut Self) -> Awaited,
    ) -> Checked {
        let deadline = self.cluster.now() + limit;
        loop {
            self.cluster.restore_refused();
            self.cluster.restart_all();
            self.run_for(step)?;
            match awaited(self)? {
                None => return Ok(()),
                Some(failure) if self.cluster.now() >= deadline => return Err(failure),
                Some(_) => {}
            }
        }
    }

    pub(crate) fn run(&mut self) -> Checked {
        (self.course)(self)
    }

    /// Runs the fault phase, the recovery, the epilogue and the final checks.
    fn usual_course(&mut self) -> Checked {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.run_until(at)?;
            self.perform(&action)?;
        }
        self.run_until(Time::ZERO + self.phases.storm)?;
        self.heal_and_recover()?;
        self.epilogue.take().map_or(Ok(()), |epilogue| epilogue(self))?;
        self.workload.check(&mut self.cluster)
    }
}
