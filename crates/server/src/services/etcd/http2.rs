//! The task that reads and writes the socket of one HTTP/2 connection.
//!
//! It wakes when the socket is ready or a reply is queued. The replies of one round share one write. `quorate_http2`
//! parses the bytes, and `calls` dispatches the requests.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use quorate_http2::{Connection, ErrorCode, Event, Limits, StreamId};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::task::coop::has_budget_remaining;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::calls::Calls;
use super::listen::READ_PATIENCE;

/// The stream limit is high because clients open thousands of watches on one connection.
const LIMITS: Limits =
    Limits { streams: 10_000, stream_window_bytes: 256 << 10, connection_window_bytes: 1 << 20 };
/// Bytes read at a time.
const READ_BYTES: usize = 64 << 10;
/// Backpressure: reading pauses while this many bytes wait for the socket. Data held back by flow control does not
/// count.
const UNREAD_BYTES_MAX: usize = 1 << 20;
/// An idle connection is pinged after this time.
const PING_AFTER: Duration = Duration::from_secs(60);
const PING_PATIENCE: Duration = Duration::from_secs(20);

thread_local! {
    /// A read buffer shared by all connections of the thread.
    static READ: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}

/// The client has gone.
#[derive(Debug)]
pub(super) struct Gone;

/// The state of an HTTP/2 connection, shared by its socket task and its request handlers.
pub(super) struct Wire {
    http: RefCell<Connection>,
    /// Wakes the socket task.
    writer: RefCell<Waker>,
    /// Handlers waiting for a change on their stream.
    listeners: RefCell<BTreeMap<StreamId, Rc<Notify>>>,
    /// A stream is reset if its client reads nothing for this long.
    patience: Duration,
}

impl Wire {
    pub(super) fn new(patience: Duration) -> Rc<Self> {
        Rc::new(Self {
            http: RefCell::new(Connection::server(LIMITS)),
            writer: RefCell::new(Waker::noop().clone()),
            listeners: RefCell::default(),
            patience,
        })
    }

    /// Borrows the connection to queue output, and wakes the socket task to send it.
    pub(super) fn say(&self) -> RefMut<'_, Connection> {
        self.writer.borrow().wake_by_ref();
        self.http.borrow_mut()
    }

    /// Borrows the connection without waking the socket task.
    pub(super) fn ask(&self) -> RefMut<'_, Connection> {
        self.http.borrow_mut()
    }

    /// Returns a signal that fires when the stream becomes writable or closes.
    pub(super) fn listen(&self, stream: StreamId) -> Rc<Notify> {
        self.listeners.borrow_mut().entry(stream).or_default().clone()
    }

    pub(super) fn listen_no_more(&self, stream: StreamId) {
        self.listeners.borrow_mut().remove(&stream);
    }

    /// Wakes the handlers waiting on a stream.
    pub(super) fn ring(&self, stream: StreamId) {
        if let Some(bell) = self.listeners.borrow().get(&stream) {
            bell.notify_waiters();
        }
    }

    /// Waits until a stream's queued data is sent. Resets the stream if the client stops reading it, because the reply
    /// may hold a permit that other calls need.
    pub(super) async fn left(&self, stream: StreamId, bell: &Notify) -> Result<(), Gone> {
        while !self.ask().has_room(stream) {
            let before = self.ask().held_back_bytes(stream);
            let is_late = timeout(self.patience, bell.notified()).await.is_err();
            if is_late && before > 0 && self.ask().held_back_bytes(stream) == before {
                self.say().reset(stream, ErrorCode::CANCEL);
            }
        }
        if self.ask().is_open(stream) { Ok(()) } else { Err(Gone) }
    }

    /// Waits until a stream is closed.
    pub(super) async fn gone(&self, stream: StreamId, bell: &Notify) {
        while self.ask().is_open(stream) {
            bell.notified().await;
        }
    }

    /// Closes all streams and wakes their handlers.
    pub(super) fn close(&self) {
        self.http.borrow_mut().receive_end();
        self.listeners.borrow().values().for_each(|bell| bell.notify_waiters());
    }

    /// Stores the socket task's waker. Returns whether it changed.
    fn woken_by(&self, waker: &Waker) -> bool {
        let mut writer = self.writer.borrow_mut();
        let is_new = !writer.will_wake(waker);
        if is_new {
            writer.clone_from(waker);
        }
        is_new
    }
}

/// Serves a connection until it ends. `first` holds the bytes already read from it.
pub(super) async fn serve<S>(stream: S, first: &[u8], calls: impl FnOnce(Rc<Wire>) -> Calls)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let wire = Wire::new(READ_PATIENCE);
    let mut socket = Socket { stream, wire: wire.clone(), calls: calls(wire), life: Life::new() };
    socket.take(first);
    let ended = std::future::poll_fn(|context| socket.poll(context)).await;
    tracing::debug!(ended = %ended, "an etcd client's connection ended");
    socket.calls.end();
}

struct Socket<S> {
    stream: S,
    wire: Rc<Wire>,
    calls: Calls,
    life: Life,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Ready when the connection is over.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        if self.wire.woken_by(context.waker()) {
            self.life.is_armed = false;
        }
        loop {
            let written = self.write(context);
            if let Poll::Ready(Err(error)) = written {
                return Poll::Ready(error);
            }
            self.events();
            if let (Some(why), true) = (self.wire.ask().is_over(), written.is_ready()) {
                return Poll::Ready(io::Error::other(why));
            }
            if self.is_deaf() {
                return self.life.poll(context, &self.wire); // the write wakes us
            }
            match self.read(context) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(error),
                Poll::Pending => return self.life.poll(context, &self.wire),
            }
        }
    }

    /// Whether reading must pause until pending output is written.
    fn is_deaf(&self) -> bool {
        let http = self.wire.ask();
        http.is_over().is_some() || http.pending().len() > UNREAD_BYTES_MAX
    }

    /// Writes as much as possible. Ready when all output is flushed.
    fn write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut http = self.wire.ask();
        if http.pending().is_empty() {
            return Poll::Ready(Ok(()));
        }
        while !http.pending().is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, http.pending()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => {
                    self.life.heard = true; // the peer reads
                    http.wrote(bytes);
                    add(&self.calls.counts().sent, bytes);
                }
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        READ.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.life.heard = true;
            self.take(buffer.filled());
            Poll::Ready(Ok(()))
        })
    }

    fn take(&mut self, bytes: &[u8]) {
        add(&self.calls.counts().received, bytes.len());
        self.calls.client().heard();
        self.wire.ask().receive(bytes);
        self.events();
        self.calls.batch_ends();
    }

    /// Dispatches the events that reads and writes produced.
    fn events(&mut self) {
        loop {
            let Some(event) = self.wire.ask().next_event() else { break };
            if let Event::Room { stream } | Event::Reset { stream, .. } = &event {
                self.wire.ring(*stream);
            }
            self.calls.take(event);
        }
    }
}

fn add(count: &Cell<u64>, bytes: usize) {
    count.set(count.get() + bytes as u64);
}

/// Detects a dead peer with HTTP/2 pings.
struct Life {
    timer: Pin<Box<Sleep>>,
    /// A copy of the timer's deadline. With thousands of connections, reading the timer would be a cache miss.
    due: Instant,
    /// The timer has the task's waker, so it need not be polled on every request.
    is_armed: bool,
    heard: bool,
    asked: bool,
}

impl Life {
    fn new() -> Self {
        let timer = Box::pin(sleep(PING_AFTER));
        Self { due: timer.deadline(), timer, is_armed: false, heard: false, asked: false }
    }

    /// Ready when the peer has failed to answer a ping.
    fn poll(&mut self, context: &mut Context<'_>, wire: &Wire) -> Poll<io::Error> {
        if self.is_armed && Instant::now() < self.due {
            return Poll::Pending;
        }
        while self.timer.as_mut().poll(context).is_ready() {
            if !self.heard && self.asked {
                return Poll::Ready(io::ErrorKind::TimedOut.into());
            }
            self.asked = !std::mem::take(&mut self.heard);
            if self.asked {
                wire.say().ping();
            }
            let patience = if self.asked { PING_PATIENCE } else { PING_AFTER };
            self.due = Instant::now() + patience;
            self.timer.as_mut().reset(self.due);
        }
        // If the task's cooperative budget is spent, the timer returns `Pending` without registering the waker.
        self.is_armed = has_budget_remaining();
        Poll::Pending
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::pin::pin;

    use bytes::Bytes;
    use quorate_http2::Field;

    use super::*;

    const PATIENCE: Duration = Duration::from_millis(10);
    /// The client's flow-control window.
    const WINDOW: u32 = 1_000;

    pub(in crate::services::etcd) fn carry(from: &mut Connection, to: &mut Connection) {
        let bytes = from.pending().to_vec();
        to.receive(&bytes);
        from.wrote(bytes.len());
    }

    /// A client and a server connection with one open request.
    pub(in crate::services::etcd) fn asked(patience: Duration) -> (Connection, Rc<Wire>, StreamId) {
        let wire = Wire::new(patience);
        let mut client = Connection::client(Limits { stream_window_bytes: WINDOW, ..LIMITS });
        let request = [
            Field::new(":method", b"POST"),
            Field::new(":scheme", b"http"),
            Field::new(":path", b"/"),
        ];
        let stream = client.open(&request, true).expect("there is room for a stream");
        carry(&mut client, &mut wire.ask());
        (client, wire, stream)
    }

    /// ZK-20, on etcd's port: a slow reader keeps its stream. A stalled reader's stream is reset and its data freed.
    #[tokio::test]
    async fn a_stream_is_given_up_once_its_client_takes_nothing() {
        let (mut client, wire, stream) = asked(PATIENCE);
        wire.say().send_head(stream, &[Field::new(":status", b"200")], false);
        wire.say().send_data(stream, Bytes::from(vec![0; 10_000]), true);
        let bell = wire.listen(stream);
        let mut left = pin!(wire.left(stream, &bell));
        let mut poll = || left.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        for _ in 0..3 {
            assert!(poll().is_pending());
            carry(&mut wire.ask(), &mut client);
            client.taken(stream, WINDOW as usize);
            carry(&mut client, &mut wire.ask());
            sleep(2 * PATIENCE).await;
        }
        assert!(poll().is_pending(), "it has read a little");
        sleep(2 * PATIENCE).await;
        assert!(matches!(poll(), Poll::Ready(Err(Gone))));
        assert_eq!(wire.ask().queued_bytes(), 0);
    }
}
