//! Once the faults stop, every operation must end, and every guard must allow what is safe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_controller::backups::Schedule;
use quorate_controller::draining::DrainProgress;
use quorate_controller::joining::Enrolled;
use quorate_controller::lending::Claims;
use quorate_controller::levels::Level;
use quorate_controller::restarts::{self, End};
use quorate_controller::stored::users;
use quorate_controller::{RunId, hosts};
use quorate_manager::Node;
use quorate_manager::roles::Operation;
use quorate_roster::{Role, Section};
use quorate_sim::Cluster;

use super::authority::{Authority, DAY_S};
use super::operator::{BORROWER, rolling_restart};
use super::plan::Request;
use super::site::{Newest, Site};
use crate::Failure;
use crate::simulation::{Awaited, Workload};

const STAGE_TIMEOUT: Duration = Duration::from_secs(150);
/// Pauses and late proposals end within this time.
pub(crate) const QUIET: Duration = Duration::from_secs(12);
const ATTEMPT_EVERY: Duration = Duration::from_millis(900);

/// A stage of the recovery. It describes the condition that is still unmet, and asks a member to bring it
/// about.
type Stage = fn(&mut Site, &mut Cluster, NodeId, &Newest) -> Option<String>;

const STAGES: &[(&str, Stage)] = &[
    ("every node gets the records", Site::wait_for_quiet),
    ("a lost host can be removed", Site::remove_lost),
    ("every node gets its role and its address", Site::unsettled),
    ("an upgrade can be finished", Site::unfinished_upgrade),
    ("a drain ends", Site::unfinished_drain),
    ("the former authority can be retired", Site::retire),
    ("a rolling restart ends", Site::unfinished_restart),
    ("a whole cluster can be restarted", Site::restart_all),
    ("exactly the voters' hosts have administrators", Site::wrong_administrator),
    ("a backup that was asked for is taken", Site::missing_backup),
    ("a service's claim follows its demand", Site::wrong_claim),
    ("every operation ends", Site::unanswered),
];

/// The progress of the recovery.
#[derive(Default)]
pub(super) struct Calm {
    stage: usize,
    stage_began: Time,
    attempt_at: Time,
    missing: String,
    drained: BTreeSet<NodeId>,
    /// The version of the records and the nodes' runs before the last rolling restart.
    before_restart: Option<(u64, BTreeMap<NodeId, RunId>)>,
}

impl Site {
    pub(super) fn end_faults(&mut self, cluster: &mut Cluster) {
        self.calm = Some(Calm { stage_began: cluster.now(), ..Calm::default() });
        self.operator.joins.give_up();
        for node in self.ids() {
            let host = self.host(node);
            host.clock_error_s = 0;
            host.has_broken_file = false;
            host.disk_hangs_until = Time::ZERO;
            self.install(cluster, node, self.operator.build());
        }
    }

    pub(super) fn next_stage(&mut self, cluster: &mut Cluster) -> Awaited {
        let now = cluster.now();
        loop {
            let calm = self.calm();
            let Some(&(property, stage)) = STAGES.get(calm.stage) else { return Ok(None) };
            if now < calm.attempt_at {
                let mut what = calm.missing.clone();
                if now < calm.stage_began + STAGE_TIMEOUT {
                    return Ok(Some(Failure::liveness(property, what)));
                }
                what.extend(self.ids().into_iter().map(|node| self.describe(cluster, node)));
                return Err(Failure::liveness(property, what));
            }
            let newest = self.newest(cluster);
            let mut members = newest.placement.roster.voters();
            members.retain(|it| cluster.is_awake(*it) && !cluster.is_worker(*it));
            let missing = match super::operator::pick(&mut self.random, &Vec::from_iter(members)) {
                Some(at) => stage(self, cluster, at, &newest),
                None => Some("no voter runs".into()),
            };
            let calm = self.calm();
            match missing {
                Some(what) => {
                    calm.missing = what;
                    calm.attempt_at = now + ATTEMPT_EVERY;
                }
                None => {
                    calm.stage += 1;
                    calm.stage_began = now;
                }
            }
        }
    }

    /// A node's state, as a line of a failure's report.
    fn describe(&self, cluster: &Cluster, node: NodeId) -> String {
        let placement = cluster.placement(node);
        let mut line = format!(
            "\n  {node}: {:?}, roster {}, records {}",
            placement.role(node),
            placement.roster.version.0,
            cluster.records(node).version()
        );
        let blocked = &self.hosts[&node].blocked;
        line.extend(placement.is_draining(node).then_some(", draining"));
        line.extend((!blocked.is_empty()).then(|| format!(", cannot dial {blocked:?}")));
        line.extend(self.services.shortfall(cluster, node).map(|it| format!(", {it}")));
        if !cluster.is_worker(node) && !cluster.has_converged(node) {
            for group in cluster.group_ids() {
                let state =
                    cluster.raft(group, node).map(|it| (it.leader(), it.commit(), it.membership()));
                line += &format!("\n    group {group}: leader, commit and members are {state:?}");
            }
        }
        line
    }

    fn calm(&mut self) -> &mut Calm {
        self.calm.as_mut().expect("the faults have stopped")
    }

    /// Waits for pauses and late proposals to end. A host that has joined but never started stays off
    /// meanwhile, and the operator attempts a complete CA rotation.
    fn wait_for_quiet(&mut self, cluster: &mut Cluster, at: NodeId, _: &Newest) -> Option<String> {
        let mut late = self.ids();
        late.retain(|it| cluster.is_off(*it) && !self.hosts[it].is_restarting);
        let waited = cluster.now().since(self.calm().stage_began);
        if late.is_empty() || waited >= QUIET {
            late.into_iter().for_each(|node| cluster.switch_on(node));
        } else if self.is_enrolled {
            self.renew_users(cluster, at);
            self.rotate(cluster, at, Request::Rotate);
        }
        let has_all = self
            .ids()
            .into_iter()
            .all(|it| Authority::read(cluster.records(it)).is_some() || !self.is_enrolled);
        if waited < QUIET || !has_all {
            return Some("a node has no records".into());
        }
        // Skip two days, so that the reservations of hosts that never received their join reply expire.
        self.skipped_s += 2 * DAY_S;
        None
    }

    fn remove_lost(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        newest: &Newest,
    ) -> Option<String> {
        let node = newest.placement.addresses().into_keys().find(|it| self.hosts[it].is_lost)?;
        self.operate(cluster, at, Request::RemoveLost, Operation::Remove { node, force: false });
        Some(format!("{node} is still listed"))
    }

    fn unsettled(&mut self, cluster: &mut Cluster, _: NodeId, newest: &Newest) -> Option<String> {
        let placement = &newest.placement;
        let addresses = placement.addresses();
        for node in self.ids() {
            let host = &self.hosts[&node];
            let wanted = if cluster.is_worker(node) { Role::Worker } else { Role::Voter };
            let role = placement.role(node);
            if role != Some(wanted) {
                return Some(format!("{node} runs as a {wanted:?}, and is {role:?}"));
            }
            if addresses.get(&node) != Some(&host.applicant.address) || !host.is_announced {
                return Some(format!("{node} is not listed at {}", host.applicant.address));
            }
            if !cluster.is_worker(node) && !cluster.has_converged(node) {
                return Some(format!("the groups of {node} lack the newest members"));
            }
        }
        for (node, enrolled) in Enrolled::all(&newest.records) {
            // A drained worker is never promoted.
            let is_due = enrolled.pending.is_some() && !placement.is_draining(node);
            if is_due || placement.role(node).is_none() {
                return Some(format!("{node} is neither settled nor revoked"));
            }
        }
        let is_set = newest.records.section_version(Section::SETTINGS) > 0;
        let has_vacancy = is_set && self.operator.voters > Some(placement.roster.voters().len());
        let idle = placement.workers().find(|(_, row)| has_vacancy && !row.is_draining);
        idle.map(|(worker, _)| format!("{worker} does not fill a vacancy"))
    }

    fn unfinished_upgrade(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        newest: &Newest,
    ) -> Option<String> {
        let Level { level, is_held } = Level::of(newest.view());
        let holds =
            self.ids().iter().any(|it| self.hosts[it].has_hold_file && !cluster.is_worker(*it));
        // Without a hold, the level must rise by itself.
        if is_held {
            self.finish_upgrade(cluster, at);
        }
        let lagging =
            self.ids().into_iter().find(|it| self.hosts[it].level < self.operator.build());
        (is_held || holds || lagging.is_some())
            .then(|| format!("the level is {level}; {lagging:?} lags"))
    }

    /// The data needs three nodes that are not draining, so the operator cancels any drains that would leave
    /// fewer.
    fn unfinished_drain(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        newest: &Newest,
    ) -> Option<String> {
        let (mut draining, others): (Vec<_>, Vec<_>) =
            self.ids().into_iter().partition(|it| newest.placement.is_draining(*it));
        if let Some(&node) = draining.first()
            && others.len() < 3
        {
            self.operate(cluster, at, Request::Undrain, Operation::Drain(node, false));
            return Some(format!("{node} is still draining"));
        }
        draining.retain(|it| !self.calm().drained.contains(it));
        let node = *draining.first()?;
        let ask = async move |voter: &Node| voter.operate(Operation::Progress(node)).await;
        self.request(cluster, at, ask, move |site, cluster, answer| {
            let progress =
                answer.ok().and_then(|it| serde_json::from_value::<DrainProgress>(it).ok());
            cluster.annotate(Some(at), || format!("{progress:?}"));
            if progress.is_some_and(|it| it.drained || it.obstacle.is_some()) {
                cluster.count("finished drain");
                site.calm().drained.insert(node);
            }
            Ok(())
        });
        Some(format!("{node} is not drained"))
    }

    fn retire(&mut self, cluster: &mut Cluster, at: NodeId, newest: &Newest) -> Option<String> {
        Authority::read(&newest.records)?.former?;
        if Authority::read(cluster.records(at)).is_some_and(|it| it.former.is_some()) {
            self.renew_users(cluster, at);
            self.rotate(cluster, at, Request::Rotate);
        }
        Some("it is still trusted".into())
    }

    fn unfinished_restart(
        &mut self,
        _: &mut Cluster,
        _: NodeId,
        newest: &Newest,
    ) -> Option<String> {
        restarts::last(newest.view()).filter(|it| it.end.is_none()).map(|it| format!("{it:?}"))
    }

    /// Runs a rolling restart of every node, which must succeed in a healthy cluster with three or more
    /// voters.
    fn restart_all(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        newest: &Newest,
    ) -> Option<String> {
        if newest.placement.roster.voters().len() < 3 || !self.is_enrolled {
            return None;
        }
        let run =
            |(id, host): (&NodeId, &super::host::Host)| Some((*id, host.process.as_ref()?.run));
        let runs = BTreeMap::from_iter(self.hosts.iter().filter_map(run));
        let first = (newest.records.version(), runs.clone());
        let (first_id, before) = self.calm().before_restart.get_or_insert(first).clone();
        let Some(restart) = restarts::last(newest.view()).filter(|it| it.id >= first_id) else {
            self.operate(cluster, at, Request::RollingRestart, rolling_restart(600));
            return Some("the restart does not begin".into());
        };
        let same = runs.iter().find(|(node, run)| before.get(node) == Some(run));
        let is_done = restart.end == Some(End::Done) && same.is_none();
        (!is_done).then(|| format!("{restart:?}; {same:?} has not restarted"))
    }

    fn wrong_administrator(
        &mut self,
        _: &mut Cluster,
        _: NodeId,
        newest: &Newest,
    ) -> Option<String> {
        let voters = newest.placement.roster.voters();
        let mut hosts = users(&newest.records).filter_map(|user| user.host());
        if let Some(former) = hosts.find(|node| !voters.contains(node)) {
            return Some(format!("{former} does not vote, but has an administrator"));
        }
        let issuer = Authority::read(&newest.records)?.issuer();
        let is_usable = |voter: &NodeId| {
            let held = self.hosts[voter].credential.as_ref();
            users(&newest.records).flat_map(|user| user.credentials).any(|it| {
                let left_s = it.expires_unix_s.saturating_sub(newest.view().unix_s);
                Some(&it.id) == held && it.issuer == issuer && left_s > hosts::LIFETIME_S / 3
            })
        };
        voters.iter().find(|voter| !is_usable(voter)).map(|voter| format!("{voter} has none"))
    }

    fn missing_backup(&mut self, _: &mut Cluster, _: NodeId, newest: &Newest) -> Option<String> {
        let schedule = Schedule::read(&newest.records)?;
        let is_waiting = schedule.running.is_some() || schedule.is_due(newest.view());
        (is_waiting || schedule.runs.is_empty()).then(|| format!("{schedule:?}"))
    }

    fn wrong_claim(&mut self, _: &mut Cluster, _: NodeId, newest: &Newest) -> Option<String> {
        let demands = self.operator.memory_demands(true);
        let claims = Claims::read(&newest.records).expect("a manager has written them");
        let mut wanted = claims.clone();
        demands.pool.claim(&mut wanted, BORROWER, demands.services[BORROWER].request, true);
        (self.is_enrolled && wanted != claims).then(|| format!("{claims:?} should be {wanted:?}"))
    }

    fn unanswered(&mut self, _: &mut Cluster, _: NodeId, _: &Newest) -> Option<String> {
        let began = self.calm().stage_began;
        let is_busy = |it: &super::host::Process| it.requests.values().any(|at| *at <= began);
        let (node, _) =
            self.hosts.iter().find(|(_, host)| host.process.as_ref().is_some_and(is_busy))?;
        Some(format!("{node} still works on a request"))
    }
}
