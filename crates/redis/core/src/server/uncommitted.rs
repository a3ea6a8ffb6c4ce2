//! Holds the replies that depend on entries which the head has executed and the chain has not
//! committed. If the head leaves the chain first, those replies are never sent.

use std::collections::VecDeque;

use quorate_contracts::{RequestId, ServiceOutput};

use super::connection::Wait;
use super::executor::Turn;
use super::{ConnectionId, Outputs, Response, Server};

/// Counts the entries that this node has executed as the head.
#[derive(Default)]
pub(super) struct Uncommitted {
    pub(super) executed: u64,
    committed: u64,
    /// The held replies, each with the number of entries that must commit first.
    waiting: VecDeque<(u64, Holder)>,
    /// The barrier that is about to pass although its object has uncommitted changes.
    pub(super) dirty_barrier: Option<RequestId>,
}

enum Holder {
    Connection(ConnectionId),
    /// The number of a [`Request::CatchUp`](super::Request::CatchUp).
    Driver(u64),
}

impl Uncommitted {
    pub(super) fn hold_driver(&mut self, number: u64) {
        self.waiting.push_back((self.executed, Holder::Driver(number)));
    }
}

impl Server {
    /// Releases the replies that waited for the entry which has just committed.
    pub(super) fn release_replies(&mut self, out: &mut Outputs) {
        let committed = self.uncommitted.executed.min(self.uncommitted.committed + 1);
        self.uncommitted.committed = committed;
        while let Some((_, holder)) = self.uncommitted.waiting.pop_front_if(|it| it.0 <= committed)
        {
            match holder {
                Holder::Connection(id) => self.update(id, |connection| {
                    if connection.held_until.take_if(|until| *until <= committed).is_some() {
                        connection.resume(Wait::Commit);
                    }
                }),
                Holder::Driver(number) => {
                    out.push(ServiceOutput::Reply(Response::CaughtUp(number, true)));
                }
            }
        }
    }

    /// Gives up on the held replies, because this node may never learn whether their entries commit.
    pub(super) fn drop_held_replies(&mut self, out: &mut Outputs) {
        for (_, holder) in std::mem::take(&mut self.uncommitted.waiting) {
            match holder {
                Holder::Connection(id) => self.update(id, |connection| connection.close()),
                Holder::Driver(number) => {
                    out.push(ServiceOutput::Reply(Response::CaughtUp(number, false)));
                }
            }
        }
    }
}

impl Turn<'_> {
    /// Holds the connection's output if the store, which it is about to read, may show it an uncommitted
    /// change. That is impossible if its barrier found no such change, and nothing has been executed since.
    pub(super) fn hold_if_uncommitted(&mut self) {
        let Uncommitted { executed, committed, waiting, .. } = &mut self.server.uncommitted;
        if *executed > *committed
            && self.connection.clean_at != Some(*executed)
            && self.connection.held_until.replace(*executed) != Some(*executed)
        {
            waiting.push_back((*executed, Holder::Connection(self.connection.id)));
        }
    }
}
