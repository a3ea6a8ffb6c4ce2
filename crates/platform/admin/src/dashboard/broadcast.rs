//! Streams updates to open dashboard pages. While any page is open, a single task polls the members
//! about once a second. Each page first receives the full state (see `state`), and then the same
//! patches as every other page. If a slow page misses a patch, it receives the full state again, so
//! it never delays the other pages.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use quorate_contracts::NodeId;
use quorate_runtime::os::unix_ms;
use quorate_runtime::threads::sync::lock;
use quorate_runtime::threads::tasks::keep_running;
use serde_json::{Value, json};
use tokio::sync::{Notify, mpsc, watch};

use crate::bodies::StreamedBody;
use crate::dashboard::state::ClusterState;
use crate::{AdminHandle, TIMEOUT};

/// The polling interval.
const INTERVAL: Duration = Duration::from_millis(800);
/// The maximum number of pages that can be open at once.
const PAGES_MAX: usize = 64;
/// Sets the browser's reconnect delay, in milliseconds.
const HELLO: &str = "retry: 1000\n\n";

/// An encoded patch.
#[derive(Clone, Default)]
struct Patch {
    /// The patch's sequence number, starting at 1.
    number: u64,
    event: Bytes,
}

/// Broadcasts updates to the open pages.
pub(super) struct Broadcaster {
    latest: watch::Sender<Patch>,
    cluster: Mutex<ClusterState>,
    opened: Notify,
    /// Whether `cluster` is being kept up to date.
    updated: AtomicBool,
}

impl Broadcaster {
    /// Starts the broadcaster's task, which runs until the node stops.
    pub(super) fn start(admin: AdminHandle, by: NodeId) -> Arc<Self> {
        let latest = watch::Sender::default();
        let opened = Notify::new();
        let broadcaster = Arc::new(Self {
            latest,
            cluster: Mutex::new(ClusterState::new(by)),
            opened,
            updated: AtomicBool::new(false),
        });
        let own = broadcaster.clone();
        keep_running("dashboard updates", move || own.clone().run(admin.clone()));
        broadcaster
    }

    async fn run(self: Arc<Self>, admin: AdminHandle) {
        let clock = Clock::start();
        loop {
            while self.latest.receiver_count() == 0 {
                self.updated.store(false, Relaxed);
                self.opened.notified().await;
            }
            let next = tokio::time::Instant::now() + INTERVAL;
            let seen = lock(&self.cluster).seen();
            let is_due = lock(&self.cluster).needs_assessment(clock.now_ms());
            let assess = async {
                if is_due { Some(json!(admin.health().await.ok().as_deref())) } else { None }
            };
            let gather = admin.ask(TIMEOUT, async |node| node.reporter.all_updates(seen).await);
            let (gathered, health) = tokio::join!(gather, assess);
            if let Ok(gathered) = gathered {
                let event = event(&lock(&self.cluster).take(clock.now_ms(), gathered, health));
                self.latest.send_modify(|step| *step = Patch { number: step.number + 1, event });
                self.updated.store(true, Relaxed);
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// Opens a stream for a new page. Returns `None` if too many pages are open.
    pub(super) fn subscribe(self: &Arc<Self>) -> Option<Response> {
        if self.latest.receiver_count() >= PAGES_MAX {
            return None;
        }
        // Polling stops while no page is open, so send the last update at once only if it is still fresh.
        let is_fresh = self.updated.load(Relaxed);
        let mut latest = self.latest.subscribe();
        if is_fresh {
            latest.mark_changed();
        }
        let (sender, pieces) = mpsc::channel(1);
        tokio::spawn(self.clone().pass_on(latest, sender));
        self.opened.notify_one();
        let headers = [
            (header::CONTENT_TYPE, "text/event-stream"),
            (header::CACHE_CONTROL, "no-store"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        Some((headers, Body::new(StreamedBody { pieces, left: None })).into_response())
    }

    /// Sends the latest update whenever the page is ready for one, until the page closes.
    async fn pass_on(
        self: Arc<Self>,
        mut latest: watch::Receiver<Patch>,
        page: mpsc::Sender<io::Result<Bytes>>,
    ) {
        let mut piece = Bytes::from_static(HELLO.as_bytes());
        let mut known = None;
        while page.send(Ok(piece)).await.is_ok() {
            tokio::select! {
                changed = latest.changed() => if changed.is_err() { return },
                () = page.closed() => return,
            }
            let step = latest.borrow_and_update().clone();
            let follows = known.is_some_and(|known| known + 1 == step.number);
            known = Some(step.number);
            // The full state is consistent with this patch, because there is no await point between their
            // updates.
            piece = if follows { step.event } else { event(&lock(&self.cluster).whole()) };
        }
    }
}

fn event(update: &Value) -> Bytes {
    format!("data: {update}\n\n").into()
}

/// A monotonic clock in milliseconds. Its initial value is the current Unix time, so that
/// timestamps from before startup are still positive.
struct Clock {
    start: Instant,
    start_ms: u64,
}

impl Clock {
    fn start() -> Self {
        Self { start: Instant::now(), start_ms: unix_ms() }
    }

    fn now_ms(&self) -> u64 {
        self.start_ms + self.start.elapsed().as_millis() as u64
    }
}
