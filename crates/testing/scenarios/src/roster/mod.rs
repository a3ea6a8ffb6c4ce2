//! Tests cluster-wide membership changes under faults (RAFT-22, RAFT-23). The scenario adds and
//! removes voters and learners, and replaces servers with empty ones. Meanwhile, the simulator
//! injects crashes, pauses and partitions.
//!
//! The system group, which runs the real `roster::Registrar`, shares its servers and log with
//! several ledgers (`cluster`). In [`run_upgrade`], a rolling upgrade introduces one of the
//! ledgers. Only one change runs at a time, and one that cannot complete is rolled back, as builds
//! below level 14 do. So the groups must also follow a list that replaces a pending one.
//!
//! Raft's properties must hold in every group after each step. The version of the member list must
//! never decrease, and lists with the same version must be identical on all servers. Once faults
//! stop, every group must match the latest list and retain all acknowledged writes.
//!
//! The simulator does not reject connections from non-members, so removed servers can still
//! communicate.

pub(crate) mod cluster;
pub mod replacement;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_roster::{Change, Convergence, Edit, List, Member, Roster, RosterVersion};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::TICK;
use crate::ledger::{LedgerReply, LedgerRequest};
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};
use cluster::Cluster;

/// The scenario's name.
pub const NAME: &str = "roster";
/// The name of the variant in which a rolling upgrade adds a group.
pub const UPGRADE: &str = "upgrade";

/// The number of servers. The first three are the founding members.
const SERVERS: u64 = 6;
pub(crate) const FOUNDERS: u64 = 3;

/// The initial number of ledger groups. The new build adds one more.
const LEDGERS: u64 = 2;

/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);
/// The timeout after which an incomplete change is rolled back.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The value of the write that proves progress after the faults.
const LAST: u64 = 1 << 40;

/// Runs the scenario with one seed. If the run fails and `options` enables shrinking, the failure
/// is reduced to a smaller test case. Shrinking removes actions and fault types, but keeps message
/// faults and membership changes.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    script::run(draw(NAME, seed), options, |script, keep| Run::new(script, keep, false))
}

/// Runs one seed with a rolling upgrade, after which a new group starts (RAFT-22).
pub fn run_upgrade(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    script::run(draw(UPGRADE, seed), options, |script, keep| Run::new(script, keep, true))
}

fn draw(name: &str, seed: u64) -> Script {
    let profile = FaultProfile::of_seed(seed).with_room();
    Script::draw(name.to_string(), seed, profile.over(Some(SERVERS)))
}

/// A requested membership change.
struct Asked {
    at: NodeId,
    /// The members before the change.
    before: List,
    /// The resulting list version, once it is known.
    made: Option<RosterVersion>,
    until: Time,
}

struct Run {
    script: Script,
    cluster: Cluster,
    random: Random,
    /// The probability per tick that a membership change is requested.
    change_ppm: u32,
    asked: Option<Asked>,
    /// The latest list version that has been acknowledged.
    acknowledged: RosterVersion,
    /// Every member list seen so far, keyed by version.
    lists: BTreeMap<RosterVersion, List>,
    /// Whether the run includes a rolling upgrade.
    upgrades: bool,
}

impl Run {
    fn new(script: Script, keep: Keep, upgrades: bool) -> Self {
        let ledgers = LEDGERS + u64::from(upgrades);
        let mut random = Random::new(script.seed).derive("members");
        Self {
            cluster: Cluster::new(script.seed, &script.profile, keep.trace, ledgers),
            script,
            change_ppm: random.between(5_000, 60_000) as u32,
            random,
            asked: None,
            acknowledged: RosterVersion(0),
            lists: BTreeMap::new(),
            upgrades,
        }
    }

    /// Advances by one tick and checks the results.
    fn tick(&mut self) -> Result<(), Failure> {
        self.cluster.run_for(TICK)?;
        for (node, outcome) in self.cluster.take_changes() {
            let asked = self.asked.as_mut().filter(|asked| asked.at == node);
            match (asked, outcome) {
                (Some(asked), Ok(roster)) => {
                    asked.made = Some(roster.version);
                    self.acknowledged = self.acknowledged.max(roster.version);
                }
                (Some(_), Err(_)) => self.asked = None,
                (None, _) => {}
            }
        }
        for (ledger, reply) in self.cluster.take_ledger_replies() {
            // The clerk can still be full of writes that wait for their next retry.
            if let LedgerReply::WriteRefused { value: LAST } = reply {
                self.cluster.ask(ledger, self.first_member(), LedgerRequest::Write(LAST))?;
            }
        }
        self.compare_lists()
    }

    /// Checks that lists with the same version are identical.
    fn compare_lists(&mut self) -> Result<(), Failure> {
        // Skip version 0, because it comes from each server's own configuration.
        let rosters: Vec<Roster> = self.cluster.rosters().collect();
        let changed = rosters.iter().filter(|roster| roster.version > RosterVersion(0));
        for Roster { version, members } in changed {
            let known = self.lists.entry(*version).or_insert_with(|| members.clone());
            if known != members {
                let what = format!("version {} is {members:?}, and {known:?}", version.0);
                return Err(Failure::safety("one list a version", what));
            }
        }
        Ok(())
    }

    /// Occasionally requests a membership change, and rolls back a change that has stalled.
    fn change_something(&mut self) -> Result<(), Failure> {
        let now = self.cluster.now();
        let wants = self.random.chance_ppm(self.change_ppm);
        let node = self.any_server();
        let edit = self.draw_edit(node);
        let Some(Asked { at, before, made, until }) = &self.asked else {
            if wants && self.cluster.convergence(node) > Some(Convergence::Unsettled) {
                let Roster { version, members: before } = self.cluster.roster(node);
                self.ask(node, version, edit)?;
                self.asked = Some(Asked { at: node, before, made: None, until: now + TIMEOUT });
            }
            return Ok(());
        };
        let at = *at;
        let before = before.clone();
        let settled = self.cluster.convergence(at) >= Some(Convergence::Settled);
        match made {
            Some(version) if *version == self.cluster.roster(at).version && !settled => {
                if now < *until {
                    return Ok(());
                }
                self.ask(at, *version, Edit::Replace(before))?;
            }
            None if now < *until => return Ok(()),
            _ => {}
        }
        self.asked = None;
        Ok(())
    }

    fn ask(&mut self, node: NodeId, from: RosterVersion, edit: Edit) -> Result<(), Failure> {
        self.upgrade_joiners(node, &edit);
        self.cluster.annotate(Some(node), || format!("is asked for other members: {edit:?}"));
        Ok(self.cluster.change(node, Change { from: Some(from), edit })?)
    }

    fn any_server(&mut self) -> NodeId {
        NodeId(1 + self.random.below(SERVERS))
    }

    /// Generates a random edit of the member list. The edit either adds and removes individual
    /// members or replaces the whole list.
    fn draw_edit(&mut self, node: NodeId) -> Edit {
        let present = self.cluster.roster(node).members;
        let mut joining = List::new();
        let mut leaving = BTreeSet::new();
        let most = self.random.chance_ppm(200_000);
        for id in (1..=SERVERS).map(NodeId) {
            let votes = self.random.chance_ppm(750_000);
            let draw = self.random.below(100);
            let often = if most { 60 } else { 20 };
            match present.contains_key(&id) {
                true if draw < often => _ = leaving.insert(id),
                true if draw < often + 10 => _ = joining.insert(id, member(id, votes)),
                false if draw < 2 * often => _ = joining.insert(id, member(id, votes)),
                _ => {}
            }
        }
        if most && joining.values().any(|member| member.votes) {
            return Edit::Replace(joining);
        }
        Edit::Merge { joining, leaving }
    }

    /// Upgrades servers before they join, as an operator would. The existing members either run the
    /// new build already or will do so soon.
    fn upgrade_joiners(&mut self, node: NodeId, edit: &Edit) {
        let (Edit::Merge { joining: list, .. } | Edit::Replace(list)) = edit else { return };
        let present = self.cluster.roster(node).members;
        for id in list.keys().filter(|id| self.upgrades && !present.contains_key(id)) {
            self.cluster.restart_upgraded(*id);
        }
    }

    fn upgrade_a_server(&mut self) {
        if self.upgrades && self.random.chance_ppm(10_000) {
            let node = self.any_server();
            self.cluster.restart_upgraded(node);
        }
    }

    /// Occasionally replaces the disk of a server that has left all groups.
    fn replace_a_disk(&mut self) {
        let node = self.any_server();
        let wanted = self.random.chance_ppm(20_000);
        if wanted && self.cluster.has_left(node) {
            self.cluster.restart_empty(node);
        }
    }

    /// Stops the faults and waits until every group matches the latest list and accepts writes.
    fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.cluster.heal_and_recover();
        if self.upgrades {
            (1..=SERVERS).map(NodeId).for_each(|id| self.cluster.restart_upgraded(id));
        }
        let end = self.cluster.now() + RECOVERY_TIMEOUT;
        // Wait for pauses to end, so that every server can accept the final writes.
        let awake = self.cluster.now() + Duration::from_secs(5);
        while self.cluster.now() < awake {
            self.tick()?;
        }
        let mut last = Err("nothing has been looked at".to_string());
        while self.cluster.now() < end {
            self.tick()?;
            last = self.cluster.agreement();
            if last.is_ok() {
                return self.finish(end);
            }
        }
        let what = last.err().unwrap_or_default();
        Err(Failure::liveness("every group has the members of the list", what))
    }

    fn first_member(&self) -> NodeId {
        self.cluster.newest().members.keys().next().copied().unwrap_or(NodeId(1))
    }

    fn finish(&mut self, end: Time) -> Result<(), Failure> {
        let newest = self.cluster.newest();
        if newest.version < self.acknowledged {
            let known = newest.version.0;
            let version = self.acknowledged.0;
            let what = format!("list {version} was acknowledged, and the newest one is {known}");
            return Err(Failure::safety("nothing acknowledged is lost", what));
        }
        let member = self.first_member();
        self.cluster.write(member, LAST)?;
        while !self.cluster.has_written(LAST) {
            if self.cluster.now() >= end {
                let what = format!("{member} could not write to every group");
                return Err(Failure::liveness("progress", what));
            }
            self.tick()?;
        }
        self.cluster.check_ledgers(member)
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        let mut plan = std::mem::take(&mut self.script.plan).into_iter().peekable();
        while self.cluster.now() < Time::ZERO + STORM {
            self.tick()?;
            while let Some(planned) = plan.next_if(|planned| planned.at <= self.cluster.now()) {
                self.cluster.perform(&planned.action, &self.script.profile)?;
            }
            self.change_something()?;
            self.replace_a_disk();
            self.upgrade_a_server();
        }
        self.heal_and_recover()
    }

    fn cluster(&self) -> &quorate_sim::Cluster {
        &self.cluster
    }
}

pub(crate) fn member(id: NodeId, votes: bool) -> Member {
    Member { votes, address: format!("h{}:7400", id.0), ..Member::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CoveragePoint;

    /// RAFT-22, RAFT-23: runs a few seeds. Use `quorate sim` to run thousands.
    #[test]
    fn every_group_converges_to_the_member_list_under_random_faults() {
        crate::must_pass(run, 1..=30);
    }

    /// RAFT-22: a group introduced by a new build starts once all current members have that build.
    #[test]
    fn a_new_group_starts_after_a_rolling_upgrade() {
        let runs = (1..=20).map(|seed| crate::passed(run_upgrade(seed, &RunOptions::default())));
        let has_both = |run: &Summary| {
            [CoveragePoint::Learner, CoveragePoint::Slept]
                .iter()
                .all(|it| run.situations.count(*it) > 0)
        };
        assert!(
            runs.filter(has_both).count() > 0,
            "no run has a learner and a group that hibernates"
        );
    }
}
