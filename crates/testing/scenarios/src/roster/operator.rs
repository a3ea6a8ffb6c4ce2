//! An operator who changes the member list at random, and the checks of that list.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};
use quorate_roster::{
    Change, Convergence, Edit, List, Registrar, RegistrarRequest, Roster, RosterVersion, Ticket,
};
use quorate_sim::{Cluster, Groups, Handle};

use super::ledgers::CONVERGENCE;
use super::{FOUNDERS, SERVERS, member};
use crate::Failure;
use crate::agreement::follows_roster;
use crate::faults::plan::{Action, restart_upgraded};
use crate::report::ensure;
use crate::simulation::{Awaited, Checked, Workload};

/// The custom action that requests a change.
pub(super) const CHANGE: &str = "change the member list";
/// The timeout after which an incomplete change is rolled back.
const TIMEOUT: Duration = Duration::from_secs(8);

/// A requested membership change.
struct Asked {
    at: NodeId,
    /// The members before the change.
    before: List,
    /// The resulting list version, once it is known.
    made: Option<RosterVersion>,
    until: Time,
}

pub(super) struct Operator {
    registry: Handle<Registrar>,
    asked: Option<Asked>,
    /// The latest list version that has been acknowledged.
    acknowledged: RosterVersion,
    /// Every member list seen so far, keyed by version.
    lists: BTreeMap<RosterVersion, List>,
    /// Whether the run includes a rolling upgrade.
    upgrades: bool,
    /// Whether a change that stalls is rolled back. After the faults, it must complete.
    rolls_back: bool,
}

impl Operator {
    /// Adds the system group.
    pub(super) fn new(groups: &mut Groups, upgrades: bool) -> Self {
        let founders = (1..=FOUNDERS).map(NodeId).map(|id| (id, member(id, true)));
        Self {
            registry: groups.add_registry(founders.collect()),
            asked: None,
            acknowledged: RosterVersion(0),
            lists: BTreeMap::new(),
            upgrades,
            rolls_back: true,
        }
    }

    fn take_outcomes(&mut self, cluster: &mut Cluster) {
        for (node, outcome) in cluster.take_changes() {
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
    }

    /// Checks that lists with the same version are identical.
    fn compare_lists(&mut self, cluster: &Cluster) -> Checked {
        // Skip version 0, because it comes from each server's own configuration.
        let rosters = cluster.ids().into_iter().map(|id| cluster.roster(id));
        for Roster { version, members } in rosters.filter(|it| it.version > RosterVersion(0)) {
            let known = self.lists.entry(version).or_insert_with(|| members.clone());
            ensure(*known == members, "one list a version", || {
                format!("version {} is {members:?}, and {known:?}", version.0)
            })?;
        }
        Ok(())
    }

    /// Forgets the change once it is over, and rolls it back if it has stalled.
    fn follow_change(&mut self, cluster: &mut Cluster) -> Checked {
        let Some(asked) = self.asked.take() else { return Ok(()) };
        let is_pending = asked.made.is_none_or(|version| {
            version == cluster.roster(asked.at).version
                && cluster.convergence(asked.at) < Some(Convergence::Settled)
        });
        match asked.made {
            _ if !is_pending => {}
            _ if cluster.now() < asked.until => self.asked = Some(asked),
            Some(version) => self.ask(cluster, asked.at, version, Edit::Replace(asked.before))?,
            None => {}
        }
        Ok(())
    }

    fn ask(&self, cluster: &mut Cluster, node: NodeId, from: RosterVersion, edit: Edit) -> Checked {
        // An operator upgrades servers before they join. The members have the new build, or will get it soon.
        if let (true, Edit::Merge { joining: list, .. } | Edit::Replace(list)) =
            (self.upgrades, &edit)
        {
            let present = cluster.roster(node).members;
            for id in list.keys().filter(|id| !present.contains_key(id)) {
                restart_upgraded(cluster, *id);
            }
        }
        cluster.annotate(Some(node), || format!("is asked for other members: {edit:?}"));
        let change = Change { from: Some(from), edit };
        cluster.request(
            &self.registry,
            node,
            RegistrarRequest::Change { ticket: Ticket(0), change },
        )?;
        Ok(())
    }
}

impl Workload for Operator {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.take_outcomes(cluster);
        self.compare_lists(cluster)?;
        if self.rolls_back {
            self.follow_change(cluster)?;
        }
        Ok(())
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        let Action::Custom { name: CHANGE, node, pick } = *action else { return Ok(()) };
        if self.asked.is_none() && cluster.convergence(node) > Some(Convergence::Unsettled) {
            let Roster { version, members: before } = cluster.roster(node);
            self.ask(cluster, node, version, draw_edit(&before, &mut Random::new(pick)))?;
            self.asked =
                Some(Asked { at: node, before, made: None, until: cluster.now() + TIMEOUT });
        }
        Ok(())
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.rolls_back = false;
        if self.upgrades {
            cluster.ids().into_iter().for_each(|id| restart_upgraded(cluster, id));
        }
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        let difference = follows_roster(cluster, &self.registry).err();
        Ok(difference.map(|what| Failure::liveness(CONVERGENCE, what)))
    }

    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        let acknowledged = self.acknowledged.0;
        let newest = cluster.newest_roster().version.0;
        ensure(acknowledged <= newest, "nothing acknowledged is lost", || {
            format!("list {acknowledged} was acknowledged, and the newest one is {newest}")
        })
    }
}

/// Generates a random edit of the member list. The edit either adds and removes individual
/// members or replaces the whole list.
fn draw_edit(present: &List, random: &mut Random) -> Edit {
    let mut joining = List::new();
    let mut leaving = BTreeSet::new();
    let most = random.chance_ppm(200_000);
    for id in (1..=SERVERS).map(NodeId) {
        let votes = random.chance_ppm(750_000);
        let draw = random.below(100);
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
