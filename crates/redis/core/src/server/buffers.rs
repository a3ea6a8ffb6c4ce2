//! Limits the memory that all clients together hold in the server: their unanswered input, their
//! subscriptions, and the output of one round, which the driver has not seen yet.

use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::Args;

use super::connection::{Connection, Wait};
use super::executor::Turn;
use super::local::Handled;
use super::scripts::NEXT_ROUND;
use super::{ConnectionId, Server};

/// The server stops reading from a waiting connection once its buffered input exceeds this size.
const INPUT_BYTES_MAX: usize = 1 << 20;
/// The same, while half of the limit for all clients is in use.
const SCARCE_INPUT_BYTES_MAX: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Buffers {
    /// The sum of the connections' `counted_bytes`.
    pub(super) input_bytes: usize,
    /// The memory for the subscriptions of all connections.
    pub(super) subscribed_bytes: usize,
    /// The output since the driver's round began, and when it did.
    pub(super) output_bytes: usize,
    round: Time,
}

impl Buffers {
    pub(super) fn begin_step(&mut self, now: Time) {
        if std::mem::replace(&mut self.round, now) != now {
            self.output_bytes = 0;
        }
    }

    /// Updates the total after a connection's turn.
    pub(super) fn count_input(&mut self, connection: &mut Connection) {
        // The arguments of queued and blocked commands are copied, with overhead.
        let queued = connection.transaction.as_ref().map_or(0, |it| 2 * it.bytes);
        let blocked = if connection.wait == Wait::Blocked { connection.blocked_bytes } else { 0 };
        let bytes = match connection.is_closing {
            true => 0,
            false => connection.requests.memory_bytes() + queued + blocked,
        };
        self.input_bytes = self.input_bytes + bytes - connection.counted_bytes;
        connection.counted_bytes = bytes;
    }
}

impl Server {
    pub(super) fn count_output(&mut self, bytes: usize) {
        self.buffers.output_bytes += bytes;
        self.backpressure.count_output(bytes);
    }

    /// How much input a connection that waits may buffer.
    pub(super) fn input_bytes_max(&self) -> usize {
        if self.is_input_scarce() { SCARCE_INPUT_BYTES_MAX } else { INPUT_BYTES_MAX }
    }

    pub(super) fn is_input_scarce(&self) -> bool {
        self.buffers.input_bytes > self.config.limits.buffer_bytes / 2
    }

    /// Whether connections must wait for the next round, so that the driver can send the output.
    pub(super) fn is_round_full(&self) -> bool {
        self.buffers.output_bytes > self.config.limits.reply_bytes
    }

    /// When the connections that are ready will run.
    pub(super) fn next_round(&self) -> Option<Time> {
        let delay = if self.is_round_full() { NEXT_ROUND } else { Duration::ZERO };
        (!self.runnable.is_empty()).then(|| self.now + delay)
    }

    /// Returns the connection that must be closed, because the input of all clients is too large.
    pub(super) fn largest_over_limit(&self) -> Option<ConnectionId> {
        if self.buffers.input_bytes <= self.config.limits.buffer_bytes {
            return None;
        }
        self.connections.values().max_by_key(|it| (it.counted_bytes, it.id)).map(|it| it.id)
    }

    pub(super) fn input_refusal(&self) -> String {
        format!(
            "OOM the requests of all clients exceed {} bytes (memory_bytes in [budget.redis])",
            self.config.limits.buffer_bytes
        )
    }

    pub(super) fn has_room_for_messages(&self) -> bool {
        self.buffers.output_bytes / 2 <= self.config.limits.reply_bytes
    }

    /// Queues a message for a subscriber or monitor. At the output limit, the client is
    /// disconnected, as in Redis.
    pub(super) fn push_message(&mut self, id: ConnectionId, write: impl FnOnce(&mut Connection)) {
        let has_room = self.has_room_for_messages();
        let mut added = 0;
        self.update(id, |connection| {
            if !has_room || connection.is_closing {
                return connection.close();
            }
            let before = connection.reply.bytes.len();
            write(connection);
            added = connection.reply.bytes.len() - before;
            connection.pushed_bytes += added;
        });
        self.count_output(added);
    }
}

/// The memory that one subscription takes on its own node.
pub(super) fn subscription_bytes(name: &[u8]) -> usize {
    200 + 2 * name.len()
}

impl Turn<'_> {
    /// Refuses watches or subscriptions that the replicas have no room for.
    pub(super) fn require_room_for_listeners(&self, names: Args<'_>) -> Handled {
        let (count, bytes) = (names.len(), names.iter().map(|name| name.len()).sum());
        self.store
            .keyspace()
            .check_room_for_listeners(count + self.server.pipeline.listeners, bytes)
    }

    /// Refuses subscriptions that the replicas or this node have no room for. The replicas store a
    /// channel once, however many clients of a node subscribe to it.
    pub(super) fn require_room_for_subscriptions(&self, names: Args<'_>) -> Handled {
        self.require_room_for_listeners(names)?;
        let bytes: usize = names.iter().map(|name| subscription_bytes(name)).sum();
        let limit = self.server.config.limits.buffer_bytes / 2;
        if self.server.buffers.subscribed_bytes + bytes > limit {
            return Err(format!(
                "OOM the subscriptions of this node's clients would exceed {limit} bytes \
                 (memory_bytes in [budget.redis])"
            ));
        }
        Ok(())
    }
}
