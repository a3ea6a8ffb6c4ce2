//! Tells a group that requests wait for it, whichever thread it runs on at the moment.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};

use quorate_contracts::GroupId;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};

use super::batch::GroupEvent;
use crate::net::Port;
use crate::threads::event_loop::{Mailbox, RequestQueue};
use crate::threads::sync::lock;
use crate::threads::tasks::spawn_essential;

/// Makes a group call its adapter's `requests`. Any thread can use it.
#[derive(Clone)]
pub struct GroupWaker(Arc<State>);

struct State {
    group: GroupId,
    is_woken: AtomicBool,
    needs_thread: AtomicBool,
    has_thread: AtomicBool,
    /// Wakes the group's own thread.
    waker: Arc<Notify>,
    control: Mailbox<GroupEvent>,
}

impl GroupWaker {
    pub(super) fn new(group: GroupId, control: Mailbox<GroupEvent>) -> Self {
        let (is_woken, needs_thread, has_thread, waker) = Default::default();
        Self(Arc::new(State { group, is_woken, needs_thread, has_thread, waker, control }))
    }

    /// Signals that requests are waiting.
    pub fn wake(&self) {
        match self.0.is_woken.swap(true, SeqCst) {
            true => {}
            false if self.has_thread() => self.0.waker.notify_one(),
            false => self.0.control.push(GroupEvent::Woken(self.0.group)),
        }
    }

    /// Moves the group to its own thread, although its state is unused.
    pub fn start_thread(&self) {
        self.0.needs_thread.store(true, SeqCst);
        self.wake();
    }

    /// Starts a task that moves the group when a client connects to one of these ports. It keeps
    /// them open until it is aborted.
    pub fn start_thread_for_client<'a>(
        &self,
        ports: impl IntoIterator<Item = &'a Port>,
    ) -> AbortHandle {
        let mut clients = JoinSet::new();
        ports.into_iter().for_each(|port| _ = clients.spawn_local(port.wait_for_client()));
        let group_waker = self.clone();
        let task = spawn_essential("the wait for a first client", async move {
            if clients.join_next().await.is_some() {
                group_waker.start_thread();
            }
        });
        task.abort_handle()
    }

    /// Whether the group has left the control thread.
    pub fn has_thread(&self) -> bool {
        self.0.has_thread.load(SeqCst)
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

    pub(super) fn needs_thread(&self) -> bool {
        self.0.needs_thread.load(SeqCst)
    }

    pub(super) fn waker(&self) -> Arc<Notify> {
        self.0.waker.clone()
    }

    /// Directs later wake-ups to the group's thread, which begins by taking its requests.
    pub(super) fn follow_group(&self) {
        self.0.has_thread.store(true, SeqCst);
        self.0.is_woken.store(true, SeqCst);
        self.0.waker.notify_one();
    }

    pub(super) fn control(&self) -> Mailbox<GroupEvent> {
        self.0.control.clone()
    }
}

/// Requests for a group from other threads. It never blocks, so a producer that does not wait for
/// answers must look at [`len`](Self::len): the group may be stalled.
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

    /// The number of requests that wait.
    #[expect(clippy::len_without_is_empty, reason = "only a limit asks for it")]
    pub fn len(&self) -> usize {
        lock(&self.items).len()
    }
}
