//! Wakes a group when client requests are queued for it.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::threads::event_loop::RequestQueue;
use crate::threads::sync::lock;

/// Makes a group call its adapter's `requests`. Any thread can use it.
#[derive(Clone, Default)]
pub struct GroupWaker(Arc<State>);

#[derive(Default)]
struct State {
    is_woken: AtomicBool,
    /// Wakes the group's thread.
    waker: Arc<Notify>,
}

impl GroupWaker {
    /// Signals that requests are waiting.
    pub fn wake(&self) {
        if !self.0.is_woken.swap(true, SeqCst) {
            self.0.waker.notify_one();
        }
    }

    /// Creates a queue of requests that any thread can add to.
    pub fn queue<R>(&self) -> GroupQueue<R> {
        GroupQueue { items: Arc::default(), group_waker: self.clone() }
    }

    /// Creates a queue for the tasks of the group's own thread.
    pub fn local_queue<R>(&self) -> RequestQueue<R> {
        let group_waker = self.clone();
        RequestQueue::new(move || group_waker.wake())
    }

    /// Returns whether the group was woken. The group must then take its requests.
    pub(super) fn take(&self) -> bool {
        self.0.is_woken.swap(false, SeqCst)
    }

    pub(super) fn waker(&self) -> Arc<Notify> {
        self.0.waker.clone()
    }
}

/// Requests for a group from other threads. The queue is unbounded and the group may be stalled, so a
/// producer that does not wait for answers must limit itself by checking [`len`](Self::len).
pub struct GroupQueue<R> {
    items: Arc<Mutex<VecDeque<R>>>,
    group_waker: GroupWaker,
}

impl<R> Clone for GroupQueue<R> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), group_waker: self.group_waker.clone() }
    }
}

impl<R> GroupQueue<R> {
    /// Adds a request.
    pub fn push(&self, request: R) {
        lock(&self.items).push_back(request);
        self.group_waker.wake();
    }

    /// Takes all requests, oldest first.
    pub fn take(&self) -> VecDeque<R> {
        std::mem::take(&mut *lock(&self.items))
    }

    /// The number of queued requests.
    #[expect(clippy::len_without_is_empty, reason = "only a limit asks for it")]
    pub fn len(&self) -> usize {
        lock(&self.items).len()
    }
}
