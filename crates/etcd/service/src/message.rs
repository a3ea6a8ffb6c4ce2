//! Messages exchanged between client connections and the front end of the key/value group.

use std::convert::Infallible;
use std::rc::Rc;

use bytes::Bytes;
use prost::Message;
use quorate_etcd::grpc::frame;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{ClientRequest, Context, Request, StreamId};
use quorate_etcd::{Held, Refusal};
use quorate_runtime::threads::event_loop::RequestQueue;
use tokio::sync::{mpsc, oneshot};

use super::direct_reply::{Answer, DirectReply};
use super::watcher::Watcher;

/// A message from a connection to the group.
pub(crate) enum GroupMessage<C = Caller, L = Listener> {
    /// A unary call. Its reply is sent to `caller`.
    Call { context: Context, request: Box<Request>, caller: C },
    /// A newly opened stream. Its responses are sent to `listener`. For a watch stream, `watcher`
    /// holds the client's credentials.
    Opened { stream: StreamId, watcher: Option<Context>, listener: L },
    /// A request that is passed on to the service.
    Asked(ClientRequest),
}

/// A message from the control thread, which opens no streams.
pub(crate) type NodeMessage = GroupMessage<oneshot::Sender<(Answer, Held)>, Infallible>;

impl GroupMessage {
    /// Converts a message from the control thread to a type that can be sent to the group's thread. Returns
    /// `None` if the message is tied to its thread, as streams are.
    pub(super) fn of_node(self) -> Option<NodeMessage> {
        match self {
            Self::Call { context, request, caller: Caller::Task(caller) } => {
                Some(GroupMessage::Call { context, request, caller })
            }
            Self::Asked(request) => Some(GroupMessage::Asked(request)),
            Self::Call { .. } | Self::Opened { .. } => None,
        }
    }
}

impl From<NodeMessage> for GroupMessage {
    fn from(message: NodeMessage) -> Self {
        match message {
            GroupMessage::Call { context, request, caller } => {
                Self::Call { context, request, caller: Caller::Task(caller) }
            }
            GroupMessage::Asked(request) => Self::Asked(request),
        }
    }
}

/// The destination of a call's reply.
pub(crate) enum Caller {
    /// A task that is waiting for the reply.
    Task(oneshot::Sender<(Answer, Held)>),
    /// The reply is written directly to the connection (the fast path).
    DirectReply(DirectReply),
    /// The reply is relayed to a connection thread. The number identifies the call on that thread.
    Relay(Rc<RequestQueue<Relayed>>, u64),
}

/// A message from the group's front end to a connection thread.
pub(crate) enum Relayed {
    Answer(u64, Answer, Held),
    StreamResponse(StreamId, StreamResponse),
}

impl Caller {
    /// Passes on a reply. `held` counts its memory until it has been encoded.
    pub(super) fn answer(self, answer: Answer, held: Held) {
        match self {
            Self::Task(task) => drop(task.send((answer, held))), // the client may have gone
            Self::DirectReply(call) => call.answer(answer),
            Self::Relay(thread, ticket) => thread.push(Relayed::Answer(ticket, answer, held)),
        }
    }
}

/// The destination of a stream's responses.
pub(crate) enum Listener {
    /// A task receives the responses through a channel.
    Task(mpsc::UnboundedSender<StreamResponse>),
    /// The responses are written directly to the connection. This is used for gRPC watches.
    DirectReply(Rc<Watcher>),
    /// The responses are relayed to a connection thread.
    Relay(Rc<RequestQueue<Relayed>>, StreamId),
}

impl Listener {
    pub(super) fn send(&self, next: StreamResponse, packed: &mut Packed) {
        match (self, next) {
            (Self::Task(task), next) => drop(task.send(next)), // the client may have gone
            (Self::DirectReply(watcher), StreamResponse::Watch(response, bytes, held)) => {
                watcher.send(packed.frame(response), bytes, held)
            }
            (Self::DirectReply(watcher), StreamResponse::End(refusal)) => {
                watcher.fail(&refusal.into())
            }
            (Self::DirectReply(_), StreamResponse::KeepAlive(_)) => {}
            (Self::Relay(thread, stream), next) => {
                thread.push(Relayed::StreamResponse(*stream, next))
            }
        }
    }
}

/// Caches the last encoded watch response, because consecutive watchers often receive the same
/// response during fan-out.
#[derive(Default)]
pub(super) struct Packed(Option<(Box<pb::WatchResponse>, Bytes)>);

impl Packed {
    fn frame(&mut self, response: Box<pb::WatchResponse>) -> Bytes {
        let known = self.0.take().filter(|(known, _)| *known == response);
        let pack = || {
            let framed = frame(&response.encode_to_vec());
            (response, framed)
        };
        self.0.insert(known.unwrap_or_else(pack)).1.clone()
    }
}

/// A response on a stream. The queue of responses cannot grow without bound, because the service
/// limits the amount of unsent watch data and the stream's task limits the number of outstanding
/// keep-alives.
pub(crate) enum StreamResponse {
    /// A watch response, its size in bytes and its memory. The size is reported to the service once the
    /// response has been sent.
    Watch(Box<pb::WatchResponse>, usize, Held),
    /// A keep-alive response.
    KeepAlive(pb::LeaseKeepAliveResponse),
    /// The error that ends the stream.
    End(Refusal),
}
