//! The handle through which request handlers submit calls to the group and open streams.

use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{ClientRequest, Context, Request, StreamId};
use quorate_etcd::{Held, Refusal};
use quorate_runtime::threads::event_loop::RequestQueue;
use tokio::sync::{mpsc, oneshot};

use super::direct_reply::Answer;
use super::message::{Caller, GroupMessage, Listener, StreamResponse};
use super::outgoing::Outgoing;
use super::watcher::Watcher;

/// A handle to the key/value group.
#[derive(Clone)]
pub(crate) struct GroupHandle {
    queue: RequestQueue<GroupMessage>,
}

impl GroupHandle {
    pub(crate) fn new(queue: RequestQueue<GroupMessage>) -> Self {
        Self { queue }
    }

    /// Queues a call immediately and returns a channel that will receive the reply.
    pub(crate) fn send(
        &self,
        context: &Context,
        request: Request,
    ) -> oneshot::Receiver<(Answer, Held)> {
        let (answer, answered) = oneshot::channel();
        self.submit(context.clone(), request, Caller::Task(answer));
        answered
    }

    /// Queues a call. The reply will be sent to `caller`.
    pub(super) fn submit(&self, context: Context, request: Request, caller: Caller) {
        self.queue.push(GroupMessage::Call { context, request: Box::new(request), caller });
    }

    /// Makes a call and waits for its answer. The answer's memory is not counted from then on, so a
    /// caller that keeps a large one while it waits must count it.
    pub(crate) async fn call(&self, context: &Context, request: Request) -> Answer {
        self.send(context, request).await.map_or(Err(Refusal::Stopped), |(answer, _)| answer)
    }

    /// Opens a watch stream.
    pub(crate) fn open_watch(&self, context: &Context) -> Stream {
        self.open(Some(context.clone()))
    }

    /// Opens a keep-alive stream.
    pub(crate) fn open_keep_alive(&self) -> Stream {
        self.open(None)
    }

    fn open(&self, watcher: Option<Context>) -> Stream {
        let (sender, receiver) = mpsc::unbounded_channel();
        let handle = self.allocate_stream();
        let listener = Listener::Task(sender);
        self.queue.push(GroupMessage::Opened { stream: handle.stream, watcher, listener });
        Stream { handle, receiver }
    }

    /// Opens a watch stream whose responses are written directly to the connection.
    pub(super) fn open_direct_watch(
        &self,
        context: &Context,
        out: Outgoing,
    ) -> (StreamHandle, Rc<Watcher>) {
        let handle = self.allocate_stream();
        let stream = handle.stream;
        let queue = self.queue.clone();
        let report = move |bytes| {
            queue.push(GroupMessage::Asked(ClientRequest::WatchSent { stream, bytes }))
        };
        let watcher = Rc::new(Watcher::new(out, report));
        let listener = Listener::DirectReply(watcher.clone());
        self.queue.push(GroupMessage::Opened { stream, watcher: Some(context.clone()), listener });
        (handle, watcher)
    }

    fn allocate_stream(&self) -> StreamHandle {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let stream = StreamId(NEXT.fetch_add(1, Ordering::Relaxed));
        StreamHandle { stream, queue: self.queue.clone() }
    }
}

/// The client's side of a stream. Dropping this handle ends the stream.
pub(crate) struct StreamHandle {
    stream: StreamId,
    queue: RequestQueue<GroupMessage>,
}

impl StreamHandle {
    /// Sends a watch request.
    pub(crate) fn watch(&self, request: pb::WatchRequest) {
        self.ask(ClientRequest::Watch { stream: self.stream, request });
    }

    fn ask(&self, request: ClientRequest) {
        self.queue.push(GroupMessage::Asked(request));
    }
}

impl Drop for StreamHandle {
    fn drop(&mut self) {
        self.ask(ClientRequest::StreamClosed { stream: self.stream });
    }
}

/// A stream whose responses are received by a task.
pub(crate) struct Stream {
    handle: StreamHandle,
    receiver: mpsc::UnboundedReceiver<StreamResponse>,
}

impl Stream {
    /// Receives the next response. Returns `None` when the node stops. This method is cancel safe.
    pub(crate) async fn receive(&mut self) -> Option<StreamResponse> {
        self.receiver.recv().await
    }

    /// Sends a watch request.
    pub(crate) fn watch(&self, request: pb::WatchRequest) {
        self.handle.watch(request);
    }

    /// Sends a keep-alive request.
    pub(crate) fn keep_alive(&self, context: &Context, request: pb::LeaseKeepAliveRequest) {
        let stream = self.handle.stream;
        let context = context.clone();
        self.handle.ask(ClientRequest::KeepAlive { stream, context, request });
    }

    /// Tells the service how many bytes were sent to the client, so that it can send more events.
    pub(crate) fn report_sent(&self, bytes: usize) {
        self.handle.ask(ClientRequest::WatchSent { stream: self.handle.stream, bytes });
    }
}
