//! Connection pooling, failover and retries. This module decides whether a request succeeded, was
//! refused or has an unknown outcome.

use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_http1::{Connection, Framing, Head, Response, connect, is_malformed};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::{Error, Result};
use super::request::{Request, RequestId, percent_encoded};
use crate::{Tls, is_distrust, through};

const IDLE_CONNECTIONS_MAX: usize = 64;
/// How long a connection may sit idle and still be reused. Servers eventually close idle
/// connections, and a change sent on a closed connection would have an unknown outcome.
const IDLE_TIME_MAX: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: u64 = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait before retrying once every server has failed.
/// A node says this if the file system is down on all nodes until an operator acts. The request may
/// be the cause, so it is not repeated.
const PARKED: &str = "the service is parked";
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The settings of a client.
#[derive(Clone)]
pub struct Options {
    /// The user name for clusters without authentication. Defaults to `HADOOP_USER_NAME`, or to the
    /// login name if that is unset.
    pub user: String,
    /// An access token.
    pub token: Option<String>,
    /// TLS settings, or `None` for plaintext.
    pub tls: Option<Tls>,
    /// How long to keep retrying a failed request. If a node does not respond within half of this
    /// time, the client tries another node.
    pub timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        let user = std::env::var("HADOOP_USER_NAME").or_else(|_| std::env::var("USER"));
        let user = user.ok().or_else(login_name).unwrap_or_else(|| "dr.who".to_owned());
        Self { user, token: None, tls: None, timeout: Duration::from_secs(30) }
    }
}

/// Looks up the login name in `/etc/passwd`, because `USER` is often unset in containers and cron
/// jobs.
fn login_name() -> Option<String> {
    let uid = std::fs::metadata("/proc/self").ok()?.uid().to_string();
    let accounts = std::fs::read_to_string("/etc/passwd").ok()?;
    let account = accounts.lines().find(|line| line.split(':').nth(2) == Some(&uid))?;
    account.split(':').next().map(str::to_owned)
}

impl fmt::Debug for Options {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Options").field("user", &self.user).finish_non_exhaustive()
    }
}

/// A file system client. Clones share a connection pool, and a client can be used from many threads
/// at once.
#[derive(Clone, Debug)]
pub struct Files(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    servers: Vec<String>,
    options: Options,
    pool: Mutex<Pool>,
}

#[derive(Debug, Default)]
struct Pool {
    /// The index of the current server. All requests go to this server until it fails.
    current: usize,
    /// Idle connections to the current server, and when each was last used.
    idle: Vec<(Connection, Instant)>,
    ids: Vec<RequestId>,
    has_had_reply: bool,
}

/// The result of one attempt. An error in the outer `Result` is returned to the caller. An error in
/// the inner `Result` makes the client try another server.
pub(super) type Attempt<T> = Result<io::Result<T>>;

impl Files {
    /// Creates a client for nodes given as `HOST:PORT`. It connects on first use, starting with the first node.
    pub fn new(servers: &[impl AsRef<str>], options: Options) -> Self {
        let servers = servers.iter().map(|server| server.as_ref().to_owned()).collect();
        Self(Arc::new(Shared { servers, options, pool: Mutex::default() }))
    }

    /// The addresses of the nodes.
    pub fn servers(&self) -> &[String] {
        &self.0.servers
    }

    /// The name of the user.
    pub fn user(&self) -> &str {
        &self.0.options.user
    }

    /// The settings of this client.
    pub fn options(&self) -> &Options {
        &self.0.options
    }

    /// Sends a read-only request, and decodes the part of the reply that the JSON pointer selects.
    pub(super) fn query<T: DeserializeOwned>(&self, request: Request, pointer: &str) -> Result<T> {
        decode(&mut self.call(&request, &[])?, pointer).map_err(Error::Unreachable)
    }

    /// Applies a change exactly once.
    pub(super) fn change(&self, request: Request, body: &[u8]) -> Result<Value> {
        self.with_id(|id| self.call(&request.with_id(id), body))
    }

    /// Calls `send` with an unused request id. Client ids are reused, because the cluster keeps
    /// state in memory for each one.
    pub(super) fn with_id<T>(&self, send: impl FnOnce(RequestId) -> Result<T>) -> Result<T> {
        let id = self.pool().ids.pop().map_or_else(RequestId::random, Ok)?;
        let outcome = send(id);
        self.pool().ids.push(id.next());
        outcome
    }

    pub(super) fn call(&self, request: &Request, body: &[u8]) -> Result<Value> {
        self.retry(request, |connection| self.reply(self.exchange(connection, request, body)))
    }

    /// Runs `attempt` against each server in turn, until an attempt returns a final result or the
    /// timeout expires.
    pub(super) fn retry<T>(
        &self,
        request: &Request,
        mut attempt: impl FnMut(Connection) -> Attempt<T>,
    ) -> Result<T> {
        self.check_options()?;
        let mut is_in_doubt = request.is_in_doubt;
        let mut failing_since = None;
        let mut failures = 0;
        loop {
            let (server, connection) = self.connection();
            let error = match connection.map(&mut attempt) {
                Ok(Ok(Ok(value))) => return Ok(value),
                Ok(Err(error)) => return Err(if is_in_doubt { after_doubt(error) } else { error }),
                Ok(Ok(Err(error))) => {
                    is_in_doubt |= request.is_change() && !is_distrust(&error);
                    error
                }
                Err(error) => error,
            };
            let error = self.fail_over(server, error);
            failures += 1;
            let has_tried_all = failures % self.servers().len() == 0;
            // Give up early if no node has ever answered, because the addresses are probably wrong.
            let should_give_up = has_tried_all && !is_in_doubt && !self.pool().has_had_reply;
            let is_parked = error.to_string().contains(PARKED);
            if should_give_up
                || is_parked
                || self.record_failure_and_check_timeout(&mut failing_since)
            {
                return Err(if is_in_doubt { Error::Unknown } else { Error::Unreachable }(error));
            }
            if has_tried_all {
                std::thread::sleep(RETRY_PAUSE);
            }
        }
    }

    /// Records a failure and returns whether the retry timeout has expired. The timeout is measured
    /// from the first failure.
    pub(super) fn record_failure_and_check_timeout(
        &self,
        failing_since: &mut Option<Instant>,
    ) -> bool {
        failing_since.get_or_insert_with(Instant::now).elapsed() >= self.options().timeout
    }

    /// Moves on to the next server, and adds the failed server's address to the error.
    pub(super) fn fail_over(&self, server: usize, error: io::Error) -> io::Error {
        let mut pool = self.pool();
        if pool.current == server {
            pool.current = (server + 1) % self.servers().len();
            pool.idle.clear();
        }
        let address = &self.servers()[server];
        let error = if is_malformed(&error) { malformed() } else { error };
        match error.kind() {
            _ if is_distrust(&error) => error,
            ErrorKind::WouldBlock => {
                io::Error::new(ErrorKind::TimedOut, format!("{address}: timed out"))
            }
            kind => io::Error::new(kind, format!("{address}: {error}")),
        }
    }

    pub(super) fn exchange(
        &self,
        connection: Connection,
        request: &Request,
        body: &[u8],
    ) -> io::Result<Response> {
        let head = self.head(&connection, request);
        connection.exchange(head, body)
    }

    pub(super) fn head(&self, to: &Connection, request: &Request) -> Head {
        let Request { method, target, .. } = request;
        // A token names its user. WebHDFS still checks this parameter, in which it allows no `@`.
        let short = self.user().split_once('@').filter(|_| self.options().token.is_some());
        let user = percent_encoded(short.map_or(self.user(), |(name, _)| name));
        Head::new(format_args!("{method} {target}&user.name={user}"), &self.servers()[to.server])
            .with_token(self.options().token.as_deref())
    }

    /// Reads a response whose body is JSON or empty.
    pub(super) fn reply(&self, response: io::Result<Response>) -> Attempt<Value> {
        Ok(self.successful(response)?.and_then(|response| self.read_json(response)))
    }

    /// Returns the response if it is successful, and converts it to an error otherwise.
    pub(super) fn successful(&self, response: io::Result<Response>) -> Attempt<Response> {
        let Ok(response) = response else { return Ok(response) };
        if response.framing == Framing::Close {
            return Ok(Err(malformed()));
        }
        self.pool().has_had_reply = true;
        let status = response.status;
        if response.is_success() {
            return Ok(Ok(response));
        }
        let reply = match self.read_json(response) {
            Err(error) if error.kind() != ErrorKind::InvalidData => return Ok(Err(error)),
            reply => reply.unwrap_or_default(),
        };
        let field = |name| reply["RemoteException"][name].as_str();
        let unexplained = || format!("HTTP status {status}: {}", malformed());
        let message = field("message").map_or_else(unexplained, str::to_owned);
        match (status, field("exception").unwrap_or("IOException")) {
            (500.., _) | (_, "RetriableException") => Ok(Err(io::Error::other(message))),
            (_, exception) => Err(Error::refused(exception, message)),
        }
    }

    /// Returns the connection to the pool if the response body has been fully read.
    pub(super) fn release(&self, response: Response) {
        let mut pool = self.pool();
        if response.server() == pool.current && pool.idle.len() < IDLE_CONNECTIONS_MAX {
            pool.idle.extend(response.into_idle().map(|idle| (idle, Instant::now())));
        }
    }

    /// Connects to a server. A read or write fails if it makes no progress for `timeout`.
    pub(super) fn dial(&self, server: usize, timeout: Duration) -> io::Result<Connection> {
        let address = &self.servers()[server];
        let socket = connect(address, timeout.min(CONNECT_TIMEOUT), timeout)?;
        let mut connection =
            Connection::new(through(self.options().tls.as_ref(), address, socket)?)?;
        connection.server = server;
        Ok(connection)
    }

    fn read_json(&self, mut response: Response) -> io::Result<Value> {
        let mut body = Vec::new();
        response.by_ref().take(REPLY_BYTES_MAX).read_to_end(&mut body)?;
        self.release(response);
        if body.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&body).map_err(|_| malformed())
    }

    fn connection(&self) -> (usize, io::Result<Connection>) {
        let (server, idle) = {
            let mut pool = self.pool();
            let oldest = pool.idle.partition_point(|(_, used)| used.elapsed() > IDLE_TIME_MAX);
            pool.idle.drain(..oldest);
            (pool.current, pool.idle.pop().map(|(idle, _)| idle))
        };
        (server, idle.map_or_else(|| self.dial(server, self.options().timeout / 2), Ok))
    }

    fn check_options(&self) -> Result<()> {
        if self.servers().is_empty() {
            return Err(Error::invalid("the list of servers is empty".to_owned()));
        }
        let token = self.options().token.as_deref().unwrap_or_default();
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::invalid("the token is not one word of ASCII".to_owned()));
        }
        Ok(())
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn malformed() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the reply is not from a WebHDFS port of Quorate")
}

/// Decodes the part of a reply that the JSON pointer selects.
pub(super) fn decode<T: DeserializeOwned>(reply: &mut Value, pointer: &str) -> io::Result<T> {
    let part = reply.pointer_mut(pointer).ok_or_else(malformed)?;
    Ok(serde_json::from_value(part.take())?)
}

/// Classifies the error from a retry when an earlier attempt had an unknown outcome. If the master
/// refused the request, no attempt with that id took effect. If only an individual node refused it,
/// the earlier attempt may still have succeeded.
fn after_doubt(error: Error) -> Error {
    match error.exception() {
        None | Some("IOException" | "SecurityException") => Error::Unknown(error.into()),
        Some(_) => error,
    }
}
