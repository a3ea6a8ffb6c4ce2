//! A healthy chain of three replicas with one register, for scripts outside this crate.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_sim::TraceEvent;

use super::fixture::Fixture;
use super::register::{Answer, Key, Op, RegisterRequest};
use super::setting::{MAIN, Setting};

const KEY: Key = 2;

/// The chain and its client. Requests return a ticket for [`reply`](Self::reply).
pub struct OneRegister(Fixture);

impl OneRegister {
    /// Runs until all replicas serve.
    pub fn start() -> Self {
        let mut fixture = Fixture::of(1, Setting::quiet(3), true);
        fixture.open();
        Self(fixture)
    }

    /// The replicas, from head to tail.
    pub fn replicas(&self) -> Vec<NodeId> {
        self.0.line()
    }

    /// Sends a write.
    pub fn write(&mut self, node: NodeId, value: u64) -> u64 {
        self.0.number += 1;
        let (client, number) = (self.0.clients[MAIN], self.0.number);
        self.0.ask(
            MAIN,
            node,
            RegisterRequest::Do { client, number, key: KEY, op: Op::Write(value) },
        )
    }

    /// Sends a read.
    pub fn read(&mut self, node: NodeId, staleness_max: Duration) -> u64 {
        self.0.ask(MAIN, node, RegisterRequest::Read { key: KEY, staleness_max })
    }

    /// Whether a request has succeeded, and the value that a read has found.
    pub fn reply(&self, ticket: u64) -> Option<Option<u64>> {
        match &self.0.answers.get(&ticket)?.1 {
            Answer::Read(values) => Some(values.last().copied()),
            Answer::Completed(_) => Some(None),
            Answer::Refused => None,
        }
    }

    /// Drops all messages from one replica to another.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.0.network().cut_one_way(from, to);
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.0.network().heal();
    }

    /// Advances the simulation.
    pub fn pass(&mut self, duration: Duration) {
        self.0.pass(duration);
    }

    /// A replica's value, and the number of entries that it has not applied yet.
    pub fn state(&self, node: NodeId) -> (Option<u64>, u64) {
        let Some(replica) = self.0.replica(node) else {
            return (None, 0);
        };
        let status = replica.status();
        (replica.machine().inner().values(KEY).pop(), status.last.index.0 - status.applied.index.0)
    }

    /// The messages and roles so far.
    pub fn trace(&self) -> &[TraceEvent] {
        self.0.cluster().trace()
    }
}
