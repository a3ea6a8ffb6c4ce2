//! An instance with one key that goes from one shard to two, for scripts outside this crate. The script decides how far
//! the mover gets, and which node hears of the switch.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_chain::{Durability, Instances};
use quorate_contracts::{NodeId, Random, Time};
use quorate_keyspace::{Caller, Protocol, Reply, lookup};
use quorate_redis::{ConnectionId, MoveStep, Peer, Phase, Port, Request, Response};

use super::nodes::Nodes;
use super::{INSTANCE, Names, Shard, TICK, add_instance};
use crate::chain::control;
use crate::chain::redis::resp;
use crate::chain::run::{Run, start};
use crate::chain::setting::{Layout, Setting};
use crate::chain::workload::Chains;
use crate::script::Keep;

const NAMES: &[&str] = &["s-0-00000001", "s-0-00000002", "s-1-00000002"];
/// The placeholder reply for a closed connection.
const DISCONNECTED: &str = "(disconnected)";
const MOVER: NodeId = NodeId(1);
/// Each request is answered within this time, unless it is held.
const ANSWER_WITHIN: Duration = Duration::from_millis(300);
const STEP_WITHIN: Duration = Duration::from_secs(30);

/// The old shard, or the new one that gets the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The shard with all slots.
    Old = 0,
    /// The shard with the lower half of the slots.
    New = 1,
}

/// The cluster, with a router on each node.
pub struct OneKey {
    run: Run<Shard>,
    nodes: Nodes,
    /// The step at which the mover pauses.
    goal: Option<MoveStep>,
    /// The bytes that each node's client has received and not yet consumed.
    replies: BTreeMap<NodeId, Vec<u8>>,
}

impl OneKey {
    /// A key in the lower half of the slots.
    pub const KEY: &str = "b";

    /// Runs until the old and the new shards serve on all their replicas.
    pub fn start() -> Self {
        Self::with(Durability::Always, 1)
    }

    fn with(durability: Durability, seed: u64) -> Self {
        let setting =
            Setting { layout: Layout::Placed, names: NAMES, durability, ..Setting::quiet(5) };
        let mut run = start::<Shard>(setting, setting.script("", seed), Keep::default());
        let chains = &mut run.workload.chains;
        add_instance(chains);
        let next = control::Request::Create { name: "s.next", id: 2, shards: 2 };
        chains.control.iter_mut().for_each(|control| control.requests.push((Time::ZERO, next)));
        let nodes = Nodes::new(Names(NAMES), Random::new(1));
        let mut it = Self { run, nodes, goal: None, replies: BTreeMap::new() };
        it.until(|it| {
            let instances = it.instances();
            instances.chains().filter(|(.., shard)| shard.serving.len() == 3).count() == NAMES.len()
        });
        let mut instances = it.instances();
        instances.live.values_mut().for_each(|it| it.resharding.is_changing = true);
        instances.begin_attempt(INSTANCE, MOVER);
        for (id, node) in &mut it.nodes.all {
            node.learn(it.run.cluster.now(), *id, instances.clone());
        }
        it
    }

    fn instances(&self) -> Instances {
        self.run.workload.chains.control.as_ref().map(|it| it.instances.clone()).unwrap_or_default()
    }

    /// The nodes with a replica of the old shard, and the others.
    pub fn nodes(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let hosts = &self.run.workload.chains.hosts;
        self.nodes.all.keys().partition(|id| hosts.replica(**id, Side::Old as usize).is_some())
    }

    /// Sends a command from the client of a node, and waits a moment for the reply.
    pub fn send(&mut self, node: NodeId, command: &str) {
        let id = ConnectionId(node.0);
        if self.replies.insert(node, Vec::new()).is_none() {
            let address = ([127, 0, 0, 1], 6379).into();
            let peer =
                Peer { remote: address, local: address, port: Port::Data, has_certificate: false };
            self.nodes.submit(node, [Request::Connected(id, Box::new(peer))]);
            self.send(node, "AUTH default any");
            self.replies.insert(node, Vec::new());
        }
        self.nodes.submit(node, [Request::Received(id, resp::encode(command).into())]);
        self.pass(ANSWER_WITHIN);
    }

    /// The reply to the last command at a node, once it has arrived.
    pub fn reply(&self, node: NodeId) -> Option<String> {
        last_line(self.replies.get(&node)?)
    }

    /// Lets the mover work until it has come to this step.
    pub fn move_until(&mut self, step: MoveStep) {
        self.goal = Some(step);
        self.until(Self::is_at_goal);
        self.pass(ANSWER_WITHIN);
    }

    fn is_at_goal(&self) -> bool {
        let attempt = self.nodes.all.get(&MOVER).and_then(|node| node.attempt.as_ref());
        attempt.and_then(|it| it.outcome.clone().ok()) >= self.goal
    }

    /// Gives these nodes the record after the switch.
    pub fn announce_switch(&mut self, nodes: &[NodeId]) {
        self.goal = None;
        for (id, node) in self.nodes.all.iter_mut().filter(|(id, _)| nodes.contains(id)) {
            let mut instances = node.instances.clone();
            instances.switch(INSTANCE);
            node.learn(self.run.cluster.now(), *id, instances);
        }
        self.pass(ANSWER_WITHIN);
    }

    /// A shard's phase, and its value of the key.
    pub fn shard(&self, side: Side) -> Option<(Phase, String)> {
        let (_, replica) = self.run.workload.chains.hosts.replicas(side as usize).next()?;
        let caller = Caller { db: 0, user: "default", now_ms: 0, may_block: false };
        let args = [b"GET", Self::KEY.as_bytes()];
        let mut reply = Reply::new(Protocol::Resp2);
        replica.machine().keyspace().read(&caller, lookup(&args).ok()?, &args, &mut reply);
        Some((replica.machine().phase(), last_line(&reply.bytes)?))
    }

    fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = self.run.cluster.now() + STEP_WITHIN;
        while !is_done(self) {
            assert!(self.run.cluster.now() < end, "a step of the change does not end");
            self.pass(TICK);
        }
    }

    fn pass(&mut self, duration: Duration) {
        let end = self.run.cluster.now() + duration;
        while self.run.cluster.now() < end {
            self.run.run_for(TICK).unwrap_or_else(|it| panic!("{}: {}", it.property, it.what));
            self.tick();
        }
    }

    fn tick(&mut self) {
        let now = self.run.cluster.now();
        let may_move = !self.is_at_goal();
        let Chains { control: Some(control), clients: shards, .. } = &mut self.run.workload.chains
        else {
            return;
        };
        self.nodes.follow_processes(&self.run.cluster, shards);
        for (id, node) in &mut self.nodes.all {
            node.configure(*id, control, shards);
            if may_move {
                node.run_mover(now, *id, 1, &mut self.nodes.links, shards);
            }
        }
        for id in self.run.cluster.ids() {
            for response in self.nodes.run_router(now, id, shards).unwrap_or_default() {
                match response {
                    Response::Send(_, bytes) => self.replies.entry(id).or_default().extend(bytes),
                    Response::Close(_) => _ = self.replies.insert(id, DISCONNECTED.into()),
                    _ => {}
                }
            }
        }
    }
}

/// The text of a reply that is a status or a string.
fn last_line(reply: &[u8]) -> Option<String> {
    Some(str::from_utf8(reply).ok()?.lines().last()?.trim_start_matches('+').into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_that_hears_of_the_switch_late_gets_the_first_messages() {
        let mut instance = OneKey::start();
        let (late, early) = instance.nodes();
        instance.send(late[0], "SUBSCRIBE news");
        instance.move_until(MoveStep::Ready);
        instance.announce_switch(&early);
        instance.send(early[0], "PUBLISH news first");
        instance.announce_switch(&late);
        let found = instance.reply(late[0]);
        assert!(found.as_deref() == Some("first"), "No missed message: it has got {found:?}");
    }

    #[test]
    fn a_subscriber_whose_node_misses_a_whole_change_is_disconnected() {
        let mut instance = OneKey::start();
        let (late, _) = instance.nodes();
        instance.send(late[0], "SUBSCRIBE news");
        instance.move_until(MoveStep::Ready);
        let record = instance.nodes.all.get_mut(&late[0]).unwrap().instances.live.get_mut(INSTANCE);
        record.unwrap().resharding.switches += 1;
        instance.announce_switch(&late[..1]);
        let found = instance.reply(late[0]);
        assert!(found.as_deref() == Some(DISCONNECTED), "No missed message: it has got {found:?}");
    }

    #[test]
    fn a_node_that_hears_of_the_switch_late_holds_a_read_until_then() {
        let mut instance = OneKey::start();
        let (late, early) = instance.nodes();
        instance.send(late[0], &format!("SET {} 1", OneKey::KEY));
        instance.move_until(MoveStep::Ready);
        instance.announce_switch(&early);
        instance.send(early[0], &format!("SET {} 2", OneKey::KEY));
        instance.send(late[0], &format!("GET {}", OneKey::KEY));
        instance.announce_switch(&late);
        let found = instance.reply(late[0]);
        assert!(found.as_deref() == Some("2"), "No stale read: it has got {found:?}");
    }

    /// The mover uses the tail, and the middle replica hears no acknowledgements.
    #[test]
    fn a_replica_that_does_not_know_whether_it_is_frozen_answers_no_read() {
        let mut instance = OneKey::start();
        let (_, others) = instance.nodes();
        let line = instance.instances().live[INSTANCE].shards[0].serving.clone();
        let mover = instance.nodes.all.get_mut(&MOVER).unwrap();
        mover.instances.live.get_mut(INSTANCE).unwrap().shards[0].primary = line[2];
        line.iter().for_each(|node| instance.send(*node, &format!("SET {} 1", OneKey::KEY)));
        instance.move_until(MoveStep::Comparing);
        instance.run.cluster.network().cut_one_way(line[2], line[1]);
        instance.move_until(MoveStep::Ready);
        instance.announce_switch(&others);
        instance.send(others[0], &format!("SET {} 2", OneKey::KEY));
        assert_eq!(instance.reply(others[0]).as_deref(), Some("OK"));
        instance.send(line[1], &format!("GET {}", OneKey::KEY));
        let found = instance.reply(line[1]);
        assert!(found.is_none(), "No stale read: it has got {found:?}");
    }

    /// The record may have been switched by then, so the old shard must not serve, and the new one must have the write.
    #[test]
    fn a_power_cut_at_the_switch_thaws_and_loses_nothing_under_everysec() {
        for seed in 1..=5 {
            let mut instance = OneKey::with(Durability::Everysec, seed);
            instance.move_until(MoveStep::Comparing);
            instance.send(MOVER, &format!("SET {} 1", OneKey::KEY));
            instance.goal = Some(MoveStep::Ready);
            instance.until(OneKey::is_at_goal);
            instance.goal = None;
            let cluster = &mut instance.run.cluster;
            cluster.ids().into_iter().for_each(|id| cluster.crash(id, false));
            cluster.restart_all();
            instance.pass(STEP_WITHIN);
            let expected = [Phase::Frozen, Phase::Serving].map(|phase| Some((phase, "1".into())));
            let found = [Side::Old, Side::New].map(|side| instance.shard(side));
            assert!(found == expected, "Durable handover: seed {seed} leaves {found:?}");
        }
    }
}
