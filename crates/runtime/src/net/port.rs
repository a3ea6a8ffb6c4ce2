//! A node's listeners.

use std::fmt::Display;
use std::net::{SocketAddr, ToSocketAddrs};

use tokio::net::TcpListener;

use crate::error::ServeError;

/// Logs a warning if other machines can reach the port.
pub fn warn_if_open(listener: &TcpListener, text: &str) {
    if let Some(address) = listener.local_addr().ok().filter(|at| !at.ip().is_loopback()) {
        tracing::warn!(%address, "{text}");
    }
}

/// The listen backlog, capped by `net.core.somaxconn`. It is large because thousands of clients
/// reconnect at once when a leader fails. If the queue overflowed, their connection attempts would
/// be retried only after one, three and seven seconds.
const BACKLOG: i32 = 65_535;

/// Binds a listener to an address. `who` describes the kind of client that uses the port.
pub fn listen(
    address: impl ToSocketAddrs + Display,
    who: &'static str,
) -> Result<TcpListener, ServeError> {
    let bound = std::net::TcpListener::bind(&address).and_then(|listener| {
        rustix::net::listen(&listener, BACKLOG)?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    });
    bound.map_err(|error| ServeError::Listen { address: address.to_string(), what: who, error })
}

/// Listens for plaintext clients, and warns if other machines can reach the port.
pub fn listen_unencrypted(
    address: SocketAddr,
    who: &'static str,
) -> Result<TcpListener, ServeError> {
    let listener = listen(address, who)?;
    warn_if_open(&listener, "listening beyond loopback, without TLS or authentication");
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;
    use crate::os::raise_open_files;

    /// ZK-11: the listen backlog is large enough for all the clients that reconnect when a leader
    /// fails.
    #[tokio::test]
    async fn the_listen_backlog_is_larger_than_the_default() {
        const CLIENTS: usize = 1_500;
        let most = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        if most.trim().parse().unwrap_or(0) < CLIENTS {
            return; // the system's backlog limit is too low
        }
        raise_open_files();
        let listener = listen("127.0.0.1:0", "clients").unwrap();
        let address = listener.local_addr().unwrap();
        let timeout = Duration::from_secs(20);
        let knock = |_| TcpStream::connect_timeout(&address, timeout).unwrap();
        let waiting: Vec<TcpStream> = (0..CLIENTS).map(knock).collect();
        assert_eq!(waiting.len(), CLIENTS);
    }
}
