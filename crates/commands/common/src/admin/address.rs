//! Resolves admin addresses and lists the likely admin addresses on this machine.

use std::fmt;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_runtime::config::address::check_address;
use serde::Deserialize;

use crate::cluster::ports::{ADMIN_PORT, STEP, loopback};
use crate::failure::{Failure, Kind};
use crate::servers::host_and_port;

/// The configuration file of the Debian package.
pub const INSTALLED_CONFIG: &str = "/etc/quorate/serve.toml";
/// The number of local nodes to try. Any majority of a local cluster includes at least one of its
/// first three nodes.
const LOCAL_NODES: u16 = 3;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// A resolved admin address.
#[derive(Clone, Debug)]
pub struct Address {
    pub(crate) socket: SocketAddr,
    /// `HOST:PORT` as the user wrote it. TLS checks the certificate against this host.
    pub(super) written: String,
}

impl Address {
    /// Resolves `HOST:PORT`. If the name has several addresses, picks the first that accepts a connection.
    pub fn resolve(text: &str) -> Result<Self, Failure> {
        let failed = |cause: &dyn fmt::Display| {
            let help = "give the HOST:PORT of a node's admin port, such as localhost:8080";
            Failure::new(Kind::Usage, format!("use the address {text:?}"), cause, help)
        };
        let written = host_and_port(text);
        check_address(&written).map_err(|cause| failed(&cause))?;
        let found: Vec<_> = written.to_socket_addrs().map_err(|error| failed(&error))?.collect();
        let accepts = |at: &SocketAddr| TcpStream::connect_timeout(at, CONNECT_TIMEOUT).is_ok();
        let socket = found.iter().find(|at| found.len() == 1 || accepts(at)).or(found.first());
        Ok(Self { socket: *socket.ok_or_else(|| failed(&"the name has no address"))?, written })
    }

    /// Whether a `HOST:PORT` that a node has reported refers to this address.
    pub(crate) fn is(&self, reported: &str) -> bool {
        reported == self.written || reported == self.socket.to_string()
    }
}

impl From<SocketAddr> for Address {
    fn from(socket: SocketAddr) -> Self {
        Self { socket, written: socket.to_string() }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.written)
    }
}

/// Returns the local admin addresses to try. The list starts with the address in the installed
/// configuration, if there is one. It continues with the default ports of `quorate up` and the
/// first set of fallback ports.
pub(crate) fn local_addresses() -> Vec<SocketAddr> {
    let installed = installed_address()
        .map(|at| if at.ip().is_unspecified() { loopback(at.port()) } else { at });
    let defaults = [ADMIN_PORT, ADMIN_PORT + STEP]
        .into_iter()
        .flat_map(|first| first..first + LOCAL_NODES)
        .map(loopback);
    installed.into_iter().chain(defaults.filter(|at| Some(*at) != installed)).collect()
}

/// Reads this node's admin address from the installed configuration, and ignores all other keys.
fn installed_address() -> Option<SocketAddr> {
    #[derive(Deserialize)]
    struct Config {
        node: NodeId,
        members: Vec<Member>,
    }
    #[derive(Deserialize)]
    struct Member {
        id: NodeId,
        admin: SocketAddr,
    }
    let config: Config = toml::from_str(&quorate_bulk::text::read(INSTALLED_CONFIG).ok()?).ok()?;
    config.members.iter().find(|member| member.id == config.node).map(|member| member.admin)
}
