//! Queries the members' admin ports. The listen address in a configuration cannot always be dialled, because
//! it may be a wildcard address, which no certificate covers.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use quorate_cli::admin::Address;
use quorate_cli::cluster::{ask_cluster, ask_status_within};
use quorate_management::calls::ClusterStatus;
use quorate_runtime::config::address::reachable;
use quorate_server::{MemberAddress, NodeStatus, ServeConfig};

const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn status_of(member: &MemberAddress) -> io::Result<NodeStatus> {
    ask_status_within(address_of(member)?, TIMEOUT)
}

/// All nodes' status, as this node gathers it.
pub(super) fn cluster_of(config: &ServeConfig) -> Option<ClusterStatus<NodeStatus>> {
    ask_cluster(address_of(config.own_address()?).ok()?).ok()
}

fn address_of(member: &MemberAddress) -> io::Result<Address> {
    Address::resolve(&dialled(member.admin, &member.member))
        .map_err(|failure| io::Error::other(failure.cause().to_owned()))
}

/// The address that the member advertises, or loopback if its entry names no host.
fn dialled(mut admin: SocketAddr, member: &str) -> String {
    let advertised = reachable(&admin.to_string(), member);
    if !advertised.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified()) {
        return advertised;
    }
    admin.set_ip(if admin.is_ipv4() {
        Ipv4Addr::LOCALHOST.into()
    } else {
        Ipv6Addr::LOCALHOST.into()
    });
    admin.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_address_is_never_dialled() {
        for (admin, member, expected) in [
            ("0.0.0.0:8080", "10.0.0.1:7400", "10.0.0.1:8080"),
            ("[::]:8080", "q1.example:7400", "q1.example:8080"),
            ("127.0.0.1:8080", "10.0.0.1:7400", "127.0.0.1:8080"),
            ("0.0.0.0:8080", "0.0.0.0:7400", "127.0.0.1:8080"),
            ("[::]:8080", "[::]:7400", "[::1]:8080"),
        ] {
            assert_eq!(dialled(admin.parse().unwrap(), member), expected);
        }
    }
}
