//! Limits the memory that all clients together hold in the server: their unanswered input, their
//! subscriptions, and the output of one round, which the driver has not seen yet.

use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::Args;

use super::connection::{Connection, Wait};
use super::executor::Turn;
use super::local::Handled;
use super::scripts::NEXT_ROUND;
use super::{ConnectionId, DEFAULT_INSTANCE, Server};
use crate::allowance::{ALLOWANCE_MAX, allowance};

/// The server stops reading from a waiting connection once its buffered input exceeds this size.
const INPUT_BYTES_MAX: usize = 1 << 20;
/// Replaces `INPUT_BYTES_MAX` while half of the limit for all clients is in use.
const SCARCE_INPUT_BYTES_MAX: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Buffers {
    /// The sum of the connections' `counted_bytes`.
    pub(super) input_bytes: usize,
    /// The part of it that relayed clients may have sent without a turn.
    unpaced_bytes: usize,
    /// The memory for the subscriptions of all connections.
    pub(super) subscribed_bytes: usize,
    /// The output since the driver's round began, and the time at which it began.
    pub(super) output_bytes: usize,
    round: Time,
    /// The allowance of each relayed client, once a turn has run.
    allowance: Option<usize>,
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
        if connection.relay.is_some() {
            self.unpaced_bytes += bytes.min(ALLOWANCE_MAX);
            self.unpaced_bytes -= connection.counted_bytes.min(ALLOWANCE_MAX);
        }
        connection.counted_bytes = bytes;
    }
}

impl Server {
    pub(super) fn count_output(&mut self, bytes: usize) {
        self.buffers.output_bytes += bytes;
        self.backpressure.count_output(bytes);
    }

    /// How much input a connection that waits may buffer.
    pub(super) fn input_bytes_max(&self, connection: &Connection) -> usize {
        match self.is_input_scarce() {
            true => SCARCE_INPUT_BYTES_MAX.min(self.allowance_of(connection)),
            false => INPUT_BYTES_MAX,
        }
    }

    pub(super) fn allowance_of(&self, connection: &Connection) -> usize {
        if connection.relay.is_some() {
            self.buffers.allowance.unwrap_or(ALLOWANCE_MAX)
        } else {
            ALLOWANCE_MAX
        }
    }

    /// Adapts the allowance to the number of clients. Lowering it is costly, because every relayed client's
    /// window must be reduced. So it rises only once it would be four times as large.
    pub(super) fn adjust_allowance(&mut self) {
        let new = allowance(self.config.limits.buffer_bytes, self.connections.len());
        let old = *self.buffers.allowance.get_or_insert(new);
        if new < old || new >= 4 * old {
            self.buffers.allowance = Some(new);
        }
        if new < old {
            self.select(|it| it.relay.is_some()).into_iter().for_each(|id| self.update(id, |_| {}));
        }
    }

    /// The hint that tells an operator which setting raises the limits of the buffers.
    pub(super) fn limit_hint(&self) -> &'static str {
        match self.config.instance.name == DEFAULT_INSTANCE {
            true => " (memory_bytes in [budget.redis])",
            false => " (it grows with the instance's maxmemory)",
        }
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
    ///
    /// Admitted requests fill most of the limit, and a gateway sends the first bytes of a new client
    /// without asking. These bytes therefore have a second limit of the same size.
    pub(super) fn largest_over_limit(&self) -> Option<ConnectionId> {
        let limit = self.config.limits.buffer_bytes;
        if self.buffers.input_bytes - self.buffers.unpaced_bytes.min(limit) <= limit {
            return None;
        }
        self.connections.values().max_by_key(|it| (it.counted_bytes, it.id)).map(|it| it.id)
    }

    pub(super) fn input_refusal(&self) -> String {
        let limit = self.config.limits.buffer_bytes;
        format!("OOM the requests of all clients exceed {limit} bytes{}", self.limit_hint())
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
        let count = names.len();
        let bytes = names.iter().map(|name| name.len()).sum();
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
                "OOM the subscriptions of this node's clients would exceed {limit} bytes{}",
                self.server.limit_hint()
            ));
        }
        Ok(())
    }
}
