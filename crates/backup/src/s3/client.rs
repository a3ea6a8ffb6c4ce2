//! Sends requests to one S3 server, and retries them while it is unavailable. Every request of a repository
//! is safe to retry.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use http::request::Parts;

use super::bucket::{Bucket, Request};
use super::errors;
use crate::shell::random_u64;
use crate::store::reached;
use crate::{Shell, StoreError};

/// How long a request is retried after its first failure.
const RETRY_FOR: Duration = Duration::from_secs(120);
/// The shorter limit for a server that has never answered, because its address may be wrong.
const RETRY_FIRST_FOR: Duration = Duration::from_secs(15);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// An object counts as unreadable after this many consecutive failures during which other objects can be
/// read. With the backoff, that takes about 5 s.
const LONE_FAILURES: u32 = 8;
/// The higher threshold for a server that reports that it is busy. Reaching it takes about a minute.
const LONE_FAILURES_IF_BUSY: u32 = 22;

/// Carries requests to an S3 server.
pub trait S3Transport: Send + Sync {
    /// Sends a signed request once. The error is a [`StoreError`] if another attempt cannot help.
    fn exchange(&self, head: &Parts, body: &[u8]) -> io::Result<Reply>;
}

/// A whole reply of an S3 server.
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// The object, the listing or the error.
    pub body: Vec<u8>,
    /// The server's clock.
    pub unix_ms: Option<u64>,
}

pub(super) struct Client {
    pub(super) bucket: Bucket,
    transport: Box<dyn S3Transport>,
    shell: Box<dyn Shell>,
    has_answered: AtomicBool,
    /// Whether the operator has been told that the server is unavailable.
    is_away: AtomicBool,
    server_time_ms: AtomicU64,
    /// The error of the first request that ran out of retries. All other requests then fail with it at once.
    given_up: OnceLock<StoreError>,
}

impl Client {
    pub(super) fn new(
        bucket: Bucket,
        transport: Box<dyn S3Transport>,
        shell: Box<dyn Shell>,
    ) -> Self {
        Self {
            bucket,
            transport,
            shell,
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

    /// Returns the body of a successful reply, or converts the reply to an error.
    pub(super) fn successful(&self, reply: Reply) -> io::Result<Vec<u8>> {
        match reply.status {
            200..300 => Ok(reply.body),
            _ => Err(errors::refusal(&reply, &self.bucket.name, self.shell.unix_ms()).into()),
        }
    }

    /// Makes one attempt. Each attempt is signed again, so that a command that was suspended does not send an
    /// expired signature.
    pub(super) fn attempt(&self, request: &Request<'_>) -> io::Result<Reply> {
        self.transport.exchange(&self.bucket.sign(request, self.shell.unix_ms())?, request.body)
    }

    /// Sends a request with retries, and returns the first reply that is not a transient failure. An error is
    /// a [`StoreError`], unless only this request keeps failing while `others_work` returns true.
    pub(super) fn send(
        &self,
        request: &Request<'_>,
        others_work: &dyn Fn() -> bool,
    ) -> io::Result<Reply> {
        let mut first_failure = None;
        let mut lone_failures = 0;
        let mut pause = PAUSE_MIN;
        while self.given_up.get().is_none() {
            let (cause, enough) = match reached(self.attempt(request))? {
                Ok(reply) if reply.is_busy() => (reply.describe(), LONE_FAILURES_IF_BUSY),
                Ok(reply) if reply.is_transient() => (reply.describe(), LONE_FAILURES),
                Ok(reply) => return Ok(self.note(reply)),
                Err(error) => (error.to_string(), LONE_FAILURES),
            };
            let since = *first_failure.get_or_insert(self.shell.now());
            lone_failures = if others_work() { lone_failures + 1 } else { 0 };
            let failing_for = self.shell.now() - since;
            // If each attempt ends in a timeout, the normal threshold would take too long to reach, so lower
            // it.
            let enough = if failing_for < RETRY_FOR { enough } else { 3 };
            if lone_failures >= enough {
                return Err(errors::undelivered(&cause));
            } else if lone_failures == 0 {
                self.note_failure(&cause, failing_for);
            }
            let jitter = random_u64(&*self.shell).unwrap_or(0) % 100;
            self.shell.sleep(pause / 2 + pause * jitter as u32 / 200);
            pause = PAUSE_MAX.min(2 * pause);
        }
        Err(self.given_up.wait().clone().into())
    }

    fn note(&self, reply: Reply) -> Reply {
        self.has_answered.store(true, Relaxed);
        self.is_away.store(false, Relaxed);
        self.server_time_ms.store(reply.unix_ms.unwrap_or_else(|| self.shell.unix_ms()), Relaxed);
        reply
    }

    fn note_failure(&self, cause: &str, failing_for: Duration) {
        let limit = if self.has_answered.load(Relaxed) { RETRY_FOR } else { RETRY_FIRST_FOR };
        let server = self.bucket.authority();
        if failing_for >= limit {
            self.given_up.get_or_init(|| errors::away(server, cause, limit));
        } else if failing_for >= Duration::from_secs(1) && !self.is_away.swap(true, Relaxed) {
            self.shell.print_message(&format!(
                "{server}: {cause}; trying again for {} s",
                limit.as_secs()
            ));
        }
    }
}
