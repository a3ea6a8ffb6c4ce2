//! Client-visible behaviour while the leader's disk is full.
//!
//! Writes fail immediately with `THROTTLEDOP` (-127). Such a write has no effect and can be retried
//! in the same session. Reads are still served. Sessions can still be created, moved, closed and
//! expired while the leader has a little space left.
//!
//! A write that was already forwarded to the leader may or may not be in the log. Unless space is
//! freed soon, the server closes the connection that sent the write. The client then correctly
//! treats the outcome as unknown.
//!
//! If a server has only its reserved disk space left, it stops accepting log entries and serves
//! existing sessions from its stale state. A handshake could never complete on such a server, so it
//! closes new connections and those with a handshake in progress. The affected clients then try
//! another server.

use std::time::Duration;

use quorate_contracts::{DiskSpace, RequestId};

use super::connection::{Connection, Stage};
use super::{ConnectionId, HostFacts, Server, Step};
use crate::command::{Body, Command, ErrorCode, Op};

/// How long to wait for free disk space before giving up on a write with an unknown outcome.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the command creates, attaches or ends a session. Clients need these commands even if
/// they only read.
pub(super) fn is_vital(command: &[u8]) -> bool {
    matches!(
        Command::decode(command).map(|command| command.body),
        Ok(Body::CreateSession { .. }
            | Body::Attach { .. }
            | Body::Expire { .. }
            | Body::Write { op: Op::CloseSession, .. })
    )
}

impl Server {
    /// Whether the disk is too full to accept log entries. If so, the server cannot accept new
    /// sessions either.
    pub(super) fn is_on_reserve(&self) -> bool {
        self.host.room == DiskSpace::Reserve
    }

    /// Stores the host information that the driver sends every second.
    pub(super) fn set_host_facts(&mut self, facts: HostFacts, step: &mut Step) {
        let was_on_reserve = self.is_on_reserve();
        self.host = facts;
        if self.is_on_reserve() && !was_on_reserve {
            self.close_where(|known| matches!(known.stage, Stage::Joining { .. }), step);
        }
    }

    /// Handles a proposal that was refused locally for lack of disk space.
    pub(super) fn handle_no_room(
        &mut self,
        connection: ConnectionId,
        id: RequestId,
        step: &mut Step,
    ) {
        if let Some(write) = self.take_waiting(connection, |known| known.withdraw_write(id)) {
            self.pending.remove(&id);
            self.account(step.now, connection, write.header, write.arrived, step.tree);
            self.reply_error(connection, write.header, ErrorCode::Throttled, step);
            return self.close_if_answered(connection, step);
        }
        let since = self.connections.get(&connection).and_then(|known| known.waits_since());
        if since.is_some_and(|since| since + TIMEOUT <= step.now) {
            return self.close(connection, step);
        }
        self.with(connection, Connection::start_probing);
    }
}
