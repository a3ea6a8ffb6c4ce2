//! Applies the system group's member list to the simulated servers. Like `runtime`, this module uses
//! `quorate_node::MembershipTracker`. The simulator does not reject connections from non-members, so
//! removed servers can still communicate.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_contracts::{GroupId, NodeId, Random};
use quorate_node::{MembershipTracker, RosterComparison};
use quorate_roster::{
    Change, Convergence, GroupProgress, Placement, Records, Roster, RosterVersion, Ticket,
};
use quorate_roster::{List, NotChanged, Registrar, RegistrarReply, RegistrarRequest};

use crate::nodes::cluster::Cluster;
use crate::nodes::drive::Checked;
use crate::nodes::group::Handle;
use crate::{HostEvent, Violation};

/// The ticket for membership changes that the servers initiate themselves.
const INTERNAL_TICKET: Ticket = Ticket(u64::MAX);

type OnOutcome = Box<dyn FnOnce(&mut Cluster, Result<Roster, NotChanged>)>;

/// The system group and the simulator's own membership records.
pub(crate) struct Listed {
    group: Handle<Registrar>,
    founders: List,
    /// The results of membership changes, each with the server that reported it.
    outcomes: Vec<(NodeId, Result<Roster, NotChanged>)>,
    /// The proposals that wait for their outcome.
    waiting: BTreeMap<Ticket, OnOutcome>,
    tickets: u64,
}

impl Listed {
    pub(crate) fn new(group: Handle<Registrar>, founders: List) -> Self {
        Self { group, founders, outcomes: Vec::new(), waiting: BTreeMap::new(), tickets: 0 }
    }
}

impl Cluster {
    /// Loads the member list for a server that is starting. If the server has no saved list, the
    /// configured list is used.
    pub(crate) fn start_tracker(&self, id: NodeId) -> MembershipTracker {
        let remembered = self.env.machines.get(id).and_then(|machine| machine.roster.clone());
        let members = || self.listed.as_ref().map(|listed| listed.founders.clone());
        let configured =
            || Roster { version: RosterVersion(0), members: members().unwrap_or_default() };
        MembershipTracker::new(id, remembered.unwrap_or_else(configured))
    }

    /// Returns the latest member list known to a server. The server does not have to be running.
    pub fn roster(&self, id: NodeId) -> Roster {
        match self.nodes.get(id).and_then(Option::as_ref) {
            Some(node) => node.tracker().roster().clone(),
            None => self.start_tracker(id).roster().clone(),
        }
    }

    /// The newest member list that any server knows.
    pub fn newest_roster(&self) -> &Roster {
        let rosters = self.env.machines.iter().map(|(_, machine)| &machine.placement.roster);
        let newest = rosters.max_by_key(|roster| (roster.version, roster.members.len()));
        newest.expect("there are servers")
    }

    /// The members of the [newest list](Self::newest_roster). Without a system group, all but the workers.
    pub fn listed_members(&self) -> Vec<NodeId> {
        match self.listed {
            Some(_) => self.newest_roster().members.keys().copied().collect(),
            None => self.member_ids(),
        }
    }

    /// Draws one of the [listed members](Self::listed_members), which may be down.
    pub fn any_member(&self, random: &mut Random) -> NodeId {
        let members = self.listed_members();
        members[random.below(members.len() as u64) as usize]
    }

    /// The member list and the placement table, as a server knows them. The table is empty after a start.
    pub fn placement(&self, id: NodeId) -> &Placement {
        &self.env.machines.get(id).expect("the server exists").placement
    }

    /// The records that a server knows. They are empty after a start.
    pub fn records(&self, id: NodeId) -> &Arc<Records> {
        &self.env.machines.get(id).expect("the server exists").records
    }

    /// Replaces a server's placement. A member's comes from the system group.
    pub fn set_placement(&mut self, id: NodeId, placement: Placement) {
        self.env.machines.get_mut(id).expect("the server exists").placement = placement;
        self.report_host(id, HostEvent::Learned);
        self.share_state(id);
    }

    /// Replaces a server's records, unless they are newer. A member's come from the system group.
    pub fn set_records(&mut self, id: NodeId, records: Arc<Records>) {
        if records.version() >= self.records(id).version() {
            self.env.machines.get_mut(id).expect("the server exists").records = records;
            self.report_host(id, HostEvent::Learned);
            self.share_state(id);
        }
    }

    /// Whether a server may use its records to authenticate clients. A member may do so once it has received
    /// records from the system group.
    pub fn are_records_usable(&self, id: NodeId) -> bool {
        self.env.machines.get(id).is_some_and(|machine| machine.are_records_usable)
    }

    /// Allows a server to authenticate clients with its records, until it restarts.
    pub fn use_records(&mut self, id: NodeId) {
        let machine = self.env.machines.get_mut(id).expect("the server exists");
        if !std::mem::replace(&mut machine.are_records_usable, true) {
            self.report_host(id, HostEvent::Learned);
        }
    }

    /// Proposes a change to the system group on a member that is awake. `on_outcome` is not called if the
    /// member crashes first.
    pub fn propose(
        &mut self,
        id: NodeId,
        change: Change,
        on_outcome: impl FnOnce(&mut Self, Result<Roster, NotChanged>) + 'static,
    ) -> Checked {
        self.ask_registrar(id, |ticket| RegistrarRequest::Change { ticket, change }, on_outcome)
    }

    /// Like [`Self::propose`], for a read barrier.
    pub fn catch_up(
        &mut self,
        id: NodeId,
        on_outcome: impl FnOnce(&mut Self, Result<Roster, NotChanged>) + 'static,
    ) -> Checked {
        self.ask_registrar(id, |ticket| RegistrarRequest::CatchUp { ticket }, on_outcome)
    }

    fn ask_registrar(
        &mut self,
        id: NodeId,
        request: impl FnOnce(Ticket) -> RegistrarRequest,
        on_outcome: impl FnOnce(&mut Self, Result<Roster, NotChanged>) + 'static,
    ) -> Checked {
        let listed = self.listed.as_mut().expect("the cluster has the system group");
        listed.tickets += 1;
        let ticket = Ticket(listed.tickets);
        listed.waiting.insert(ticket, Box::new(on_outcome));
        let group = listed.group.clone();
        self.request(&group, id, request(ticket)).map(drop)
    }

    /// Returns the progress of a running server's groups in adopting the member list.
    pub fn convergence(&self, id: NodeId) -> Option<Convergence> {
        Some(self.nodes.get(id)?.as_ref()?.convergence())
    }

    /// How far a server's groups have applied its member list. A worker has no groups, so it never converges.
    pub fn group_progress(&self, id: NodeId) -> GroupProgress {
        let without_groups = || GroupProgress {
            version: self.placement(id).roster.version,
            stage: Convergence::Unsettled,
            has_converged: false,
        };
        let node = self.nodes.get(id).and_then(Option::as_ref);
        node.map_or_else(without_groups, |node| node.progress())
    }

    /// Whether a running server has caught up in every group, and each has committed its member list.
    pub fn has_converged(&self, id: NodeId) -> bool {
        self.nodes.get(id).and_then(Option::as_ref).is_some_and(|node| node.has_converged())
    }

    /// Removes and returns the results of membership changes. Each result is paired with the server
    /// that reported it.
    pub fn take_changes(&mut self) -> Vec<(NodeId, Result<Roster, NotChanged>)> {
        self.listed.as_mut().map(|listed| std::mem::take(&mut listed.outcomes)).unwrap_or_default()
    }

    /// Delivers the system group's replies to their nodes.
    pub(crate) fn deliver_roster_replies(&mut self) -> Checked {
        let Some(listed) = self.listed.as_ref().filter(|listed| listed.group.has_replies()) else {
            return Ok(());
        };
        for (id, reply) in listed.group.take_replies() {
            match reply {
                RegistrarReply::RosterChanged(roster) => self.take_roster(id, roster)?,
                RegistrarReply::Confirmed(Some(roster)) => {
                    self.take_roster(id, roster.clone())?;
                    self.act(id, |node, now, env| node.take_step(now, &roster, env))?;
                }
                RegistrarReply::Confirmed(None) => {}
                RegistrarReply::Table(table) => {
                    self.set_placement(id, Placement { roster: self.roster(id), table });
                }
                RegistrarReply::Records(records) => {
                    self.set_records(id, records);
                    self.use_records(id);
                }
                RegistrarReply::AddedGroups(_) if !self.is_upgraded(id) => {
                    let what = format!("{id} cannot read how they begin");
                    let property = "Groups begin once all members know them";
                    return Err(Violation { property, what });
                }
                RegistrarReply::AddedGroups(initial_members) => {
                    self.act(id, |node, now, env| node.begin(now, &initial_members, env))?;
                }
                RegistrarReply::Changed { ticket: INTERNAL_TICKET, .. } => {}
                RegistrarReply::Changed { ticket, outcome } => {
                    let listed = self.listed.as_mut().expect("the system group has replied");
                    match listed.waiting.remove(&ticket) {
                        Some(on_outcome) => on_outcome(self, outcome),
                        None => listed.outcomes.push((id, outcome)),
                    }
                }
            }
        }
        Ok(())
    }

    /// Stores a newer member list on a server. The list survives crashes.
    pub fn take_roster(&mut self, id: NodeId, roster: Roster) -> Checked {
        self.act(id, |node, now, env| {
            if node.take_roster(now, roster) != RosterComparison::Known {
                env.machine().roster = Some(node.tracker().roster().clone());
            }
        })?;
        let placement = Placement { roster: self.roster(id), ..self.placement(id).clone() };
        if placement.roster != self.placement(id).roster {
            self.set_placement(id, placement);
        }
        Ok(())
    }

    /// Writes the member list with which a server starts, as a worker does.
    pub fn store_roster(&mut self, id: NodeId, roster: Roster) {
        self.env.machines.get_mut(id).expect("the server exists").roster = Some(roster);
    }

    /// Lets a server announce which of its groups have not started yet.
    pub(crate) fn announce(&mut self, id: NodeId) -> Checked {
        let node = self.nodes.get(id).and_then(Option::as_ref);
        let now = self.clock(id);
        if !node.is_some_and(|node| node.is_announcing(now)) {
            return Ok(());
        }
        let mut change = None;
        self.act(id, |node, now, env| change = node.announce(now, GroupId::KEY_VALUE, env))?;
        match (&self.listed, change) {
            (Some(listed), Some(change)) => {
                let group = listed.group.clone();
                let request = RegistrarRequest::Change { ticket: INTERNAL_TICKET, change };
                self.request(&group, id, request).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// If a server's membership check is due, lets it check the progress of its groups.
    pub(crate) fn follow_list(&mut self, id: NodeId) -> Checked {
        let node = self.nodes.get(id).and_then(Option::as_ref);
        let now = self.clock(id);
        if !node.is_some_and(|node| node.tracker().is_due(now)) {
            return Ok(());
        }
        let mut confirm = false;
        self.act(id, |node, now, env| confirm = node.follow(now, env))?;
        match &self.listed {
            Some(listed) if confirm => {
                let group = listed.group.clone();
                self.request(&group, id, RegistrarRequest::Confirm).map(drop)
            }
            _ => Ok(()),
        }
    }
}
