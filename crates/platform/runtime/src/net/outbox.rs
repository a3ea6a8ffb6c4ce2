//! A socket's bounded send queue. The event loop writes directly to the socket at the end of each
//! batch, and a background task writes any bytes that the socket did not accept.

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::rc::Rc;

use bytes::{Buf, BytesMut};
use tokio::sync::Notify;

use crate::net::{Channel, Progress};
use crate::threads::tasks::spawn_local;

/// When a queue becomes empty, it releases a buffer that has grown beyond this size. Otherwise, every
/// connection would keep the memory of its largest reply.
const KEPT_BYTES_MAX: usize = 32 << 10;
/// A thread keeps this many bytes of large buffers for reuse, because new ones cost page faults.
const SPARE_BYTES_MAX: usize = 8 << 20;

thread_local! {
    static SPARES: RefCell<Spares> = RefCell::default();
}

/// A thread's pool of empty buffers, each with its peak size.
#[derive(Default)]
struct Spares {
    buffers: Vec<(BytesMut, usize)>,
    bytes: usize,
}

impl Spares {
    fn take(&mut self) -> Option<(BytesMut, usize)> {
        self.buffers.pop().inspect(|(_, peak)| self.bytes -= peak)
    }

    fn offer(&mut self, buffer: BytesMut, peak: usize) {
        if self.bytes + peak <= SPARE_BYTES_MAX {
            self.bytes += peak;
            self.buffers.push((buffer, peak));
        }
    }
}

/// One connection's send queue.
#[derive(Debug)]
pub struct Outbox {
    channel: Rc<Channel>,
    buffer: RefCell<BytesMut>,
    /// The most bytes that `buffer` has held, or 0 while that is at most `KEPT_BYTES_MAX`.
    peak: Cell<usize>,
    /// The connection is dropped if more bytes than this are queued.
    limit: usize,
    /// Whether to close the connection once the queue is empty.
    closing: Cell<bool>,
    broken: Cell<bool>,
    more: Notify,
    ended: Notify,
    on_sent: RefCell<Option<OnSent>>,
    /// The unwritten bytes of the first packet, if each packet gets a TLS record of its own.
    packet_left: OnceCell<Cell<usize>>,
}

/// A callback that runs once all previously queued bytes have been sent.
struct OnSent {
    /// The number of bytes that must still be sent before the callback runs.
    left: usize,
    call: Box<dyn FnOnce()>,
}

impl std::fmt::Debug for OnSent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OnSent").field("left", &self.left).finish_non_exhaustive()
    }
}

impl Outbox {
    /// Creates a queue and spawns its writer task.
    pub fn start(channel: Rc<Channel>, limit: usize) -> Rc<Self> {
        let outbox = Self::without_writer(channel, limit);
        let late = outbox.clone();
        spawn_local(async move { late.run_writer().await });
        outbox
    }

    /// Creates a queue without spawning a writer task. The caller must run
    /// [`run_writer`](Self::run_writer).
    pub fn without_writer(channel: Rc<Channel>, limit: usize) -> Rc<Self> {
        Rc::new(Self {
            channel,
            buffer: RefCell::new(BytesMut::new()),
            peak: Cell::new(0),
            limit,
            closing: Cell::new(false),
            broken: Cell::new(false),
            more: Notify::new(),
            ended: Notify::new(),
            on_sent: RefCell::new(None),
            packet_left: OnceCell::new(),
        })
    }

    /// Ends a TLS record after each packet, which must begin with its length in four bytes.
    pub fn separate_packets(&self) {
        self.packet_left.get_or_init(Cell::default);
    }

    /// Adds bytes to the batch. Drops the connection if the queue is already over its limit.
    pub fn push(&self, bytes: &[u8]) {
        if self.broken.get() {
            return;
        }
        let mut buffer = self.buffer.borrow_mut();
        if buffer.len() > self.limit {
            drop(buffer);
            return self.abort();
        }
        let length = buffer.len() + bytes.len();
        if length > KEPT_BYTES_MAX {
            if self.peak.get() == 0
                && let Some((mut spare, peak)) = SPARES.with_borrow_mut(Spares::take)
            {
                spare.extend_from_slice(&buffer);
                *buffer = spare;
                self.peak.set(peak);
            }
            self.peak.update(|peak| peak.max(length));
        }
        buffer.extend_from_slice(bytes);
    }

    /// Like [`Self::push`], but a message too large for a spare buffer is not copied if the queue is
    /// empty.
    pub fn push_owned(&self, bytes: Vec<u8>) {
        if bytes.len() <= SPARE_BYTES_MAX || self.backlog() > 0 || self.broken.get() {
            return self.push(&bytes);
        }
        self.peak.set(bytes.len());
        self.buffer.replace(bytes::Bytes::from(bytes).into());
    }

    /// Releases the empty buffer if it is large.
    fn release(&self, buffer: &mut BytesMut) {
        let peak = self.peak.replace(0);
        if peak > 0 {
            SPARES.with_borrow_mut(|spares| spares.offer(std::mem::take(buffer), peak));
        }
    }

    /// The number of queued bytes.
    pub fn backlog(&self) -> usize {
        self.buffer.borrow().len()
    }

    /// The progress of the connection's peer.
    pub fn progress(&self) -> Progress {
        Progress::of(self.channel.socket())
    }

    /// Runs `call` once all bytes queued so far are sent, unless the connection is dropped first.
    pub fn on_sent(&self, call: impl FnOnce() + 'static) {
        *self.on_sent.borrow_mut() = Some(OnSent { left: self.backlog(), call: Box::new(call) });
        self.record_sent(0);
    }

    /// Records that this many bytes have been sent.
    fn record_sent(&self, bytes: usize) {
        let mut on_sent = self.on_sent.borrow_mut();
        if let Some(waiting) = on_sent.as_mut() {
            waiting.left = waiting.left.saturating_sub(bytes);
        }
        if let Some(done) = on_sent.take_if(|waiting| waiting.left == 0) {
            (done.call)();
        }
    }

    /// Writes as much as the socket accepts, and leaves the rest to the writer task.
    pub fn flush(&self) {
        if !self.broken.get() && !self.write_some() {
            self.more.notify_one();
        }
        self.end_if_done();
    }

    /// Closes the connection once the queue is empty.
    pub fn close(&self) {
        self.closing.set(true);
        self.end_if_done();
    }

    /// Drops the connection at once.
    pub fn abort(&self) {
        self.broken.set(true);
        self.on_sent.borrow_mut().take();
        self.buffer.take();
        self.more.notify_one();
        self.ended.notify_waiters();
        self.ended.notify_one();
    }

    /// Whether the connection was dropped.
    pub fn is_broken(&self) -> bool {
        self.broken.get()
    }

    /// Waits until this side has closed the connection.
    pub async fn ended(&self) {
        if !self.broken.get() {
            self.ended.notified().await;
        }
    }

    fn end_if_done(&self) {
        if self.closing.get() && !self.broken.get() && self.is_out() {
            self.channel.close_notify();
            self.abort();
        }
    }

    fn is_out(&self) -> bool {
        self.buffer.borrow().is_empty() && self.channel.try_flush().unwrap_or(true)
    }

    /// Writes as much as the socket accepts, and returns whether the queue is now empty.
    fn write_some(&self) -> bool {
        let mut buffer = self.buffer.borrow_mut();
        let written = loop {
            if buffer.is_empty() {
                self.release(&mut buffer);
                break self.channel.try_flush();
            }
            let attempt = match self.packet_left.get() {
                Some(left) => self.channel.try_write_packets(&buffer, left),
                None => self.channel.try_write(&buffer),
            };
            match attempt {
                Ok(written) => {
                    buffer.advance(written);
                    self.record_sent(written);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break Ok(false),
                Err(error) => break Err(error),
            }
        };
        drop(buffer);
        written.unwrap_or_else(|_| {
            self.abort();
            true
        })
    }

    /// Writes queued bytes until the connection ends.
    pub async fn run_writer(&self) {
        while !self.broken.get() {
            self.more.notified().await;
            while !self.broken.get() && !self.write_some() {
                if self.channel.writable().await.is_err() {
                    self.abort();
                }
            }
            self.end_if_done();
        }
    }
}
