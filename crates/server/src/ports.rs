//! A node's listeners and their credentials.

use std::fmt::Display;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use rustls::ServerConfig;
use tokio::net::TcpListener;

use crate::admin::Access;
use crate::config::{ConfigError, MemberAddress, ServeConfig};
use crate::members::{MemberAuth, Secret};
use crate::node::ServeError;
use crate::tls::renewal::{CertificateLoader, Reloadable};

/// The credentials of the member, admin and metrics ports. The files are reloaded when they change.
pub(crate) struct Credentials {
    pub(crate) members: MemberAuth,
    pub(crate) admin_tls: Option<Reloadable<ServerConfig>>,
    pub(crate) metrics_tls: Option<Reloadable<ServerConfig>>,
    /// Access control for the admin port.
    pub(crate) access: Arc<Access>,
}

impl Credentials {
    /// Loads the credential files specified in the configuration.
    pub(crate) fn read(
        config: &ServeConfig,
        loader: &mut CertificateLoader,
    ) -> Result<Self, ConfigError> {
        let members = auth(config, loader)?;
        let http = |server: &mut ServerConfig| server.alpn_protocols = vec![b"http/1.1".to_vec()];
        let admin_tls = config.admin_tls.as_ref();
        let admin_tls = admin_tls.map(|tls| loader.acceptor("admin_tls", tls, http)).transpose()?;
        let metrics_tls = config.metrics_tls.as_ref();
        let metrics_tls =
            metrics_tls.map(|tls| loader.acceptor("metrics_tls", tls, http)).transpose()?;
        let access = Access::new(config.admin_access.as_ref())?;
        Ok(Self { members, admin_tls, metrics_tls, access })
    }
}

fn auth(config: &ServeConfig, loader: &mut CertificateLoader) -> Result<MemberAuth, ConfigError> {
    let secret = config.member_secret()?.map(|secret| Secret::new(&secret));
    let tls = match &config.member_tls {
        Some(tls) => Some(loader.members(tls)?),
        None => None,
    };
    Ok(MemberAuth { secret, tls })
}

/// The listeners that are not specific to a service.
pub(crate) struct Ports {
    pub(crate) members: TcpListener,
    pub(crate) admin: TcpListener,
    pub(crate) metrics: Option<TcpListener>,
}

impl Ports {
    /// Binds the configured addresses.
    pub(crate) fn open(config: &ServeConfig, own: &MemberAddress) -> Result<Self, ServeError> {
        let members = own.member_listen.as_ref().unwrap_or(&own.member);
        let metrics = config.metrics.map(|address| listen(address, "scrapers of metrics"));
        Ok(Self {
            members: listen(members, "members")?,
            admin: listen(own.admin, "administrators")?,
            metrics: metrics.transpose()?,
        })
    }

    /// Warns about ports that other machines can reach without authentication or encryption.
    pub(crate) fn warn_if_open(&self, credentials: &Credentials) {
        if !credentials.access.is_guarded() {
            let text =
                "the admin port is open beyond loopback without authentication: see `admin_access`";
            warn_if_open(&self.admin, text);
        } else if credentials.admin_tls.is_none() {
            let text = "administrators' tokens travel unencrypted beyond loopback: see `admin_tls`";
            warn_if_open(&self.admin, text);
        }
        if credentials.members.is_disabled() {
            let text = "the members' port is open beyond loopback, without `member_tls` or `member_secret_file`";
            warn_if_open(&self.members, text);
        }
    }
}

/// Logs a warning if other machines can reach the port.
fn warn_if_open(listener: &TcpListener, text: &str) {
    if let Some(address) = listener.local_addr().ok().filter(|at| !at.ip().is_loopback()) {
        tracing::warn!(%address, "{text}");
    }
}

/// The listen backlog, capped by `net.core.somaxconn`. It is large because thousands of clients
/// reconnect at once when a leader fails. If the queue overflowed, their connection attempts would
/// be retried only after one, three and seven seconds.
const BACKLOG: i32 = 65_535;

/// Binds a listener to an address. `who` describes the kind of client that uses the port.
pub(crate) fn listen(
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
pub(crate) fn listen_unencrypted(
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
    use crate::raise_open_files;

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
