//! The event loop. Every thread that hosts replicas runs this loop around a [`Driver`]: the control
//! thread with all Raft groups, a chain's thread, and a thread that moves bulk data.
//!
//! Socket tasks and other threads put input into queues and wake the loop. A *round* handles all
//! queued input together, so that one sync and one packet serve many requests.

mod alarm;
mod pace;
mod queues;

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::Notify;

use alarm::Alarm;
use pace::Pace;

pub use queues::{KEPT, Mailbox, Queue, RequestQueue};

/// Connects pure protocol code to the queues, sockets and disks of one thread.
pub trait Driver {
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

    /// Sends the output that a round has held back with [`Next::Flush`].
    fn flush(&mut self) {}
}

/// What the loop does after a round.
pub enum Next<End> {
    /// It waits for the next round.
    Wait,
    /// It lets the socket tasks run, calls [`Driver::flush`], and then waits.
    Flush,
    /// It ends.
    End(End),
}

/// Runs a driver's rounds, and sleeps between them.
pub struct EventLoop {
    alarm: Alarm,
    pace: Pace,
}

impl EventLoop {
    /// Creates a loop that `waker` wakes.
    pub fn new(waker: Arc<Notify>) -> Self {
        Self { alarm: Alarm::new(waker), pace: Pace::new(Instant::now()) }
    }

    /// Makes the next round start without a wait.
    pub fn wake(&self) {
        self.alarm.wake();
    }

    /// Runs rounds until one ends the loop. The caller may drop the future and call this again.
    pub async fn run<D: Driver>(&mut self, driver: &mut D) -> D::End {
        loop {
            if let Some(end) = self.run_once(driver).await {
                return end;
            }
        }
    }

    /// Waits until a round is due, and runs it.
    pub async fn run_once<D: Driver>(&mut self, driver: &mut D) -> Option<D::End> {
        let is_busy = driver.is_busy();
        self.alarm.wait(driver.deadline().into(), is_busy).await;
        if driver.has_background_work() && !is_busy {
            self.pace.pause();
            // Read the messages that arrived during the pause.
            tokio::task::yield_now().await;
        }
        match driver.round() {
            Next::Wait => {}
            Next::Flush => {
                tokio::task::yield_now().await;
                driver.flush();
            }
            Next::End(end) => return Some(end),
        }
        None
    }
}

/// Creates the async runtime of the current thread. Its helper threads are named after `name`.
pub fn local_runtime(name: &str) -> io::Result<LocalRuntime> {
    let mut builder = Builder::new_current_thread();
    builder.thread_name(format!("{name} disk")).enable_all().build_local(LocalOptions::default())
}

/// Starts a thread with its own async runtime, and runs `main` on it. `main` runs as a spawned
/// task, because waking a runtime's main future costs two system calls.
pub fn spawn_thread<F: Future<Output = ()> + 'static>(
    name: &'static str,
    main: impl FnOnce() -> F + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let (report, started) = std::sync::mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
        let runtime = match local_runtime(name) {
            Ok(runtime) => runtime,
            Err(error) => return drop(report.send(Err(error))),
        };
        _ = report.send(Ok(()));
        // The panic hook has already logged a panic.
        _ = runtime.block_on(async { tokio::task::spawn_local(main()).await });
    })?;
    started.recv().map_err(io::Error::other)?.map(|()| thread)
}
