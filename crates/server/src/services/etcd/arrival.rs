//! The messages between connections and the group's front.

use std::rc::Rc;

use bytes::Bytes;
use prost::Message;
use quorate_etcd::Refusal;
use quorate_etcd::grpc::frame;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{ClientRequest, Context, Request, StreamId};
use tokio::sync::{mpsc, oneshot};

use super::direct::{Answer, Direct};
use super::watcher::Watcher;
use crate::inbox::Door;

/// A message from a connection to the group.
pub(crate) enum Arrival<C = Caller, L = Listener> {
    /// A call, and the destination of its answer.
    Call { context: Context, request: Box<Request>, caller: C },
    /// A new stream, and the destination of its responses. Watch streams carry the client's credentials.
    Opened { stream: StreamId, watcher: Option<Context>, listener: L },
    /// A request that is passed on to the service.
    Asked(ClientRequest),
}

/// The destination of a call's answer.
pub(crate) enum Caller {
    /// A task.
    Task(oneshot::Sender<Answer>),
    /// The connection itself (fast path).
    Direct(Direct),
    /// A connection thread, and the call's ticket there.
    Relay(Rc<Door<Relayed>>, u64),
}

/// A message from the front to a connection thread.
pub(crate) enum Relayed {
    Answer(u64, Answer),
    Told(StreamId, Told),
}

impl Caller {
    pub(super) fn answer(self, answer: Answer) {
        match self {
            Self::Task(task) => drop(task.send(answer)), // the client may have gone
            Self::Direct(call) => call.answer(answer),
            Self::Relay(thread, ticket) => thread.push(Relayed::Answer(ticket, answer)),
        }
    }
}

/// The destination of a stream's responses.
pub(crate) enum Listener {
    /// A task.
    Task(mpsc::UnboundedSender<Told>),
    /// The connection itself (gRPC watches).
    Direct(Rc<Watcher>),
    /// A connection thread.
    Relay(Rc<Door<Relayed>>, StreamId),
}

impl Listener {
    pub(super) fn send(&self, told: Told, packed: &mut Packed) {
        match (self, told) {
            (Self::Task(task), told) => drop(task.send(told)), // the client may have gone
            (Self::Direct(watcher), Told::Watch(response, bytes)) => {
                watcher.send(packed.frame(response), bytes)
            }
            (Self::Direct(watcher), Told::End(refusal)) => watcher.end(refusal),
            (Self::Direct(_), Told::KeepAlive(_)) => {}
            (Self::Relay(thread, stream), told) => thread.push(Relayed::Told(*stream, told)),
        }
    }
}

/// Caches the last encoded watch response. During fan-out, consecutive watchers often get the same one.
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

/// A response on a stream. The backlog is bounded: the service limits unsent watch bytes, and the stream's task limits
/// outstanding keep-alives.
pub(crate) enum Told {
    /// A watch response, and the byte count to report once it is sent.
    Watch(Box<pb::WatchResponse>, usize),
    /// A keep-alive response.
    KeepAlive(pb::LeaseKeepAliveResponse),
    /// The error that ends the stream.
    End(Refusal),
}
