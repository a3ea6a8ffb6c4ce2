//! The event loop. Every thread that hosts replicas runs this loop around a [`LoopDriver`]: the control
//! thread, a Raft group's thread, a chain's thread, and a thread that moves bulk data.
//!
//! Socket tasks and other threads put input into queues and wake the loop. A *round* handles all
//! queued input together, so that one sync and one packet serve many requests.

mod pace;
mod queues;
mod restartable;

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until};

use pace::Pace;

use crate::threads::supervision::spawn_essential_thread;
use crate::threads::tasks::spawn_essential;

pub use queues::{KEPT, Mailbox, Queue, RequestQueue};
pub use restartable::{FailedRun, RestartableThread};

/// How late the timer may fire. Tokio's timers have a resolution of one millisecond anyway.
const TIMER_SLACK: Duration = Duration::from_micros(500);

/// The maximum number of times that one round checks for expired timers. The limit prevents timers
/// from starving the sockets.
pub(crate) const WAKES_MAX: usize = 64;

/// Estimates whether many clients are active, from the number of replies in recent rounds.
#[derive(Debug, Default)]
pub struct LoadEstimate {
    /// The moving average of replies per round, multiplied by `ROUNDS`.
    replies: usize,
}

impl LoadEstimate {
    /// The number of rounds that the average covers.
    const ROUNDS: usize = 4;
    /// The average number of replies per round at which the loop counts as busy.
    const BUSY_REPLIES_PER_ROUND: usize = 4;

    /// Adds a round with this many replies.
    pub fn count(&mut self, replies: usize) {
        self.replies = self.replies - self.replies.div_ceil(Self::ROUNDS) + replies;
    }

    /// Whether many clients are active, so that the loop counts as busy.
    pub fn is_large(&self) -> bool {
        self.replies >= Self::ROUNDS * Self::BUSY_REPLIES_PER_ROUND
    }
}

/// Connects pure protocol code to the queues, sockets and disks of one thread.
pub trait LoopDriver {
    /// The reason why the loop ends.
    type End;

    /// When the next round is due if no input arrives.
    fn deadline(&mut self) -> Instant;

    /// Whether many clients are active. If so, waiting threads run first, and batches grow.
    fn is_busy(&mut self) -> bool;

    /// Whether the last round did work that no client waits for. The loop paces such work.
    fn has_background_work(&mut self) -> bool {
        false
    }

    /// Reads the clock, drains every queue that wakes the loop, and fires expired timers.
    fn round(&mut self) -> Next<Self::End>;
}

/// What the loop does after a round.
pub enum Next<End> {
    /// Wait for the next round.
    Wait,
    /// End the loop.
    End(End),
}

/// Runs a driver's rounds, and sleeps between them with as few system calls as possible.
///
/// The loop must run as a spawned task. A task is queued behind the socket tasks that the same
/// `epoll_wait` woke, so its round sees all their input.
pub struct EventLoop {
    waker: Arc<Notify>,
    timer: Pin<Box<Sleep>>,
    pace: Pace,
}

impl EventLoop {
    /// Creates a loop that `waker` wakes.
    pub fn new(waker: Arc<Notify>) -> Self {
        let now = Instant::now();
        Self { waker, timer: Box::pin(sleep_until(now.into())), pace: Pace::new(now) }
    }

    /// Makes the next round start without a wait.
    pub fn wake(&self) {
        self.waker.notify_one();
    }

    /// Runs rounds until one ends the loop. The caller may drop the future and call this again.
    pub async fn run<D: LoopDriver>(&mut self, driver: &mut D) -> D::End {
        loop {
            if let Some(end) = self.run_once(driver).await {
                return end;
            }
        }
    }

    /// Waits until a round is due, and runs it.
    pub async fn run_once<D: LoopDriver>(&mut self, driver: &mut D) -> Option<D::End> {
        let is_busy = driver.is_busy();
        self.wait(driver.deadline(), is_busy).await;
        if driver.has_background_work() && !is_busy {
            self.pace.pause();
            // Read the messages that arrived during the pause.
            tokio::task::yield_now().await;
        }
        match driver.round() {
            Next::Wait => None,
            Next::End(end) => Some(end),
        }
    }

    /// Waits until the next round is due. That round must drain every queue that notifies the waker.
    ///
    /// If `is_busy`, threads that are waiting for the CPU run first, so that more requests and
    /// messages share the round. The thread yields only once, because each yield could give a full
    /// time slice to a CPU-bound thread.
    async fn wait(&mut self, due: Instant, is_busy: bool) {
        let has_slept = Instant::now() < due && !self.take_wake();
        if has_slept {
            self.sleep(due).await;
        }
        if is_busy {
            std::thread::yield_now();
        }
        // Read the sockets, unless that has just happened. In particular, a timer must not fire
        // while the message that would cancel it is waiting in a socket.
        if !has_slept || is_busy || due <= Instant::now() {
            tokio::task::yield_now().await;
        }
        self.take_wake();
    }

    /// Returns whether the waker was notified since the last call.
    fn take_wake(&self) -> bool {
        pin!(self.waker.notified()).enable()
    }

    async fn sleep(&mut self, due: Instant) {
        let due = tokio::time::Instant::from_std(due);
        // Resetting the timer costs system calls, so reset it only if it has fired or would fire
        // too late.
        if self.timer.is_elapsed() || due + TIMER_SLACK < self.timer.deadline() {
            self.timer.as_mut().reset(due);
        }
        tokio::select! {
            biased;
            () = self.waker.notified() => {}
            () = self.timer.as_mut() => {}
        }
    }
}

/// Creates the async runtime of the current thread. Its helper threads are named after `name`.
pub fn local_runtime(name: &str) -> io::Result<LocalRuntime> {
    let mut builder = Builder::new_current_thread();
    builder.thread_name(format!("{name} disk")).enable_all().build_local(LocalOptions::default())
}

/// Starts a thread with its own async runtime, and runs `main` on it. `main` runs as a spawned
/// task, because waking a runtime's main future costs two system calls. If it panics, the node
/// restarts.
pub fn spawn_thread<F: Future<Output = ()> + 'static>(
    name: &'static str,
    main: impl FnOnce() -> F + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let (report, started) = std::sync::mpsc::sync_channel(1);
    let thread = spawn_essential_thread(name, move || {
        let runtime = match local_runtime(name) {
            Ok(runtime) => runtime,
            Err(error) => return drop(report.send(Err(error))),
        };
        _ = report.send(Ok(()));
        _ = runtime.block_on(async { spawn_essential(name, async { main().await }).await });
    })?;
    started.recv().map_err(io::Error::other)?.map(|()| thread)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn pending_notifications_coalesce_and_a_later_one_wakes_again() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let waker = Arc::new(Notify::new());
            let never = Instant::now() + Duration::from_secs(600);
            let mut event_loop = EventLoop::new(waker.clone());
            let wake_twice = async { (0..2).for_each(|_| waker.notify_one()) };
            tokio::join!(biased; event_loop.wait(never, false), wake_twice);
            assert!(!event_loop.take_wake());
            assert!(event_loop.wait(never, false).now_or_never().is_none());
            waker.notify_one();
            event_loop.wait(never, false).await;
        });
    }
}
