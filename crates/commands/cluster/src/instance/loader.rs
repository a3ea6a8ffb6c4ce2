//! Sends pipelined requests to an instance, and retries them on another node after an error or a timeout.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use quorate_cli::admin::user_token;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::resp::{Connection, Reply, encode};
use quorate_cli::servers::Endpoints;
use quorate_cli::target::Api;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::backup::Cluster;

/// How long requests are retried after their first failure.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// The initial timeout for a login or a reply. It grows by a third of the elapsed time.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// The errors of an instance that is starting, has lost a replica, or has not heard of the newest level.
const TRANSIENT: [&str; 7] = [
    "LOADING",
    "TRYAGAIN",
    "CLUSTERDOWN",
    "MASTERDOWN",
    "NOREPLICAS",
    "MOVED",
    "ERR 'replay' is available",
];

pub(super) struct Loader {
    name: String,
    servers: Endpoints,
    runtime: Runtime,
    secret: String,
    connection: Option<Connection>,
    /// The number of failed attempts, which selects the node.
    failures: usize,
}

impl Loader {
    pub(super) fn new(cluster: &Cluster, name: &str) -> Result<Self, Failure> {
        let runtime = quorate_cli::process::runtime();
        Ok(Self {
            name: name.into(),
            servers: cluster.survey.endpoints(Api::Redis)?,
            runtime: runtime
                .map_err(|error| Failure::new(Kind::Data, "start", error, "nothing was created"))?,
            secret: String::new(),
            connection: None,
            failures: 0,
        })
    }

    /// Waits until no node serves the deleted instance of this name, so that the keys cannot be routed to it.
    pub(super) fn wait_until_deleted(&mut self, password: Option<&str>) -> Result<(), Failure> {
        self.choose_secret(password)?;
        let deadline = Instant::now() + TIMEOUT;
        for node in 0..self.servers.addresses.len() {
            while self.connect(node, TIMEOUT / 6).is_ok() {
                if Instant::now() > deadline {
                    let cause =
                        format!("{} still serves the unfinished one", self.servers.address(node));
                    return Err(self.failure(Kind::Unreachable, cause));
                }
                std::thread::sleep(PAUSE);
            }
        }
        Ok(())
    }

    /// Waits until all shards of the new instance accept writes, and makes sure that no shard evicts keys.
    pub(super) fn log_in(&mut self, password: Option<&str>) -> Result<(), Failure> {
        self.choose_secret(password)?;
        self.call("the policy", &["CONFIG", "SET", "maxmemory-policy", "noeviction"])
    }

    fn choose_secret(&mut self, password: Option<&str>) -> Result<(), Failure> {
        let secret = password.or_else(|| self.servers.tls.as_ref().and(user_token()));
        let missing = "there is no token to log in with; give --cluster an administrator's folder";
        self.secret = secret.ok_or_else(|| self.failure(Kind::Usage, missing))?.into();
        Ok(())
    }

    /// Runs a command that must succeed. `subject` names it in a failure.
    pub(super) fn call(
        &mut self,
        subject: &str,
        command: &[impl AsRef<[u8]>],
    ) -> Result<(), Failure> {
        let reply = self.try_call(command)?.map(drop);
        reply.map_err(|error| self.failure(Kind::Refused, format!("{subject}: {error}")))
    }

    pub(super) fn try_call(&mut self, command: &[impl AsRef<[u8]>]) -> Result<Reply, Failure> {
        Ok(self.exchange(&[&encode(command)])?.remove(0))
    }

    pub(super) fn failure(&self, kind: Kind, cause: impl Display) -> Failure {
        let name = &self.name;
        let help = format!(
            "the instance is marked as loading, and admits no application; repeat the command to load it anew, or run `quorate redis delete {name}`"
        );
        Failure::new(kind, format!("load the Redis instance {name}"), cause, help)
    }

    /// Returns a reply for each request. They are repeated together, so they must be idempotent.
    pub(super) fn exchange(&mut self, requests: &[&[u8]]) -> Result<Vec<Reply>, Failure> {
        let began = Instant::now();
        loop {
            let cause = match self.attempt(requests, REPLY_TIMEOUT + began.elapsed() / 3) {
                Ok(replies) => return Ok(replies),
                Err(cause) => cause,
            };
            if began.elapsed() > TIMEOUT {
                let server = self.servers.address(self.failures);
                return Err(self.failure(Kind::Unreachable, format!("{server}: {cause}")));
            }
            self.failures += 1;
            std::thread::sleep(PAUSE);
        }
    }

    fn attempt(&mut self, requests: &[&[u8]], wait_max: Duration) -> io::Result<Vec<Reply>> {
        let connection = self.connection.take();
        let mut connection =
            connection.map_or_else(|| self.connect(self.failures, wait_max), Ok)?;
        requests.iter().for_each(|request| connection.output.extend_from_slice(request));
        let mut replies = Vec::new();
        for _ in requests {
            let reply = async { timeout(wait_max, connection.receive()).await? };
            match self.runtime.block_on(reply)? {
                Err(error) if TRANSIENT.iter().any(|code| error.starts_with(code)) => {
                    return Err(io::Error::other(error));
                }
                reply => replies.push(reply),
            }
        }
        self.connection = Some(connection);
        Ok(replies)
    }

    /// A node refuses the login until it has learned of the instance, so every refusal is retried.
    fn connect(&self, node: usize, wait_max: Duration) -> io::Result<Connection> {
        let user = format!("quorate.{}", self.name);
        let connect = async {
            let mut connection = Connection::dial(&self.servers, node).await?;
            connection.call(&["AUTH", &user, &self.secret]).await?.map_err(io::Error::other)?;
            Ok(connection)
        };
        self.runtime.block_on(async { timeout(wait_max, connect).await? })
    }
}
