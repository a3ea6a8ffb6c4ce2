//! Admits only the node's own Unix user and root, on the ports of a cluster without users.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use quorate_owner::{Socket, look_up, search};

use crate::os::log_rate_limit::LogRateLimit;
use crate::threads::tasks::spawn_blocking;

static IS_OWNER_ONLY: AtomicBool = AtomicBool::new(false);

/// Makes this process's loopback ports refuse connections from other Unix users.
pub fn set_owner_only(is_owner_only: bool) {
    IS_OWNER_ONLY.store(is_owner_only, Ordering::Relaxed);
}

/// Refuses connections from other Unix users on one port, if [`set_owner_only`] has enabled that.
#[derive(Default)]
pub struct OwnerCheck {
    logged: LogRateLimit<()>,
}

impl OwnerCheck {
    /// Whether the port at `server` may serve a new connection from `client`. A refusal is logged,
    /// because the client only sees its connection close.
    pub async fn admits(&mut self, client: SocketAddr, server: SocketAddr) -> bool {
        if !IS_OWNER_ONLY.load(Ordering::Relaxed) || !server.ip().is_loopback() {
            return true;
        }
        let uid = match find(client, server).await {
            Some(socket) if socket.is_trusted() => return true,
            // The client has already closed its socket, as a port probe does. That is not worth a log line.
            Some(Socket::Closed) => return false,
            Some(Socket::Open { uid }) => Some(uid),
            None => None,
        };
        if let Some(more) = self.logged.admit(Instant::now(), client.ip(), ()) {
            let more = std::num::NonZero::new(more);
            tracing::warn!(%client, uid, port = server.port(), more, "refused a connection that is not from this Unix user or root; `quorate up --trust-local-users` admits all");
        }
        false
    }
}

/// Whether the process at `client`, which is connected to `server`, runs as the node's Unix user or as root.
pub async fn is_owner(client: SocketAddr, server: SocketAddr) -> bool {
    let is_local = client.ip().is_loopback() || client.ip() == server.ip().to_canonical();
    is_local && find(client, server).await.is_some_and(Socket::is_trusted)
}

/// Some kernels and sandboxes lack sock_diag, so the list of all sockets is the fallback.
async fn find(client: SocketAddr, server: SocketAddr) -> Option<Socket> {
    match look_up(client, server) {
        None => spawn_blocking(move || search(client, server)).await.ok()?,
        found => found,
    }
}
