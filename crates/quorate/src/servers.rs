//! The arguments that name the servers of a running cluster and how they are spoken to, for every verb that is a client.

use std::io;

use clap::Args;
use quorate_client::{ConnectError, Stream, Tls};
use quorate_server::check_address;

use crate::admin;
use crate::failure::{Failure, Kind};

/// Where `quorate up` serves ZooKeeper's protocol.
const ZOOKEEPER: [&str; 3] = ["127.0.0.1:2181", "127.0.0.1:2182", "127.0.0.1:2183"];
/// Where `quorate up` serves etcd's API, and etcd by itself.
const ETCD: [&str; 3] = ["127.0.0.1:2379", "127.0.0.1:2380", "127.0.0.1:2381"];

/// The advice for a write that was refused because of a full disk.
pub(crate) const IF_DISK_FULL: &str = "nothing was changed: `quorate status` shows which disk is full; writes resume once it has free space";

/// `--servers` and `--tls`
#[derive(Args, Clone, Debug)]
pub(crate) struct Servers {
    /// Servers, separated by commas; a client moves to another one when its server dies [default: those of `quorate up` on this
    /// machine]
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT", value_parser = listed_address)]
    servers: Vec<String>,

    /// Use TLS, with the certificates named in the environment (see `quorate --help`); etcd servers given as https://... imply
    /// it
    #[arg(long)]
    tls: bool,
}

/// Servers as they are dialled.
#[derive(Clone, Debug)]
pub(crate) struct Endpoints {
    /// `HOST:PORT` of each; there is one at least.
    pub(crate) addresses: Vec<String>,
    /// How they are spoken to through TLS; without it, plainly.
    pub(crate) tls: Option<Tls>,
}

impl Servers {
    /// Those that speak ZooKeeper's protocol.
    pub(crate) fn zookeeper(&self) -> Result<Endpoints, Failure> {
        Ok(Endpoints { addresses: self.given_or(&ZOOKEEPER), tls: admin::tls(self.tls)? })
    }

    /// Those that speak etcd's API. Addresses may be written as URLs, as etcd's own tools do.
    pub(crate) fn etcd(&self) -> Result<Endpoints, Failure> {
        let given = self.given_or(&ETCD);
        let is_secured = given.iter().any(|server| server.starts_with("https://"));
        let tls = admin::tls(self.tls || is_secured)?.map(|tls| tls.speaking(b"h2"));
        Ok(Endpoints { addresses: given.iter().map(|server| host_and_port(server)).collect(), tls })
    }

    fn given_or(&self, usual: &[&str]) -> Vec<String> {
        if self.servers.is_empty() {
            usual.iter().map(ToString::to_string).collect()
        } else {
            self.servers.clone()
        }
    }
}

impl Endpoints {
    /// The server of the client of this number: clients are dealt out to them in turn.
    pub(crate) fn address(&self, client: usize) -> &str {
        &self.addresses[client % self.addresses.len()]
    }

    /// Connects the client of this number to its server.
    pub(crate) async fn dial(&self, client: usize) -> io::Result<Stream> {
        Stream::dial(self.address(client).to_owned(), self.tls.clone()).await
    }
}

/// No session could be had with ZooKeeper's servers. `what` completes "cannot ...".
pub(crate) fn unreached(what: &str, error: &ConnectError, if_down: &'static str) -> Failure {
    let help = next_step(matches!(error, ConnectError::Distrusted { .. }), if_down);
    Failure::new(Kind::Unreachable, what, error, help)
}

/// The next step where a server could not be had: what helps if it is down is no help if a certificate is not accepted.
pub(crate) fn next_step(is_distrust: bool, if_down: &'static str) -> &'static str {
    if is_distrust {
        "set QUORATE_ADMIN_CA to the authority of the servers' certificates, and QUORATE_ADMIN_CERTIFICATE to one that they accept; see `quorate --help`"
    } else {
        if_down
    }
}

/// The name and password from `--user`, or else from this environment variable.
pub(crate) fn credentials(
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

/// Parses an argument that is one address: `HOST:PORT`, or a URL with a port.
pub(crate) fn address(text: &str) -> Result<String, &'static str> {
    check_address(&host_and_port(text)).map(|()| text.to_owned())
}

/// Parses one address of a comma-separated list. An empty one, as after a trailing comma, is tolerated.
pub(crate) fn listed_address(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Ok(String::new()),
        text => address(text).map_err(|cause| format!("{cause} (a comma separates two addresses)")),
    }
}

/// `HOST:PORT` of a URL, or of itself.
pub(crate) fn host_and_port(server: &str) -> String {
    let server = server.trim_start_matches("http://").trim_start_matches("https://");
    server.trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_dealt_out_to_servers_however_these_are_written() {
        let servers = ["http://e1:2379".to_string(), "e2:2379".to_string()];
        let servers = Servers { servers: servers.to_vec(), tls: false }.etcd().expect("no TLS");
        assert_eq!(
            [0, 1, 2].map(|client| servers.address(client)),
            ["e1:2379", "e2:2379", "e1:2379"]
        );
        assert_eq!(host_and_port("https://e1:2379/"), "e1:2379");
    }
}
