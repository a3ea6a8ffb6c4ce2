//! Once the faults stop, every operation must end, and every guard must allow what is safe.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_controller::joining::{self, Enrolled};
use quorate_controller::levels::Level;
use quorate_controller::restarts::{self, End};
use quorate_controller::stored::users;
use quorate_controller::{RunId, hosts};
use quorate_roster::{Records, Role, Section};

use super::host::{DAY_S, Trust};
use super::site::{Knowledge, Then};
use super::{OPERATION_EVERY, Run};
use crate::Failure;

const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);
/// Pauses and late proposals end within this time.
const QUIET: Duration = Duration::from_secs(12);

/// What is still missing, if anything.
type Missing = Result<Option<String>, Failure>;

impl Run {
    pub(super) fn run_until(
        &mut self,
        property: &'static str,
        mut missing: impl FnMut(&mut Self) -> Missing,
    ) -> Result<(), Failure> {
        let end = self.site.now() + RECOVERY_TIMEOUT;
        while let Some(what) = missing(self)? {
            if self.site.now() >= end {
                return Err(Failure::liveness(property, what));
            }
            self.run_for(3 * OPERATION_EVERY)?;
        }
        Ok(())
    }

    /// Repeats a request at any member until nothing is missing in the newest state.
    fn repeat_until_done(
        &mut self,
        property: &'static str,
        mut attempt_request: impl FnMut(&mut Self, NodeId, &Knowledge) -> Missing,
    ) -> Result<(), Failure> {
        self.run_until(property, |run| {
            run.site.ids().into_iter().for_each(|node| run.start_unless_restarting(node));
            let newest = run.site.newest();
            match run.site.any_member() {
                Some(at) => attempt_request(run, at, &newest),
                None => Ok(Some("no member runs".into())),
            }
        })
    }

    fn start_unless_restarting(&mut self, node: NodeId) {
        if !self.site.hosts[&node].is_restarting() {
            self.site.start(node);
        }
    }

    pub(super) fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.site.cluster.annotate(None, || "the faults stop".into());
        self.site.end_faults();
        self.operator.joiners.clear();
        let placement = self.site.newest().placement;
        let (late, listed): (Vec<NodeId>, Vec<NodeId>) = (self.site.ids().into_iter())
            .partition(|it| placement.role(*it).is_none() && !self.site.is_awake(*it));
        self.start_with_new_build(&listed)?;
        if !late.is_empty() {
            self.rotate_before_start()?;
        }
        self.start_with_new_build(&late)?;
        self.run_for(QUIET)?;
        // The hosts that have never got their answer lose their places.
        self.site.skipped_s += 2 * DAY_S;
        self.repeat_until_done("a lost host can be removed", Self::remove_lost)?;
        self.repeat_until_done("every node gets its role and its address", |run, _, newest| {
            Ok(run.unsettled(newest))
        })?;
        self.repeat_until_done("an upgrade can be finished", Self::finish_upgrade)?;
        self.repeat_until_done("a drain ends", Self::finish_drains)?;
        self.repeat_until_done("the former authority can be retired", Self::retire)?;
        self.repeat_until_done("a rolling restart ends", |_, _, newest| {
            let running = restarts::last(newest.view()).filter(|restart| restart.end.is_none());
            Ok(running.map(|restart| format!("{restart:?}")))
        })?;
        self.restart_all()?;
        self.repeat_until_done(
            "exactly the voters' hosts have administrators",
            |run, _, newest| Ok(run.wrong_administrator(newest)),
        )?;
        self.check_writes()
    }

    fn start_with_new_build(&mut self, nodes: &[NodeId]) -> Result<(), Failure> {
        for node in nodes {
            self.upgrade(*node, None, u64::MAX)?;
            self.start_unless_restarting(*node);
        }
        Ok(())
    }

    /// Tries a whole rotation before a host that has joined gets started.
    fn rotate_before_start(&mut self) -> Result<(), Failure> {
        let end = self.site.now() + QUIET;
        while self.site.now() < end {
            if let Some(at) = self.site.any_member() {
                self.site.renew_user(at);
                self.site.rotate(at, false);
            }
            self.run_for(3 * OPERATION_EVERY)?;
        }
        Ok(())
    }

    fn remove_lost(&mut self, at: NodeId, newest: &Knowledge) -> Missing {
        let mut listed = newest.placement.addresses().into_keys();
        let Some(lost) = listed.find(|node| self.site.hosts[node].is_lost) else { return Ok(None) };
        if let Ok(change) = joining::removal(self.site.survey_all(at).survey(), lost) {
            self.site.propose(at, "removes a lost host", change, Then::Nothing);
        }
        Ok(Some(format!("{lost} is still listed")))
    }

    fn unsettled(&self, newest: &Knowledge) -> Option<String> {
        let placement = &newest.placement;
        let addresses = placement.addresses();
        for node in self.site.ids() {
            let host = &self.site.hosts[&node];
            let wanted = if host.is_worker { Role::Worker } else { Role::Voter };
            if placement.role(node) != Some(wanted) {
                return Some(format!(
                    "{node} runs as a {wanted:?}, and is {:?}",
                    placement.role(node)
                ));
            }
            if addresses.get(&node) != Some(&host.applicant.address) || !host.is_announced {
                return Some(format!("{node} is not listed at {}", host.applicant.address));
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
        let has_vacancy = is_set && self.voters > Some(placement.roster.voters().len());
        let idle = placement.workers().find(|(_, row)| has_vacancy && !row.is_draining);
        let idle = idle.map(|(worker, _)| format!("{worker} does not fill a vacancy"));
        idle.or(self.site.cluster.agreement().err())
    }

    fn finish_upgrade(&mut self, at: NodeId, newest: &Knowledge) -> Missing {
        let Level { level, is_held } = Level::of(newest.view());
        let holds = self
            .site
            .ids()
            .iter()
            .any(|it| self.site.hosts[it].has_hold_file && !self.site.is_worker(*it));
        // Without a hold, the level must rise by itself.
        if is_held {
            self.operator.finish_upgrade(&mut self.site, at);
        }
        let lagging =
            self.site.ids().into_iter().find(|it| self.site.hosts[it].level < self.builds[1]);
        Ok((is_held || holds || lagging.is_some())
            .then(|| format!("the level is {level}; {lagging:?} lags")))
    }

    fn finish_drains(&mut self, at: NodeId, newest: &Knowledge) -> Missing {
        let mut left = None;
        for node in self.site.ids().into_iter().filter(|it| newest.placement.is_draining(*it)) {
            self.site.move_chunks(newest, node);
            let progress = self.site.drain_progress(at, node);
            if !progress.as_ref().is_some_and(|it| it.drained || it.obstacle.is_some()) {
                left = Some(format!("{progress:?}"));
            }
        }
        Ok(left)
    }

    fn retire(&mut self, at: NodeId, newest: &Knowledge) -> Missing {
        let is_rotating =
            |records: &Records| Trust::read(records).is_some_and(|it| it.former.is_some());
        if is_rotating(&self.site.hosts[&at].records) {
            self.site.renew_user(at);
            self.site.rotate(at, false);
        }
        Ok(is_rotating(&newest.records).then(|| "it is still trusted".into()))
    }

    /// A whole cluster of three or more voters restarts every node.
    fn restart_all(&mut self) -> Result<(), Failure> {
        let runs = |run: &Self| -> Vec<(NodeId, Option<RunId>)> {
            let run_of = |node| run.site.hosts[&node].process.as_ref().map(|it| it.run);
            run.site.ids().into_iter().map(|node| (node, run_of(node))).collect()
        };
        let before = runs(self);
        let first_id = self.site.newest().records.version();
        self.repeat_until_done("a whole cluster can be restarted", |run, at, newest| {
            if newest.placement.roster.voters().len() < 3 {
                return Ok(None);
            }
            let Some(restart) = restarts::last(newest.view()).filter(|it| it.id >= first_id) else {
                run.site.begin_restart(at, 600);
                return Ok(Some("the restart does not begin".into()));
            };
            let same = runs(run).into_iter().find(|it| before.contains(it));
            let is_done = restart.end == Some(End::Done) && same.is_none();
            Ok((!is_done).then(|| format!("{restart:?}; {same:?} has not restarted")))
        })
    }

    fn wrong_administrator(&self, newest: &Knowledge) -> Option<String> {
        let voters = newest.placement.roster.voters();
        let hosts = users(&newest.records).filter_map(|user| user.host());
        if let Some(former) = hosts.into_iter().find(|node| !voters.contains(node)) {
            return Some(format!("{former} does not vote, but has an administrator"));
        }
        let issuer = Trust::read(&newest.records)?.issuer();
        let is_usable = |voter: &NodeId| {
            let held = self.site.hosts[voter].credential.as_ref();
            let mut all = users(&newest.records).flat_map(|user| user.credentials);
            let left_s = |until_s: u64| until_s.saturating_sub(self.site.unix_s());
            all.any(|it| {
                Some(&it.id) == held
                    && it.issuer == issuer
                    && left_s(it.expires_unix_s) > hosts::LIFETIME_S / 3
            })
        };
        voters.iter().find(|voter| !is_usable(voter)).map(|voter| format!("{voter} has none"))
    }

    fn check_writes(&mut self) -> Result<(), Failure> {
        const LAST: u64 = 1 << 40;
        self.run_until("all groups agree", |run| Ok(run.site.cluster.agreement().err()))?;
        let voters = self.site.cluster.newest().voters();
        let voter = voters.first().copied().unwrap_or(NodeId(1));
        self.site.cluster.write(voter, LAST)?;
        self.run_until("progress", |run| {
            Ok((!run.site.cluster.has_written(LAST)).then(|| format!("{voter} cannot write")))
        })?;
        self.site.cluster.check_ledgers(voter)
    }
}
