//! `quorate bench sessions`: opens thousands of idle sessions and kills the leader. It then
//! measures how quickly the sessions reconnect and whether any of them expire.

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::cluster::{ClusterFile, NodeEntry, Readiness, ask_status};
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::servers::Endpoints;
use quorate_cli::units;
use quorate_contracts::Random;
use quorate_zookeeper::wire::{ConnectRequest, JuteReader, ReplyHeader, opcode, xid};
use serde_json::json;

use super::zk_connection::Connection;

/// Open idle sessions, kill the leader, and report the reconnect time and any expired sessions
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench sessions                          open 10,000 sessions on the local cluster and kill its leader
  quorate bench sessions --at-leader              force every session to reconnect
  quorate bench sessions --sessions 3000 --json

The killed node stays down. Restart it with `quorate node start`.")]
pub(crate) struct Sessions {
    /// Cluster directory
    #[arg(long, value_name = "DIR", default_value = "quorate-data")]
    dir: PathBuf,

    /// Number of sessions
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    sessions: usize,

    /// Session timeout. A bare number is in milliseconds
    #[arg(long = "session-timeout", value_name = "DURATION", default_value = "20s")]
    #[arg(value_parser = units::MILLISECONDS.parser::<u32>(..))]
    timeout_ms: u32,

    /// How long to keep sessions open after the failover. Set this above the session timeout so
    /// that lost sessions expire
    #[arg(long, value_name = "DURATION", default_value = "25s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    hold: u64,

    /// Connect all sessions to the leader instead of spreading them across servers
    #[arg(long)]
    at_leader: bool,

    /// Connect to the TLS ports. The admin ports must use TLS too (see `quorate help credentials` for
    /// certificate settings)
    #[arg(long)]
    tls: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The timeout for opening all sessions, and for reconnecting them.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(5);
/// The longest pause before a client tries the next server.
const PAUSE_MAX_MS: u64 = 100;
/// The maximum number of sessions being opened at once.
const AT_ONCE: usize = 200;

/// State shared by all sessions.
#[derive(Default)]
struct Census {
    /// Sessions that are currently connected.
    served: usize,
    expired: usize,
    /// Connections that were lost.
    lost: usize,
    /// How long each reconnect took.
    gaps: Vec<Duration>,
    closing: bool,
}

type Shared = Rc<RefCell<Census>>;

/// One session.
struct Session {
    id: i64,
    password: Vec<u8>,
    last_zxid: i64,
    servers: Rc<Endpoints>,
    server: usize,
    timeout_ms: u32,
    random: Random,
    census: Shared,
}

/// The results of the failover.
struct FailoverResults {
    opened_in: Duration,
    /// The number of sessions that lost their connection to a server.
    struck: usize,
    over_in: Duration,
    longest_gap: Duration,
    expired: usize,
    /// The number of sessions that a server reports at the end of the run.
    counted: usize,
}

impl Sessions {
    pub(crate) fn run(&self) -> Result<Done, Failure> {
        let members: Vec<_> = ClusterFile::read(&self.dir)?.members().cloned().collect();
        let storm = super::runtime()?.block_on(self.measure(&members))?;
        self.report(&storm);
        Ok(if storm.expired == 0 { Done::Yes } else { Done::No })
    }

    fn servers(&self, nodes: &[NodeEntry]) -> Result<Vec<String>, Failure> {
        let address =
            |node: &NodeEntry| if self.tls { node.zookeeper_tls } else { Some(node.zookeeper) };
        let servers: Option<_> =
            nodes.iter().map(|node| Some(address(node)?.to_string())).collect();
        let help = "start it with `[zookeeper.tls]` in its configuration";
        servers.ok_or_else(|| {
            Failure::new(
                Kind::Unreachable,
                "open sessions over TLS",
                "the cluster has no TLS ports",
                help,
            )
        })
    }

    async fn measure(&self, nodes: &[NodeEntry]) -> Result<FailoverResults, Failure> {
        let addresses = self.servers(nodes)?;
        let tls = quorate_cli::admin::tls(self.tls)?;
        let servers = Rc::new(Endpoints { addresses, tls });
        let census = Shared::default();
        let leader = leader(nodes)?;
        let first =
            if self.at_leader { nodes.iter().position(|node| node.id == leader.id) } else { None };
        let began = Instant::now();
        for number in 0..self.sessions {
            let session = Session {
                id: 0,
                password: vec![0; 16],
                last_zxid: 0,
                servers: servers.clone(),
                server: first.unwrap_or(number),
                timeout_ms: self.timeout_ms,
                random: Random::new(number as u64),
                census: census.clone(),
            };
            tokio::task::spawn_local(session.live());
            if number.is_multiple_of(AT_ONCE) {
                self.wait(&census, "open all sessions", number.saturating_sub(AT_ONCE)).await?;
            }
        }
        self.wait(&census, "open all sessions", self.sessions).await?;
        let opened_in = began.elapsed();
        print_message(&format!(
            "{} sessions opened in {:.1} s",
            self.sessions,
            opened_in.as_secs_f64()
        ));
        print_message(&format!("kill -9 of node {}, which leads", leader.id.0));
        quorate_cli::process::send(leader.pid, rustix::process::Signal::KILL);
        let killed = Instant::now();
        while census.borrow().lost == 0 && killed.elapsed() < TIMEOUT {
            tokio::time::sleep(POLL).await;
        }
        self.wait(&census, "serve all sessions again", self.sessions).await?;
        let over_in = killed.elapsed();
        tokio::time::sleep(Duration::from_secs(self.hold)).await;
        let alive = nodes.iter().filter(|node| node.id != leader.id);
        let counted = alive
            .filter_map(|node| ask_status::<Readiness>(node.admin).ok())
            .map(|s| s.services.sessions)
            .max();
        let storm = {
            let census = census.borrow();
            FailoverResults {
                opened_in,
                struck: census.lost,
                over_in,
                longest_gap: census.gaps.iter().max().copied().unwrap_or_default(),
                expired: census.expired,
                counted: counted.unwrap_or_default(),
            }
        };
        census.borrow_mut().closing = true;
        self.wait_until(&census, "close all sessions", |census| census.served == 0).await?;
        Ok(storm)
    }

    /// Waits until `wanted` sessions are connected or have expired.
    async fn wait(&self, census: &Shared, what: &str, wanted: usize) -> Result<(), Failure> {
        self.wait_until(census, what, |census| census.served + census.expired >= wanted).await
    }

    async fn wait_until(
        &self,
        census: &Shared,
        what: &str,
        done: impl Fn(&Census) -> bool,
    ) -> Result<(), Failure> {
        let end = Instant::now() + TIMEOUT;
        while !done(&census.borrow()) {
            if Instant::now() > end {
                let served = census.borrow().served;
                let cause = format!("{served} of {} are served after {TIMEOUT:?}", self.sessions);
                let help = "check the nodes' logs and the limit of open files (`ulimit -n`)";
                return Err(Failure::new(Kind::Unreachable, what, cause, help));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    fn report(&self, storm: &FailoverResults) {
        if self.json {
            let report = json!({
                "sessions": self.sessions,
                "opened_in_s": storm.opened_in.as_secs_f64(),
                "struck": storm.struck,
                "all_served_after_s": storm.over_in.as_secs_f64(),
                "longest_gap_s": storm.longest_gap.as_secs_f64(),
                "expired": storm.expired,
                "counted_by_a_server": storm.counted,
            });
            return print_result(&report.to_string());
        }
        print_result(&format!(
            "{} of {} sessions lost their server; all are served again {:.2} s after the kill (longest wait of one: {:.2} s)\n\
             {} expired; a server counts {} sessions {} s later",
            storm.struck,
            self.sessions,
            storm.over_in.as_secs_f64(),
            storm.longest_gap.as_secs_f64(),
            storm.expired,
            storm.counted,
            self.hold
        ));
    }
}

impl Session {
    async fn live(mut self) {
        let mut lost: Option<Instant> = None;
        loop {
            if let Ok(connection) = self.join().await {
                if self.id == 0 {
                    self.census.borrow_mut().expired += 1;
                    return;
                }
                {
                    let mut census = self.census.borrow_mut();
                    census.served += 1;
                    census.gaps.extend(lost.map(|lost| lost.elapsed()));
                }
                let closed = self.ping_until_done(connection).await;
                let mut census = self.census.borrow_mut();
                census.served -= 1;
                if closed {
                    return;
                }
                census.lost += 1;
                lost = Some(Instant::now());
            }
            self.server += 1 + self.random.below(2) as usize;
            let pause = self.random.between(1, PAUSE_MAX_MS);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Connects to the next server and attaches the session. If the session has expired, its id is
    /// set to 0.
    async fn join(&mut self) -> io::Result<Connection> {
        let request = ConnectRequest {
            last_zxid_seen: self.last_zxid,
            timeout_ms: self.timeout_ms as i32,
            session: self.id,
            password: self.password.clone(),
            read_only: Some(false),
        };
        let timeout = Duration::from_millis(self.timeout_ms.into()) / 3;
        let joined = tokio::time::timeout(timeout, async {
            // Reserve no read buffer, because there are thousands of idle sessions.
            let mut connection = Connection::new(self.servers.dial(self.server).await?, 0);
            let response = connection.greet(&request).await?;
            self.id = response.session;
            self.password = response.password.to_vec();
            Ok(connection)
        });
        joined.await?
    }

    /// Pings until the connection is lost or the run ends. Returns whether the run has ended.
    async fn ping_until_done(&mut self, mut connection: Connection) -> bool {
        let third = Duration::from_millis(u64::from(self.timeout_ms) / 3);
        loop {
            let wait = third.min(Duration::from_millis(1_000 + self.random.below(1_000)));
            match tokio::time::timeout(wait, connection.packet()).await {
                Ok(Ok(packet)) => {
                    if let Ok(header) = ReplyHeader::decode(&mut JuteReader::new(&packet)) {
                        self.last_zxid = self.last_zxid.max(header.zxid.0);
                    }
                    continue;
                }
                Ok(Err(_)) => return false,
                Err(_) => {}
            }
            let closing = self.census.borrow().closing;
            let (xid, opcode) =
                if closing { (1, opcode::CLOSE_SESSION) } else { (xid::PING, opcode::PING) };
            if connection.send_header(xid, opcode).await.is_err() {
                return false;
            }
            if closing {
                // Wait until the server replies or closes the connection.
                let _ = connection.packet().await;
                return true;
            }
        }
    }
}

fn leader(nodes: &[NodeEntry]) -> Result<&NodeEntry, Failure> {
    let leads = |node: &&NodeEntry| {
        ask_status::<Readiness>(node.admin)
            .is_ok_and(|s| s.groups.first().is_some_and(|group| group.role.is_leader()))
    };
    nodes.iter().find(leads).ok_or_else(|| failed(&"no node leads"))
}

fn failed(cause: &dyn std::fmt::Display) -> Failure {
    let help = "is the cluster running? start it with `quorate up`";
    Failure::new(Kind::Unreachable, "measure a reconnection storm", cause, help)
}
