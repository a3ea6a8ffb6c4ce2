//! A cluster with the system group and several ledgers. As in production, the groups share a log,
//! connections and timers. All groups take their membership from the same member list.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, RaftService, RequestId, StateMachine};
use quorate_raft::Raft;
use quorate_roster::{
    Change, Convergence, GroupMembers, List, Placement, Records, Registrar, RegistrarRequest,
    Roster, Ticket, convergence,
};
use quorate_sim::{Groups, Handle, Violation, WorldOptions};
use quorate_views::{LeaseTerms, ViewServer, Views};

use super::{FOUNDERS, member};
use crate::Failure;
use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::Action;
use crate::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};

type Checked = Result<(), Violation>;

/// See [`quorate_sim::Cluster`] for the operations that do not depend on the groups.
pub(crate) struct Cluster {
    servers: quorate_sim::Cluster,
    registry: Handle<Registrar>,
    ledgers: Vec<Handle<Clerk>>,
    /// The acknowledged values of each ledger.
    written: Vec<BTreeSet<u64>>,
    /// One check of [`Self::agreement`] for each group.
    agreements: Vec<Agreement>,
}

impl Deref for Cluster {
    type Target = quorate_sim::Cluster;

    fn deref(&self) -> &Self::Target {
        &self.servers
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.servers
    }
}

type Agreement = Box<dyn Fn(&Cluster, &Roster) -> Result<(), String>>;

/// Collects groups, and a check for each.
#[derive(Default)]
struct Builder {
    groups: Groups,
    agreements: Vec<Agreement>,
}

impl Builder {
    fn add<S: RaftService + 'static>(
        &mut self,
        id: u64,
        make: impl FnMut(NodeId, u64) -> (S::Machine, S) + 'static,
    ) -> Handle<S> {
        let handle = self.groups.add(GroupId(id), make);
        let group = handle.clone();
        self.agreements.push(Box::new(move |cluster, roster| {
            let agreement = cluster.agreement_in(&group, GroupId(id), roster);
            agreement.map_err(|what| format!("group {id}: {what}"))
        }));
        handle
    }

    fn add_ledger(&mut self, id: u64) -> Handle<Clerk> {
        self.add(id, |node, seed| (Ledger::default(), Clerk::new(node, seed)))
    }

    /// The groups of a real node, and a ledger under the id of the Redis chain, which is no Raft group.
    fn add_services(&mut self) -> Vec<Handle<Clerk>> {
        self.add(1, crate::zk::service);
        self.add(2, crate::kv::run::service(0));
        let terms = LeaseTerms { length: Duration::from_secs(1), drift_ppm: 100_000 };
        self.add(3, move |node, seed| {
            (Views::default(), ViewServer::new(node, terms, RequestId::first(seed)))
        });
        let ledger = self.add_ledger(4);
        self.add(5, move |node, seed| {
            (
                Default::default(),
                quorate_files::Master::new(node, Default::default(), RequestId::first(seed)),
            )
        });
        self.add(6, |node, session| {
            let worker_timeout = Duration::from_secs(3);
            let config = quorate_jobs::Config { node, session, slots: 0, worker_timeout };
            (Default::default(), quorate_jobs::Server::new(config, u64::MAX))
        });
        self.add(7, |node, _| (Default::default(), quorate_guests::Registrar::new(node)));
        vec![ledger]
    }
}

impl Cluster {
    pub(crate) fn new(seed: u64, profile: &FaultProfile, trace: bool, ledgers: u64) -> Self {
        Self::of(seed, profile, trace, |it| (1..=ledgers).map(|id| it.add_ledger(id)).collect())
    }

    /// A cluster with every group that a real one has.
    pub(crate) fn with_all_groups(seed: u64, profile: &FaultProfile, trace: bool) -> Self {
        Self::of(seed, profile, trace, Builder::add_services)
    }

    fn of(
        seed: u64,
        profile: &FaultProfile,
        trace: bool,
        add: impl FnOnce(&mut Builder) -> Vec<Handle<Clerk>>,
    ) -> Self {
        let options = WorldOptions {
            founders: Some(FOUNDERS),
            threads: seed.is_multiple_of(3),
            ..profile.world(trace)
        };
        let mut builder = Builder::default();
        let registry = builder.groups.add_registry(founders());
        let ledgers = add(&mut builder);
        let servers = quorate_sim::Cluster::new(seed, options, builder.groups);
        let written = vec![BTreeSet::new(); ledgers.len()];
        Self { servers, registry, ledgers, written, agreements: builder.agreements }
    }

    /// Removes and returns the replies to writers, and records the acknowledged values. Each reply is
    /// paired with the index of its ledger.
    pub(crate) fn take_ledger_replies(&mut self) -> Vec<(usize, LedgerReply)> {
        let mut replies = Vec::new();
        for (nth, ledger) in self.ledgers.iter().enumerate() {
            for (_, reply) in ledger.take_replies() {
                if let LedgerReply::Written { value, .. } = reply {
                    self.written[nth].insert(value);
                }
                replies.push((nth, reply));
            }
        }
        replies
    }

    /// Whether every ledger has acknowledged a value.
    pub(crate) fn has_written(&self, value: u64) -> bool {
        self.written.iter().all(|written| written.contains(&value))
    }

    /// The roster and the table of a running server.
    pub(crate) fn placement(&self, node: NodeId) -> Option<Placement> {
        let table = self.servers.replica(&self.registry, node)?.machine().table().clone();
        Some(Placement { roster: self.roster(node), table })
    }

    /// The records of a running server.
    pub(crate) fn records(&self, node: NodeId) -> Option<Arc<Records>> {
        Some(self.servers.replica(&self.registry, node)?.machine().records().clone())
    }

    /// Whether a server believes that it leads the system group.
    pub(crate) fn leads(&self, node: NodeId) -> bool {
        self.servers.raft(GroupId::SYSTEM, node).is_some_and(Raft::is_leader)
    }

    /// Whether a server has received committed entries in every group.
    pub(crate) fn has_every_log(&self, node: NodeId) -> bool {
        let has_log = |group| self.servers.raft(group, node).is_some_and(|it| it.commit().0 > 0);
        self.servers.group_ids().into_iter().all(has_log)
    }

    /// Finds a group that still has `node` as a voter on all its most up-to-date running replicas.
    pub(crate) fn group_that_counts(&self, node: NodeId) -> Option<GroupId> {
        self.servers.group_ids().into_iter().find(|group| {
            let rafts =
                self.servers.ids().into_iter().filter_map(|id| self.servers.raft(*group, id));
            let newest =
                rafts.max_by_key(|raft| (raft.commit(), !raft.membership().is_voter(node)));
            newest.is_some_and(|raft| raft.membership().is_voter(node))
        })
    }

    pub(crate) fn rosters(&self) -> impl Iterator<Item = Roster> {
        self.servers.ids().into_iter().map(|id| self.servers.roster(id))
    }

    /// The latest member list known to any server.
    pub(crate) fn newest(&self) -> Roster {
        self.rosters().max_by_key(|roster| roster.version).expect("there are servers")
    }

    pub(crate) fn change(&mut self, node: NodeId, change: Change) -> Checked {
        let request = RegistrarRequest::Change { ticket: Ticket(0), change };
        self.servers.request(&self.registry, node, request).map(drop)
    }

    pub(crate) fn ask(&mut self, ledger: usize, node: NodeId, ask: LedgerRequest) -> Checked {
        self.servers.request(&self.ledgers[ledger], node, ask).map(drop)
    }

    /// Writes a value to every ledger.
    pub(crate) fn write(&mut self, node: NodeId, value: u64) -> Checked {
        let request = LedgerRequest::Write(value);
        (0..self.ledgers.len()).try_for_each(|ledger| self.ask(ledger, node, request))
    }

    /// Performs a write or injects a fault. If the fault targets the leader, it is applied to the
    /// system group's leader. Membership changes only through the member list, and disks are not
    /// damaged, so such actions are skipped.
    pub(crate) fn perform(&mut self, action: &Action, profile: &FaultProfile) -> Checked {
        match *action {
            Action::Write { node, value } => self.write(node, value),
            _ if action.changes_members() || action.harms_disk() => Ok(()),
            _ => action.inject_fault(&mut self.servers, profile),
        }
    }

    /// Checks that every group has exactly the listed members and that those members agree with
    /// each other. If not, the error describes the mismatch.
    pub(crate) fn agreement(&self) -> Result<(), String> {
        let roster = self.newest();
        self.agreement_in(&self.registry, GroupId::SYSTEM, &roster)
            .map_err(|what| format!("the list's group: {what}"))?;
        self.agreements.iter().try_for_each(|agreement| agreement(self, &roster))
    }

    fn agreement_in<S: RaftService + 'static>(
        &self,
        group: &Handle<S>,
        id: GroupId,
        wanted: &Roster,
    ) -> Result<(), String> {
        let leader = self.servers.leader_of(id).and_then(|id| self.servers.replica(group, id));
        let leader = leader.ok_or_else(|| format!("nobody leads{}", self.describe(group)))?;
        let group_members = group_members(leader.raft());
        if !leader.raft().has_settled_membership()
            || convergence(&group_members, wanted) != Convergence::Complete
        {
            let version = wanted.version.0;
            let members = wanted.members.keys();
            return Err(format!("{group_members:?} is not yet list {version}, {members:?}"));
        }
        let expected = (leader.raft().last(), leader.raft().commit(), leader.machine().digest());
        for id in wanted.members.keys() {
            let replica = self.servers.replica(group, *id);
            let Some(replica) = replica else { return Err(format!("{id} is down")) };
            let raft = replica.raft();
            let found = (raft.last(), raft.commit(), replica.machine().digest());
            if found != expected || replica.applied().index != raft.commit() {
                return Err(format!("{id} has {found:?}, its leader {expected:?}"));
            }
        }
        Ok(())
    }

    /// Lists the state of a group's replicas, because the trace covers only the system group.
    fn describe<S: RaftService + 'static>(&self, group: &Handle<S>) -> String {
        let line = |id| {
            let replica = self.servers.replica(group, id)?;
            let raft = replica.raft();
            let term = raft.term();
            let last = raft.last();
            let commit = raft.commit();
            let members = raft.membership();
            Some(format!("\n  {id}: term {term}, last {last}, commit {commit}, {members:?}"))
        };
        self.servers.ids().into_iter().filter_map(line).collect()
    }

    /// Checks that a server's ledgers contain each acknowledged value exactly once.
    pub(crate) fn check_ledgers(&self, node: NodeId) -> Result<(), Failure> {
        (0..self.ledgers.len()).try_for_each(|ledger| self.check_ledger(ledger, node))
    }

    fn check_ledger(&self, ledger: usize, node: NodeId) -> Result<(), Failure> {
        let replica = self.servers.replica(&self.ledgers[ledger], node);
        let Some(replica) = replica else { return Ok(()) };
        let values: BTreeSet<u64> = replica.machine().values().iter().copied().collect();
        if values.len() != replica.machine().values().len() {
            let what = format!("ledger {ledger} holds a value twice");
            return Err(Failure::safety("exactly once", what));
        }
        match self.written[ledger].difference(&values).next() {
            None => Ok(()),
            Some(lost) => {
                let what = format!("value {lost} of ledger {ledger} was acknowledged and is lost");
                Err(Failure::safety("nothing acknowledged is lost", what))
            }
        }
    }
}

fn founders() -> List {
    (1..=FOUNDERS).map(NodeId).map(|id| (id, member(id, true))).collect()
}

fn group_members(raft: &Raft) -> GroupMembers {
    let members = raft.membership();
    GroupMembers { voters: members.voters.clone(), learners: members.learners.clone() }
}
