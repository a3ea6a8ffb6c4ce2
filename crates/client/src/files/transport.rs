//! Failover and retries. This module decides whether a request succeeded, was
//! refused or has an unknown outcome.

use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_http1::{Client, Head, Response, SendError, Server, head, is_malformed};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::{Error, Result};
use super::request::{Request, RequestId, percent_encoded};
use crate::{Tls, is_distrust};

const REPLY_BYTES_MAX: u64 = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The error text with which a node reports that the file system is down on all nodes until an operator acts.
/// The request may have caused that, so it is not retried.
const PARKED: &str = "the service is parked";
/// How long to wait before retrying once every server has failed.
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
    /// The client of the current server, with its idle connections.
    client: Option<Client>,
    ids: Vec<RequestId>,
    has_had_reply: bool,
}

/// The result of one attempt. An error in the outer `Result` is returned to the caller. An error in
/// the inner `Result` makes the client try another server.
pub(super) type Attempt<T> = Result<Result<T, SendError>>;

/// The result of sending a request.
pub(super) type Sent = Result<Response, SendError>;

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
        self.retry(request, |_, client| self.reply(client.send(self.head(request), body)))
    }

    /// Runs `attempt` with each server's index and client in turn, until an attempt returns a final
    /// result or the timeout expires.
    pub(super) fn retry<T>(
        &self,
        request: &Request,
        mut attempt: impl FnMut(usize, &Client) -> Attempt<T>,
    ) -> Result<T> {
        self.check_options()?;
        let mut is_in_doubt = request.is_in_doubt;
        let mut failing_since = None;
        let mut failures = 0;
        loop {
            let (server, client) = self.current();
            let error = match attempt(server, &client) {
                Ok(Ok(value)) => return Ok(value),
                Err(error) => return Err(if is_in_doubt { after_doubt(error) } else { error }),
                Ok(Err(SendError::Unknown(error))) => {
                    is_in_doubt |= request.is_change() && !is_distrust(&error);
                    error
                }
                Ok(Err(error)) => error.into(),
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
            pool.client = None;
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

    pub(super) fn head(&self, request: &Request) -> Head {
        let Request { method, target, .. } = request;
        // With a token, the token identifies the user. WebHDFS still validates this parameter and allows no
        // `@` in it, so send only the part before the `@`.
        let user = match self.user().split_once('@') {
            Some((name, _)) if self.options().token.is_some() => percent_encoded(name),
            _ => percent_encoded(self.user()),
        };
        head(method, &format!("{target}&user.name={user}"), self.options().token.as_deref())
    }

    /// Reads a response whose body is JSON or empty.
    pub(super) fn reply(&self, sent: Sent) -> Attempt<Value> {
        Ok(self.successful(sent)?.and_then(|it| read_json(it).map_err(SendError::Unknown)))
    }

    /// Returns the response if it is successful, and converts it to an error otherwise.
    pub(super) fn successful(&self, sent: Sent) -> Attempt<Response> {
        let failed = |error| Ok(Err(SendError::Unknown(error)));
        let response = match sent {
            Ok(response) => response,
            Err(SendError::Local(error)) => return Err(error.into()),
            Err(error) => return Ok(Err(error)),
        };
        // If a body is delimited only by the end of the connection, its truncation cannot be detected.
        if response.length().is_none() && !response.is_chunked() && response.status != 204 {
            return failed(malformed());
        }
        self.pool().has_had_reply = true;
        let status = response.status;
        if response.is_success() {
            return Ok(Ok(response));
        }
        let reply = match read_json(response) {
            Err(error) if error.kind() != ErrorKind::InvalidData => return failed(error),
            reply => reply.unwrap_or_default(),
        };
        let field = |name| reply["RemoteException"][name].as_str();
        let unexplained = || format!("HTTP status {status}: {}", malformed());
        let message = field("message").map_or_else(unexplained, str::to_owned);
        match (status, field("exception").unwrap_or("IOException")) {
            (500.., _) | (_, "RetriableException") => failed(io::Error::other(message)),
            (_, exception) => Err(Error::refused(exception, message)),
        }
    }

    /// A new client of a server. A read or write fails if it makes no progress for `timeout`.
    pub(super) fn client(&self, server: usize, timeout: Duration) -> Client {
        let server = Server::new(&self.servers()[server], timeout.min(CONNECT_TIMEOUT), timeout);
        Client::new(Server { tls: self.options().tls.clone(), ..server })
    }

    fn current(&self) -> (usize, Client) {
        let mut pool = self.pool();
        let server = pool.current;
        let timeout = self.options().timeout / 2;
        (server, pool.client.get_or_insert_with(|| self.client(server, timeout)).clone())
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

fn read_json(response: Response) -> io::Result<Value> {
    let mut body = Vec::new();
    response.take(REPLY_BYTES_MAX).read_to_end(&mut body)?;
    if body.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(&body).map_err(|_| malformed())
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
