//! Decides whether the host in a URI is this cluster.

use std::net::ToSocketAddrs;

use super::error::{Error, Result};
use super::path::{resolve, split_host};
use super::transport::Files;

/// The environment variable that lists additional names of the cluster, such as a former NameNode. Each is
/// `HOST:PORT`, or `HOST` for all its ports, and commas separate them.
pub const ALIASES_VARIABLE: &str = "QUORATE_FILES_ALIASES";

/// Splits `HOST[:PORT]`. An IPv6 address loses its brackets.
fn split_port(address: &str) -> (&str, Option<&str>) {
    let with_port = address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    let (host, port) = with_port.map_or((address, None), |(host, port)| (host, Some(port)));
    (host.trim_matches(['[', ']']), port)
}

fn aliases() -> String {
    std::env::var(ALIASES_VARIABLE).unwrap_or_default()
}

fn is_listed(address: &str, aliases: &str) -> bool {
    let (host, port) = split_port(address);
    aliases.split(',').map(|alias| split_port(alias.trim())).any(|(alias, alias_port)| {
        alias.eq_ignore_ascii_case(host) && (alias_port.is_none() || alias_port == port)
    })
}

/// Whether [`ALIASES_VARIABLE`] lists this `HOST[:PORT]`.
pub fn is_alias(address: &str) -> bool {
    is_listed(address, &aliases())
}

/// Whether an address is one of the servers. A given port must match too, because another port on the same
/// host may be the NameNode of another cluster.
fn is_server(address: &str, servers: &[String]) -> bool {
    let (host, port) = split_port(address);
    let servers = servers.iter().map(|server| split_port(server));
    let hosts = Vec::from_iter(servers.filter(|it| port.is_none() || it.1 == port).map(|it| it.0));
    if hosts.is_empty() {
        return false;
    }
    let look_up = |host: &str| Vec::from_iter((host, 0).to_socket_addrs().into_iter().flatten());
    hosts.iter().any(|own| own.eq_ignore_ascii_case(host)) || {
        let sockets = look_up(host);
        hosts.iter().flat_map(|own| look_up(own)).any(|socket| sockets.contains(&socket))
    }
}

impl Files {
    /// Like [`resolve`], for this client's user. A URI with a host is refused, unless it names one of
    /// the client's [servers](Self::servers) or an [alias](ALIASES_VARIABLE).
    pub fn resolve(&self, location: &str) -> Result<String> {
        self.resolve_with(location, &aliases())
    }

    fn resolve_with(&self, location: &str, aliases: &str) -> Result<String> {
        match split_host(location) {
            ("", _) => Ok(resolve(location, self.user())),
            (address, path)
                if is_listed(address, aliases) || is_server(address, self.servers()) =>
            {
                Ok(resolve(path, self.user()))
            }
            (address, path) => Err(Error::refused(
                "IllegalArgumentException",
                format!(
                    "`{location}': {address} is not a WebHDFS port of this cluster; to use this cluster, \
                     write hdfs://{path} or set {ALIASES_VARIABLE}={address}"
                ),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Options;

    #[test]
    fn a_uri_must_name_a_server_or_an_alias() {
        let files = Files::new(&["127.0.0.1:9870", "[::1]:9871"], Options::default());
        for (location, path) in [
            ("hdfs:///a", Some("/a")),
            ("webhdfs://127.0.0.1:9870/a b#c", Some("/a b#c")),
            ("swebhdfs://localhost:9870/a", Some("/a")),
            ("hdfs://127.0.0.1/a/../b", Some("/b")),
            ("hdfs://[::1]:9871", Some("/")),
            ("hdfs://[::1]/a", Some("/a")),
            ("hdfs://OLD:8020/a", Some("/a")),
            ("hdfs://warehouse/a", Some("/a")),
            ("hdfs://warehouse:8020/a", Some("/a")),
            ("hdfs://old:9000/a", None),
            ("hdfs://127.0.0.1:8020/a", None),
            ("webhdfs://127.0.0.1:9871/a", None),
            ("webhdfs://127.0.0.2:9870/a", None),
            ("hdfs://127.0.0.2/a", None),
        ] {
            let resolved = files.resolve_with(location, "old:8020, warehouse");
            assert_eq!(resolved.ok().as_deref(), path, "{location}");
        }
    }
}
