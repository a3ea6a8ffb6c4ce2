//! Refuses, before anything is written, a repository that is stored in the S3 service of the cluster being
//! backed up. This check cannot see through a proxy. In that case, the backup detects the mistake when it
//! finds its own files in the cluster.

use std::net::ToSocketAddrs;

use quorate_cli::failure::{Failure, Kind};
use quorate_management::backups::INSIDE_CLUSTER;
use quorate_server::NodeStatus;
use url::Url;

/// The server of an `s3://` repository.
pub(crate) fn s3_endpoint() -> Option<String> {
    let variable = |name| std::env::var(name).ok().filter(|it| !it.is_empty());
    variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"))
}

/// Whether an endpoint is the S3 port of one of the nodes.
pub(crate) fn is_own_s3<'a>(
    endpoint: &str,
    mut nodes: impl Iterator<Item = &'a NodeStatus>,
) -> bool {
    let Ok(url) = Url::parse(endpoint) else { return false };
    nodes.any(|node| node.ports.get("s3").is_some_and(|port| leads_to(&url, &port.address)))
}

/// The failure for a manual backup into the cluster itself.
pub(super) fn refusal() -> Failure {
    let help = "set AWS_ENDPOINT_URL and its key to those of a server elsewhere, or add \
                --allow-loss-with-cluster";
    Failure::new(Kind::Refused, "back up", INSIDE_CLUSTER, help)
}

fn leads_to(endpoint: &Url, address: &str) -> bool {
    let sockets = endpoint.socket_addrs(|| None).unwrap_or_default();
    address.to_socket_addrs().is_ok_and(|mut own| own.any(|it| sockets.contains(&it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_nodes_own_only_with_its_host_and_its_port() {
        for (endpoint, is_own) in [
            ("https://127.0.0.1:443/", true),
            ("https://localhost", true),
            ("http://127.0.0.1", false),
            ("https://127.0.0.2", false),
        ] {
            assert_eq!(leads_to(&endpoint.parse().unwrap(), "127.0.0.1:443"), is_own, "{endpoint}");
        }
    }
}
