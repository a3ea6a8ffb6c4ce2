//! Reads the body of a request, and gives up on a client that stalls.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::{Body, Frame};
use hyper::body::Incoming;
use quorate_runtime::net::{Eviction, TimeCredit};

/// How long a client may pause while sending a body.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// How far a client may fall behind the minimum rate. Amazon S3 waits as long for an idle client.
const LAG_MAX: Duration = Duration::from_secs(20);
/// An unwanted body is read and discarded until it has exceeded both this time and the byte limit below.
const DISCARD_TIME: Duration = Duration::from_secs(30);
const DISCARD_BYTES: usize = 64 << 20;

/// Why a body has ended early.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Broken {
    Stalled,
    Disconnected,
}

/// Where a body comes from. Only one that the admin port passes on is boxed.
enum Source {
    Client(Incoming),
    AdminPort(axum::body::Body),
}

impl Source {
    fn length(&self) -> Option<u64> {
        match self {
            Self::Client(body) => body.size_hint().exact(),
            Self::AdminPort(body) => body.size_hint().exact(),
        }
    }

    fn has_ended(&self) -> bool {
        match self {
            Self::Client(body) => body.is_end_stream(),
            Self::AdminPort(body) => body.is_end_stream(),
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ()>>> {
        match self {
            Self::Client(body) => Pin::new(body).poll_frame(context).map_err(drop),
            Self::AdminPort(body) => Pin::new(body).poll_frame(context).map_err(drop),
        }
    }
}

/// The unread part of a request's body.
pub(super) struct RequestBody {
    pub(super) ready: Bytes,
    rest: Option<Source>,
    /// Drops the client's connection if it stalls while others wait for its memory.
    pub(super) client: Eviction,
    /// Without a minimum rate, only the length of a pause is limited.
    credit: Option<TimeCredit>,
    pub(super) is_broken: bool,
    /// The bytes that have arrived so far.
    pub(super) received: u64,
}

impl RequestBody {
    pub(super) fn new(body: Incoming, client: Eviction) -> Self {
        Self {
            ready: Bytes::new(),
            rest: Some(Source::Client(body)),
            client,
            credit: None,
            is_broken: false,
            received: 0,
        }
    }

    pub(super) fn passed_on(body: axum::body::Body) -> Self {
        Self { rest: Some(Source::AdminPort(body)), ..Self::whole(Bytes::new()) }
    }

    pub(super) fn whole(ready: Bytes) -> Self {
        Self {
            ready,
            rest: None,
            client: Eviction::default(),
            credit: None,
            is_broken: false,
            received: 0,
        }
    }

    /// Makes the body fail if it arrives too slowly. WebHDFS has no such limit, because programs
    /// stream their output to it as they produce it.
    pub(super) fn require_minimum_rate(&mut self) {
        self.credit = Some(TimeCredit::new(PAUSE_MAX).starting_with(LAG_MAX));
    }

    /// Returns the number of bytes remaining, or `None` if the body uses chunked encoding.
    pub(super) fn length(&self) -> Option<u64> {
        let rest = self.rest.as_ref().map_or(Some(0), Source::length);
        Some(self.ready.len() as u64 + rest?)
    }

    /// Waits until more data is available. Returns false at the end of the body. This method is
    /// cancel safe.
    pub(super) async fn wait_for_bytes(&mut self) -> Result<bool, Broken> {
        while self.ready.is_empty() {
            let Some(rest) = self.rest.as_mut().filter(|rest| !rest.has_ended()) else {
                return Ok(false);
            };
            let mut pause = TimeCredit::new(PAUSE_MAX);
            let credit = self.credit.as_mut().unwrap_or(&mut pause);
            match credit.wait(poll_fn(|context| rest.poll(context))).await {
                Some(Some(Ok(frame))) => {
                    self.ready = frame.into_data().unwrap_or_default();
                    self.received += self.ready.len() as u64;
                    credit.earn(self.ready.len() as u64);
                }
                Some(None) => self.rest = None,
                Some(Some(Err(()))) => return Err(self.fail(Broken::Disconnected)),
                None => return Err(self.fail(Broken::Stalled)),
            }
        }
        Ok(true)
    }

    fn fail(&mut self, cause: Broken) -> Broken {
        self.rest = None;
        self.is_broken = true;
        cause
    }

    /// Reads and discards the rest of the body, because many clients send the whole body before
    /// they read the reply.
    pub(super) async fn discard(mut self) {
        self.require_minimum_rate();
        let began = Instant::now();
        let mut discarded = 0;
        while (discarded < DISCARD_BYTES || began.elapsed() < DISCARD_TIME)
            && self.wait_for_bytes().await == Ok(true)
        {
            discarded += std::mem::take(&mut self.ready).len();
        }
    }
}
