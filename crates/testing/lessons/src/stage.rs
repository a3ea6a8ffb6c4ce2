//! Simulated servers with one Raft group, whose messages and values go into a story.

use std::time::Duration;

use quorate_contracts::{NodeId, RaftService};
use quorate_sim::{Violation, World, WorldOptions};

use crate::story::Story;

pub(crate) const N1: NodeId = NodeId(1);
pub(crate) const N2: NodeId = NodeId(2);
pub(crate) const N3: NodeId = NodeId(3);
/// The lanes of two clients, below those of the servers.
pub(crate) const A: NodeId = NodeId(101);
pub(crate) const B: NodeId = NodeId(102);

/// How long a client waits for a reply.
const PATIENCE: Duration = Duration::from_secs(10);

/// Describes a replica's state.
type Show<S> = fn(&<S as quorate_contracts::Service>::Machine) -> String;

pub(crate) struct Stage<'a, S: RaftService> {
    pub(crate) world: World<S>,
    pub(crate) story: &'a mut Story,
    show: Show<S>,
}

impl<'a, S: RaftService + 'static> Stage<'a, S> {
    /// Starts servers, and lets n1 lead. The story is quiet until its first step.
    pub(crate) fn new(
        story: &'a mut Story,
        options: WorldOptions,
        make: impl FnMut(NodeId, u64) -> (S::Machine, S) + 'static,
        show: Show<S>,
    ) -> Self {
        let world = World::new(1, WorldOptions { trace: true, ..options }, make);
        world.ids().into_iter().for_each(|id| story.lane(id, id));
        story.is_quiet = true;
        let mut stage = Self { world, story, show };
        stage.run_until(|world| world.leader().is_some());
        if let Some(leader) = stage.world.leader().filter(|leader| *leader != N1) {
            expect_safe(stage.world.transfer(leader, Some(N1)));
            stage.run_until(|world| world.leader() == Some(N1));
        }
        stage.run(Duration::from_millis(150));
        stage
    }

    pub(crate) fn run(&mut self, duration: Duration) {
        expect_safe(self.world.run_for(duration));
        self.follow();
    }

    pub(crate) fn run_until(&mut self, holds: impl Fn(&World<S>) -> bool) {
        let end = self.world.now() + PATIENCE;
        while !holds(&self.world) {
            assert!(self.world.now() < end, "the cluster makes no progress");
            self.run(Duration::from_millis(20));
        }
    }

    pub(crate) fn isolate(&mut self, node: NodeId) {
        self.world.isolate(node);
        self.follow();
    }

    pub(crate) fn request(&mut self, node: NodeId, request: S::Request) {
        expect_safe(self.world.request(node, request));
        self.follow();
    }

    /// Runs until a server replies. Returns nothing after a timeout.
    pub(crate) fn replies(&mut self) -> Vec<(NodeId, S::Reply)> {
        expect_safe(self.world.run_until_reply(self.world.now() + PATIENCE));
        self.follow();
        self.world.take_replies()
    }

    fn follow(&mut self) {
        self.story.follow(self.world.trace());
        for replica in self.world.up() {
            self.story.show(replica.raft().node(), (self.show)(replica.machine()));
        }
    }
}

fn expect_safe<T>(checked: Result<T, Violation>) -> T {
    checked.unwrap_or_else(|Violation { property, what }| panic!("{property}: {what}"))
}
