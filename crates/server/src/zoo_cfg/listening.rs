//! Derives the listen addresses from `clientPort`, `secureClientPort`, `admin.*` and `server.N`.
//! The node never listens on more interfaces than ZooKeeper would.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use quorate_contracts::NodeId;
use quorate_runtime::config::{ConfigError, MemberAddress};
use quorate_zookeeper_service::{PORT, TLS_PORT};

use super::servers::{Endpoint, Server};
use super::settings::{Settings, resolve};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const ADMIN_PORT_DEFAULT: u16 = 8_080;

/// This node's addresses. They are also the defaults for members whose `server.N` line does not
/// specify an address.
pub(super) struct Listening {
    /// The wildcard address.
    pub(super) everywhere: IpAddr,
    plain: Option<SocketAddr>,
    tls: Option<SocketAddr>,
    admin: SocketAddr,
    /// Whether the member port listens on all interfaces.
    members_everywhere: bool,
}

impl Listening {
    pub(super) fn read(
        settings: &mut Settings,
        servers: &[Server],
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        // Both wildcards accept both address families. This decides only how they are written.
        let everywhere = match servers.iter().any(Server::is_ipv6) {
            true => Ipv6Addr::UNSPECIFIED.into(),
            false => Ipv4Addr::UNSPECIFIED.into(),
        };
        let mut admin = SocketAddr::new(
            settings.take_address("admin.serverAddress")?.unwrap_or(LOOPBACK),
            settings.take_decoded("admin.serverPort")?.unwrap_or(ADMIN_PORT_DEFAULT),
        );
        if settings
            .take("admin.enableServer")
            .is_some_and(|it| it.text.eq_ignore_ascii_case("false"))
        {
            admin.set_ip(LOOPBACK);
            let warning =
                "admin.enableServer=false: the admin port stays open, but only on loopback";
            warnings.push(warning.to_owned());
        }
        Ok(Self {
            everywhere,
            plain: take_client_address(settings, "clientPort", everywhere)?,
            tls: take_client_address(settings, "secureClientPort", everywhere)?,
            admin,
            members_everywhere: settings.take_flag("quorumListenOnAllIPs")?,
        })
    }

    /// Converts the server lines into member entries.
    pub(super) fn members(
        &self,
        own: u64,
        servers: Vec<Server>,
    ) -> Result<Vec<MemberAddress>, ConfigError> {
        servers.into_iter().map(|server| self.member(server.id == own, server)).collect()
    }

    fn member(&self, is_own: bool, server: Server) -> Result<MemberAddress, ConfigError> {
        let zookeeper = self.clients_of(&server, server.plain.as_ref(), self.plain, is_own)?;
        let zookeeper_tls = self.clients_of(&server, server.tls.as_ref(), self.tls, is_own)?;
        if is_own && zookeeper.or(zookeeper_tls).is_none() {
            let cause =
                "neither `clientPort` nor `secureClientPort` is set, so no client could connect";
            return Err(ConfigError::Invalid(cause.to_owned()));
        }
        let everywhere = SocketAddr::new(self.everywhere, server.port);
        Ok(MemberAddress {
            id: NodeId(server.id),
            member_listen: (is_own && self.members_everywhere).then(|| everywhere.to_string()),
            member: format!("{}:{}", server.host, server.port),
            clients: Default::default(),
            admin: self.admin,
            observer: server.is_observer,
            worker: false,
        }
        .with_ports([(PORT, zookeeper), (TLS_PORT, zookeeper_tls)]))
    }

    /// Returns a server's client address from its `server.N` line, falling back to `setting`. If
    /// both are given for this node and they are compatible, the more specific address is used.
    fn clients_of(
        &self,
        server: &Server,
        endpoint: Option<&Endpoint>,
        setting: Option<SocketAddr>,
        is_own: bool,
    ) -> Result<Option<SocketAddr>, ConfigError> {
        let (Some(endpoint), Some(line)) = (endpoint, &server.line) else { return Ok(setting) };
        let everywhere = SocketAddr::new(self.everywhere, endpoint.port);
        let host = endpoint.host.as_deref();
        let found = match host.map(|host| resolve(host, endpoint.port)) {
            None => everywhere,
            Some(Some(address)) => address,
            Some(None) if is_own => {
                let cause = format!("cannot resolve {}", host.unwrap_or_default());
                return Err(line.refused(&cause));
            }
            // Tolerate an unresolvable address for another server, because this node only
            // advertises that address and never binds to it.
            Some(None) => everywhere,
        };
        let setting = match setting {
            Some(setting) if is_own => setting,
            _ => return Ok(Some(found)),
        };
        let is_wide = |address: SocketAddr| address.ip().is_unspecified();
        if setting.port() != found.port()
            || setting != found && !is_wide(setting) && !is_wide(found)
        {
            let cause =
                format!("conflicts with the client address {setting} set elsewhere in the file");
            return Err(line.refused(&cause));
        }
        Ok(Some(if is_wide(found) { setting } else { found }))
    }
}

/// Reads a client port and its `...Address` key.
fn take_client_address(
    settings: &mut Settings,
    key: &str,
    everywhere: IpAddr,
) -> Result<Option<SocketAddr>, ConfigError> {
    let address_key = format!("{key}Address");
    let port = settings.take_number(key)?;
    let host = settings.take(&address_key);
    match (port, host) {
        (None, None) => Ok(None),
        (None, Some(host)) => Err(host.refused(&format!("`{key}` is missing"))),
        (Some(port), None) => Ok(Some(SocketAddr::new(everywhere, port))),
        (Some(port), Some(host)) => Ok(Some(SocketAddr::new(host.address()?, port))),
    }
}

#[cfg(test)]
mod tests {
    use quorate_zookeeper_service::{PORT, TLS_PORT};

    use super::super::ZooCfg;
    use super::super::tests::{read, refusal};

    /// The plain and TLS ports bind the same addresses as in ZooKeeper.
    #[test]
    fn client_listen_addresses_match_zookeepers() {
        const SECURE: &str = "ssl.keyStore.location=a.pem\nssl.clientAuth=none\n";
        for (text, plain, tls) in [
            ("clientPort=2181\nclientPortAddress=localhost\n", Some("127.0.0.1:2181"), None),
            ("clientPort=2181\nclientPortAddress=::1\n", Some("[::1]:2181"), None),
            (
                "clientPort=2181\nsecureClientPort=2281\n",
                Some("0.0.0.0:2181"),
                Some("0.0.0.0:2281"),
            ),
            ("secureClientPort=2281\n", None, Some("0.0.0.0:2281")),
            (
                "secureClientPort=2281\nsecureClientPortAddress=127.0.0.1\n",
                None,
                Some("127.0.0.1:2281"),
            ),
            ("server.1=localhost:2888:3888;localhost:2181\n", Some("127.0.0.1:2181"), None),
            (
                "clientPort=2181\nserver.1=localhost:2888:3888;localhost:2181\n",
                Some("127.0.0.1:2181"),
                None,
            ),
            ("server.1=localhost:2888:3888;[::1]:2181\n", Some("[::1]:2181"), None),
            ("server.1=[::1]:2888:3888;2181\n", Some("[::]:2181"), None),
            (
                "server.1=localhost:2888:3888:participant;;localhost:2281\n",
                None,
                Some("127.0.0.1:2281"),
            ),
            (
                "server.1=localhost:2888:3888;2181;2281\n",
                Some("0.0.0.0:2181"),
                Some("0.0.0.0:2281"),
            ),
        ] {
            let ZooCfg { config, .. } =
                read(&[("zoo.cfg", &format!("dataDir=HERE\n{SECURE}{text}"))]);
            config.check().unwrap();
            let own = config.own_address().unwrap();
            let found = [own.port(PORT), own.port(TLS_PORT)].map(|at| at.map(|at| at.to_string()));
            assert_eq!(found, [plain, tls].map(|at| at.map(str::to_owned)), "{text}");
        }
        for (text, expected) in [
            (
                "clientPort=2181\nserver.1=localhost:2888:3888;2182\n",
                "line 3: server.1=localhost:2888:3888;2182: conflicts with the client address 0.0.0.0:2181",
            ),
            (
                "clientPort=2181\nclientPortAddress=zk1.invalid\n",
                "line 3: clientPortAddress=zk1.invalid: cannot resolve",
            ),
            ("server.1=localhost:2888:3888;zk1.invalid:2181\n", "cannot resolve zk1.invalid"),
            ("clientPortAddress=localhost\n", "`clientPort` is missing"),
            ("tickTime=2000\n", "no client could connect"),
        ] {
            let refused = refusal(&format!("dataDir=HERE\n{text}"));
            assert!(refused.contains(expected), "{text:?} gives {refused}");
        }
    }

    /// The `server.N` lines of other servers may omit the client address.
    #[test]
    fn only_the_local_server_needs_a_client_port() {
        let text =
            "dataDir=HERE\nserver.1=localhost:2888:3888;2181\nserver.2=localhost:2889:3889\n";
        let ZooCfg { config, .. } = read(&[("myid", "1"), ("zoo.cfg", text)]);
        config.check().unwrap();
        assert_eq!(config.members[1].port(PORT), None);
    }
}
