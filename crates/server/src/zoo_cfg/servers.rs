//! Reads the member list from the `server.N` lines and the group and weight settings.

use std::net::IpAddr;

use quorate_runtime::config::ConfigError;

use super::settings::{Setting, Settings};

const MEMBER_PORT_DEFAULT: u16 = 2_888;
/// The node id assigned to `server.0`, which must be renumbered because Quorate's node ids start
/// at 1. ZooKeeper documents ids up to 255, so 256 is normally free.
const INSTEAD_OF_ZERO: u64 = 256;

/// Maps a ZooKeeper server id to a node id.
pub(super) fn node_id(server: u64) -> u64 {
    if server == 0 { INSTEAD_OF_ZERO } else { server }
}

/// A line `server.N=host:port:election[:role][;[[address:]clientPort][;[address:]secureClientPort]]`.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) id: u64,
    /// The host. An IPv6 address is enclosed in brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) is_observer: bool,
    pub(super) plain: Option<Endpoint>,
    pub(super) tls: Option<Endpoint>,
    /// The server's `server.N` line, or `None` for a standalone server that has no such line.
    pub(super) line: Option<Setting>,
}

/// An unresolved address.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) host: Option<String>,
    pub(super) port: u16,
}

/// Consumes the `server.N` lines and returns the servers, sorted by id.
pub(super) fn take_servers(
    settings: &mut Settings,
    warnings: &mut Vec<String>,
) -> Result<Vec<Server>, ConfigError> {
    let lines = settings.take_all("server.");
    let mut servers = lines.iter().map(Server::parse).collect::<Result<Vec<_>, _>>()?;
    servers.sort_by_key(|server| server.id);
    for line in lines.iter().filter(|line| line.text.contains('|')) {
        warnings.push(format!("{} has several addresses: the first one is used", line.key));
    }
    if let Some(zero) = lines.iter().find(|line| line.key == "server.0") {
        if servers.iter().filter(|server| server.id == INSTEAD_OF_ZERO).count() > 1 {
            let cause = format!(
                "it would become node {INSTEAD_OF_ZERO}, which is taken; give it another id"
            );
            return Err(zero.refused(&cause));
        }
        let warning =
            format!("server.0 is renumbered to {INSTEAD_OF_ZERO}, because node ids start at 1");
        warnings.push(warning);
    }
    weigh(settings, &mut servers, warnings)?;
    Ok(servers)
}

/// Warns that hierarchical quorums are unsupported. A server of weight 0 has no vote, so it becomes an observer.
fn weigh(
    settings: &mut Settings,
    servers: &mut [Server],
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let groups = settings.take_all("group");
    let weights = settings.take_all("weight");
    for weight in &weights {
        let id = weight.key.strip_prefix("weight.").and_then(|id| id.parse().ok()).map(node_id);
        let server = servers.iter_mut().find(|server| Some(server.id) == id);
        let weighs: i64 = weight.text.parse().map_err(|_| weight.refused("expected a number"))?;
        if let Some(server) = server
            && weighs == 0
        {
            server.is_observer = true;
            warnings.push(format!("{}=0: this server is an observer, and has no vote", weight.key));
        }
    }
    if !groups.is_empty() || !weights.is_empty() {
        let warning = "group.N and weight.N have no effect: all voters have equal weight, and a quorum is a simple majority";
        warnings.push(warning.to_owned());
    }
    Ok(())
}

impl Server {
    /// Creates the standalone server that is used when the file has no `server.N` lines.
    pub(super) fn alone(id: u64) -> Self {
        let host = "127.0.0.1".to_owned();
        let port = MEMBER_PORT_DEFAULT;
        Self { id, host, port, is_observer: false, plain: None, tls: None, line: None }
    }

    fn parse(setting: &Setting) -> Result<Self, ConfigError> {
        let wrong = |cause: &str| setting.refused(cause);
        let id = setting.key["server.".len()..].parse();
        let id =
            id.map_err(|_| setting.wrong(format!("`{}` must end in a numeric id", setting.key)))?;
        let mut parts = setting.text.split(';').map(str::trim);
        let addresses = parts.next().unwrap_or_default().split('|');
        let mut hosts = addresses.map(|address| {
            split_host(address)
                .ok_or_else(|| wrong("expected host:port:port, with an IPv6 address in brackets"))
        });
        let (host, ports) = hosts.next().unwrap_or(Err(wrong("the host is missing")))?;
        let port = ports.split(':').next().and_then(|port| port.trim().parse().ok());
        // Check every address of the server, because the role can appear after any of them.
        let mut roles = vec![role_in(ports)];
        for address in hosts {
            roles.push(role_in(address?.1));
        }
        let role = roles.into_iter().flatten().next().unwrap_or_default();
        let mut endpoint = || Endpoint::parse(parts.next().unwrap_or_default());
        let unread = |_| wrong("the client port is not a valid port number");
        Ok(Self {
            id: node_id(id),
            host,
            port: port.ok_or_else(|| wrong("the first port is not a number"))?,
            is_observer: is_observer(role)
                .ok_or_else(|| wrong("the role must be `participant` or `observer`"))?,
            plain: endpoint().map_err(unread)?,
            tls: endpoint().map_err(unread)?,
            line: Some(setting.clone()),
        })
    }

    /// Whether the host is an IPv6 literal.
    pub(super) fn is_ipv6(&self) -> bool {
        self.host.starts_with('[')
    }
}

/// The role that follows `port:election`.
fn role_in(ports: &str) -> Option<&str> {
    ports.split(':').nth(2).map(str::trim)
}

/// Whether a role is `observer`, ignoring case. Returns `None` if the role is unknown.
pub(super) fn is_observer(role: &str) -> Option<bool> {
    match role.to_ascii_lowercase().as_str() {
        "" | "participant" => Some(false),
        "observer" => Some(true),
        _ => None,
    }
}

impl Endpoint {
    /// Parses `[address:]port`. Returns `None` for empty text.
    fn parse(text: &str) -> Result<Option<Self>, std::num::ParseIntError> {
        if text.is_empty() {
            return Ok(None);
        }
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (Some(host.to_owned()), port),
            None => (None, text),
        };
        Ok(Some(Self { host, port: port.parse()? }))
    }
}

/// Splits `host:rest`. An IPv6 literal keeps its brackets.
fn split_host(text: &str) -> Option<(String, &str)> {
    let text = text.trim();
    let (host, rest) = match text.strip_prefix('[') {
        Some(inner) => {
            let (host, rest) = inner.split_once("]:")?;
            // A host name may also be enclosed in brackets.
            let is_address = host.parse::<IpAddr>().is_ok_and(|address| address.is_ipv6());
            (if is_address { format!("[{host}]") } else { host.to_owned() }, rest)
        }
        None => {
            let (host, rest) = text.split_once(':')?;
            (host.to_owned(), rest)
        }
    };
    (!host.is_empty()).then_some((host, rest))
}

#[cfg(test)]
mod tests {
    use super::super::ZooCfg;
    use super::super::tests::read;

    /// Roles and weights determine which servers vote. Roles are case-insensitive, and `server.0`
    /// is renumbered.
    #[test]
    fn voter_and_observer_roles_match_zookeepers() {
        let ensemble = |lines: &str| {
            let text = format!("dataDir=HERE\nclientPort=2181\n{lines}\n");
            let ZooCfg { config, warnings } = read(&[("myid", "0"), ("zoo.cfg", &text)]);
            config.check().unwrap();
            let roles = config.members.iter().map(|member| (member.id.0, member.observer));
            (config.node.0, roles.collect::<Vec<_>>(), warnings)
        };
        let (own, roles, warnings) = ensemble(
            "server.0=a:1:2\nserver.1=b:1:2:OBSERVER\nserver.2=c:1:2\npeerType=Participant",
        );
        assert_eq!((own, roles), (256, vec![(1, true), (2, false), (256, false)]));
        assert_eq!(warnings, ["server.0 is renumbered to 256, because node ids start at 1"]);
        // As in ZooKeeper, the server list overrides `peerType`.
        let (_, roles, warnings) =
            ensemble("server.0=a:1:2\nserver.1=b:1:2|c:1:2:observer\npeerType=observer");
        assert_eq!(roles, [(1, true), (256, false)]);
        assert_eq!(warnings[0], "server.1 has several addresses: the first one is used");
        assert!(warnings[2].starts_with("peerType=observer has no effect"), "{warnings:?}");
        let (_, roles, warnings) = ensemble(
            "server.0=a:1:2\nserver.1=b:1:2\nserver.2=c:1:2\ngroup.1=0:1:2\nweight.0=1\nweight.1=1\nweight.2=0",
        );
        assert_eq!(roles, [(1, false), (2, true), (256, false)]);
        assert!(warnings[1].starts_with("weight.2=0: this server is an observer"), "{warnings:?}");
        assert!(warnings[2].contains("a quorum is a simple majority"), "{warnings:?}");
    }
}
