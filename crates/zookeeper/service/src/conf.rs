//! Reports the configuration using ZooKeeper's key names. This is used by the `conf` command and by
//! the AdminServer's `configuration` command.

use std::path::Path;

use quorate_runtime::config::NodeConfig;

use super::adapter::election_port;
use crate::{Config, PORT, TLS_PORT};

/// Returns the keys and values in the same order as ZooKeeper, because tools parse the output line
/// by line.
pub(super) fn conf(config: &NodeConfig, zookeeper: &Config) -> Vec<(String, String)> {
    let own = config.own_address();
    let member = own.map_or("", |own| &*own.member);
    let port = |port: Option<u16>| port.map_or("-1".to_string(), |port| port.to_string());
    let tick_ms = (zookeeper.session_timeout_min_ms / 2).max(1);
    // The number of ticks after which an unresponsive member is considered lost.
    let silence = config.election_timeout_max_ms.div_ceil(u64::from(tick_ms));
    let directory = std::path::absolute(&config.data_dir);
    let directory = directory.as_deref().unwrap_or(Path::new("")).display().to_string();
    let pairs = [
        ("clientPort", port(own.and_then(|own| own.port(PORT)).map(|at| at.port()))),
        ("secureClientPort", port(own.and_then(|own| own.port(TLS_PORT)).map(|at| at.port()))),
        ("dataDir", directory.clone()),
        ("dataLogDir", directory),
        ("tickTime", tick_ms.to_string()),
        ("maxClientCnxns", zookeeper.connections_per_address_max.to_string()),
        ("minSessionTimeout", zookeeper.session_timeout_min_ms.to_string()),
        ("maxSessionTimeout", zookeeper.session_timeout_max_ms.to_string()),
        ("clientPortListenBacklog", "-1".to_string()),
        ("serverId", config.node.0.to_string()),
        ("initLimit", silence.to_string()),
        ("syncLimit", silence.to_string()),
        ("electionAlg", "3".to_string()),
        ("electionPort", election_port(member).to_string()),
        ("quorumPort", port(member.rsplit(':').next().and_then(|port| port.parse().ok()))),
    ];
    pairs.map(|(key, value)| (key.to_string(), value)).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_contracts::NodeId;
    use quorate_runtime::config::MemberAddress;

    #[test]
    fn ports_and_limits_have_zookeepers_names() {
        let own = MemberAddress {
            id: NodeId(2),
            member: "n2:7400".into(),
            member_listen: None,
            clients: [(PORT.into(), "127.0.0.1:2181".into())].into(),
            admin: ([127, 0, 0, 1], 8080).into(),
            observer: false,
            worker: false,
        };
        let node = NodeConfig {
            node: NodeId(2),
            data_dir: "/data".into(),
            members: vec![own],
            ..NodeConfig::default()
        };
        let lines: Vec<String> = conf(&node, &Config::default())
            .into_iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let expected = "clientPort=2181 secureClientPort=-1 dataDir=/data dataLogDir=/data tickTime=2000 maxClientCnxns=0 \
                        minSessionTimeout=4000 maxSessionTimeout=40000 clientPortListenBacklog=-1 serverId=2 initLimit=1 \
                        syncLimit=1 electionAlg=3 electionPort=7401 quorumPort=7400";
        assert_eq!(lines.join(" "), expected);
    }
}
