//! Lets a task wait for an answer, a time or a condition. There are no wakers: after each input, the manager
//! polls all tasks until none makes progress. That is cheap, because a node has about a dozen tasks, and a
//! voter one more for each worker.

use std::cell::Cell;
use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::select;
use quorate_contracts::Time;

use crate::Node;
use crate::effects::Effect;

pub(crate) type LocalFuture<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// The state that waiting tasks share with the executor.
#[derive(Default)]
pub(crate) struct Waits {
    pub(crate) now: Cell<Time>,
    /// The earliest time at which a sleep ends.
    pub(crate) deadline: Cell<Option<Time>>,
    /// Whether a wait has ended. That task may have unblocked another, so all are polled again.
    pub(crate) has_progressed: Cell<bool>,
}

/// The sending half of a one-shot channel for the result of an [`Effect`]. If it is cloned, the first result
/// wins. If all are dropped unused, the waiting task panics.
pub struct Done<T>(Weak<Cell<Option<T>>>);

/// The result of an effect, on its way to the manager.
pub struct Completion(pub(crate) Box<dyn FnOnce()>);

impl<T: 'static> Done<T> {
    /// Returns the input that delivers the result.
    pub fn with(self, result: T) -> Completion {
        Completion(Box::new(move || {
            if let Some(slot) = self.0.upgrade() {
                slot.set(slot.take().or(Some(result)));
            }
        }))
    }

    /// Whether a task still waits for the result.
    pub fn is_wanted(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl<T> Clone for Done<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl Node {
    /// The time on the node's own clock.
    pub(crate) fn now(&self) -> Time {
        self.waits.now.get()
    }

    /// Waits until `find` returns something. It is called very often, so it must be cheap.
    pub(crate) fn until_some<T>(
        &self,
        mut find: impl FnMut() -> Option<T>,
    ) -> impl Future<Output = T> {
        poll_fn(move |_| {
            let Some(found) = find() else { return Poll::Pending };
            self.waits.has_progressed.set(true);
            Poll::Ready(found)
        })
    }

    /// Waits for a condition, which must be cheap to check.
    pub fn until(&self, mut holds: impl FnMut() -> bool) -> impl Future<Output = ()> {
        self.until_some(move || holds().then_some(()))
    }

    pub(crate) fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        let end = self.now() + duration;
        self.until(move || {
            let deadline = &self.waits.deadline;
            if self.now() < end {
                deadline.set(Some(deadline.get().map_or(end, |other| other.min(end))));
            }
            self.now() >= end
        })
    }

    /// Returns `None` if the work takes longer than `limit`.
    pub(crate) async fn timeout<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        self.unless(self.sleep(limit), work).await
    }

    /// Drops the work, and returns `None`, once `cancelled` completes.
    pub async fn unless<T>(
        &self,
        cancelled: impl Future<Output = ()>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        first(async { Some(work.await) }, async {
            cancelled.await;
            None
        })
        .await
    }

    /// Emits an effect at once, and returns a future for its result.
    pub(crate) fn ask<'a, T: 'a, F: FnOnce(Done<T>) -> Effect>(
        &'a self,
        effect: F,
    ) -> impl Future<Output = T> + Unpin + use<'a, T, F> {
        let slot = Rc::new(Cell::new(None));
        self.emit(effect(Done(Rc::downgrade(&slot))));
        Box::pin(self.until_some(move || {
            let result = slot.take();
            // The driver has dropped the `Done` in a panic, which is reported already. `resume_unwind` does
            // not report it again.
            if result.is_none() && Rc::weak_count(&slot) == 0 {
                resume_unwind(Box::new("the work that this task waits for has failed"));
            }
            result
        }))
    }
}

/// Returns the result that is ready first, and drops the other future.
pub(crate) async fn first<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    select(pin!(one), pin!(other)).await.factor_first().0
}
