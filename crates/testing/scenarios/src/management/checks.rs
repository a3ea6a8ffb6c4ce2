//! Checks the managers' decisions and their results against the true state of the simulation.
//!
//! A decision is based on answers that may be outdated by the time it is made. It is therefore checked
//! against every state since the node began to collect those answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_contracts::{NodeId, Time};
use quorate_controller::joining::Enrolled;
use quorate_controller::levels::Level;
use quorate_controller::restarts;
use quorate_controller::stored::users;
use quorate_manager::inputs::{Observation, Status};
use quorate_roster::{
    Change, Edit, Promotion, Records, Role, RoleChange, Table, TableEdit, node_name,
};
use quorate_sim::Cluster;

use super::authority::Authority;
use super::host::Host;
use super::site::{Newest, Site};
use crate::Failure;
use crate::report::ensure;
use crate::simulation::{Checked, Workload};

/// Something that was true of a node at some time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    Awake,
    /// It was neither restarting nor impaired.
    Well,
    /// It knew of no data that lacks replicas.
    Repaired,
    /// No service had any data or work on it.
    Empty,
    /// The given node received no messages from it.
    UnheardBy(NodeId),
    /// The given node did not list it.
    UnlistedBy(NodeId),
}

/// The state of the checks.
#[derive(Default)]
pub(super) struct Checks {
    /// When each fact was last seen.
    seen_at: BTreeMap<(NodeId, Fact), Time>,
    /// The newest table and records so far. All nodes may have older ones after a crash.
    pub(super) table: Arc<Table>,
    pub(super) records: Arc<Records>,
    /// The newest version of the records that a proposer has seen.
    pub(super) acknowledged_records: u64,
    /// The id of the rolling restart that was under way at the last check.
    restart: Option<u64>,
    authority: Option<Authority>,
    /// The level at which the cluster has confirmed a hold. It must not rise until the operator finishes the
    /// upgrade.
    pub(super) held: Option<u32>,
    /// The credentials that may be revoked, because their host is no longer a voter or their CA has been
    /// retired.
    ended: BTreeSet<String>,
}

impl Checks {
    pub(super) fn note_status(&mut self, now: Time, node: NodeId, host: &Host, status: &Status) {
        if status.impairment.is_none() && !host.is_restarting {
            self.seen_at.insert((node, Fact::Well), now);
        }
        if status.shortfall.is_none() {
            self.seen_at.insert((node, Fact::Repaired), now);
        }
    }

    fn held_since(&self, since: Time, node: NodeId, fact: Fact) -> bool {
        self.seen_at.get(&(node, fact)).is_some_and(|at| *at >= since)
    }
}

/// Checks that a node that becomes a worker is not a voter in any group, according to the group's most
/// up-to-date running replicas.
pub(super) fn check_release(cluster: &Cluster, node: NodeId) -> Checked {
    for group in cluster.group_ids() {
        let rafts = cluster.ids().into_iter().filter_map(|id| cluster.raft(group, id));
        let newest = rafts.max_by_key(|raft| (raft.commit(), !raft.membership().is_voter(node)));
        if newest.is_some_and(|raft| raft.membership().is_voter(node)) {
            let what = format!("{node} becomes a worker, but is a voter of group {group}");
            return Err(Failure::safety("no voter discards its log", what));
        }
    }
    Ok(())
}

impl Site {
    /// Runs before each step of a manager.
    pub(super) fn check_observation(
        &mut self,
        cluster: &Cluster,
        node: NodeId,
        state: &Observation,
    ) -> Checked {
        let now = cluster.now();
        let seen_at = &mut self.checks.seen_at;
        seen_at.insert((node, Fact::Awake), now);
        let is_heard = |it: &&NodeId| state.heard.contains(it) || state.linked.contains(it);
        for other in self.hosts.keys().filter(|it| **it != node && !is_heard(it)) {
            seen_at.insert((*other, Fact::UnheardBy(node)), now);
        }
        for other in self.hosts.keys().filter(|it| state.placement.role(**it).is_none()) {
            seen_at.insert((*other, Fact::UnlistedBy(node)), now);
        }
        if state.placement.table.version > self.checks.table.version {
            self.checks.table = state.placement.table.clone();
        }
        if cluster.are_records_usable(node)
            && let Some(awaited) = self.process(node).and_then(|it| it.awaited_records.take())
        {
            let version = state.records.version();
            ensure(
                version >= awaited,
                "a starting node judges no client by earlier users",
                || {
                    format!(
                        "{node} uses version {version} of the records, and started after version {awaited}"
                    )
                },
            )?;
        }
        self.check_operations(cluster, node)
    }

    pub(super) fn note_holdings(&mut self, cluster: &Cluster, node: NodeId) {
        let voters = cluster.member_ids().into_iter().filter(|it| cluster.is_up(*it));
        let mut kinds = BTreeMap::new();
        for (what, count) in voters.flat_map(|voter| self.services.holdings(cluster, voter, node)) {
            *kinds.entry(what).or_insert(false) |= count == Some(0);
        }
        if kinds.values().all(|is_empty| *is_empty) {
            self.checks.seen_at.insert((node, Fact::Empty), cluster.now());
        }
    }

    /// The start time of the oldest request or timer that may have led to a node's current step.
    fn asking_since(&self, node: NodeId) -> Time {
        let requests = self.hosts[&node].process.iter().flat_map(|it| it.requests.values());
        requests.copied().fold(self.since, Time::min)
    }

    pub(super) fn check_proposal(&self, cluster: &Cluster, at: NodeId, change: &Change) -> Checked {
        let mut since = self.asking_since(at);
        // The leader's survey may end in a timer step, which does not know when the survey began. So use the
        // survey's own start time.
        if let Edit::Role(RoleChange::Demote(_)) = change.edit {
            let surveyed_at = self.hosts[&at].process.as_ref().and_then(|it| it.surveyed_at);
            since = surveyed_at.map_or(since, |began| began.min(since));
        }
        let was = |node, fact| self.checks.held_since(since, node, fact);
        let voters = cluster.placement(at).roster.voters();
        let keeps_majority_without = |node: NodeId| {
            let staying = Vec::from_iter(voters.iter().filter(|it| **it != node));
            let up = staying.iter().filter(|voter| was(***voter, Fact::Awake)).count();
            ensure(up > staying.len() / 2, "a vote is given up only if a majority stays", || {
                format!("{node} leaves, and {up} of {staying:?} run")
            })
        };
        match &change.edit {
            &Edit::Role(RoleChange::Begin(Promotion { replaces: Some(old), .. })) => {
                let is_deaf =
                    |it: &&NodeId| was(old, Fact::UnheardBy(**it)) || !cluster.is_awake(**it);
                let deaf = voters.iter().filter(is_deaf).count();
                ensure(deaf > voters.len() / 2, "only a dead voter is replaced", || {
                    format!("{old} is replaced, though a majority hears it")
                })
            }
            &Edit::Role(RoleChange::Finish(node)) => {
                let has_log = |group| cluster.raft(group, node).is_some_and(|it| it.commit().0 > 0);
                let is_same_run =
                    self.hosts[&node].process.as_ref().is_some_and(|it| it.started_at < since);
                let is_behind = is_same_run && !cluster.group_ids().into_iter().all(has_log);
                ensure(!is_behind, "a new voter has caught up", || {
                    format!("{node} is promoted before it has every group's log")
                })
            }
            &Edit::Role(RoleChange::Demote(node)) => keeps_majority_without(node),
            // Removing a silent member does not reduce the number of working voters, so only the others are
            // checked.
            Edit::Merge { leaving, .. } => {
                let mut heard = leaving.iter().copied().filter(|it| !was(*it, Fact::UnheardBy(at)));
                heard.try_for_each(keeps_majority_without)
            }
            &Edit::Table(TableEdit::RemoveWorker(node)) => {
                let is_revoked = cluster.records(at).is_revoked(&node_name(node));
                let may_go = is_revoked || was(node, Fact::Empty) || was(node, Fact::UnheardBy(at));
                let is_voter = voters.contains(&at);
                ensure(may_go || !is_voter, "a running worker leaves only when empty", || {
                    format!("{node} holds {:?}", self.services.holdings(cluster, at, node))
                })
            }
            _ => Ok(()),
        }
    }

    /// Checks that a new host has replaced only a dead node.
    pub(super) fn check_replaced(&self, since: Time, at: NodeId, dead: NodeId) -> Checked {
        let is_dead = dead != at && self.checks.held_since(since, dead, Fact::UnheardBy(at));
        ensure(is_dead, "only a dead node is replaced", || format!("{at} hears {dead}"))
    }

    pub(super) fn check_restart(&self, cluster: &Cluster, leader: NodeId, node: NodeId) -> Checked {
        let was = |node, fact| self.checks.held_since(self.since, node, fact);
        let placement = cluster.placement(leader);
        // Skip the nodes that have registered since the decision, because it could not consider them.
        for other in
            placement.addresses().into_keys().filter(|it| !was(*it, Fact::UnlistedBy(leader)))
        {
            let property = "a node restarts only while the others are well";
            ensure(other == node || was(other, Fact::Well), property, || {
                format!("{node} stops without {other}")
            })?;
            ensure(was(other, Fact::Repaired), "no node restarts during a repair", || {
                format!("{node} stops while {other} knows of data that lacks replicas")
            })?;
        }
        let voters = placement.roster.voters();
        ensure(!voters.contains(&node) || voters.len() > 2, "a restart keeps a majority", || {
            format!("{node} stops, and the voters are {voters:?}")
        })
    }

    /// Checks that only one operation runs at a time. The check must see each operation end, so it runs
    /// whenever a node has newer records than any seen before.
    fn check_operations(&mut self, cluster: &Cluster, node: NodeId) -> Checked {
        let property = "one operation runs at a time";
        let restarting = || self.hosts.iter().filter(|(_, it)| it.is_restarting).map(|(id, _)| id);
        ensure(restarting().count() <= 1, property, || {
            format!("{:?} restart together", Vec::from_iter(restarting()))
        })?;
        let records = cluster.records(node);
        if cluster.is_worker(node) || records.version() <= self.checks.records.version() {
            return Ok(());
        }
        self.checks.records = records.clone();
        let newest = self.newest(cluster);
        let last = restarts::last(newest.view());
        if let Some(id) = self.checks.restart {
            let is_kept = last.as_ref().is_some_and(|restart| restart.id == id);
            ensure(is_kept, property, || format!("the restart {id} is displaced"))?;
        }
        self.checks.restart =
            last.filter(|restart| restart.end.is_none()).map(|restart| restart.id);
        self.check_authority(&newest)
    }

    /// Runs in each round.
    pub(super) fn check_state(&mut self, newest: &Newest) -> Checked {
        self.check_levels(newest)?;
        let mut voters = newest.placement.roster.voters().into_iter();
        let revoked = voters.find(|node| newest.records.is_revoked(&node_name(*node)));
        ensure(revoked.is_none(), "no voter is revoked", || format!("{revoked:?}"))?;
        self.check_administrators(newest)
    }

    fn check_levels(&self, newest: &Newest) -> Checked {
        let Level { level, .. } = Level::of(newest.view());
        ensure(self.checks.held.is_none_or(|held| level <= held), "a held level stays", || {
            format!("the level is {level}, though {:?} is held", self.checks.held)
        })?;
        newest.placement.roster.voters().into_iter().try_for_each(|voter| {
            let build = self.hosts[&voter].build();
            ensure(build >= level, "every voter understands the level", || {
                format!("{voter} has a build of level {build}, and the cluster has level {level}")
            })
        })
    }

    fn check_authority(&mut self, newest: &Newest) -> Checked {
        let Some(authority) = Authority::read(&newest.records) else { return Ok(()) };
        let before = self.checks.authority.replace(authority);
        let is_retired = |it: Authority| it.signer == authority.signer && it.former.is_some();
        if authority.former.is_none() && before.is_some_and(is_retired) {
            let issuer = authority.issuer();
            let stale = users(&newest.records)
                .find(|user| user.credentials.last().is_some_and(|it| it.issuer != issuer));
            ensure(stale.is_none(), "a retirement locks out no user", || format!("{stale:?}"))?;
            // A host may not have written the folder of its new credential yet. The old one ends with its CA.
            let listed = listed_credentials(newest);
            let held = self.hosts.values().filter_map(|host| host.credential.clone());
            self.checks.ended.extend(held.filter(|it| !listed.contains(it)));
        }
        let is_enrolled = |node: &NodeId| Enrolled::read(&newest.records, *node).is_some();
        self.ids().into_iter().filter(is_enrolled).try_for_each(|node| {
            let own = self.hosts[&node].certificate.authority;
            let is_accepted = own.accepts(authority) || own.generation > authority.generation;
            ensure(is_accepted, "a retirement locks out no node", || {
                format!("{node} has {own:?}, and the cluster {authority:?}")
            })
        })
    }

    /// Checks that a voter's host always has a valid credential once it has received its first one.
    fn check_administrators(&mut self, newest: &Newest) -> Checked {
        let listed = listed_credentials(newest);
        for (node, host) in &self.hosts {
            let Some(credential) = &host.credential else { continue };
            if newest.placement.role(*node) != Some(Role::Voter) {
                self.checks.ended.insert(credential.clone());
            }
            let is_valid = listed.contains(credential) || self.checks.ended.contains(credential);
            ensure(is_valid, "an administrator can always get in", || {
                format!("the folder on {node} has {credential}, which the cluster does not list")
            })?;
        }
        Ok(())
    }
}

fn listed_credentials(newest: &Newest) -> BTreeSet<String> {
    users(&newest.records).flat_map(|user| user.credentials).map(|it| it.id).collect()
}
