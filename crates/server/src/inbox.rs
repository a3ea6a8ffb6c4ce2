//! The event loop's input queues. All inputs except disk completions come from tasks on the loop's
//! own thread.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{EntryId, GroupId, NodeId};
use quorate_raft::TransferOutcome;
use quorate_roster::{Convergence, InitialMembers, Roster, RosterVersion};
use quorate_storage::Completion;
use tokio::sync::{Notify, oneshot};

use crate::admin::NodeStatus;
use crate::members::Inbound;
use crate::registry::Progress;
use crate::sync::lock;

/// An input for the event loop.
pub(crate) enum Incoming {
    /// Client requests are waiting in the group's [`RequestQueue`].
    Requests(GroupId),
    /// A member's encoded message, which its group will decode.
    Message { inbound: Rc<Inbound>, group: GroupId, body: Bytes },
    /// A member's connection was lost.
    MemberLost(NodeId),
    /// A member has been silent for too long, although its connection is open.
    MemberSuspected(NodeId),
    /// A dashboard query about a group's state.
    Query(GroupId, crate::dashboard::PendingQuery),
    /// Take a snapshot of a group, and reply with the id of the last entry that it covers.
    TakeSnapshot(GroupId, oneshot::Sender<EntryId>),
    /// Transfer a group's leadership.
    Lead { group: GroupId, to: NodeId, answer: oneshot::Sender<TransferOutcome> },
    /// The member list has changed.
    Roster(Roster),
    /// The system group has confirmed that this member list is the newest.
    Confirmed(Roster),
    /// Groups that were added by an upgrade have started.
    Younger(InitialMembers),
    /// Wait until the groups reach a given stage of a membership change or the timeout expires,
    /// then report their progress.
    Progress {
        version: Option<RosterVersion>,
        far: Convergence,
        timeout: Duration,
        answer: oneshot::Sender<Progress>,
    },
    /// Report this node's status.
    Status(oneshot::Sender<NodeStatus>),
}

/// The queue through which the socket tasks pass input to the event loop.
#[derive(Clone)]
pub(crate) struct Inbox {
    queue: Rc<RefCell<VecDeque<Incoming>>>,
    waker: Arc<Notify>,
}

impl Inbox {
    pub(crate) fn new(waker: Arc<Notify>) -> Self {
        Self { queue: Rc::default(), waker }
    }

    pub(crate) fn push(&self, incoming: Incoming) {
        self.queue.borrow_mut().push_back(incoming);
        self.waker.notify_one();
    }

    pub(crate) fn take(&self) -> VecDeque<Incoming> {
        std::mem::take(&mut *self.queue.borrow_mut())
    }
}

/// The capacity that an empty queue keeps. Without this spare capacity, the queue would allocate
/// and free large blocks in every round. That is slow, because it makes the allocator scan all its
/// small blocks.
pub(crate) const KEPT: usize = 1024;

/// The queue of client requests for one group. The event loop is notified only when a request is
/// added to an empty queue, because the group then takes all queued requests at once.
pub(crate) struct RequestQueue<R> {
    group: GroupId,
    requests: Rc<RefCell<VecDeque<R>>>,
    /// An empty queue that replaces the current one when the requests are taken.
    spare: Rc<RefCell<VecDeque<R>>>,
    inbox: Inbox,
}

impl<R> Clone for RequestQueue<R> {
    fn clone(&self) -> Self {
        let (requests, spare) = (self.requests.clone(), self.spare.clone());
        Self { group: self.group, requests, spare, inbox: self.inbox.clone() }
    }
}

impl<R> RequestQueue<R> {
    pub(crate) fn new(group: GroupId, inbox: Inbox) -> Self {
        Self { group, requests: Rc::default(), spare: Rc::default(), inbox }
    }

    /// Creates a queue that is drained by a task on this thread rather than by a group. That task
    /// lets other ready tasks run first, so that their items are handled in a single batch.
    pub(crate) fn with_handler(mut handler: impl FnMut(VecDeque<R>) + 'static) -> Self
    where
        R: 'static,
    {
        let handle = Self::new(GroupId::SYSTEM, Inbox::new(Arc::default()));
        let queue = handle.clone();
        tokio::task::spawn_local(async move {
            loop {
                queue.inbox.waker.notified().await;
                queue.inbox.queue.borrow_mut().clear();
                let batch = queue.take();
                queue.requests.borrow_mut().reserve(batch.len().min(KEPT));
                handler(batch);
            }
        });
        handle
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

    /// Takes back a drained queue, so that its allocation can be reused.
    pub(crate) fn give_back(&self, mut list: VecDeque<R>) {
        list.shrink_to(KEPT);
        self.spare.replace(list);
    }
}

/// The queue of completed disk operations.
#[derive(Clone)]
pub(crate) struct Completions {
    done: Arc<Mutex<Vec<Completion>>>,
    waker: Arc<Notify>,
}

impl Completions {
    pub(crate) fn new(waker: Arc<Notify>) -> Self {
        Self { done: Arc::default(), waker }
    }

    pub(crate) fn push(&self, completion: Completion) {
        lock(&self.done).push(completion);
        self.waker.notify_one();
    }

    pub(crate) fn take(&self) -> Vec<Completion> {
        std::mem::take(&mut *lock(&self.done))
    }
}
