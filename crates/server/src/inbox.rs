//! The event loop's input queues. Everything but disk completions comes from tasks on the loop's own thread.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{EntryId, GroupId, NodeId};
use quorate_raft::TransferOutcome;
use quorate_roster::{Roster, RosterVersion, Standing, Younger};
use quorate_storage::Completion;
use tokio::sync::{Notify, oneshot};

use crate::admin::NodeStatus;
use crate::members::Line;
use crate::registry::Progress;

/// An input for the event loop.
pub(crate) enum Incoming {
    /// Client requests are waiting in the group's [`Door`].
    Requests(GroupId),
    /// A member's encoded message, which its group will decode.
    Message { line: Rc<Line>, group: GroupId, body: Bytes },
    /// A member's connection was lost.
    MemberLost(NodeId),
    /// A member has been silent for too long, although its connection is open.
    MemberSuspected(NodeId),
    /// A dashboard query about a group's state.
    Look(GroupId, crate::dashboard::Looking),
    /// Take a snapshot of a group, and report its last entry.
    TakeSnapshot(GroupId, oneshot::Sender<EntryId>),
    /// Transfer a group's leadership.
    Lead { group: GroupId, to: NodeId, answer: oneshot::Sender<TransferOutcome> },
    /// The member list has changed.
    Roster(Roster),
    /// The member list, confirmed to be the newest.
    Confirmed(Roster),
    /// Groups that were added by an upgrade have started.
    Younger(Younger),
    /// Report the groups' progress in applying a member list, once they reach a goal or the timeout
    /// expires.
    Progress {
        version: Option<RosterVersion>,
        far: Standing,
        patience: Duration,
        answer: oneshot::Sender<Progress>,
    },
    /// Report this node's status.
    Status(oneshot::Sender<NodeStatus>),
}

/// The queue through which the socket tasks pass input to the event loop.
#[derive(Clone)]
pub(crate) struct Inbox {
    queue: Rc<RefCell<VecDeque<Incoming>>>,
    bell: Arc<Notify>,
}

impl Inbox {
    pub(crate) fn new(bell: Arc<Notify>) -> Self {
        Self { queue: Rc::default(), bell }
    }

    pub(crate) fn push(&self, incoming: Incoming) {
        self.queue.borrow_mut().push_back(incoming);
        self.bell.notify_one();
    }

    pub(crate) fn take(&self) -> VecDeque<Incoming> {
        std::mem::take(&mut *self.queue.borrow_mut())
    }
}

/// The capacity that an empty queue keeps. Regrowing it every round would allocate and free large
/// blocks, which makes the allocator scan all its small blocks.
pub(crate) const KEPT: usize = 1024;

/// One group's queue of typed client requests. Only the first request notifies the inbox; the group then takes them
/// all.
pub(crate) struct Door<R> {
    group: GroupId,
    requests: Rc<RefCell<VecDeque<R>>>,
    /// An empty queue to swap in next.
    spare: Rc<RefCell<VecDeque<R>>>,
    inbox: Inbox,
}

impl<R> Clone for Door<R> {
    fn clone(&self) -> Self {
        let (requests, spare) = (self.requests.clone(), self.spare.clone());
        Self { group: self.group, requests, spare, inbox: self.inbox.clone() }
    }
}

impl<R> Door<R> {
    pub(crate) fn new(group: GroupId, inbox: Inbox) -> Self {
        Self { group, requests: Rc::default(), spare: Rc::default(), inbox }
    }

    /// Creates a queue that a task on this thread empties, instead of a group. Other tasks that are ready run first, so
    /// their items share a batch.
    pub(crate) fn with_handler(mut handle: impl FnMut(VecDeque<R>) + 'static) -> Self
    where
        R: 'static,
    {
        let door = Self::new(GroupId::SYSTEM, Inbox::new(Arc::default()));
        let queue = door.clone();
        tokio::task::spawn_local(async move {
            loop {
                queue.inbox.bell.notified().await;
                queue.inbox.queue.borrow_mut().clear();
                let batch = queue.take();
                queue.requests.borrow_mut().reserve(batch.len().min(KEPT));
                handle(batch);
            }
        });
        door
    }

    pub(crate) fn push(&self, request: R) {
        let mut requests = self.requests.borrow_mut();
        requests.push_back(request);
        if requests.len() == 1 {
            self.inbox.push(Incoming::Requests(self.group));
        }
    }

    pub(crate) fn take(&self) -> VecDeque<R> {
        self.requests.replace(self.spare.take())
    }

    /// Returns an emptied queue for reuse.
    pub(crate) fn give_back(&self, mut list: VecDeque<R>) {
        list.shrink_to(KEPT);
        self.spare.replace(list);
    }
}

/// The queue of completed disk operations.
#[derive(Clone)]
pub(crate) struct Completions {
    done: Arc<Mutex<Vec<Completion>>>,
    bell: Arc<Notify>,
}

impl Completions {
    pub(crate) fn new(bell: Arc<Notify>) -> Self {
        Self { done: Arc::default(), bell }
    }

    pub(crate) fn push(&self, completion: Completion) {
        self.done.lock().unwrap_or_else(PoisonError::into_inner).push(completion);
        self.bell.notify_one();
    }

    pub(crate) fn take(&self) -> Vec<Completion> {
        std::mem::take(&mut *self.done.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
