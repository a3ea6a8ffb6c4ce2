//! Forwards requests from a connection thread to the group's front end, and returns the replies.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_runtime::threads::Remote;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_zookeeper::server::{ClientReply, ConnectionId};

use super::clients::GroupMessage;
use super::sockets::Sockets;

/// Replies larger than this are forwarded without being copied.
const COPIED_BYTES_MAX: usize = 4 << 10;
const BUFFER_BYTES: usize = 32 << 10;

/// What the group sends to a connection thread, in order.
enum Delivery {
    Reply(ConnectionId, ClientReply),
    /// The node is stopping, and all requests are answered.
    CloseIdle,
}

/// A proxy for the group's front end that runs on a connection thread.
pub(super) struct ThreadProxy {
    pub(super) sockets: Rc<RefCell<Sockets>>,
    pub(super) requests: RequestQueue<GroupMessage>,
    /// The queue of replies. If several batches are waiting, they are sent with a single flush.
    replies: RequestQueue<Delivery>,
}

impl ThreadProxy {
    pub(super) fn new(adapter: Remote<RequestQueue<GroupMessage>>) -> Rc<Self> {
        let sockets = Rc::new(RefCell::new(Sockets::default()));
        let send =
            adapter.request_sender(|adapter, request| adapter.push(GroupMessage::Request(request)));
        let shared = sockets.clone();
        let requests = RequestQueue::with_handler(move |batch: VecDeque<GroupMessage>| {
            let mut sockets = shared.borrow_mut();
            send(batch.into_iter().filter_map(|message| sockets.admit(message)).collect());
        });
        let shared = sockets.clone();
        let queue = requests.clone();
        let replies = RequestQueue::with_handler(move |batch| {
            let mut sockets = shared.borrow_mut();
            for delivery in batch {
                match delivery {
                    Delivery::Reply(connection, reply) => {
                        sockets.deliver(connection, reply, &queue)
                    }
                    Delivery::CloseIdle => sockets.close_idle(),
                }
            }
            sockets.flush();
        });
        Rc::new(Self { sockets, requests, replies })
    }

    /// Waits until all replies are sent. The caller is responsible for applying a timeout.
    pub(super) async fn flush(self: Rc<Self>) {
        tokio::task::yield_now().await;
        while self.sockets.borrow().has_pending_output() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// The group's end of a relay. It copies small replies into a shared buffer, because
/// freeing many small allocations on a different thread is slow.
pub(super) struct Replies {
    relay: Remote<ThreadProxy>,
    queue: RequestQueue<Delivery>,
    buffer: BytesMut,
    /// The connection to which the buffered bytes will be sent.
    buffered: ConnectionId,
}

impl Replies {
    pub(super) fn new(relay: &Remote<ThreadProxy>) -> Self {
        let queue = relay.clone().reply_queue(|relay, reply| relay.replies.push(reply));
        Self {
            relay: relay.clone(),
            queue,
            buffer: BytesMut::with_capacity(BUFFER_BYTES),
            buffered: ConnectionId(0),
        }
    }

    pub(super) fn push(&mut self, connection: ConnectionId, reply: ClientReply) {
        match reply {
            ClientReply::Write { bytes, .. } if bytes.len() <= COPIED_BYTES_MAX => {
                if connection != self.buffered || self.buffer.len() >= BUFFER_BYTES {
                    self.flush();
                    self.buffered = connection;
                }
                self.buffer.extend_from_slice(&bytes);
            }
            reply => {
                self.flush();
                self.queue.push(Delivery::Reply(connection, reply));
            }
        }
    }

    pub(super) fn close_idle(&mut self) {
        self.flush();
        self.queue.push(Delivery::CloseIdle);
    }

    pub(super) fn close_all(&self) {
        self.relay.run(|relay| relay.sockets.borrow_mut().close_all());
    }

    pub(super) fn flush(&mut self) {
        if !self.buffer.is_empty() {
            let connection = self.buffered;
            let bytes = self.buffer.split().freeze();
            self.queue.push(Delivery::Reply(connection, ClientReply::Write { connection, bytes }));
        }
    }
}
