//! The four-letter admin commands. Their output has the format that existing scripts and dashboards
//! expect.

use std::fmt::Write;

use quorate_contracts::{DiskSpace, Histogram, Time};

use super::allowlist::Word;
use super::connection::Connection;
use super::monitor::Precision;
use super::statistics::{Statistics, operation_name};
use super::{ConnectionId, Part, Server};
use crate::tree::{CONFIG, Tree};

/// The ZooKeeper version that this server reports. Clients parse the version number from this
/// string.
pub(super) const VERSION: &str = concat!("3.9.3-quorate-", env!("CARGO_PKG_VERSION"));

/// Host information supplied by the driver.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HostFacts {
    /// Milliseconds since the process started.
    pub uptime_ms: u64,
    /// The number of open files.
    pub open_files: u64,
    /// The limit on open files.
    pub open_files_max: u64,
    /// `key=value` pairs about the host, for `envi`.
    pub environment: Vec<(String, String)>,
    /// The number of voting members.
    pub voters: usize,
    /// The state of the local disk space. A leader that is low on space refuses writes. If only the
    /// reserved space is left, the server stops accepting log entries and new clients.
    pub room: DiskSpace,
    /// The size of the log in bytes.
    pub log_bytes: u64,
    /// The size of the snapshots in bytes.
    pub snapshot_bytes: u64,
    /// The durations of the `fdatasync` calls on the log.
    pub fsyncs: Histogram,
    /// The durations of the tree's snapshots.
    pub snapshots: Histogram,
}

impl Server {
    /// Runs a four-letter command for a client if the command is allowed. With read-only mode
    /// enabled, `isro` is always allowed, because clients need it to find a server.
    pub(super) fn answer_client(&mut self, now: Time, word: Word, tree: &Tree) -> String {
        let is_open =
            self.config.open_words.contains(word) || word == *b"isro" && self.config.read_only_mode;
        if is_open {
            self.answer_word(now, word, Precision::Milliseconds, tree)
        } else {
            closed(word)
        }
    }

    /// Runs a four-letter command. If there is no leader, most commands only report that the server
    /// is not serving requests, as in ZooKeeper.
    pub(super) fn answer_word(
        &mut self,
        now: Time,
        word: Word,
        precision: Precision,
        tree: &Tree,
    ) -> String {
        let read_only = self.is_read_only(now);
        match &word {
            b"ruok" => "imok".to_string(),
            b"envi" => self.envi(),
            b"isro" if read_only => "ro".to_string(),
            b"isro" if self.leader.is_none() => "null".to_string(),
            b"isro" => "rw".to_string(),
            b"srvr" | b"stat" | b"mntr" | b"conf" | b"cons" | b"wchs" | b"wchc" | b"wchp"
            | b"dump" | b"dirs" | b"srst" | b"crst"
                if self.leader.is_none() && !read_only =>
            {
                "This ZooKeeper instance is not currently serving requests\n".to_string()
            }
            b"srvr" => self.srvr(tree, false),
            b"stat" => self.srvr(tree, true),
            b"mntr" => self.mntr(now, precision, tree),
            b"conf" => self.conf(tree),
            b"cons" => format!("{}\n", self.clients(false)),
            b"wchs" => {
                let connections = self.watches.connection_count();
                let paths = self.watches.path_count();
                let total = self.watches.len();
                format!("{connections} connections watching {paths} paths\nTotal watches:{total}\n")
            }
            b"wchc" => self.watches_by_session() + "\n",
            b"wchp" => self.watches_by_path() + "\n",
            b"dump" => self.dump(tree),
            b"dirs" => {
                let HostFacts { snapshot_bytes, log_bytes, .. } = self.host;
                format!("datadir_size: {snapshot_bytes}\nlogdir_size: {log_bytes}\n")
            }
            b"srst" => {
                self.statistics = Statistics::default();
                "Server stats reset.\n".to_string()
            }
            b"crst" => {
                self.connections.values_mut().for_each(|c| c.statistics.reset());
                "Connection stats reset.\n".to_string()
            }
            _ => closed(word),
        }
    }

    pub(super) fn mode(&self) -> &'static str {
        match (self.host.voters, self.leader, self.part) {
            (_, None, _) if self.config.read_only_mode => "read-only",
            (_, _, Part::Observer) => "observer",
            (1, Some(_), _) if self.observers == 0 => "standalone",
            (_, Some(leader), _) if leader == self.config.node => "leader",
            _ => "follower",
        }
    }

    /// Whether the server is standalone, in which case it reports no role or peers.
    pub(super) fn is_alone(&self) -> bool {
        self.mode() == "standalone"
    }

    fn conf(&self, tree: &Tree) -> String {
        let mut text = String::new();
        for (key, value) in &self.config.conf {
            let _ = writeln!(text, "{key}={value}");
            let _ = match &**key {
                "dataDir" => writeln!(text, "dataDirSize={}", self.host.snapshot_bytes),
                "dataLogDir" => writeln!(text, "dataLogSize={}", self.host.log_bytes),
                "serverId" if self.is_alone() => return text,
                _ => Ok(()),
            };
        }
        let role = u8::from(self.part == Part::Observer);
        text + &format!("peerType={role}\nmembership: \n{}", self.servers(tree))
    }

    /// Returns the published server list. Falls back to the configured list if none has been
    /// published.
    pub(super) fn servers(&self, tree: &Tree) -> String {
        let published = tree.znode(CONFIG).and_then(|znode| znode.data()).unwrap_or_default();
        let text = String::from_utf8_lossy(published);
        if text.is_empty() { self.config.servers.clone() } else { text.into_owned() }
    }

    /// The number of unanswered client requests.
    pub fn outstanding(&self) -> usize {
        self.connections.values().map(Connection::waiting).sum()
    }

    /// The output of `srvr` and `stat`. Monitoring agents depend on the order of the lines.
    fn srvr(&self, tree: &Tree, with_clients: bool) -> String {
        let counted = &self.statistics;
        let latencies = &counted.latencies;
        let sizes = &counted.proposals;
        let mut text = format!("Zookeeper version: {VERSION}, built on unknown\n");
        if self.mode() == "read-only" {
            text += "READ-ONLY mode; serving only read-only clients\n";
        }
        if with_clients {
            let _ = write!(text, "Clients:\n{}\n", self.clients(true));
        }
        let _ = write!(
            text,
            "Latency min/avg/max: {}/{}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\n\
             Zxid: 0x{:x}\nMode: {}\nNode count: {}\n",
            latencies.least_ms(),
            decimal(latencies.mean_ms()),
            latencies.greatest_ms(),
            counted.received,
            counted.sent,
            self.connections.len(),
            self.outstanding(),
            tree.last_zxid().0,
            self.mode(),
            tree.znodes(),
        );
        if self.mode() == "leader" {
            let _ = writeln!(text, "Proposal sizes last/min/max: {sizes}");
        }
        text
    }

    /// Formats one line for each connection.
    fn clients(&self, brief: bool) -> String {
        self.connections.values().map(|connection| client_line(connection, brief)).collect()
    }

    /// Lists the watched paths of each session.
    fn watches_by_session(&self) -> String {
        let mut text = String::new();
        for (connection, paths) in self.watches.by_connection() {
            let session = self.session_of(connection);
            let _ = writeln!(text, "0x{session:x}");
            for path in paths {
                let _ = writeln!(text, "\t{path}");
            }
        }
        text
    }

    /// Lists the sessions that watch each path.
    fn watches_by_path(&self) -> String {
        let mut text = String::new();
        for (path, connections) in self.watches.by_path() {
            let _ = writeln!(text, "{path}");
            for connection in connections {
                let _ = writeln!(text, "\t0x{:x}", self.session_of(connection));
            }
        }
        text
    }

    pub(super) fn session_of(&self, connection: ConnectionId) -> i64 {
        let session = self.connections.get(&connection).and_then(Connection::session);
        session.map_or(0, |session| session.0)
    }

    fn envi(&self) -> String {
        let version = ("zookeeper.version".to_string(), format!("{VERSION}, built on unknown"));
        let all: Vec<_> =
            std::iter::once(version).chain(self.host.environment.iter().cloned()).collect();
        format!("Environment:\n{}", lines(&all, "="))
    }
}

fn closed(word: Word) -> String {
    let word = String::from_utf8_lossy(&word);
    format!("{word} is not executed because it is not in the whitelist.\n")
}

fn lines(pairs: &[(String, String)], separator: &str) -> String {
    pairs.iter().map(|(key, value)| format!("{key}{separator}{value}\n")).collect()
}

/// Formats the line that describes a connection. The long form also shows the session and the last
/// request.
fn client_line(connection: &Connection, brief: bool) -> String {
    let counted = &connection.statistics;
    let mut text = format!(
        " /{}:{}[1](queued={},recved={},sent={}",
        connection.peer,
        connection.port,
        connection.waiting(),
        counted.received,
        counted.sent
    );
    if let (Some(session), false) = (connection.session(), brief) {
        let (opcode, xid) =
            counted.last.map_or((0, -1), |last| (last.header.opcode, last.header.xid));
        let _ = write!(
            text,
            ",sid=0x{:x},lop={},est={},to={}",
            session.0,
            operation_name(opcode),
            counted.established_unix_ms,
            connection.timeout_ms
        );
        if xid >= 0 {
            let _ = write!(text, ",lcxid=0x{xid:x}");
        }
        let (zxid, at) = counted.last.map_or((-1, 0), |last| (last.zxid.0, last.unix_ms));
        let latencies = &counted.latencies;
        let _ = write!(
            text,
            ",lzxid=0x{zxid:x},lresp={at},llat={},minlat={},avglat={},maxlat={}",
            latencies.last_ms(),
            latencies.least_ms(),
            latencies.mean_ms() as u64,
            latencies.greatest_ms()
        );
    }
    text.push_str(")\n");
    text
}

/// Rounds a number to four decimal places and formats it as Java does, for example as `0.0` or
/// `8.625`.
pub(super) fn decimal(number: f64) -> String {
    format!("{:?}", (number * 10_000.0).round() / 10_000.0)
}

#[cfg(test)]
mod tests {
    #[test]
    fn decimals_have_one_to_four_fraction_digits() {
        let numbers = [0.0, 8.625, 1.0 / 3.0, 12.0].map(super::decimal);
        assert_eq!(numbers, ["0.0", "8.625", "0.3333", "12.0"]);
    }
}
