//! Arguments shared by the client commands: server addresses, TLS and credentials.

use std::io;

use clap::Args;
use quorate_client::{ConnectError, Stream, Tls};
use quorate_runtime::config::address::check_address;

use crate::admin;
use crate::cluster::{ClusterFile, Role, ports};
use crate::failure::{Failure, Kind};
use crate::target::{Api, Resolved, resolve};

/// The advice for a write that was refused because of a full disk.
pub const IF_DISK_FULL: &str = "nothing was changed: `quorate status` shows which disk is full; writes resume once it has free space";

/// `--servers` and `--tls`
#[derive(Args, Clone, Debug)]
pub struct Servers {
    /// Client ports of another system, separated by commas, to use instead of a cluster
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT", value_parser = listed_address)]
    servers: Vec<String>,

    /// Connect over TLS (see `quorate help credentials`). Implied by https:// etcd
    /// addresses
    #[arg(long)]
    tls: bool,
}

/// The servers to connect to.
#[derive(Clone, Debug)]
pub struct Endpoints {
    /// `HOST:PORT` of each server. Never empty.
    pub addresses: Vec<String>,
    /// TLS settings, or `None` for plaintext.
    pub tls: Option<Tls>,
}

impl Servers {
    /// The endpoints for ZooKeeper's protocol.
    pub fn zookeeper(&self) -> Result<Endpoints, Failure> {
        Endpoints::find(Api::ZooKeeper, &self.servers, self.tls)
    }

    /// The endpoints for etcd's API.
    pub fn etcd(&self) -> Result<Endpoints, Failure> {
        let Endpoints { addresses, tls } = Endpoints::find(Api::Etcd, &self.servers, self.tls)?;
        let addresses = addresses.iter().map(|server| host_and_port(server)).collect();
        Ok(Endpoints { addresses, tls: tls.map(|tls| tls.speaking(b"h2")) })
    }

    /// The endpoints for Redis' protocol.
    pub fn redis(&self) -> Result<Endpoints, Failure> {
        Endpoints::find(Api::Redis, &self.servers, self.tls)
    }

    /// The endpoints for S3. Addresses may be URLs.
    pub fn s3(&self) -> Result<Endpoints, Failure> {
        let Endpoints { addresses, tls } = Endpoints::find(Api::S3, &self.servers, self.tls)?;
        Ok(Endpoints { addresses: addresses.iter().map(|it| host_and_port(it)).collect(), tls })
    }
}

impl Endpoints {
    /// Returns the given servers, or those that [`resolve`] leads to. Addresses of etcd, S3 and
    /// WebHDFS may be URLs, as in their own tools.
    pub fn find(api: Api, given: &[String], tls: bool) -> Result<Self, Failure> {
        if !given.is_empty() {
            let takes_urls = matches!(api, Api::Etcd | Api::S3 | Api::WebHdfs);
            let is_url = takes_urls && given.iter().any(|it| it.starts_with("https://"));
            return Ok(Self { addresses: given.to_vec(), tls: admin::tls(tls || is_url)? });
        }
        let listed = match resolve()? {
            Resolved::Target(target) => return target.endpoints(api)?.with_tls(tls),
            Resolved::Up(file) => ports_in(file, api, tls),
            Resolved::Usual => None,
        };
        let addresses = listed.unwrap_or_else(|| usual_addresses(api));
        Ok(Self { addresses, tls: admin::tls(tls)? })
    }

    /// Turns TLS on if it is `wanted`, so that `--tls` never leads to a plain connection.
    fn with_tls(self, wanted: bool) -> Result<Self, Failure> {
        Ok(Self { tls: admin::tls(wanted || self.tls.is_some())?, ..self })
    }

    /// The server for this client. Clients are assigned round-robin.
    pub fn address(&self, client: usize) -> &str {
        &self.addresses[client % self.addresses.len()]
    }

    /// Connects a client to its server.
    pub async fn dial(&self, client: usize) -> io::Result<Stream> {
        Stream::dial(self.address(client).to_owned(), self.tls.clone()).await
    }
}

/// The default addresses of a cluster started by `quorate up`.
pub fn usual_addresses(api: Api) -> Vec<String> {
    let first = match api {
        Api::ZooKeeper => ports::ZOOKEEPER_PORT,
        Api::Etcd => ports::ETCD_PORT,
        Api::Redis => ports::REDIS_PORT,
        Api::WebHdfs => ports::WEBHDFS_PORT,
        Api::S3 => ports::S3_PORT,
        Api::Guests => ports::GUESTS_PORT,
    };
    (first..first + 3).map(|port| ports::loopback(port).to_string()).collect()
}

/// The ports in the file of `quorate up`. They differ from the usual ones if those were in use.
fn ports_in(file: ClusterFile, api: Api, tls: bool) -> Option<Vec<String>> {
    let (mut workers, members): (Vec<_>, Vec<_>) =
        file.nodes.into_iter().partition(|node| node.role == Role::Worker);
    // Workers come first, so that data does not pass through a voter. A chunk's first replica is on
    // the node that receives it, so each run starts at another worker.
    let first = std::process::id() as usize % workers.len().max(1);
    workers.rotate_left(first);
    if api != Api::WebHdfs {
        workers.clear();
    }
    let nodes = workers.iter().chain(&members);
    let ports = nodes.map(|node| match api {
        Api::ZooKeeper if tls => node.zookeeper_tls.or(Some(node.zookeeper)),
        Api::ZooKeeper => Some(node.zookeeper),
        Api::Etcd => node.etcd,
        Api::Redis => node.redis,
        Api::WebHdfs => node.webhdfs,
        Api::S3 => node.s3,
        Api::Guests => node.guests,
    });
    let ports: Option<Vec<_>> = ports.map(|port| Some(port?.to_string())).collect();
    ports.filter(|ports| !ports.is_empty())
}

/// Builds the failure to report when a ZooKeeper session cannot be opened. `what` is the action
/// that failed, and is printed after "cannot".
pub fn unreached(what: &str, error: &ConnectError, if_down: &'static str) -> Failure {
    let help = next_step(matches!(error, ConnectError::Distrusted { .. }), if_down);
    Failure::new(Kind::Unreachable, what, error, help)
}

/// Chooses the advice to print after a connection fails. Returns advice about certificates if a
/// certificate was rejected, and `if_down` otherwise.
pub fn next_step(is_distrust: bool, if_down: &'static str) -> &'static str {
    if is_distrust {
        "set QUORATE_ADMIN_CA to the authority of the servers' certificates, and QUORATE_ADMIN_CERTIFICATE to one that they accept; see `quorate help credentials`"
    } else {
        if_down
    }
}

/// Returns the user name and password from `--user`, falling back to the given environment
/// variable.
pub fn credentials(
    user: Option<&str>,
    variable: &str,
) -> Result<Option<(String, String)>, Failure> {
    let Some(user) = user.map(str::to_owned).or_else(|| std::env::var(variable).ok()) else {
        return Ok(None);
    };
    let (name, password) = user.split_once(':').ok_or_else(|| {
        let help = format!("--user takes NAME:PASSWORD, and so does {variable}");
        Failure::new(Kind::Usage, "authenticate", "the password is missing", help)
    })?;
    Ok(Some((name.to_owned(), password.to_owned())))
}

/// The login of the current session, for a command that has discovered its cluster. It is never sent to
/// explicitly `given` servers, because they may belong to another system.
pub fn session_login(given: &[String]) -> Option<(String, String)> {
    let login = admin::session_login();
    if given.is_empty() { login } else { None }
}

/// Parses a single address, given either as `HOST:PORT` or as a URL with a port.
pub fn address(text: &str) -> Result<String, &'static str> {
    check_address(&host_and_port(text)).map(|()| text.to_owned())
}

/// Parses one address in a comma-separated list. Empty entries are accepted, so a trailing comma is
/// not an error.
pub fn listed_address(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Ok(String::new()),
        text => address(text).map_err(|cause| format!("{cause} (a comma separates two addresses)")),
    }
}

/// Strips the scheme and a trailing slash from an address.
pub fn host_and_port(server: &str) -> String {
    let server = server.trim_start_matches("http://").trim_start_matches("https://");
    server.trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_assigned_round_robin_to_servers_given_as_url_or_address() {
        let servers = ["http://e1:2379".to_string(), "e2:2379".to_string()];
        let servers = Servers { servers: servers.to_vec(), tls: false }.etcd().expect("no TLS");
        assert_eq!(
            [0, 1, 2].map(|client| servers.address(client)),
            ["e1:2379", "e2:2379", "e1:2379"]
        );
        assert_eq!(host_and_port("https://e1:2379/"), "e1:2379");
    }
}
