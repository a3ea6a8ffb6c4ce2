//! Limits on a port's concurrent connections.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::budget::{Meter, Taken};
use crate::threads::sync::{Mutex, lock};

/// How often a port at its limit polls for a slot that was freed by something other than its own connections.
const POLL: Duration = Duration::from_millis(20);
/// How long a client that has sent something is safe from eviction.
const GRACE: Duration = Duration::from_secs(1);
/// How long a client that has sent nothing is safe from eviction.
const SILENT_GRACE: Duration = Duration::from_millis(50);
/// How long a client may send nothing at all, on a port that evicts.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// A limit on concurrent connections, including those in a TLS handshake. Clones share it, so it
/// can cover several ports.
#[derive(Clone)]
pub struct Limit(Arc<Slots>);

struct Slots {
    meter: Meter,
    at_limit: AtLimit,
    freed: Notify,
}

/// The policy for a new client when the port is at its limit.
enum AtLimit {
    Wait,
    Refuse(Bytes),
    /// Evict an idle connection. The queue holds the open connections, oldest first.
    Evict(Mutex<VecDeque<Arc<Activity>>>),
}

impl Limit {
    /// Each connection takes 1 from the meter. At its limit, new clients are sent `refusal`, after
    /// the handshake on a port with TLS, and disconnected. The refusal is counted and logged. It
    /// should name the limit, and is empty if the protocol has no way to say so.
    pub fn metered(meter: Meter, refusal: impl Into<Bytes>) -> Self {
        Self::new(meter, AtLimit::Refuse(refusal.into()))
    }

    /// Each connection takes 1 from the meter. At its limit, new clients wait in the listen backlog.
    pub fn metered_waiting(meter: Meter) -> Self {
        Self::new(meter, AtLimit::Wait)
    }

    /// Each connection takes 1 from the meter. At its limit, a new client takes the place of an idle one, so
    /// idle connections cannot lock anybody out. The task that serves a connection must report its
    /// [`Activity`], and close it when it is evicted.
    pub fn evicting(meter: Meter) -> Self {
        Self::new(meter, AtLimit::Evict(Mutex::default()))
    }

    fn new(meter: Meter, at_limit: AtLimit) -> Self {
        Self(Arc::new(Slots { meter, at_limit, freed: Notify::new() }))
    }

    pub(super) fn meter(&self) -> &Meter {
        &self.0.meter
    }

    /// Finds room for a connection, or returns the refusal to send.
    pub(super) async fn admit(&self) -> Result<Slot, Bytes> {
        let Slots { meter, at_limit, freed } = &*self.0;
        let mut has_evicted = false;
        loop {
            if let Some(taken) = meter.try_take(1) {
                return Ok(self.slot(taken));
            }
            match at_limit {
                AtLimit::Wait => {}
                AtLimit::Refuse(refusal) => {
                    meter.count_refusal();
                    return Err(refusal.clone());
                }
                AtLimit::Evict(_) if has_evicted => {}
                AtLimit::Evict(open) => {
                    has_evicted = evict(&mut lock(open));
                    if has_evicted {
                        meter.count_refusal();
                    }
                }
            }
            has_evicted &= timeout(POLL, freed.notified()).await.is_ok();
        }
    }

    fn slot(&self, taken: Taken) -> Slot {
        let activity = match &self.0.at_limit {
            AtLimit::Evict(open) => {
                let activity = Arc::new(Activity::new());
                lock(open).push_back(activity.clone());
                Some(activity)
            }
            _ => None,
        };
        Slot { held: Some((taken, self.clone())), activity }
    }
}

/// Evicts the oldest connection that has sent nothing, or else the oldest idle one. Returns false if
/// there is none that is old enough.
fn evict(open: &mut VecDeque<Arc<Activity>>) -> bool {
    let is_idle = |it: &Arc<Activity>| it.busy.load(Relaxed) == 0 && it.since.elapsed() >= GRACE;
    let victim = match open.iter().position(|it| !it.has_sent_data.load(Relaxed)) {
        Some(silent) => Some(silent).filter(|at| open[*at].since.elapsed() >= SILENT_GRACE),
        None => open.iter().position(is_idle),
    };
    let victim = victim.and_then(|at| open.remove(at));
    victim.map(|victim| victim.evicted.notify_one()).is_some()
}

/// Counts a connection towards its port's limit until it is dropped.
#[derive(Default)]
pub struct Slot {
    held: Option<(Taken, Limit)>,
    activity: Option<Arc<Activity>>,
}

impl Slot {
    /// The connection's activity. Only a limit that evicts looks at it.
    pub(super) fn activity(&self) -> Arc<Activity> {
        self.activity.clone().unwrap_or_else(|| Arc::new(Activity::new()))
    }

    /// If the limit evicts, waits for the client's first byte.
    pub(crate) async fn wait_for_input(&self, socket: &TcpStream) -> io::Result<()> {
        if let Some(activity) = &self.activity {
            timeout(SILENCE_MAX, socket.peek(&mut [0])).await??;
            activity.has_sent_data.store(true, Relaxed);
        }
        Ok(())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some((taken, Limit(slots))) = self.held.take() else { return };
        if let (AtLimit::Evict(open), Some(own)) = (&slots.at_limit, &self.activity) {
            lock(open).retain(|other| !Arc::ptr_eq(other, own));
        }
        drop(taken);
        slots.freed.notify_one();
    }
}

/// The state of a connection, which decides whether it may be evicted.
pub struct Activity {
    since: Instant,
    has_sent_data: AtomicBool,
    busy: AtomicUsize,
    evicted: Notify,
}

/// Keeps a connection from being evicted until it is dropped.
pub struct Busy(Arc<Activity>);

impl Activity {
    fn new() -> Self {
        let (has_sent_data, busy, evicted) = Default::default();
        Self { since: Instant::now(), has_sent_data, busy, evicted }
    }

    /// Marks the connection as busy with a request.
    pub fn busy(self: &Arc<Self>) -> Busy {
        self.busy.fetch_add(1, Relaxed);
        Busy(self.clone())
    }

    /// Serves the connection. Returns `None` as soon as it is evicted.
    pub async fn unless_evicted<T>(&self, serve: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            served = serve => Some(served),
            () = self.evicted.notified() => None,
        }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Relaxed);
    }
}
