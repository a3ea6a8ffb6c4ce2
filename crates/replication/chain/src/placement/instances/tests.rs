//! Tests the placement of instances, with chains that follow their rows at once.

use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, Incarnation, Time, hex};
use quorate_roster::{GroupRow, NodeRow, Placement, Replicas};
use quorate_views::{Member, Role, View};

use super::*;
use crate::ChainKey;

const KEY: ChainKey = ChainKey { service: "kv", group: GroupId(4) };
const REPLACE_AFTER: Duration = Duration::from_secs(20);

/// A cluster of three voters and some workers, whose chains follow their rows within a second.
#[derive(Default)]
struct World {
    placement: Placement,
    views: BTreeMap<String, View>,
    up: BTreeSet<NodeId>,
    room: BTreeMap<NodeId, u64>,
    instances: Instances,
    planner: InstancePlanner,
    now: Time,
}

impl World {
    fn new(nodes: u64) -> Self {
        let mut world = Self::default();
        (1..=nodes).for_each(|id| world.add_node(id, ""));
        world
    }

    fn add_node(&mut self, id: u64, rack: &str) {
        let mut row = NodeRow { may_work: true, ..NodeRow::default() };
        row.registration.services.insert(KEY.service.into());
        row.registration.rack = rack.into();
        Arc::make_mut(&mut self.placement.table).nodes.insert(NodeId(id), row);
        if id <= 3 {
            let voter = quorate_roster::Member { votes: true, ..Default::default() };
            self.placement.roster.members.insert(NodeId(id), voter);
        }
        self.up.insert(NodeId(id));
        self.room.insert(NodeId(id), 1_000);
    }

    fn with_cluster<T>(
        &mut self,
        work: impl FnOnce(&Cluster<'_>, &mut Instances, &mut InstancePlanner) -> T,
    ) -> T {
        let Self { placement, views, up, room, instances, planner, .. } = self;
        work(&Cluster { key: KEY, placement, views, reachable: up, room }, instances, planner)
    }

    fn create(&mut self, name: &str, shards: usize, replica_bytes: u64) -> Result<(), NoRoom> {
        let shards = vec![Shard::default(); shards];
        let id = self.instances.live.len() as u32;
        let instance = Instance { id, replicas: 3, replica_bytes, shards, ..Instance::default() };
        self.with_cluster(|cluster, instances, _| instances.admit(name, instance, cluster))
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut Instance)) -> Result<(), NoRoom> {
        let mut instance = self.instances.live[name].clone();
        change(&mut instance);
        self.with_cluster(|cluster, instances, _| instances.admit(name, instance, cluster))
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.follow_rows();
            let now = self.now;
            self.with_cluster(|cluster, instances, planner| {
                *instances = planner.plan(now, instances, cluster, REPLACE_AFTER);
            });
            let reserved = self.instances.reserved();
            assert!(reserved.iter().all(|(node, bytes)| *bytes <= self.room[node]), "{reserved:?}");
        }
    }

    fn follow_rows(&mut self) {
        for (chain, _, shard) in self.instances.chains() {
            let view = self.views.entry(chain).or_default();
            let mut line = Vec::from_iter(view.serving().map(|it| it.node));
            line.extend(line.is_empty().then_some(shard.primary));
            if shard.step_down == Some(view.epoch) {
                line.remove(0);
            }
            line.extend(Vec::from_iter(shard.nodes.iter().filter(|it| !line.contains(it))));
            line.retain(|node| shard.nodes.contains(node) && self.up.contains(node));
            let member = |node| Member { node, incarnation: Incarnation(1), role: Role::Serving };
            let members = Vec::from_iter(line.into_iter().map(member));
            if !members.is_empty() && members != view.members {
                *view = View { epoch: view.epoch.next(), members, ..View::default() };
            }
        }
    }

    /// The number of replicas and of primaries on each node.
    fn counts(&self) -> (Vec<usize>, Vec<usize>) {
        let count = |has: fn(&Shard, &NodeId) -> bool| {
            let on = |node| self.instances.chains().filter(|(.., it)| has(it, node)).count();
            self.room.keys().map(on).collect()
        };
        (count(|it, node| it.nodes.contains(node)), count(|it, node| it.primary == *node))
    }

    fn shard(&self, name: &str) -> &Shard {
        &self.instances.live[name].shards[0]
    }
}

#[test]
fn replicas_and_heads_are_spread_from_the_start_and_then_stay() {
    let mut world = World::new(12);
    world.create("a", 8, 100).unwrap();
    let (replicas, heads) = world.counts();
    assert_eq!((replicas, heads.iter().max()), (vec![2; 12], Some(&1)));
    world.run(60);
    assert!(world.views.values().all(|view| view.epoch == Epoch(1)));
}

#[test]
fn a_shard_spans_the_racks_even_if_one_has_the_emptier_nodes() {
    let mut world = World::default();
    (1..=7).for_each(|id| world.add_node(id, ["a", "b", "c"][id.min(3) as usize - 1]));
    world.create("a", 4, 100).unwrap();
    world.run(60);
    assert_eq!(world.counts().0, [4, 4, 1, 1, 1, 1, 0]);
}

#[test]
fn an_instance_that_does_not_fit_is_refused_and_changes_nothing() {
    let mut world = World::new(3);
    world.create("a", 2, 300).unwrap();
    let before = world.instances.clone();
    assert_eq!(Vec::from_iter(world.create("b", 1, 401).unwrap_err().free.into_values()), [400; 3]);
    assert!(world.change("a", |it| it.replica_bytes = 501).is_err());
    assert_eq!(world.instances, before);
    world.create("b", 1, 400).unwrap();
    world.change("a", |it| it.replica_bytes = 200).unwrap();
    world.change("b", |it| it.replica_bytes = 600).unwrap();
}

#[test]
fn new_workers_get_their_part_of_the_replicas_and_heads() {
    let mut world = World::new(3);
    world.create("a", 8, 100).unwrap();
    world.run(5);
    (4..=12).for_each(|id| world.add_node(id, ""));
    world.run(120);
    let (replicas, heads) = world.counts();
    assert_eq!(replicas, [2; 12]);
    assert!(heads.iter().all(|count| *count <= 1), "{heads:?}");
    let settled = world.instances.clone();
    world.run(60);
    assert_eq!(world.instances, settled);
}

#[test]
fn heads_return_to_a_node_that_was_down() {
    let mut world = World::new(3);
    world.create("a", 6, 100).unwrap();
    world.run(5);
    world.up.remove(&NodeId(1));
    world.run(1);
    assert_eq!(world.counts().1[0], 0);
    world.up.insert(NodeId(1));
    world.run(60);
    assert_eq!(world.counts(), (vec![6; 3], vec![2; 3]));
}

#[test]
fn a_dead_or_draining_node_is_replaced_only_by_one_with_room() {
    let mut world = World::new(3);
    world.create("a", 1, 600).unwrap();
    world.create("b", 1, 300).unwrap();
    world.run(2);
    world.add_node(4, "");
    world.room.insert(NodeId(4), 500);
    Arc::make_mut(&mut world.placement.table).nodes.get_mut(&NodeId(3)).unwrap().is_draining = true;
    world.run(5);
    assert_eq!(world.counts().0, [2, 2, 1, 1]);
    world.up.remove(&NodeId(2));
    world.add_node(5, "");
    world.run(40);
    assert_eq!(world.shard("b").nodes, [1, 4, 5].map(NodeId).into());
    assert_eq!(world.shard("a").nodes, [1, 3, 5].map(NodeId).into());
}

#[test]
fn a_chain_that_is_down_keeps_its_nodes_and_gets_a_primary_that_is_up() {
    let mut world = World::new(6);
    world.room.insert(NodeId(1), 0);
    world.create("a", 1, 100).unwrap();
    world.run(2);
    let nodes = world.shard("a").nodes.clone();
    world.up = &world.up - &nodes;
    world.run(60);
    assert_eq!((&world.shard("a").nodes, world.shard("a").primary), (&nodes, NodeId(1)));
}

#[test]
fn writes_need_two_replicas_once_the_second_has_served() {
    let mut world = World::new(1);
    world.create("a", 1, 100).unwrap();
    world.run(1);
    world.add_node(2, "");
    let mut needed = Vec::new();
    for is_up in [true, true, false] {
        world.up.retain(|node| is_up || node.0 == 1);
        world.run(1);
        needed.push(world.shard("a").writes_min);
    }
    world.change("a", |it| it.replicas = 1).unwrap();
    assert_eq!((needed, world.shard("a").writes_min), (vec![1, 2, 2], 1));
}

#[test]
fn a_chain_without_a_view_is_created_where_its_data_is() {
    for (case, serving, node, had_files, may_create) in [
        ("the primary of a new chain", vec![], 1, false, true),
        ("another node of a new chain", vec![], 2, false, false),
        ("a member of the lost view", vec![2, 3], 2, true, true),
        ("such a member with a new disk", vec![1, 2], 1, false, false),
        ("a node that was still copying", vec![2, 3], 1, true, false),
        ("the primary, once all members have left the cluster", vec![8, 9], 1, false, true),
    ] {
        let serving = serving.into_iter().map(NodeId).collect();
        let shard = Shard { serving, primary: NodeId(1), ..Shard::default() };
        assert_eq!(shard.may_create(NodeId(node), had_files, |it| it.0 < 8), may_create, "{case}");
    }
}

#[test]
fn two_instances_cannot_reserve_the_same_memory() {
    let mut records = Records::default();
    records.apply(vec![records.put(Section::MEMORY, "claims", "{}")]).unwrap();
    let [first, second] = ["a", "b"].map(|name| {
        let mut world = World::new(3);
        world.create(name, 1, 1_000).unwrap();
        world.instances.edits(&records)
    });
    assert!(records.apply(first).is_ok() && records.apply(second).is_err());
}

#[test]
fn records_keep_their_encoding_and_only_a_deleted_chain_counts_as_deleted() {
    let shard = Shard {
        nodes: [NodeId(2)].into(),
        serving: vec![NodeId(2)],
        primary: NodeId(2),
        writes_min: 1,
        leaving: None,
        step_down: Some(Epoch(3)),
    };
    let instance = Instance {
        id: 7,
        replicas: 1,
        replica_bytes: 9,
        shards: vec![shard],
        ..Default::default()
    };
    assert_eq!(hex(&instance.encode()), include_str!("../../../fixtures/instance-1.hex").trim());
    let mut records = Records::default();
    let mut instances = Instances::default();
    instances.live.insert("my-shop".into(), instance);
    records.apply(instances.edits(&records)).unwrap();
    assert_eq!(Instances::read(&records), instances);
    instances.delete("my-shop");
    records.apply(instances.edits(&records)).unwrap();
    let read = Instances::read(&records);
    let is_deleted =
        ["my-shop-0-00000007", "my-shop-0-00000008", "redis"].map(|it| read.is_deleted(it));
    assert_eq!((read.live.len(), is_deleted), (0, [true, false, false]));
}

#[test]
fn a_malformed_record_is_neither_absent_nor_deleted() {
    let mut records = Records::default();
    let intact = records.put(Section::INSTANCES, "shop", Instance::default().encode());
    records.apply(vec![intact]).unwrap();
    assert!(Instances::read_all(&records).is_ok());
    for key in ["cache", DELETED] {
        let mut records = records.clone();
        records.apply(vec![records.put(Section::INSTANCES, key, "?")]).unwrap();
        assert_eq!(Instances::read_all(&records).unwrap_err().key, key);
        let mut instances = Instances::read(&records);
        assert!(instances.get(key).is_err());
        assert_eq!(instances.get("shop"), Ok(Some(&Instance::default())));
        instances.set_aside("shop");
        assert!(!instances.is_empty());
        assert!(instances.edits(&records).is_empty());
    }
}

#[test]
fn the_first_format_of_a_resharded_instance_opens() {
    let resharding = Resharding {
        first_id: Some(6),
        switches: 1,
        is_changing: true,
        attempts: 3,
        mover: Some(NodeId(2)),
        failures: 1,
        failure: "why".into(),
    };
    let instance = Instance { id: 7, resharding, ..Default::default() };
    assert_eq!(hex(&instance.encode()), include_str!("../../../fixtures/instance-2.hex").trim());
    assert_eq!(Instance::decode(&instance.encode()), Some(instance));
}

#[test]
fn an_instance_is_balanced_only_after_its_change_of_shards() {
    let mut world = World::new(3);
    world.create("a", 2, 200).unwrap();
    let next =
        Instance { id: 7, shards: vec![Shard::default(); 2], ..world.instances.live["a"].clone() };
    world.with_cluster(|cluster, instances, _| instances.begin_change("a", next, cluster)).unwrap();
    world.run(5);
    world.add_node(4, "");
    world.run(60);
    assert_eq!(world.counts().0, [4, 4, 4, 0]);
    world.instances.cancel_change("a");
    world.run(60);
    assert_eq!(world.counts().0[3], 1);
}

#[test]
fn a_change_gets_other_chains_if_a_new_one_loses_its_first_replica() {
    let mut world = World::new(4);
    world.create("a", 1, 100).unwrap();
    world.run(2);
    let next =
        Instance { id: 7, shards: vec![Shard::default()], ..world.instances.live["a"].clone() };
    world.with_cluster(|cluster, instances, _| instances.begin_change("a", next, cluster)).unwrap();
    let duty = |world: &mut World| {
        world.with_cluster(|cluster, instances, _| instances.duty("a", cluster.planner()?, cluster))
    };
    let first = world.shard("a.next").primary;
    world.instances.live.get_mut("a.next").unwrap().shards[0].serving = vec![first];
    assert_eq!(duty(&mut world), None);
    world.instances.live.get_mut("a.next").unwrap().shards[0].nodes = [first].into();
    assert_eq!(duty(&mut world), None, "a single replica would be the keys' only copy");
    world.up.remove(&first);
    assert_eq!(duty(&mut world), Some(Duty::Replace));
    world.with_cluster(|cluster, instances, _| instances.fail_attempt("a", "", Some(8), cluster));
    world.run(2);
    assert_eq!(duty(&mut world), Some(Duty::Begin));
}

#[test]
fn the_first_chain_is_mirrored_and_kept_until_its_retired_record_is_deleted() {
    let mut world = World::new(4);
    let nodes = BTreeSet::from([NodeId(2), NodeId(4)]);
    let replicas = Replicas::Chain { length: 2, nodes: nodes.clone() };
    let row = GroupRow { service: KEY.service.into(), shard: 0, replicas };
    Arc::make_mut(&mut world.placement.table).groups.insert(KEY.group, row);
    world.instances.live.insert(DEFAULT_INSTANCE.into(), Instance::default());
    world.run(60);
    assert_eq!(world.shard(DEFAULT_INSTANCE).nodes, nodes);
    assert!(world.instances.has_only_first_chain() && world.views.is_empty());
    let shards = vec![Shard::default(); 2];
    let next = Instance { id: 7, replicas: 3, replica_bytes: 100, shards, ..Instance::default() };
    world
        .with_cluster(|cluster, all, _| all.begin_change(DEFAULT_INSTANCE, next, cluster))
        .unwrap();
    let stage = |it: &Instances| {
        [it.has_only_first_chain(), it.has_default_moved(), it.is_first_chain_deleted()]
    };
    world.run(60);
    assert_eq!(stage(&world.instances), [false, false, false]);
    world.instances.switch(DEFAULT_INSTANCE);
    world.run(20);
    assert_eq!(stage(&world.instances), [false, true, false]);
    world.run(20);
    assert_eq!(stage(&world.instances), [false, true, true]);
}
