//! Sends requests to one S3 server, and repeats them while it is away. Every request of a
//! repository is safe to repeat.

use std::io::{self, Read};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_backup::StoreError;
use quorate_cli::failure::print_message;
use quorate_http1::{Connection, Head, Response};
use quorate_runtime::os::{random_u64, unix_ms};
use quorate_runtime::threads::sync::lock;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use url::{Position, Url};

use super::errors;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a request is repeated after its first failure.
const RETRY_FOR: Duration = Duration::from_secs(120);
/// The same for a server that has not answered yet, whose address may well be wrong.
const RETRY_FIRST_FOR: Duration = Duration::from_secs(15);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How often in a row an object must fail while others can be read, to count as unreadable. With the
/// pauses, that takes about 5 s.
const LONE_FAILURES: u32 = 8;
/// The same if the server says that it is busy: about a minute.
const LONE_FAILURES_IF_BUSY: u32 = 22;

pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
    /// The server's clock.
    pub(super) unix_ms: Option<u64>,
}

pub(super) struct Client {
    server: Url,
    tls: Option<Arc<ClientConfig>>,
    idle: Mutex<Vec<Connection>>,
    has_answered: AtomicBool,
    /// Whether the operator was told that the server is away.
    is_away: AtomicBool,
    server_time_ms: AtomicU64,
    /// Once one request has given up, the others do not wait as long again.
    given_up: OnceLock<StoreError>,
}

impl Client {
    pub(super) fn new(server: &Url, tls: Option<Arc<ClientConfig>>) -> Self {
        Self {
            server: server.clone(),
            tls,
            idle: Mutex::default(),
            has_answered: false.into(),
            is_away: false.into(),
            server_time_ms: 0.into(),
            given_up: OnceLock::new(),
        }
    }

    /// The time of the latest reply.
    pub(super) fn server_time_ms(&self) -> u64 {
        self.server_time_ms.load(Relaxed)
    }

    fn authority(&self) -> &str {
        &self.server[Position::BeforeHost..Position::AfterPort]
    }

    fn head(&self, method: &str, url: &Url) -> Head {
        Head::new(format!("{method} {}", &url[Position::BeforePath..]), self.authority())
    }

    /// Whether a single attempt reads this object.
    pub(super) fn delivers(&self, url: &Url) -> bool {
        self.attempt(self.head("GET", url), &[]).is_ok_and(|reply| reply.status == 200)
    }

    /// Returns the first reply that another attempt would not change. An error is a [`StoreError`],
    /// unless the request keeps failing while `others_work`.
    pub(super) fn send(
        &self,
        method: &str,
        sign: &dyn Fn() -> Url,
        headers: &[(&str, &str)],
        body: &[u8],
        others_work: &dyn Fn() -> bool,
    ) -> io::Result<Reply> {
        let mut first_failure = None;
        let mut lone_failures = 0;
        let mut pause = PAUSE_MIN;
        while self.given_up.get().is_none() {
            let head = self.head(method, &sign());
            let head = headers.iter().fold(head, |head, (name, value)| head.with(name, value));
            let (cause, enough) = match self.attempt(head, body) {
                Ok(reply) if reply.is_busy() => (reply.describe(), LONE_FAILURES_IF_BUSY),
                Ok(reply) if reply.is_transient() => (reply.describe(), LONE_FAILURES),
                Ok(reply) => return Ok(self.note(reply)),
                Err(error) => (errors::transient_cause(&error, self.authority())?, LONE_FAILURES),
            };
            let since = *first_failure.get_or_insert_with(Instant::now);
            lone_failures = if others_work() { lone_failures + 1 } else { 0 };
            // Attempts that end with a timeout are too slow to reach the full number.
            let enough = if since.elapsed() < RETRY_FOR { enough } else { 3 };
            if lone_failures >= enough {
                return Err(errors::undelivered(&cause));
            } else if lone_failures == 0 {
                self.note_failure(&cause, since.elapsed());
            }
            std::thread::sleep(pause / 2 + pause * (random_u64().unwrap_or(0) % 100) as u32 / 200);
            pause = PAUSE_MAX.min(2 * pause);
        }
        Err(self.given_up.wait().clone().into())
    }

    fn note(&self, reply: Reply) -> Reply {
        self.has_answered.store(true, Relaxed);
        self.is_away.store(false, Relaxed);
        self.server_time_ms.store(reply.unix_ms.unwrap_or_else(unix_ms), Relaxed);
        reply
    }

    fn note_failure(&self, cause: &str, failing_for: Duration) {
        let limit = if self.has_answered.load(Relaxed) { RETRY_FOR } else { RETRY_FIRST_FOR };
        let server = self.authority();
        if failing_for >= limit {
            self.given_up.get_or_init(|| errors::away(server, cause, limit));
        } else if failing_for >= Duration::from_secs(1) && !self.is_away.swap(true, Relaxed) {
            print_message(&format!("{server}: {cause}; trying again for {} s", limit.as_secs()));
        }
    }

    fn attempt(&self, head: Head, body: &[u8]) -> io::Result<Reply> {
        let idle = lock(&self.idle).pop();
        let connection = idle.map_or_else(|| self.connect(), Ok)?;
        // If this connection is dead, the other idle ones are likely dead too.
        let mut response =
            connection.exchange(head, body).inspect_err(|_| lock(&self.idle).clear())?;
        let reply = read(&mut response)?;
        lock(&self.idle).extend(response.into_idle().filter(|_| reply.status < 300));
        Ok(reply)
    }

    fn connect(&self) -> io::Result<Connection> {
        let addresses = self.server.socket_addrs(|| None)?;
        let socket = quorate_http1::connect(&addresses[..], CONNECT_TIMEOUT, TIMEOUT)?;
        let Some(tls) = &self.tls else { return Connection::new(Box::new(socket)) };
        let host = self.server.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(tls.clone(), name).map_err(io::Error::other)?;
        Connection::new(Box::new(StreamOwned::new(session, socket)))
    }
}

fn read(response: &mut Response) -> io::Result<Reply> {
    let date = response.header("date").and_then(|text| httpdate::parse_http_date(text).ok());
    let unix_ms =
        date.and_then(|it| it.duration_since(UNIX_EPOCH).ok()).map(|it| it.as_millis() as u64);
    let length = response.header("content-length").and_then(|it| it.parse().ok());
    let mut body = Vec::with_capacity(length.unwrap_or(0_usize).min(8 << 20));
    response.read_to_end(&mut body)?;
    Ok(Reply { status: response.status, body, unix_ms })
}
