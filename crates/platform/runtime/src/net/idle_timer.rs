//! The timer for the idle time of an HTTP connection.
//!
//! hyper starts a timeout before each request. These timeouts share one timer of the runtime, which is reset
//! only when it fires.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};

use crate::threads::sync::lock;

/// Serves one timeout at a time.
#[derive(Clone, Default)]
pub(super) struct IdleTimer(Arc<Mutex<Option<Pin<Box<tokio::time::Sleep>>>>>);

struct Timeout {
    due: tokio::time::Instant,
    timer: IdleTimer,
}

impl Timer for IdleTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(Instant::now() + duration)
    }

    fn sleep_until(&self, due: Instant) -> Pin<Box<dyn Sleep>> {
        Box::pin(Timeout { due: due.into(), timer: self.clone() })
    }
}

impl Sleep for Timeout {}

impl Future for Timeout {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut timer = lock(&self.timer.0);
        let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(self.due)));
        if timer.deadline() < self.due {
            ready!(timer.as_mut().poll(context));
        }
        if timer.deadline() != self.due {
            timer.as_mut().reset(self.due);
        }
        timer.as_mut().poll(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_timeout_ends_at_its_own_time_whatever_came_before() {
        for before_ms in [5, 3_600_000] {
            let timer = IdleTimer::default();
            let due = Instant::now() + Duration::from_millis(30);
            timer.sleep(Duration::from_millis(before_ms)).now_or_never();
            timer.sleep_until(due).await;
            assert!(Instant::now() >= due);
        }
    }
}
