//! A gRPC watch stream. Responses are written directly to the connection, which keeps fan-out cheap.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;

use quorate_etcd::grpc::Status;
use quorate_etcd::{Buffers, Held};
use tokio::time::timeout;

use super::outgoing::Outgoing;

/// Progress is reported to the service each time this many bytes have been sent. The value is one
/// sixteenth of the service's per-stream limit.
const REPORTED_BYTES: usize = 64 << 10;

/// While unsent watch responses fill their memory budget, a stream whose client reads nothing for this long
/// is reset.
const STALL: Duration = Duration::from_secs(5);

/// A gRPC stream, which can carry many watches.
pub(crate) struct Watcher {
    out: Outgoing,
    /// A callback that tells the service how many bytes have been sent.
    report: Box<dyn Fn(usize)>,
    /// Bytes sent but not yet reported to the service.
    left: Cell<usize>,
    /// Bytes held back by flow control.
    waiting: Cell<usize>,
}

impl Watcher {
    pub(super) fn new(out: Outgoing, report: impl Fn(usize) + 'static) -> Self {
        out.begin();
        Self { out, report: Box::new(report), left: Cell::new(0), waiting: Cell::new(0) }
    }

    /// Queues a framed response. `bytes` is the size that the service recorded for the response.
    pub(super) fn send(&self, framed: Bytes, bytes: usize, held: Held) {
        let before = self.waiting.replace(self.waiting.get() + bytes);
        if self.out.put(framed, held) {
            self.record_sent();
        } else if before == 0 {
            self.out.notify();
        }
    }

    pub(super) fn fail(&self, status: &Status) {
        self.out.fail(status);
    }

    fn record_sent(&self) {
        let left = self.left.get() + self.waiting.take();
        if left < REPORTED_BYTES {
            return self.left.set(left);
        }
        self.left.set(0);
        (self.report)(left);
    }

    /// Reports the client's read progress to the service until the stream closes. If the client stops
    /// reading while the memory for events is full, its stream is reset, because it would block other
    /// watchers. This method is cancel safe.
    pub(super) async fn track_reads(&self, events: &Buffers) {
        while self.out.is_open() {
            if self.waiting.get() > 0 && self.out.has_room() {
                self.record_sent();
            }
            if self.waiting.get() == 0 {
                self.out.change().await;
                continue;
            }
            let before = self.out.queued_bytes();
            let is_late = timeout(STALL, self.out.change()).await.is_err();
            if is_late && events.room() == 0 && self.out.queued_bytes() >= before {
                events.count_refusal();
                self.out.shed();
            }
        }
    }
}
