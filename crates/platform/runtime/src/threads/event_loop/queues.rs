//! The queues that feed an event loop.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::threads::sync::lock;
use crate::threads::tasks::spawn_essential;

/// The capacity, in items, that an empty queue keeps. Without this spare capacity, the queue would allocate
/// and free large blocks in every round. That is slow, because it makes the allocator scan all its small
/// blocks.
pub const KEPT: usize = 1024;

/// Input from tasks on the loop's own thread.
pub struct Queue<T> {
    items: Rc<RefCell<VecDeque<T>>>,
    waker: Arc<Notify>,
}

impl<T> Clone for Queue<T> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), waker: self.waker.clone() }
    }
}

impl<T> Queue<T> {
    /// Creates a queue that wakes the loop of `waker`.
    pub fn new(waker: Arc<Notify>) -> Self {
        Self { items: Rc::default(), waker }
    }

    /// Adds an item and wakes the loop.
    pub fn push(&self, item: T) {
        self.items.borrow_mut().push_back(item);
        self.waker.notify_one();
    }

    /// Takes all items, oldest first.
    pub fn take(&self) -> VecDeque<T> {
        self.items.take()
    }
}

/// Input from other threads.
pub struct Mailbox<T> {
    items: Arc<Mutex<Vec<T>>>,
    waker: Arc<Notify>,
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Self { items: self.items.clone(), waker: self.waker.clone() }
    }
}

impl<T> Mailbox<T> {
    /// Creates a mailbox that wakes the loop of `waker`.
    pub fn new(waker: Arc<Notify>) -> Self {
        Self { items: Arc::default(), waker }
    }

    /// Adds an item and wakes the loop.
    pub fn push(&self, item: T) {
        lock(&self.items).push(item);
        self.waker.notify_one();
    }

    /// Moves several items in, and wakes the loop once.
    pub fn append(&self, items: &mut Vec<T>) {
        lock(&self.items).append(items);
        self.waker.notify_one();
    }

    /// Waits for the first item without taking it. Call this before the loop runs; its first round then
    /// starts at once.
    pub(crate) async fn wait_for_first(&self) {
        while lock(&self.items).is_empty() {
            self.waker.notified().await;
        }
        self.waker.notify_one();
    }

    /// Takes all items, oldest first.
    pub fn take(&self) -> Vec<T> {
        std::mem::take(&mut *lock(&self.items))
    }
}

/// Client requests that are handled in batches. The consumer is notified only when a request is
/// added to an empty queue, because it then takes all queued requests at once.
pub struct RequestQueue<R>(Rc<Requests<R, dyn Fn()>>);

struct Requests<R, Notify: ?Sized> {
    queued: RefCell<VecDeque<R>>,
    /// An empty queue that replaces the current one when the requests are taken.
    spare: RefCell<VecDeque<R>>,
    notify: Notify,
}

impl<R> Clone for RequestQueue<R> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<R> RequestQueue<R> {
    /// Creates a queue that calls `notify` when a batch begins.
    pub fn new(notify: impl Fn() + 'static) -> Self {
        Self(Rc::new(Requests { queued: RefCell::default(), spare: RefCell::default(), notify }))
    }

    /// Creates a queue that is drained by a task on this thread rather than by a group. That task
    /// lets other ready tasks run first, so that their items are handled in a single batch.
    pub fn with_handler(mut handle: impl FnMut(VecDeque<R>) + 'static) -> Self
    where
        R: 'static,
    {
        let waker = Rc::new(Notify::new());
        let for_queue = waker.clone();
        let queue = Self::new(move || for_queue.notify_one());
        let drained = queue.clone();
        spawn_essential("request queue", async move {
            loop {
                waker.notified().await;
                let batch = drained.take();
                drained.0.queued.borrow_mut().reserve(batch.len().min(KEPT));
                handle(batch);
            }
        });
        queue
    }

    /// Adds a request to the batch.
    pub fn push(&self, request: R) {
        let mut queued = self.0.queued.borrow_mut();
        queued.push_back(request);
        if queued.len() == 1 {
            (self.0.notify)();
        }
    }

    /// Takes the batch.
    pub fn take(&self) -> VecDeque<R> {
        self.0.queued.replace(self.0.spare.take())
    }

    /// Takes back a drained queue, so that its allocation can be reused.
    pub fn give_back(&self, mut list: VecDeque<R>) {
        list.shrink_to(KEPT);
        self.0.spare.replace(list);
    }
}
