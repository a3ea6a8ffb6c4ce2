//! Sends keys to an instance in pipelined batches, and moves on to another node if one fails.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use quorate_cli::admin::user_token;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::resp::{Connection, Reply, encode};
use quorate_cli::servers::Endpoints;
use quorate_cli::target::Api;
use quorate_keyspace::rdb::Rewrite;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::backup::Cluster;

const BATCH_BYTES: usize = 1 << 20;
const BATCH_COMMANDS: usize = 4_000;
/// How long to wait for one reply, and how long a batch is repeated after its first failure.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
/// The errors of an instance that is starting, has lost a replica, or is being given more memory.
const TRANSIENT: [&str; 6] =
    ["OOM command not allowed", "LOADING", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS"];
/// How far the clock of one shard may be ahead of another's.
const CLOCK_SKEW_MAX_S: i64 = 2;

pub(super) struct Loader {
    name: String,
    servers: Endpoints,
    runtime: Runtime,
    secret: String,
    connection: Option<Connection>,
    /// The number of failed attempts, which selects the node.
    failures: usize,
    batch: Batch,
    /// The number of keys by their database and the second from which they may expire.
    sent: BTreeMap<(usize, i64), u64>,
}

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    commands: usize,
    db: Option<usize>,
    /// Each key, with the number of commands up to its last one.
    keys: Vec<(Vec<u8>, usize)>,
    /// Whether it builds a value in parts. If the connection breaks, a part can still be on its
    /// way, and a second attempt would then hold it twice.
    has_parts: bool,
}

impl Batch {
    fn push(&mut self, command: &[impl AsRef<[u8]>]) {
        self.bytes.extend(encode(command));
        self.commands += 1;
    }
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
            batch: Batch::default(),
            sent: BTreeMap::new(),
        })
    }

    /// Waits until no node serves the instance that had this name, so that none sends it the keys.
    pub(super) fn wait_until_deleted(&mut self, password: Option<&str>) -> Result<(), Failure> {
        self.choose_secret(password)?;
        let deadline = Instant::now() + TIMEOUT;
        for node in 0..self.servers.addresses.len() {
            while self.connect(node).is_ok() {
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

    /// Waits until all shards of the new instance accept writes, and makes sure that none evicts.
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

    pub(super) fn add_key(
        &mut self,
        db: usize,
        key: Vec<u8>,
        rewrite: &Rewrite,
    ) -> Result<(), Failure> {
        if self.batch.db.replace(db) != Some(db) {
            self.batch.push(&["SELECT", &db.to_string()]);
        }
        rewrite.commands.iter().for_each(|command| self.batch.push(command));
        self.batch.has_parts |= rewrite.commands.len() > 1;
        self.batch.keys.push((key, self.batch.commands));
        let second = rewrite.first_deadline_ms.map_or(i64::MAX, |ms| ms / 1000);
        *self.sent.entry((db, second)).or_default() += 1;
        let is_full =
            self.batch.bytes.len() >= BATCH_BYTES || self.batch.commands >= BATCH_COMMANDS;
        if is_full { self.flush() } else { Ok(()) }
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        let replies = self.exchange(&batch)?;
        let Some((at, Err(error))) = replies.iter().enumerate().find(|(_, it)| it.is_err()) else {
            return Ok(());
        };
        let (key, _) = &batch.keys[batch.keys.partition_point(|(_, end)| *end <= at)];
        Err(self.failure(Kind::Refused, format!("key \"{}\": {error}", key.escape_ascii())))
    }

    /// Sends commands that cannot be repeated, each in its database. Returns whether each has succeeded.
    pub(super) fn send_once(
        &mut self,
        commands: &[(usize, Vec<Vec<u8>>)],
    ) -> Result<Vec<bool>, Failure> {
        let mut batch = Batch::default();
        for (db, command) in commands {
            batch.push(&["SELECT", &db.to_string()]);
            batch.push(command);
        }
        // This finds a connection that works.
        self.call("a probe", &["PING"])?;
        let mut connection = self.connection.take().expect("it has answered");
        let replies = self.runtime.block_on(send(&mut connection, &batch));
        let replies = replies.map_err(|error| self.failure(Kind::Unreachable, error))?;
        self.connection = Some(connection);
        Ok(replies.chunks(2).map(|pair| pair.iter().all(Result::is_ok)).collect())
    }

    /// Replaces the count of the keys that were sent. Each database has a number of keys, of which
    /// some may expire.
    pub(super) fn expect_keys(&mut self, databases: &[(usize, usize, usize)]) {
        self.sent.clear();
        for (db, keys, expiring) in databases {
            self.sent.insert((*db, 0), *expiring as u64);
            self.sent.insert((*db, i64::MAX), (keys - expiring) as u64);
        }
    }

    /// Sends the last keys, and fails unless each database has all that cannot have expired.
    pub(super) fn check_key_count(&mut self) -> Result<(), Failure> {
        self.flush()?;
        let mut databases = Vec::from_iter(self.sent.keys().map(|(db, _)| *db));
        databases.dedup();
        for db in databases {
            let mut batch = Batch::default();
            batch.push(&["SELECT", &db.to_string()]);
            batch.push(&["DBSIZE"]);
            batch.push(&["TIME"]);
            let replies = self.exchange(&batch)?;
            let number =
                |reply: &Reply| reply.as_ref().ok()?.first()?.as_ref()?.parse::<i64>().ok();
            let (Some(found), Some(now_s)) = (number(&replies[1]), number(&replies[2])) else {
                return Err(
                    self.failure(Kind::Refused, format!("its keys cannot be counted: {replies:?}"))
                );
            };
            let lasting =
                |from_s| self.sent.range((db, from_s)..=(db, i64::MAX)).map(|it| it.1).sum::<u64>();
            let sent = lasting(i64::MIN);
            if !(lasting(now_s + CLOCK_SKEW_MAX_S + 1)..=sent).contains(&found.cast_unsigned()) {
                let cause = format!("database {db} has {found} keys, but {sent} were sent");
                return Err(self.failure(Kind::Data, cause));
            }
        }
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
        let mut batch = Batch::default();
        batch.push(command);
        Ok(self.exchange(&batch)?.remove(0))
    }

    pub(super) fn failure(&self, kind: Kind, cause: impl Display) -> Failure {
        let name = &self.name;
        let help = format!(
            "the instance is marked as loading, and admits no application; repeat the command to load it anew, or run `quorate redis delete {name}`"
        );
        Failure::new(kind, format!("load the Redis instance {name}"), cause, help)
    }

    /// Returns a reply for each command. A batch is repeated as a whole, so it must be idempotent.
    fn exchange(&mut self, batch: &Batch) -> Result<Vec<Reply>, Failure> {
        let mut deadline = None;
        loop {
            let cause = match self.connection.take().map_or_else(|| self.connect(self.failures), Ok)
            {
                Ok(mut connection) => match self.runtime.block_on(send(&mut connection, batch)) {
                    Ok(replies) => match replies.iter().find_map(transient_error) {
                        Some(error) => error.clone(),
                        None => {
                            self.connection = Some(connection);
                            return Ok(replies);
                        }
                    },
                    Err(error) if batch.has_parts => {
                        return Err(self.failure(Kind::Unreachable, error));
                    }
                    Err(error) => error.to_string(),
                },
                Err(error) => error.to_string(),
            };
            if Instant::now() > *deadline.get_or_insert(Instant::now() + TIMEOUT) {
                let server = self.servers.address(self.failures);
                return Err(self.failure(Kind::Unreachable, format!("{server}: {cause}")));
            }
            self.failures += 1;
            std::thread::sleep(PAUSE);
        }
    }

    /// A node refuses the login until it has learned of the instance, so every refusal is retried.
    fn connect(&self, node: usize) -> io::Result<Connection> {
        let user = format!("quorate.{}", self.name);
        let connect = async {
            let mut connection = Connection::dial(&self.servers, node).await?;
            connection.call(&["AUTH", &user, &self.secret]).await?.map_err(io::Error::other)?;
            Ok(connection)
        };
        self.runtime.block_on(async { timeout(TIMEOUT / 6, connect).await? })
    }
}

async fn send(connection: &mut Connection, batch: &Batch) -> io::Result<Vec<Reply>> {
    connection.output.extend_from_slice(&batch.bytes);
    let mut replies = Vec::with_capacity(batch.commands);
    while replies.len() < batch.commands {
        replies.push(timeout(TIMEOUT, connection.receive()).await??);
    }
    Ok(replies)
}

fn transient_error(reply: &Reply) -> Option<&String> {
    reply.as_ref().err().filter(|error| TRANSIENT.iter().any(|code| error.starts_with(code)))
}
