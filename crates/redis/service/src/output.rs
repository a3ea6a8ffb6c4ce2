//! Bounds the unsent output of all clients together.
//!
//! | unsent output | what happens |
//! | --- | --- |
//! | half of the limit | the commands of clients that have unread replies are paused |
//! | seven eighths | large reads wait; clients that have stalled meanwhile are disconnected |
//! | the limit | the clients that are furthest behind are disconnected: a subscriber cannot be paused |

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_redis::{ConnectionId, Request};
use quorate_runtime::net::{STALL_MAX, StallDetector};
use quorate_runtime::threads::tasks::spawn_essential;
use rustc_hash::FxHashMap;

use super::sockets::{Socket, Sockets};

/// The server stops processing a client's commands while the client has this much unread output.
/// The limit is high because many clients send a whole pipeline before reading any replies.
const UNREAD_BYTES_MAX: usize = 64 << 20;
/// The output is measured whenever this fraction of the limit has been added.
const MEASURE_EVERY: usize = 16;
/// While replies wait, the room is reported this often, and the clients' progress is sampled.
const REPORT_EVERY: Duration = Duration::from_millis(10);
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
/// A client with less unread output than this is not considered to hold up others.
const SMALL_BACKLOG_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct OutputBudget {
    limit: Cell<usize>,
    /// The unsent output at the last measurement, and what has been queued since.
    measured: Cell<usize>,
    added: Cell<usize>,
    disconnected: Cell<u64>,
    /// The output that has been queued since the room was last reported.
    unreported: Cell<usize>,
    is_report_due: Cell<bool>,
    readers: RefCell<Readers>,
}

/// The clients that have had unread output while replies waited.
#[derive(Default)]
struct Readers {
    detectors: FxHashMap<ConnectionId, StallDetector>,
    sampled_at: Option<Instant>,
}

impl OutputBudget {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit: limit.into(), ..Self::default() }
    }

    /// Changes the limit. It is enforced at the next measurement.
    pub(super) fn set_limit(&self, limit: usize) {
        self.limit.set(limit);
    }

    /// Counts output that has been queued.
    pub(super) fn add(&self, bytes: usize, sockets: &Sockets) {
        self.added.update(|added| added + bytes);
        self.unreported.update(|unreported| unreported + bytes);
        if self.added.get() > self.limit.get() / MEASURE_EVERY {
            self.enforce(sockets);
        }
    }

    /// Whether a client with this much unread output must read it before its next command.
    pub(super) fn must_pause(&self, backlog: usize) -> bool {
        backlog >= UNREAD_BYTES_MAX || self.measured.get() >= self.limit.get() / 2
    }

    /// Measures the output, and disconnects clients until the rest fits. Returns the unsent bytes.
    pub(super) fn enforce(&self, sockets: &Sockets) -> usize {
        let open = sockets.open.borrow();
        let total = || open.values().map(|socket| socket.outbox.backlog()).sum::<usize>();
        let mut unsent = total();
        if unsent > self.limit.get() {
            open.values().for_each(|socket| socket.outbox.flush());
            unsent = total();
        }
        while unsent > self.limit.get()
            && let Some((id, worst)) = open.iter().max_by_key(|(_, it)| it.outbox.backlog())
        {
            unsent -= worst.outbox.backlog();
            self.disconnect(*id, worst);
        }
        self.measured.set(unsent);
        self.added.set(0);
        unsent
    }

    fn disconnect(&self, id: ConnectionId, socket: &Socket) {
        tracing::warn!(
            client = id.0,
            unread_bytes = socket.outbox.backlog(),
            limit = self.limit.get(),
            "disconnected a Redis client: all clients together have too much unread output; see `memory_bytes` of `[budget.redis]`, or a named instance's `maxmemory`"
        );
        socket.outbox.abort();
        self.disconnected.update(|count| count + 1);
    }

    /// Tells the server how much more output fits. Call this only between rounds.
    pub(super) fn report_room(&self, sockets: &Sockets) {
        self.unreported.set(0);
        sockets.push(Request::OutputWindow(
            (self.limit.get() / 8 * 7).saturating_sub(self.enforce(sockets)),
        ));
    }

    /// Reports the room again if the server has used up much of the last reported room.
    pub(super) fn report_new_room(&self, sockets: &Sockets) {
        if self.unreported.get() > self.limit.get() / MEASURE_EVERY {
            self.report_room(sockets);
        }
    }

    /// Reports the room once the clients have had some time to read.
    pub(super) fn report_room_soon(self: &Rc<Self>, sockets: &Rc<Sockets>) {
        if self.is_report_due.replace(true) {
            return;
        }
        let budget = self.clone();
        let sockets = sockets.clone();
        spawn_essential("output reports", async move {
            tokio::time::sleep(REPORT_EVERY).await;
            budget.is_report_due.set(false);
            budget.disconnect_stalled(&sockets);
            budget.report_room(&sockets);
        });
    }

    fn disconnect_stalled(&self, sockets: &Sockets) {
        let Readers { detectors, sampled_at } = &mut *self.readers.borrow_mut();
        if sampled_at.is_some_and(|at| at.elapsed() < SAMPLE_EVERY) {
            return;
        }
        let mut earlier = std::mem::take(detectors);
        if sampled_at.replace(Instant::now()).is_some_and(|at| at.elapsed() > STALL_MAX) {
            earlier.clear();
        }
        let open = sockets.open.borrow();
        for (id, socket) in open.iter().filter(|(_, it)| it.outbox.backlog() > SMALL_BACKLOG_BYTES)
        {
            let watch = || StallDetector::new(socket.outbox.progress(), STALL_MAX);
            let mut detector = earlier.remove(id).unwrap_or_else(watch);
            if detector.sample_shows_stall() {
                self.disconnect(*id, socket);
            } else {
                detectors.insert(*id, detector);
            }
        }
    }

    /// The number of clients that the limit has disconnected.
    pub(super) fn disconnected(&self) -> u64 {
        self.disconnected.get()
    }
}
