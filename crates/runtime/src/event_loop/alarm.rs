//! Suspends an event loop between its rounds, with as few system calls as possible.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep_until};

/// How late the timer may fire. Tokio's timers have a resolution of one millisecond anyway.
const TIMER_SLACK: Duration = Duration::from_micros(500);

/// Wakes an event loop when its waker is notified or its deadline passes.
///
/// The loop must run as a spawned task. A task is queued behind the socket tasks that the same
/// `epoll_wait` woke, so its round sees all their input.
pub(crate) struct Alarm {
    waker: Arc<Notify>,
    timer: Pin<Box<Sleep>>,
}

impl Alarm {
    pub(crate) fn new(waker: Arc<Notify>) -> Self {
        Self { waker, timer: Box::pin(sleep_until(Instant::now())) }
    }

    /// Makes the next wait return at once.
    pub(crate) fn wake(&self) {
        self.waker.notify_one();
    }

    /// Waits until the next round is due. That round must drain every queue that notifies the waker.
    ///
    /// If `is_busy`, threads that are waiting for the CPU run first, so that more requests and
    /// messages share the round. The thread yields only once, because each yield could give a full
    /// time slice to a CPU-bound thread.
    pub(crate) async fn wait(&mut self, due: Instant, is_busy: bool) {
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn pending_notifications_coalesce_and_a_later_one_wakes_again() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let (waker, never) =
                (Arc::new(Notify::new()), Instant::now() + Duration::from_secs(600));
            let mut alarm = Alarm::new(waker.clone());
            let wake_twice = async { (0..2).for_each(|_| waker.notify_one()) };
            tokio::join!(biased; alarm.wait(never, false), wake_twice);
            assert!(!alarm.take_wake());
            assert!(alarm.wait(never, false).now_or_never().is_none());
            waker.notify_one();
            alarm.wait(never, false).await;
        });
    }
}
