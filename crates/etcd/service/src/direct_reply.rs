//! The fast path for replies, which writes them directly to the connection without spawning a task.

use std::rc::Rc;
use std::sync::Arc;

use quorate_etcd::Refusal;
use quorate_etcd::grpc::Status;
use quorate_etcd::http2::StreamId;
use quorate_etcd::server::Response;
use tokio::sync::Semaphore;

use super::connection_state::ConnectionState;
use super::counters::CallInFlight;
use super::outgoing::{Reply, reply};

/// A call whose reply is written directly to its connection.
pub(crate) struct DirectReply {
    room: Arc<Semaphore>,
    wire: Rc<ConnectionState>,
    stream: StreamId,
    /// The call's share of the request memory budget, released on drop.
    kib: u32,
    counted: CallInFlight,
    is_answered: bool,
}

impl DirectReply {
    /// Takes ownership of `kib` permits, which the caller must already have acquired from `room`.
    pub(super) fn new(
        room: Arc<Semaphore>,
        kib: u32,
        wire: Rc<ConnectionState>,
        stream: StreamId,
        counted: CallInFlight,
    ) -> Self {
        Self { room, wire, stream, kib, counted, is_answered: false }
    }

    /// Writes the reply.
    pub(crate) fn answer(mut self, answer: Answer) {
        self.send(answer);
    }

    fn send(&mut self, answer: Answer) {
        self.is_answered = true;
        self.counted.finish(answer.as_ref().err().map(|refusal| refusal.code()));
        let answer = answer.map(|response| Reply::from(&*response)).map_err(Status::from);
        reply(&self.wire, self.stream, answer);
    }
}

impl Drop for DirectReply {
    fn drop(&mut self) {
        if !self.is_answered {
            self.send(Err(Refusal::Stopped));
        }
        self.room.add_permits(self.kib as usize);
    }
}

/// The result of a call.
pub(crate) type Answer = Result<Box<Response>, Refusal>;
