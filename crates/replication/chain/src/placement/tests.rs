//! Tests of the planner and of assignments, on small tables.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{Incarnation, Time};
use quorate_roster::{Member as RosterMember, NodeRow, Table, TableEdit};
use quorate_views::{Member, Role, View};

use super::*;

const CHAIN: ChainKey = ChainKey { service: "kv", group: GroupId(4) };
const DELAY_S: u64 = 60;

struct Cluster {
    placement: Placement,
    view: Option<View>,
    reachable: BTreeSet<NodeId>,
    planner: Planner,
    now: Time,
}

impl Cluster {
    /// Has one node for each letter, which is its rack, or `-` for none. The first nodes are voters.
    fn new(voters: u64, racks: &str) -> Self {
        let mut cluster = Self {
            placement: Placement::default(),
            view: None,
            reachable: BTreeSet::new(),
            planner: Planner::new(CHAIN, Duration::from_secs(DELAY_S)),
            now: Time::ZERO,
        };
        let voter = |id| (NodeId(id), RosterMember { votes: true, ..RosterMember::default() });
        cluster.placement.roster.members = (1..=voters).map(voter).collect();
        (1..).zip(racks.chars()).for_each(|(id, rack)| cluster.add(id, rack));
        cluster
    }

    /// A cluster whose placed replicas all serve.
    fn serving(voters: u64, racks: &str) -> Self {
        let mut cluster = Self::new(voters, racks);
        cluster.planner.mark_used(Time::ZERO);
        let nodes = cluster.after(1);
        cluster.serve(&nodes);
        assert_eq!(cluster.after(1), nodes);
        cluster
    }

    fn table(&mut self) -> &mut Table {
        Arc::make_mut(&mut self.placement.table)
    }

    fn node(&mut self, id: u64) -> &mut NodeRow {
        self.table().nodes.entry(NodeId(id)).or_default()
    }

    fn add(&mut self, id: u64, rack: char) {
        self.reachable.insert(NodeId(id));
        let row = self.node(id);
        row.may_work = true;
        row.registration.rack = rack.to_string().replace('-', "");
        row.registration.services.insert(CHAIN.service.into());
    }

    fn publish(&mut self, id: u64, length: Option<u32>, stored: Option<StoredReplica>) {
        let published = Published { length, length_min: 1, stored };
        self.node(id).registration.published = CHAIN.publish(published);
    }

    fn serve(&mut self, nodes: &[u64]) {
        let members = nodes.iter().map(|id| member(*id, Role::Serving)).collect();
        self.view = Some(View { members, ..View::default() });
    }

    /// Plans once a second, and returns the row's nodes.
    fn after(&mut self, seconds: u64) -> Vec<u64> {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            match self.planner.plan(self.now, &self.placement, self.view.as_ref(), &self.reachable)
            {
                Some(TableEdit::PlaceGroup { group, to, .. }) => {
                    _ = self.table().groups.insert(group, to)
                }
                Some(TableEdit::Set(key, Some(value))) => {
                    _ = self.table().settings.insert(key, value)
                }
                other => assert_eq!(other, None),
            }
        }
        CHAIN.row(&self.placement).into_iter().flat_map(|row| row.1).map(|node| node.0).collect()
    }

    fn may_create(&self, id: u64, has_files: bool) -> bool {
        CHAIN.assignment(&self.placement, NodeId(id), has_files).unwrap().may_create
    }
}

fn member(id: u64, role: Role) -> Member {
    Member { node: NodeId(id), incarnation: Incarnation(1), role }
}

#[test]
fn a_new_chain_has_three_replicas_across_racks_and_prefers_voters() {
    for (voters, racks, expected) in [
        (1, "-", &[1][..]),
        (1, "---", &[1, 2, 3]),
        (5, "-----", &[1, 2, 3]),
        (3, "---ab", &[1, 2, 3]),
        (3, "abcde", &[1, 2, 3]),
        (3, "aabcc", &[1, 3, 4]),
        (3, "aaabb", &[1, 2, 4]),
    ] {
        assert_eq!(Cluster::serving(voters, racks).after(1), expected, "{racks}");
    }
}

#[test]
fn a_chain_gets_new_nodes_once_all_that_may_have_its_data_are_removed() {
    let mut cluster = Cluster::serving(1, "------");
    cluster.serve(&[3]);
    cluster.reachable.retain(|node| node.0 > 3);
    for (removed, expected) in [(3, [1, 2, 3]), (2, [1, 2, 3]), (1, [4, 5, 6])] {
        cluster.placement.roster.members.remove(&NodeId(removed));
        cluster.table().remove(Default::default(), NodeId(removed));
        assert_eq!(cluster.after(2 * DELAY_S), expected, "without n{removed}");
    }
}

#[test]
fn an_unused_chain_has_no_row() {
    assert_eq!(Cluster::new(3, "---").after(100), []);
}

#[test]
fn a_short_chain_grows_to_three_as_nodes_come() {
    let mut cluster = Cluster::serving(1, "-");
    (2..=4).for_each(|id| cluster.add(id, '-'));
    assert_eq!(cluster.after(1), [1, 2, 3]);
}

#[test]
fn an_inherited_chain_keeps_every_member_until_a_length_is_set() {
    let mut cluster = Cluster::new(5, "----");
    cluster.publish(1, None, Some(StoredReplica::Inherited));
    cluster.serve(&[1, 2, 3, 4, 5]);
    assert_eq!(cluster.after(1), [], "it waits for n5 to register");
    assert_eq!(cluster.after(100), [1, 2, 3, 4, 5]);
    cluster.publish(2, Some(3), None);
    assert_eq!(cluster.after(1), [1, 2, 3]);
}

#[test]
fn the_largest_length_in_any_file_applies_and_stays_when_the_key_is_removed() {
    let mut cluster = Cluster::serving(3, "-----");
    for (first, second, expected) in
        [(Some(3), Some(5), 5), (Some(4), Some(5), 5), (Some(4), Some(4), 4), (None, None, 4)]
    {
        cluster.publish(1, first, None);
        cluster.publish(5, second, None);
        assert_eq!(cluster.after(1).len(), expected, "{first:?} {second:?}");
    }
}

#[test]
fn a_dead_replica_is_replaced_only_after_the_delay_and_only_by_a_running_node() {
    let mut cluster = Cluster::serving(3, "-----");
    cluster.reachable.retain(|node| ![2, 4].contains(&node.0));
    cluster.serve(&[1, 3]);
    assert_eq!(cluster.after(DELAY_S - 1), [1, 2, 3]);
    assert_eq!(cluster.after(1), [1, 3, 5]);
    cluster.reachable.remove(&NodeId(5));
    assert_eq!(cluster.after(3 * DELAY_S), [1, 3, 5]);
}

#[test]
fn a_long_copy_fails_neither_the_newcomer_nor_the_next_in_line() {
    let mut cluster = Cluster::serving(3, "-----");
    cluster.serve(&[1]);
    cluster.view.as_mut().unwrap().members.push(member(2, Role::Joining));
    assert_eq!(cluster.after(10 * DELAY_S), [1, 2, 3]);
}

#[test]
fn a_running_node_that_cannot_join_is_not_chosen_again_at_once() {
    let mut cluster = Cluster::serving(3, "abca");
    cluster.serve(&[1, 3]);
    assert_eq!(cluster.after(DELAY_S), [1, 3, 4]);
    cluster.serve(&[1, 3, 4]);
    assert_eq!(cluster.after(9 * DELAY_S), [1, 3, 4]);
    assert_eq!(cluster.after(2 * DELAY_S), [1, 2, 3, 4], "its rack is tried again");
}

#[test]
fn a_live_replica_stays_until_its_replacement_serves() {
    let drain: fn(&mut Cluster) = |cluster| {
        cluster.add(4, 'a');
        cluster.node(3).is_draining = true;
    };
    let new_rack: fn(&mut Cluster) = |cluster| cluster.add(4, 'b');
    for change in [drain, new_rack] {
        let mut cluster = Cluster::serving(3, "aaa");
        change(&mut cluster);
        assert_eq!(cluster.after(5), [1, 2, 3, 4]);
        cluster.serve(&[1, 2, 3, 4]);
        assert_eq!(cluster.after(1), [1, 2, 4]);
    }
}

#[test]
fn a_draining_node_keeps_its_replica_if_no_other_can_take_it() {
    let mut cluster = Cluster::serving(3, "---");
    cluster.node(3).is_draining = true;
    assert_eq!(cluster.after(10 * DELAY_S), [1, 2, 3]);
}

#[test]
fn a_removed_node_is_replaced_at_once() {
    let mut cluster = Cluster::serving(1, "----");
    cluster.table().nodes.remove(&NodeId(2));
    assert_eq!(cluster.after(1), [1, 3, 4]);
}

#[test]
fn the_row_does_not_change_while_the_whole_chain_is_down() {
    let mut cluster = Cluster::serving(3, "------");
    cluster.serve(&[3]);
    cluster.reachable.retain(|node| node.0 > 3);
    assert_eq!(cluster.after(10 * DELAY_S), [1, 2, 3]);
}

#[test]
fn an_empty_node_does_not_create_a_chain_that_was_imported() {
    let mut cluster = Cluster::new(1, "---");
    cluster.publish(1, None, Some(StoredReplica::Placed));
    assert_eq!(cluster.after(1), [1, 2, 3]);
    assert!(cluster.may_create(1, true) && !cluster.may_create(2, false));
}

#[test]
fn after_a_recovery_an_empty_node_waits_for_the_holders_or_their_removal() {
    let mut cluster = Cluster::serving(1, "----");
    cluster.placement.roster.members.clear();
    cluster.table().nodes.remove(&NodeId(1));
    cluster.view = None;
    assert_eq!(cluster.after(1), [2, 3, 4]);
    assert!(!cluster.may_create(4, false));
    cluster.table().nodes.retain(|node, _| node.0 == 4);
    assert!(cluster.may_create(4, false));
}

#[test]
fn what_a_node_publishes_keeps_its_encoding() {
    let stored = Some(StoredReplica::Inherited);
    let published = CHAIN.publish(Published { length: Some(5), length_min: 2, stored });
    let expected = [("kv.files", "inherited"), ("kv.min_replicas", "2"), ("kv.replicas", "5")];
    assert_eq!(published, expected.map(|(key, value)| (key.into(), value.into())).into());
}
