//! Bounds the unsent output of all clients together. At half of the limit, the commands of clients
//! that have unread replies are paused. At the limit, the clients that are furthest behind are
//! disconnected: a subscriber cannot be paused.

use std::cell::Cell;

use super::sockets::Sockets;

/// The server stops processing a client's commands while the client has this much unread output.
/// The limit is high because many clients send a whole pipeline before reading any replies.
const UNREAD_BYTES_MAX: usize = 64 << 20;
/// The output is measured whenever this fraction of the limit has been added.
const MEASURE_EVERY: usize = 16;

pub(super) struct OutputBudget {
    limit: usize,
    /// The unsent output at the last measurement, and what has been queued since.
    measured: Cell<usize>,
    added: Cell<usize>,
    disconnected: Cell<u64>,
}

impl OutputBudget {
    pub(super) fn new(limit: usize) -> Self {
        let (measured, added, disconnected) = Default::default();
        Self { limit, measured, added, disconnected }
    }

    /// Counts output that has been queued.
    pub(super) fn add(&self, bytes: usize, sockets: &Sockets) {
        self.added.update(|added| added + bytes);
        if self.added.get() > self.limit / MEASURE_EVERY {
            self.enforce(sockets);
        }
    }

    /// Whether a client with this much unread output must read it before its next command.
    pub(super) fn must_pause(&self, backlog: usize) -> bool {
        backlog >= UNREAD_BYTES_MAX || self.measured.get() >= self.limit / 2
    }

    /// Measures the output, and disconnects clients until the rest fits. Returns the unsent bytes.
    pub(super) fn enforce(&self, sockets: &Sockets) -> usize {
        let open = sockets.open.borrow();
        let total = || open.values().map(|socket| socket.outbox.backlog()).sum::<usize>();
        let mut unsent = total();
        if unsent > self.limit {
            open.values().for_each(|socket| socket.outbox.flush());
            unsent = total();
        }
        while unsent > self.limit
            && let Some((id, worst)) = open.iter().max_by_key(|(_, it)| it.outbox.backlog())
        {
            let (unread_bytes, limit) = (worst.outbox.backlog(), self.limit);
            tracing::warn!(
                client = id.0,
                unread_bytes,
                limit,
                "disconnected a Redis client: all clients together have too much unread output; see `memory_bytes` of `[budget.redis]`"
            );
            worst.outbox.abort();
            self.disconnected.update(|count| count + 1);
            unsent -= unread_bytes;
        }
        self.measured.set(unsent);
        self.added.set(0);
        unsent
    }

    /// The number of clients that the limit has disconnected.
    pub(super) fn disconnected(&self) -> u64 {
        self.disconnected.get()
    }
}
