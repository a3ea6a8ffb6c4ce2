//! This node's etcd clients, in the format of the dashboard's client list.

use quorate_etcd::server::Server;
use quorate_runtime::catalog::query::Clients;
use serde_json::{Value, json};

use super::super::connections::CallerView;

/// Builds the client list. `some` holds the clients to show, and `total` is the total number
/// of connected clients.
pub(crate) fn clients(some: &[CallerView], total: usize, server: &Server) -> Clients {
    Clients { clients: some.iter().map(|one| client(one, server)).collect(), clients_total: total }
}

/// Converts one client to JSON. The `watches` field is really the number of streams, each of which
/// can carry many watches.
fn client(client: &CallerView, server: &Server) -> Value {
    json!({
        "service": "etcd", "peer": client.peer.ip().to_string(), "port": client.peer.port(),
        "user": server.user_of(&client.context), "idle_ms": client.idle.as_millis() as u64,
        "outstanding": client.outstanding, "received": client.asked, "watches": client.streams,
        "last": client.last,
    })
}
