//! Checks the ports that a node listens on, and those of the other members.

use std::io::{self, ErrorKind};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::time::Duration;

use quorate_server::{ETCD_PORT, MemberAddress, ServeConfig, ZOOKEEPER_PORT, ZOOKEEPER_TLS_PORT};

use super::{Findings, running};

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("ports");
    let Some(own) = config.own_address() else { return found };
    let running = running(config);
    for (what, address) in own_ports(config, own) {
        match TcpListener::bind(&address) {
            Ok(_) => found.ok(format!("{address} ({what}) is free")),
            Err(error) => match &running {
                Some(pid) if error.kind() == ErrorKind::AddrInUse => {
                    found.ok(format!(
                        "{address} ({what}) is in use by this node: node {} runs as process {pid}",
                        config.node.0
                    ));
                }
                _ => found.bad(format!("{address} ({what}): {error}"), remedy(&error, &address)),
            },
        }
    }
    let others = config.members.iter().filter(|member| member.id != config.node);
    others.for_each(|member| reach(&mut found, member));
    found
}

fn own_ports(config: &ServeConfig, own: &MemberAddress) -> Vec<(&'static str, String)> {
    let member = own.member_listen.as_ref().unwrap_or(&own.member).clone();
    let mut ports = vec![("members", member), ("administrators", own.admin.to_string())];
    let of_members = |key| if own.worker { None } else { own.port(key) };
    let optional = [
        ("ZooKeeper clients", of_members(ZOOKEEPER_PORT)),
        ("ZooKeeper clients with TLS", of_members(ZOOKEEPER_TLS_PORT)),
        ("etcd clients", of_members(ETCD_PORT)),
        ("Redis clients", config.services.redis.listen),
        ("Sentinel clients", config.services.redis.sentinel_listen),
        ("WebHDFS clients", config.services.files.listen),
        ("S3 clients", config.services.files.s3.listen),
        ("scrapers of metrics", config.metrics),
    ];
    ports.extend(
        optional.iter().filter_map(|(what, port)| port.map(|port| (*what, port.to_string()))),
    );
    ports
}

fn remedy(error: &io::Error, address: &str) -> String {
    let port = address.rsplit_once(':').map_or("", |(_, port)| port);
    match error.kind() {
        ErrorKind::AddrInUse => format!("another process uses it (`ss -ltnp 'sport = :{port}'` shows which): stop it, or choose another port"),
        ErrorKind::AddrNotAvailable => "this machine does not have that address (`ip addr` lists them): correct it, or set `member_listen`".to_string(),
        ErrorKind::PermissionDenied => "ports below 1024 need CAP_NET_BIND_SERVICE: choose a higher one".to_string(),
        _ => "correct the address".to_string(),
    }
}

/// Checks that another member's port is reachable. If the member is down, this reports only a
/// warning.
fn reach(found: &mut Findings, member: &MemberAddress) {
    let who = format!("member {} at {}", member.id.0, member.member);
    let mut addresses = match member.member.to_socket_addrs() {
        Ok(addresses) => addresses,
        Err(error) => {
            return found.bad(
                format!("{who}: {error}"),
                "correct the name, or add it to DNS or /etc/hosts",
            );
        }
    };
    let reached = addresses.next().ok_or_else(|| io::Error::other("the name has no address"));
    match reached.and_then(|address| TcpStream::connect_timeout(&address, TIMEOUT)) {
        Ok(_) => found.ok(format!("{who} answers")),
        Err(error) => {
            let remedy = "is it running? if so, check the firewalls: members must reach each other on these ports";
            found.warn(format!("{who}: {error}"), remedy);
        }
    }
}
