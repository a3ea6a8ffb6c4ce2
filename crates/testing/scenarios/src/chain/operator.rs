//! Registers, drains and removes nodes through the system group, in runs without the nodes' management.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_roster::{Change, Edit, List, Member, Placement, Registration, Section, TableEdit};
use quorate_sim::Cluster;

use super::control::Control;
use crate::simulation::Checked;

const PROPOSE_EVERY: Duration = Duration::from_millis(100);

/// The operator's desired state. The operator keeps proposing the missing changes until the table matches.
pub(super) struct Operator {
    /// The nodes that belong to the cluster.
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) draining: BTreeSet<NodeId>,
    /// A node that registers only from a certain time on.
    pub(super) joins_late: Option<(NodeId, Time)>,
    racks: BTreeMap<NodeId, String>,
    propose_at: Time,
}

/// The first three hosts.
pub(super) fn founders() -> List {
    let voter = |id| Member { votes: true, address: address(id), ..Member::default() };
    (1..=3).map(NodeId).map(|id| (id, voter(id))).collect()
}

fn address(node: NodeId) -> String {
    format!("{node}:1")
}

impl Operator {
    /// Creates an operator that registers all hosts. The hosts are spread over `racks` racks, if any.
    pub(super) fn new(cluster: &Cluster, racks: u64, random: &mut Random) -> Self {
        let rack =
            |id| (id, if racks > 0 { random.below(racks).to_string() } else { String::new() });
        Self {
            nodes: cluster.ids().into_iter().collect(),
            draining: BTreeSet::new(),
            joins_late: None,
            racks: cluster.ids().into_iter().map(rack).collect(),
            propose_at: Time::ZERO,
        }
    }

    pub(super) fn tick(&mut self, cluster: &mut Cluster, control: &Control) -> Checked {
        if cluster.now() < self.propose_at {
            return Ok(());
        }
        let leader = cluster.leader_of(GroupId::SYSTEM).filter(|it| cluster.is_awake(*it));
        let Some(leader) = leader else { return Ok(()) };
        self.joins_late.take_if(|(_, at)| *at <= cluster.now());
        self.propose_at = cluster.now() + PROPOSE_EVERY;
        let mut edits = self.edits(cluster.placement(leader), control);
        // Edits of instances that reserve memory conflict on the services' claims.
        let records = cluster.records(leader);
        if !control.requests.is_empty() && records.version() == 0 {
            edits.push(Edit::Records(vec![records.put(Section::MEMORY, "claims", "{}")]));
        }
        for edit in edits {
            cluster.propose(leader, Change { from: None, edit }, |_, _| {})?;
        }
        Ok(())
    }

    /// Whether the newest table matches the desired state.
    pub(super) fn is_done(&self, control: &Control) -> bool {
        self.edits(&control.placement, control).is_empty()
    }

    fn edits(&self, placement: &Placement, control: &Control) -> Vec<Edit> {
        let edit = |(&node, rack): (&NodeId, &String)| {
            let row = placement.table.nodes.get(&node);
            let is_member = placement.roster.members.contains_key(&node);
            let mut wanted =
                Registration { address: address(node), rack: rack.clone(), ..<_>::default() };
            control.register(node, &mut wanted);
            let is_draining = self.draining.contains(&node);
            let is_registered = row.is_some_and(|row| row.registration == wanted);
            Some(Edit::Table(match (self.nodes.contains(&node), is_member) {
                (false, true) => {
                    return Some(Edit::Merge { joining: List::new(), leaving: [node].into() });
                }
                (false, false) => row.map(|_| TableEdit::RemoveWorker(node))?,
                _ if self.joins_late.is_some_and(|(late, _)| late == node) => return None,
                _ if is_registered && placement.is_draining(node) == is_draining => return None,
                _ if is_registered => TableEdit::Drain(node, is_draining),
                (true, false) => TableEdit::RegisterWorkers([(node, wanted)].into()),
                (true, true) => TableEdit::RegisterMember {
                    node,
                    registration: Box::new(wanted),
                    groups: BTreeMap::new(),
                },
            }))
        };
        self.racks.iter().filter_map(edit).collect()
    }
}
