//! Read-only views of clients and watches, for status pages.

use std::net::IpAddr;
use std::time::Duration;

use super::Server;
use super::statistics::operation_name;
use super::watches::Table;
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
        self.connections.iter().map(|(connection, known)| ClientView {
            peer: known.peer,
            port: known.port,
            session: known.session(),
            timeout_ms: known.timeout_ms,
            idle: self.liveness.steady().since(known.heard),
            outstanding: known.waiting(),
            received: known.statistics.received,
            sent: known.statistics.sent,
            watches: self.watches.count_of(*connection),
            last_operation: known
                .statistics
                .last
                .map_or("NA", |last| operation_name(last.header.opcode)),
            mean_latency_ms: known.statistics.latencies.mean_ms(),
        })
    }

    /// This server's watches on exactly this path.
    pub fn watches_at(&self, path: &str) -> impl Iterator<Item = WatchView> {
        self.watches.at(path).map(|(table, connection)| WatchView {
            kind: kind(table),
            session: self.connections.get(&connection).and_then(|known| known.session()),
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
