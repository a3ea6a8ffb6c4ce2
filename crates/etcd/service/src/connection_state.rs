//! The shared state of an HTTP/2 connection. Handlers use it to queue output and to wait for flow
//! control.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use quorate_etcd::Buffers;
use quorate_etcd::http2::{Connection, ErrorCode, Limits, StreamId};
use quorate_runtime::net::Progress;
use tokio::sync::Notify;
use tokio::time::timeout;

/// If a client reads none of its pending output for this long, the server closes the stream or
/// connection, so that other clients are not blocked.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The stream limit is high because clients open thousands of watches on one connection.
const LIMITS: Limits =
    Limits { streams: 10_000, stream_window_bytes: 256 << 10, connection_window_bytes: 1 << 20 };

/// The client has disconnected.
#[derive(Debug)]
pub(super) struct Disconnected;

/// The state of an HTTP/2 connection, shared by its socket task and its request handlers.
pub(super) struct ConnectionState {
    http: RefCell<Connection>,
    /// Wakes the socket task.
    writer: RefCell<Waker>,
    /// Handlers waiting for a change on their stream.
    listeners: RefCell<BTreeMap<StreamId, Rc<Notify>>>,
    /// A stream is reset if its client reads nothing for this long.
    send_timeout: Duration,
    /// The memory of all clients' unsent replies.
    pub(super) replies: Buffers,
    pub(super) progress: Cell<Progress>,
}

impl ConnectionState {
    pub(super) fn new(send_timeout: Duration, replies: Buffers) -> Rc<Self> {
        Rc::new(Self {
            http: RefCell::new(Connection::server(LIMITS)),
            writer: RefCell::new(Waker::noop().clone()),
            listeners: RefCell::default(),
            send_timeout,
            replies,
            progress: Cell::default(),
        })
    }

    /// Whether the kernel still has unsent output for this socket, as on a slow link. The client does not
    /// count as stalled then, because it cannot respond to data that has not reached it. The kernel closes
    /// the connection if the output stops moving.
    pub(super) fn is_link_busy(&self) -> bool {
        self.progress.get().has_unsent()
    }

    /// Sends a chunk of a reply, and counts its memory while it is queued.
    pub(super) fn send_data(&self, stream: StreamId, data: Bytes, end: bool) {
        self.output().send_data_with(stream, data, end, |data| self.count(data));
    }

    /// Charges a chunk of a reply to the reply memory budget until the chunk is dropped.
    pub(super) fn count(&self, data: Bytes) -> Bytes {
        self.replies.hold(0).attach(data)
    }

    /// Borrows the connection to queue output, and wakes the socket task to send it.
    pub(super) fn output(&self) -> RefMut<'_, Connection> {
        self.writer.borrow().wake_by_ref();
        self.http.borrow_mut()
    }

    /// Borrows the connection without waking the socket task.
    pub(super) fn state(&self) -> RefMut<'_, Connection> {
        self.http.borrow_mut()
    }

    /// Returns a signal that fires when the stream becomes writable or closes.
    pub(super) fn subscribe(&self, stream: StreamId) -> Rc<Notify> {
        self.listeners.borrow_mut().entry(stream).or_default().clone()
    }

    pub(super) fn unsubscribe(&self, stream: StreamId) {
        self.listeners.borrow_mut().remove(&stream);
    }

    /// Wakes the handlers waiting on a stream.
    pub(super) fn notify(&self, stream: StreamId) {
        if let Some(notify) = self.listeners.borrow().get(&stream) {
            notify.notify_waiters();
        }
    }

    /// Waits until a stream's queued data is sent. If the client stops reading, the stream is
    /// reset, because its reply may be holding a permit that other calls need.
    pub(super) async fn wait_sent(
        &self,
        stream: StreamId,
        notify: &Notify,
    ) -> Result<(), Disconnected> {
        while !self.state().has_room(stream) {
            let before = self.state().held_back_bytes(stream);
            let is_late = timeout(self.send_timeout, notify.notified()).await.is_err();
            let is_stuck = before > 0 && self.state().held_back_bytes(stream) == before;
            if is_late && is_stuck && !self.is_link_busy() {
                self.output().reset(stream, ErrorCode::CANCEL);
            }
        }
        if self.state().is_open(stream) { Ok(()) } else { Err(Disconnected) }
    }

    /// Waits until a stream is closed.
    pub(super) async fn wait_closed(&self, stream: StreamId, notify: &Notify) {
        while self.state().is_open(stream) {
            notify.notified().await;
        }
    }

    /// Closes all streams and wakes their handlers.
    pub(super) fn close(&self) {
        self.http.borrow_mut().receive_end();
        self.listeners.borrow().values().for_each(|notify| notify.notify_waiters());
    }

    /// Stores the socket task's waker. Returns whether it changed.
    pub(super) fn set_waker(&self, waker: &Waker) -> bool {
        let mut writer = self.writer.borrow_mut();
        let is_new = !writer.will_wake(waker);
        if is_new {
            writer.clone_from(waker);
        }
        is_new
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll};

    use quorate_etcd::http2::Field;
    use tokio::time::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(10);
    /// The client's flow-control window.
    const WINDOW: u32 = 1_000;

    pub(crate) fn carry(from: &mut Connection, to: &mut Connection) {
        let bytes = from.pending().to_vec();
        to.receive(&bytes);
        from.wrote(bytes.len());
    }

    /// Creates a connected client and server with one open request.
    pub(crate) fn asked(send_timeout: Duration) -> (Connection, Rc<ConnectionState>, StreamId) {
        let wire = ConnectionState::new(send_timeout, Buffers::default());
        let mut client = Connection::client(Limits { stream_window_bytes: WINDOW, ..LIMITS });
        let request = [
            Field::new(":method", b"POST"),
            Field::new(":scheme", b"http"),
            Field::new(":path", b"/"),
        ];
        let stream = client.open(&request, true).expect("there is room for a stream");
        carry(&mut client, &mut wire.state());
        (client, wire, stream)
    }

    /// ZK-20 (applied to etcd): a stream stays open if the client reads slowly. If the client stops
    /// reading, the stream is reset and its data is freed.
    #[tokio::test]
    async fn a_stalled_stream_is_reset() {
        let (mut client, wire, stream) = asked(TIMEOUT);
        wire.output().send_head(stream, &[Field::new(":status", b"200")], false);
        wire.output().send_data(stream, Bytes::from(vec![0; 10_000]), true);
        let notify = wire.subscribe(stream);
        let mut left = pin!(wire.wait_sent(stream, &notify));
        let mut poll = || left.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        for _ in 0..3 {
            assert!(poll().is_pending());
            carry(&mut wire.state(), &mut client);
            client.taken(stream, WINDOW as usize);
            carry(&mut client, &mut wire.state());
            sleep(2 * TIMEOUT).await;
        }
        assert!(poll().is_pending(), "it has read a little");
        sleep(2 * TIMEOUT).await;
        assert!(matches!(poll(), Poll::Ready(Err(Disconnected))));
        assert_eq!(wire.state().queued_bytes(), 0);
    }
}
