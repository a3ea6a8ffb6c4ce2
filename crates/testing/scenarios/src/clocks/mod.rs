//! Tests cluster time on one to five voters and a worker. Wall clocks jump by seconds to a year,
//! while nodes crash, reboot, pause and lose their links.
//!
//! | act | wrong clocks | what must hold |
//! | --- | --- | --- |
//! | twice | a minority of the voters, and the worker | every node that has heard a majority shows the true time, and expiry is not paused |
//! | then | any, by more than a day | no file expires early, and none is dated early |
//! | last | all, until an operator confirms the time | a new node does not end the pause; the confirmation reaches all, also a node that was off |
//!
//! After each act, all nodes must agree on the time, and files must expire by it.

mod server;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time, WriteMark};
use quorate_node::clock::{BootId, Clocks, Reading, Source, TOLERANCE, Timekeeper, Timeline};
use quorate_sim::{Cluster, Groups, LinkProfile, NetworkOptions, Processes, WorldOptions};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{self, Action, Planned};
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{CHECKER_STEPS, Failure, Report, RunOptions, Summary};
use server::{Request, Server};

/// The scenario's name.
pub const NAME: &str = "clocks";

const TICK: Duration = Duration::from_millis(100);
const STORM: Duration = Duration::from_secs(40);
/// Long enough for the nodes to discard all earlier answers.
const CALM: Duration = Duration::from_secs(12);
/// The last act with planned faults. Any clock may be wrong in it.
const LAST_ACT: u32 = 2;
/// The true Unix time at which a run begins, in 2001.
const START_UNIX_MS: i64 = 1_000_000_000_000;
const DRIFT_PPM_MAX: u64 = 200;
const DAY_MS: i64 = 86_400_000;
const SMALL_ERRORS_MS: [i64; 2] = [3_000, 3_600_000];
const LARGE_ERRORS_MS: [i64; 3] = [0, 2 * DAY_MS, 365 * DAY_MS];
/// A time may be off by the tolerance when it is agreed, and by a slow round trip when it is passed on.
const ERROR_MS_MAX: i64 = 2 * TOLERANCE.as_millis() as i64;

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let random = &mut Random::new(seed).derive("clocks");
    let voters = [1, 2, 3, 3, 3, 4, 5][random.below(7) as usize];
    let mut profile = FaultProfile::calm(voters + 1);
    profile.drift_ppm_max = DRIFT_PPM_MAX;
    let plan = (0..=LAST_ACT).flat_map(|act| plan_act(profile, act, random)).collect();
    let name = NAME.to_owned();
    let script =
        Script { name, seed, profile, plan, message_faults: None, checker_steps: CHECKER_STEPS };
    script::run(script, options, simulation)
}

fn start_of(act: u32) -> Time {
    Time::ZERO + CALM + act * (STORM + CALM)
}

/// Plans the faults of one act. No pause outlasts it.
fn plan_act(mut profile: FaultProfile, act: u32, random: &mut Random) -> Vec<Planned> {
    let ppm = random.between(500, 5_000) as u32;
    [profile.crash_ppm, profile.stop_ppm, profile.partition_ppm, profile.heal_ppm] = [ppm; 4];
    profile.restart_ppm = 2 * ppm;
    profile.stop_ms_max = 20_000;
    let end = Time::ZERO + STORM;
    let mut plan = plan::draw(&profile, &Random::new(random.next_u64()), end);
    let voters = profile.nodes - 1;
    let first = random.below(voters);
    let (count, errors_ms) = match act {
        LAST_ACT => (voters, LARGE_ERRORS_MS.to_vec()),
        _ => ((voters - 1) / 2, [&SMALL_ERRORS_MS[..], &LARGE_ERRORS_MS].concat()),
    };
    let wrong =
        Vec::from_iter((first..first + count).map(|it| 1 + it % voters).chain([voters + 1]));
    for at in (0..STORM.div_duration_f64(TICK) as u32).map(|tick| Time::ZERO + tick * TICK) {
        if random.chance_ppm(40_000) {
            let node = NodeId(pick(&wrong, random));
            let ahead_ms = pick(&errors_ms, random) * pick(&[-1, 1], random);
            plan.push(Planned { at, action: Action::SetWallClock { node, ahead_ms } });
        }
        if random.chance_ppm(10 * ppm) {
            let node = NodeId(random.between(1, profile.nodes));
            plan.push(Planned { at, action: Action::Reboot { node, pick: random.next_u64() } });
        }
    }
    plan.sort_by_key(|planned| planned.at);
    for planned in &mut plan {
        planned.crash_at_once(|_| true);
        if let Action::Stop { duration, .. } = &mut planned.action {
            *duration = end.since(planned.at).min(*duration);
        }
        planned.at = start_of(act) + planned.at.since(Time::ZERO);
    }
    plan
}

fn pick<T: Copy>(all: &[T], random: &mut Random) -> T {
    all[random.below(all.len() as u64) as usize]
}

fn simulation(script: Script, keep: Keep) -> Simulation<Timekeepers> {
    let FaultProfile { nodes, drift_ppm_max, .. } = script.profile;
    let options = WorldOptions { nodes, drift_ppm_max, trace: keep.trace, ..<_>::default() };
    let mut cluster = script.cluster(keep, options, Groups::default());
    let workload = Timekeepers {
        processes: Processes::new(script.seed, &mut cluster),
        voters: nodes - 1,
        ahead_ms: BTreeMap::new(),
        new_node: None,
        may_most_be_wrong: false,
        is_confirmed: false,
        calm_until: Time::ZERO,
    };
    Simulation::new(script, Phases { tick: TICK, storm: STORM, recovery: CALM }, cluster, workload)
        .with_course(run_acts)
}

/// Advances the clocks by days, and confirms the jump while one node is off. That node is a voter if the
/// others still form a majority, and otherwise the worker.
fn confirm_a_jump(run: &mut Simulation<Timekeepers>, random: &mut Random) -> Checked {
    let jump_ms = 3 * DAY_MS;
    let voters = run.workload.voters;
    let last = NodeId(voters);
    let worker = NodeId(voters + 1);
    let absent = if voters > 2 { NodeId(1) } else { worker };
    run.perform(&Action::Crash { node: absent, noticed: false })?;
    for node in run.cluster.ids() {
        run.perform(&Action::SetWallClock { node, ahead_ms: jump_ms })?;
    }
    run.run_for(CALM)?;
    let new = if voters > 1 { last } else { worker };
    run.workload.new_node = Some(new);
    run.perform(&Action::Reboot { node: new, pick: random.next_u64() })?;
    run.run_for(CALM)?;
    run.cluster.annotate(Some(last), || "an operator confirms the time".to_owned());
    let confirmation = Request::Confirm(true_unix_ms(&run.cluster) + jump_ms);
    run.workload.processes.request(&mut run.cluster, last, confirmation);
    run.workload.is_confirmed = true;
    run.run_for(CALM)?;
    run.perform(&Action::Reboot { node: absent, pick: random.next_u64() })?;
    run.run_for(CALM)?;
    let unmet =
        run.workload.unmet_expiry(&run.cluster, "a confirmation reaches every node", jump_ms);
    unmet.map_or(Ok(()), Err)
}

/// Each act has its own faults and its own recovery.
fn run_acts(run: &mut Simulation<Timekeepers>) -> Checked {
    let random = &mut Random::new(run.script.seed).derive("acts");
    let mut plan = std::mem::take(&mut run.script.plan).into_iter().peekable();
    run.heal_and_recover()?;
    for act in 0..=LAST_ACT {
        run.workload.may_most_be_wrong = act == LAST_ACT;
        run.cluster.make_network(NetworkOptions::both(LinkProfile {
            delay_max: Duration::from_millis(random.between(1, 300)),
            loss_ppm: random.below(200_000) as u32,
            duplicate_ppm: 20_000,
            late_ppm: 20_000,
            late_max: Duration::from_secs(8),
            ..LinkProfile::default()
        }));
        let end = start_of(act) + STORM;
        while let Some(Planned { at, action }) = plan.next_if(|it| it.at < end) {
            run.run_until(at)?;
            run.perform(&action)?;
        }
        run.run_until(end)?;
        run.heal_and_recover()?;
    }
    confirm_a_jump(run, random)
}

struct Timekeepers {
    processes: Processes<Server>,
    /// The number of voters. The worker has the next id.
    voters: u64,
    /// How far each wall clock is ahead of the true time. It stays wrong across crashes.
    ahead_ms: BTreeMap<NodeId, i64>,
    /// A node whose next process finds no stored time.
    new_node: Option<NodeId>,
    may_most_be_wrong: bool,
    /// Whether an operator has confirmed a time other than the true one.
    is_confirmed: bool,
    calm_until: Time,
}

fn true_unix_ms(cluster: &Cluster) -> i64 {
    START_UNIX_MS + (cluster.now().as_nanos() / 1_000_000).cast_signed()
}

fn wall_clock(cluster: &Cluster, node: NodeId, ahead_ms: i64) -> Timeline {
    Timeline::through(cluster.clock(node), (true_unix_ms(cluster) + ahead_ms) * 1_000)
}

/// How far one of a node's timelines is ahead of the true time.
fn error_ms(cluster: &Cluster, node: NodeId, time: Timeline) -> i64 {
    time.unix_ms(cluster.clock(node)) - true_unix_ms(cluster)
}

impl Timekeepers {
    fn reading(&self, node: NodeId) -> Option<Reading> {
        self.processes.process(node).map(|server| server.keeper.reading())
    }

    fn set_wall_clock(&mut self, cluster: &mut Cluster, node: NodeId, ahead_ms: i64) {
        cluster.annotate(Some(node), || format!("has its wall clock set {ahead_ms} ms ahead"));
        self.ahead_ms.insert(node, ahead_ms);
        let wall = wall_clock(cluster, node, ahead_ms);
        self.processes.request(cluster, node, Request::SetWallClock(wall));
    }

    fn check_node(&self, cluster: &Cluster, node: NodeId) -> Checked {
        let Some(reading) = self.reading(node) else { return Ok(()) };
        let error_of = |time| error_ms(cluster, node, time);
        let error_ms = error_of(reading.time);
        let violated = |property| {
            let what = format!("{node} is {error_ms} ms ahead, and {:?}", reading.source);
            Err(Failure::safety(property, what))
        };
        if reading.file_expiry().is_some_and(|time| error_of(time) > ERROR_MS_MAX) {
            return violated("no file expires early");
        }
        // After a reboot, a node may know only the time that it stored earlier in the run.
        let stale_ms = true_unix_ms(cluster) - START_UNIX_MS;
        if error_of(reading.file_date()) < -(ERROR_MS_MAX + stale_ms) {
            return violated("no file is dated early");
        }
        let is_moved = error_ms.abs() > ERROR_MS_MAX || reading.before_jump().is_some();
        if !self.may_most_be_wrong && reading.source != Source::Alone && is_moved {
            return violated("a minority does not move the time");
        }
        Ok(())
    }

    /// Reports the first node whose files do not expire by a time that is `ahead_ms` ahead.
    fn unmet_expiry(&self, cluster: &Cluster, property: &str, ahead_ms: i64) -> Option<Failure> {
        cluster.ids().into_iter().find_map(|node| {
            let reading = self.reading(node);
            let expiry = reading.filter(Reading::is_certain).and_then(|it| it.file_expiry());
            // Wall clocks drift too.
            let is_off =
                expiry.is_none_or(|it| (error_ms(cluster, node, it) - ahead_ms).abs() > 50);
            is_off.then(|| Failure::liveness(property, format!("{node} has {reading:?}")))
        })
    }
}

impl Workload for Timekeepers {
    fn setting(&self, _: String) -> String {
        format!("{} voters, and the worker {}", self.voters, NodeId(self.voters + 1))
    }

    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        self.processes.poll(cluster, |cluster, node, records| {
            let wall = wall_clock(cluster, node, self.ahead_ms.get(&node).copied().unwrap_or(0));
            let clocks = Clocks { now: cluster.clock(node), wall };
            let is_new = self.new_node.take_if(|it| *it == node).is_some();
            let stored = if is_new { None } else { records.last().copied() };
            let boot = BootId(cluster.reboots(node).into());
            Server {
                keeper: Timekeeper::new(
                    node,
                    Some(boot),
                    1 + cluster.generation(node),
                    stored,
                    clocks,
                ),
                voters: (1..=self.voters).map(NodeId).collect(),
                wall,
                mark: WriteMark(records.len() as u64),
            }
        });
        Ok(())
    }

    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        if self.is_confirmed {
            return Ok(());
        }
        cluster.ids().into_iter().try_for_each(|node| self.check_node(cluster, node))
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        if let Action::SetWallClock { node, ahead_ms } = *action {
            self.set_wall_clock(cluster, node, ahead_ms);
        }
        Ok(())
    }

    /// Resets all clocks to the true time.
    fn stop_faults(&mut self, cluster: &mut Cluster) {
        cluster.ids().into_iter().for_each(|node| self.set_wall_clock(cluster, node, 0));
        self.calm_until = cluster.now() + CALM;
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        const PROPERTY: &str = "expiry works once the clocks are right";
        Ok(match cluster.now() < self.calm_until {
            true => Some(Failure::liveness(PROPERTY, String::new())),
            false => self.unmet_expiry(cluster, PROPERTY, 0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn wrong_clocks_expire_no_file_early() {
        crate::must_pass(run, 1..=100);
    }
}
