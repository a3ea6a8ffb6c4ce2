//! Compares the controller's decisions and their results with what has really happened.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, Time};
use quorate_controller::joining::Enrolled;
use quorate_controller::levels::Level;
use quorate_controller::stored::users;
use quorate_controller::{Step, restarts};
use quorate_roster::{Edit, Promotion, Role, RoleChange, node_name};

use super::host::Trust;
use super::site::{Knowledge, Site};
use crate::Failure;
use crate::report::ensure;

type Checked = Result<(), Failure>;

/// What the checks remember.
#[derive(Default)]
pub(super) struct Checks {
    /// When the first node last heard the second.
    heard_at: BTreeMap<(NodeId, NodeId), Time>,
    /// The id of the rolling restart that was under way at the last check.
    restart: Option<u64>,
    /// The newest version of the records at that time.
    records: u64,
    trust: Option<Trust>,
    /// The level that an operator was told is held, until the operator finishes the upgrade.
    pub(super) held: Option<u32>,
    /// The credentials of hosts that have stopped voting since they got them.
    ended: BTreeSet<String>,
}

impl Checks {
    pub(super) fn note_heard(&mut self, now: Time, node: NodeId, heard: &BTreeSet<NodeId>) {
        self.heard_at.extend(heard.iter().map(|other| ((node, *other), now)));
    }
}

impl Site {
    pub(super) fn check_step(&self, known: &Knowledge, step: &Step) -> Checked {
        let change = match step {
            Step::Restart { node, .. } => return self.check_restart(known, *node),
            Step::Propose(decision) => &decision.change,
        };
        match change.edit {
            Edit::Role(RoleChange::Begin(Promotion { replaces: Some(old), .. })) => {
                let voters = known.placement.roster.voters();
                let has_just_heard = |voter: &&NodeId| {
                    self.checks.heard_at.get(&(**voter, old)).is_some_and(|at| *at == self.now())
                };
                let deaf = voters.len() - voters.iter().filter(has_just_heard).count();
                ensure(deaf > voters.len() / 2, "only a dead voter is replaced", || {
                    format!("{old} is replaced, though a majority hears it")
                })
            }
            Edit::Role(RoleChange::Finish(node)) => {
                ensure(self.cluster.has_every_log(node), "a new voter has caught up", || {
                    format!("{node} is promoted before it has every group's log")
                })
            }
            Edit::Role(RoleChange::Demote(node)) => self.check_majority_without(known, node),
            _ => Ok(()),
        }
    }

    fn check_restart(&self, known: &Knowledge, node: NodeId) -> Checked {
        let property = "a node restarts only while the others are well";
        for other in known.placement.addresses().into_keys() {
            let host = &self.hosts[&other];
            let is_well = self.is_awake(other)
                && !host.is_restarting()
                && host.disk_hangs_until <= self.now();
            ensure(other == node || is_well, property, || format!("{node} stops without {other}"))?;
            ensure(host.repairs_until <= self.now(), "no node restarts during a repair", || {
                format!("{node} stops while data of {other} lacks replicas")
            })?;
        }
        let voters = known.placement.roster.voters();
        ensure(!voters.contains(&node) || voters.len() > 2, "a restart keeps a majority", || {
            format!("{node} stops, and the voters are {voters:?}")
        })
    }

    pub(super) fn check_majority_without(&self, known: &Knowledge, node: NodeId) -> Checked {
        let mut staying = known.placement.roster.voters();
        staying.remove(&node);
        let up = staying.iter().filter(|voter| self.is_awake(**voter)).count();
        ensure(up > staying.len() / 2, "a vote is given up only if a majority stays", || {
            format!("{node} leaves, and {up} of {staying:?} run")
        })
    }

    /// Checks the newest state.
    pub(super) fn check(&mut self) -> Checked {
        let newest = self.newest();
        self.check_levels(&newest)?;
        self.check_authority(&newest)?;
        self.check_administrators(&newest)
    }

    /// It must see each operation end, so it runs after every tick.
    pub(super) fn check_operations(&mut self) -> Checked {
        let property = "one operation runs at a time";
        let restarting = self.ids().into_iter().filter(|it| self.hosts[it].is_restarting());
        let restarting: Vec<NodeId> = restarting.collect();
        ensure(restarting.len() <= 1, property, || format!("{restarting:?} restart together"))?;
        let version = self.hosts.values().map(|host| host.records.version()).max().unwrap_or(0);
        if std::mem::replace(&mut self.checks.records, version) == version {
            return Ok(());
        }
        let last = restarts::last(self.newest().view());
        if let Some(id) = self.checks.restart {
            let is_kept = last.as_ref().is_some_and(|restart| restart.id == id);
            ensure(is_kept, property, || format!("the restart {id} is displaced"))?;
        }
        self.checks.restart =
            last.filter(|restart| restart.end.is_none()).map(|restart| restart.id);
        Ok(())
    }

    fn check_levels(&self, newest: &Knowledge) -> Checked {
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

    fn check_authority(&mut self, newest: &Knowledge) -> Checked {
        let Some(trust) = Trust::read(&newest.records) else { return Ok(()) };
        let before = self.checks.trust.replace(trust);
        let is_retired = |before: Trust| before.signer == trust.signer && before.former.is_some();
        if trust.former.is_none() && before.is_some_and(is_retired) {
            let stale = users(&newest.records)
                .find(|user| user.credentials.last().is_some_and(|it| it.issuer != trust.issuer()));
            ensure(stale.is_none(), "a retirement locks out no user", || format!("{stale:?}"))?;
        }
        let is_enrolled = |node: &NodeId| Enrolled::read(&newest.records, *node).is_some();
        for node in self.ids().into_iter().filter(is_enrolled) {
            let own = &self.hosts[&node].certificate;
            let is_accepted = own.accepts(&trust.issue("", newest.view().unix_s), 0);
            ensure(
                is_accepted || own.trust.generation > trust.generation,
                "a retirement locks out no node",
                || format!("{node} has {:?}, and the cluster {trust:?}", own.trust),
            )?;
        }
        let mut members = newest.placement.roster.voters().into_iter();
        let revoked = members.find(|node| newest.records.is_revoked(&node_name(*node)));
        ensure(revoked.is_none(), "no voter is revoked", || format!("{revoked:?}"))
    }

    /// Once a voter's host has a credential, it never is without a valid one.
    fn check_administrators(&mut self, newest: &Knowledge) -> Checked {
        let listed = users(&newest.records).flat_map(|user| user.credentials);
        let listed: BTreeSet<String> = listed.map(|credential| credential.id).collect();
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
