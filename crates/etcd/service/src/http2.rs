//! The task that reads and writes the socket of one HTTP/2 connection.
//!
//! The task wakes when the socket is ready or a reply is queued. All replies from one event loop
//! iteration are sent in a single write. `quorate_etcd::http2` parses the bytes, and `calls` dispatches
//! the requests.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_etcd::http2::Event;
use quorate_etcd::{Buffers, Held};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop::has_budget_remaining;
use tokio::time::{Instant, Sleep, sleep};

use super::calls::Calls;
use super::connection_state::{ConnectionState, READ_TIMEOUT};

/// The maximum size of one read.
const READ_BYTES: usize = 64 << 10;
/// To apply backpressure, the task stops reading while this many bytes are waiting to be written to
/// the socket. Data held back by flow control does not count towards the limit.
const UNREAD_BYTES_MAX: usize = 1 << 20;
/// The lower limit that applies while the unsent replies of all clients fill their memory budget.
const UNREAD_BYTES_MIN: usize = 16 << 10;
/// How long a connection may be idle before the server pings the client.
const PING_AFTER: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

thread_local! {
    /// A read buffer shared by all connections of the thread.
    static READ: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}

/// Serves a connection until it ends. `first` holds the bytes already read from it.
pub(super) async fn serve<S>(
    stream: S,
    first: &[u8],
    replies: Buffers,
    calls: impl FnOnce(Rc<ConnectionState>) -> Calls,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let unread = replies.hold(0);
    let liveness = Liveness::new();
    let wire = ConnectionState::new(READ_TIMEOUT, replies);
    let mut socket = Socket { stream, wire: wire.clone(), calls: calls(wire), liveness, unread };
    socket.take(first);
    let ended = std::future::poll_fn(|context| socket.poll(context)).await;
    tracing::debug!(ended = %ended, "an etcd client's connection ended");
}

/// Ends the calls on drop, so that they also end if the connection's task is aborted.
impl<S> Drop for Socket<S> {
    fn drop(&mut self) {
        self.calls.end();
    }
}

struct Socket<S> {
    stream: S,
    wire: Rc<ConnectionState>,
    calls: Calls,
    liveness: Liveness,
    /// The memory of the output that the socket has not accepted.
    unread: Held,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Returns `Ready` when the connection has ended.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        if self.wire.set_waker(context.waker()) {
            self.liveness.is_armed = false;
        }
        loop {
            let written = self.write(context);
            if let Poll::Ready(Err(error)) = written {
                return Poll::Ready(error);
            }
            self.unread.resize(self.wire.state().pending().len());
            self.dispatch_events();
            if let (Some(why), true) = (self.wire.state().is_over(), written.is_ready()) {
                return Poll::Ready(io::Error::other(why));
            }
            if self.is_read_paused() {
                return self.liveness.poll(context, &self.wire); // woken once writable
            }
            match self.read(context) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(error),
                Poll::Pending => return self.liveness.poll(context, &self.wire),
            }
        }
    }

    /// Whether reading must pause until pending output is written.
    fn is_read_paused(&self) -> bool {
        let http = self.wire.state();
        let unread = http.pending().len();
        let is_full = self.unread.bytes() > UNREAD_BYTES_MIN && self.wire.replies.room() == 0;
        http.is_over().is_some() || unread > UNREAD_BYTES_MAX || is_full
    }

    /// Writes as much as possible. Returns `Ready` when all output is flushed.
    fn write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut http = self.wire.state();
        while !http.pending().is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, http.pending()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => {
                    self.liveness.heard = true; // the peer is still reading
                    http.wrote(bytes);
                    add(&self.calls.counts().sent, bytes);
                    self.calls.client().meter(|usage| usage.sent_bytes += bytes as u64);
                }
            }
        }
        // Flush even if there is no new output, because the TLS layer may have buffered data while
        // the socket was full.
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        READ.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.liveness.heard = true;
            self.take(buffer.filled());
            Poll::Ready(Ok(()))
        })
    }

    fn take(&mut self, bytes: &[u8]) {
        add(&self.calls.counts().received, bytes.len());
        self.calls.client().meter(|usage| usage.received_bytes += bytes.len() as u64);
        self.calls.client().record_activity();
        self.wire.state().receive(bytes);
        self.dispatch_events();
        self.calls.spawn_pending();
    }

    /// Dispatches the HTTP/2 events generated by earlier reads and writes.
    fn dispatch_events(&mut self) {
        loop {
            let Some(event) = self.wire.state().next_event() else { break };
            if let Event::Room { stream } | Event::Reset { stream, .. } = &event {
                self.wire.notify(*stream);
            }
            self.calls.take(event);
        }
    }
}

fn add(count: &Cell<u64>, bytes: usize) {
    count.set(count.get() + bytes as u64);
}

/// Detects a dead peer with HTTP/2 pings.
struct Liveness {
    timer: Pin<Box<Sleep>>,
    /// A copy of the timer's deadline. With thousands of connections, reading the deadline from the
    /// timer itself would cause a cache miss.
    due: Instant,
    /// Whether the task's waker is registered with the timer. If so, the timer does not have to be
    /// polled on every request.
    is_armed: bool,
    heard: bool,
    asked: bool,
}

impl Liveness {
    fn new() -> Self {
        let timer = Box::pin(sleep(PING_AFTER));
        Self { due: timer.deadline(), timer, is_armed: false, heard: false, asked: false }
    }

    /// Returns `Ready` when the peer has failed to answer a ping.
    fn poll(&mut self, context: &mut Context<'_>, wire: &ConnectionState) -> Poll<io::Error> {
        if self.is_armed && Instant::now() < self.due {
            return Poll::Pending;
        }
        while self.timer.as_mut().poll(context).is_ready() {
            self.heard = self.heard || wire.is_link_busy();
            if !self.heard && self.asked {
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
            self.asked = !std::mem::take(&mut self.heard);
            if self.asked {
                wire.output().ping();
            }
            let timeout = if self.asked { PING_TIMEOUT } else { PING_AFTER };
            self.due = Instant::now() + timeout;
            self.timer.as_mut().reset(self.due);
        }
        // If the task's cooperative budget is spent, the timer returns `Pending` without registering the waker.
        self.is_armed = has_budget_remaining();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Waker;

    use quorate_etcd::http2::PREFACE;
    use tokio::io::{BufWriter, duplex};

    use super::super::reply_limit::tests::api;
    use super::*;

    /// Returns the bytes that a new connection sends through a buffering layer such as TLS.
    /// `socket_bytes` is the size of the socket buffer.
    fn received(socket_bytes: usize) -> Vec<u8> {
        let (api, _queue) = api();
        let connection = api.connected.register("10.0.0.7:4711".parse().unwrap());
        let (mut client, socket) = duplex(socket_bytes);
        let calls = |wire| Calls::new(api, wire, None, connection.client());
        let mut served = pin!(serve(BufWriter::new(socket), PREFACE, Buffers::default(), calls));
        let mut context = Context::from_waker(Waker::noop());
        let mut bytes = [0; 256];
        let mut received = ReadBuf::new(&mut bytes);
        loop {
            assert!(served.as_mut().poll(&mut context).is_pending());
            if Pin::new(&mut client).poll_read(&mut context, &mut received).is_pending() {
                return received.filled().to_vec();
            }
        }
    }

    /// KV-8: output that TLS buffered while the socket was full is sent once the client reads again.
    #[tokio::test]
    async fn an_interrupted_flush_is_resumed() {
        let complete = received(256);
        assert!(complete.len() > 8);
        assert_eq!(received(8), complete);
    }
}
