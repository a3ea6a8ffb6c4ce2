//! `quorate up --listen`: serves the clients of other hosts.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use clap::Args;
use quorate_cli::failure::{Failure, Kind};
use quorate_server::{
    ETCD_ADVERTISE, ETCD_PORT, ServeConfig, ZOOKEEPER_ADVERTISE, ZOOKEEPER_PORT, ZOOKEEPER_TLS_PORT,
};

use crate::enrol::{host, own_address, with_port};

#[derive(Args)]
pub(super) struct Listen {
    /// Serve ZooKeeper, etcd, Redis and S3 on this IP address, such as 0.0.0.0. Without --secure, only
    /// S3 asks for credentials [default: 127.0.0.1]
    #[arg(long = "listen", value_name = "ADDRESS")]
    pub(super) ip: Option<IpAddr>,

    /// The name by which clients reach this host, for etcd's member list and Redis Sentinel
    /// [default: the address]
    #[arg(long, value_name = "HOST", value_parser = host, requires = "ip")]
    advertise: Option<String>,
}

impl Listen {
    pub(super) fn check(&self) -> Result<(), Failure> {
        let Some(ip) = self.ip else { return Ok(()) };
        TcpListener::bind((ip, 0)).map(drop).map_err(|error| {
            let help = "give an address of this host, or 0.0.0.0 for all";
            Failure::new(Kind::Usage, format!("listen on {ip}"), error, help)
        })
    }

    /// The address at which this machine reaches the ports.
    pub(super) fn local_ip(&self) -> IpAddr {
        self.ip.filter(|ip| !ip.is_unspecified()).unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    pub(super) fn host(&self) -> String {
        let found = self.ip.filter(IpAddr::is_unspecified).and_then(|_| own_address());
        let ip = found.map_or(self.local_ip(), IpAddr::from);
        self.advertise.clone().unwrap_or_else(|| ip.to_string())
    }

    /// Binds the client ports of a node without users to the listen address. Its other ports stay on
    /// loopback.
    pub(super) fn open_ports(&self, config: &mut ServeConfig) {
        let Some(ip) = self.ip else { return };
        let host = self.host();
        for member in &mut config.own.members {
            for (key, advertised) in [
                (ZOOKEEPER_PORT, Some(ZOOKEEPER_ADVERTISE)),
                (ZOOKEEPER_TLS_PORT, None),
                (ETCD_PORT, Some(ETCD_ADVERTISE)),
            ] {
                let Some(port) = member.port(key).map(|it| it.port()) else { continue };
                member.clients.insert(key.into(), SocketAddr::new(ip, port).to_string());
                member.clients.extend(advertised.map(|key| (key.into(), with_port(&host, port))));
            }
        }
        let redis = &mut config.services.redis;
        let s3 = &mut config.services.files.s3;
        for address in [&mut redis.listen, &mut redis.sentinel_listen, &mut s3.listen] {
            address.iter_mut().for_each(|it| it.set_ip(ip));
        }
        redis.allow_anonymous |= redis.password_file.is_none();
        redis.advertise_host.get_or_insert(host.clone());
        s3.domains.extend(self.advertise.clone());
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.ip.filter(|ip| !ip.is_loopback()).map(|ip| {
            format!(
                "warning: whoever reaches {ip} can read and change all data of ZooKeeper, etcd and \
                 Redis. This is for development; --secure asks for credentials"
            )
        })
    }
}
