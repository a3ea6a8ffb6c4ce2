//! ZooKeeper's ensemble configuration format, used by `/zookeeper/config` and reconfig requests.
//!
//! ```text
//! server.3=10.0.0.3:7400:7401:participant;10.0.0.3:2181
//!        │ └ peer address     └ role      └ client address
//!        └ server id
//! version=2c                                  the last line, hexadecimal
//! ```
//!
//! This module only parses and formats the configuration.

use std::fmt;

/// One server's line in the ensemble configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerLine {
    /// The server's id.
    pub id: u64,
    /// The host. An IPv6 address is in brackets.
    pub host: String,
    /// The peer port.
    pub port: u16,
    /// ZooKeeper's election port, which Quorate does not use.
    pub election_port: u16,
    /// Whether the server is a non-voting observer.
    pub observer: bool,
    /// The client address, as `host:port`.
    pub client: String,
}

impl ServerLine {
    /// Parses a server line. All three ports are required; the role and the client host are optional.
    pub fn parse(line: &str) -> Option<Self> {
        let (id, rest) = line.trim().strip_prefix("server.")?.split_once('=')?;
        let (peer, client) = rest.split_once(';')?;
        let (observer, peer) = match peer.rsplit_once(':')? {
            (peer, "participant") => (false, peer),
            (peer, "observer") => (true, peer),
            _ => (false, peer),
        };
        let (peer, election_port) = peer.rsplit_once(':')?;
        let (host, port) = peer.rsplit_once(':')?;
        let bare = !host.contains(':') || host.starts_with('[') && host.ends_with(']');
        let client = match client.rsplit_once(':') {
            Some((host, port)) => format!("{host}:{}", port.parse::<u16>().ok()?),
            None => format!("0.0.0.0:{}", client.parse::<u16>().ok()?),
        };
        (bare && !host.is_empty()).then_some(Self {
            id: id.parse().ok()?,
            host: host.to_string(),
            port: port.parse().ok()?,
            election_port: election_port.parse().ok()?,
            observer,
            client,
        })
    }

    /// The part of the line after `=`.
    pub fn value(&self) -> String {
        let Self { host, port, election_port, client, .. } = self;
        let role = if self.observer { "observer" } else { "participant" };
        format!("{host}:{port}:{election_port}:{role};{client}")
    }
}

impl fmt::Display for ServerLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server.{}={}", self.id, self.value())
    }
}

/// A parsed reconfig request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reconfiguration {
    /// The expected configuration version. `None` matches any version.
    pub from_version: Option<i64>,
    /// The requested change.
    pub edit: EnsembleEdit,
}

/// The two forms of a reconfig request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EnsembleEdit {
    /// An incremental change.
    Merge {
        /// The servers to add or update.
        joining: Vec<ServerLine>,
        /// The ids of the servers to remove.
        leaving: Vec<u64>,
    },
    /// Replaces the whole server list.
    Replace(Vec<ServerLine>),
}

/// Formats the content of `/zookeeper/config`: one line per server, followed by the version.
pub fn config_text<'l>(lines: impl IntoIterator<Item = (u64, &'l str)>, version: u64) -> String {
    let mut text = String::new();
    for (id, value) in lines {
        text += &format!("server.{id}={value}\n");
    }
    text + &format!("version={version:x}")
}

/// Returns the version in the last line of `/zookeeper/config`, or 0 if that znode is empty.
pub fn config_version(config: Option<&[u8]>) -> i64 {
    let text = std::str::from_utf8(config.unwrap_or_default()).unwrap_or_default();
    let last = text.lines().last().and_then(|line| line.strip_prefix("version="));
    last.and_then(|version| i64::from_str_radix(version, 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ZK-18: parsing and formatting a valid line reproduces it with the defaults filled in.
    /// Invalid lines are rejected.
    #[test]
    fn server_lines_are_parsed_and_malformed_ones_refused() {
        for (line, as_written) in [
            ("server.1=h:1:2:participant;c:3", None),
            ("server.100=0.0.0.0:1:2:observer;0.0.0.0:3", None),
            ("server.7=[fd00::1]:1:2:observer;[fd00::2]:3", None),
            (" server.1=h:1:2;3", Some("server.1=h:1:2:participant;0.0.0.0:3")),
        ] {
            let read = ServerLine::parse(line).expect(line);
            assert_eq!(read.to_string(), as_written.unwrap_or(line));
        }
        for bad in [
            "",
            "asdf",
            "server.x=h:1:2;3",
            "server.1=h:1;3",
            "server.1=h:1:2",
            "server.1=h:1:2:leader;3",
            "server.1=h:1:70000;3",
            "server.1=:1:2;3",
            "server.1=h:1:2;c:x",
        ] {
            assert_eq!(ServerLine::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn the_version_is_the_last_line() {
        let text = config_text([(1, "h:1:2:participant;h:3")], 0x2c);
        assert_eq!(text, "server.1=h:1:2:participant;h:3\nversion=2c");
        assert_eq!(config_version(Some(text.as_bytes())), 0x2c);
        assert_eq!((config_version(None), config_version(Some(b"version=zz"))), (0, 0));
    }
}
