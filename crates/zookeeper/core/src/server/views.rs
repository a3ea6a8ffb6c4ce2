//! Read-only views of clients and watches, for status pages.

use std::net::IpAddr;
use std::time::Duration;

use super::statistics::operation_name;
use super::watches::Table;
use super::{ConnectionId, Server};
use crate::command::SessionId;

/// A client that is connected to this server.
#[derive(Clone, Debug)]
pub struct ClientView {
    /// The client's address.
    pub peer: IpAddr,
    /// The client's port.
    pub port: u16,
    /// The client's session, or `None` if it has not been established yet.
    pub session: Option<SessionId>,
    /// The session timeout in milliseconds.
    pub timeout_ms: u32,
    /// The time since the client was last active.
    pub idle: Duration,
    /// The number of unanswered requests.
    pub outstanding: usize,
    /// Packets received from the client.
    pub received: u64,
    /// Packets sent to the client.
    pub sent: u64,
    /// The number of watches that the client has set on this server.
    pub watches: usize,
    /// The last operation, abbreviated as in `cons`.
    pub last_operation: &'static str,
    /// The mean request latency in milliseconds.
    pub mean_latency_ms: f64,
}

/// A watch on a path.
#[derive(Clone, Copy, Debug)]
pub struct WatchView {
    /// `data`, `children`, `persistent` or `recursive`.
    pub kind: &'static str,
    /// The session of the client that set the watch, if that client has a session.
    pub session: Option<SessionId>,
}

impl Server {
    /// This server's clients, in the order in which they connected.
    pub fn clients_view(&self) -> impl Iterator<Item = ClientView> {
        self.connections.keys().filter_map(|connection| self.client_view(*connection))
    }

    /// This server's watches on exactly this path.
    pub fn watches_at(&self, path: &str) -> impl Iterator<Item = WatchView> {
        self.watches.at(path).map(|(table, connection)| WatchView {
            kind: kind(table),
            session: self.connections.get(&connection).and_then(|known| known.session()),
        })
    }

    fn client_view(&self, connection: ConnectionId) -> Option<ClientView> {
        let known = self.connections.get(&connection)?;
        let counted = &known.statistics;
        Some(ClientView {
            peer: known.peer,
            port: known.port,
            session: known.session(),
            timeout_ms: known.timeout_ms,
            idle: self.liveness.steady().since(known.heard),
            outstanding: known.waiting(),
            received: counted.received,
            sent: counted.sent,
            watches: self.watches.count_of(connection),
            last_operation: counted.last.map_or("NA", |last| operation_name(last.header.opcode)),
            mean_latency_ms: counted.latencies.mean_ms(),
        })
    }
}

fn kind(table: Table) -> &'static str {
    match table {
        Table::Data => "data",
        Table::Child => "children",
        Table::Persistent => "persistent",
        Table::Recursive => "recursive",
    }
}
