//! The request body of one HTTP/2 call, buffered as it arrives.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use quorate_etcd::http2::StreamId;
use quorate_etcd::{Held, Refusal};
use tokio::sync::Notify;

use super::connection_state::ConnectionState;

/// The memory of a queued chunk besides its data.
const CHUNK_BYTES: usize = 64;

/// The request bodies that are still arriving on a connection and are still needed by a handler.
pub(super) type Bodies = RefCell<BTreeMap<StreamId, Rc<BodySender>>>;

/// The connection's side of a request body.
#[derive(Default)]
pub(super) struct BodySender {
    state: RefCell<State>,
    waker: Notify,
}

#[derive(Default)]
struct State {
    data: VecDeque<Bytes>,
    has_ended: bool,
    /// The memory of `data`.
    held: Held,
    failure: Option<Refusal>,
}

impl BodySender {
    pub(super) fn push(&self, data: Bytes) {
        let state = &mut *self.state.borrow_mut();
        let bytes = state.held.bytes() + data.len() + CHUNK_BYTES;
        if state.failure.is_none() && state.held.try_resize(bytes) {
            state.data.push_back(data);
        } else {
            *state = State { failure: Some(Refusal::RequestsFull), ..State::default() };
        }
        self.waker.notify_one();
    }

    pub(super) fn end(&self) {
        self.state.borrow_mut().has_ended = true;
        self.waker.notify_one();
    }

    pub(super) fn abort(&self) {
        self.state.borrow_mut().failure = Some(Refusal::Stopped);
        self.waker.notify_one();
    }
}

/// The handler's side of a request body. The stream's flow-control window is replenished only as
/// the handler reads, which limits the amount of buffered data.
pub(super) struct RequestBody {
    wire: Rc<ConnectionState>,
    stream: StreamId,
    arriving: Rc<BodySender>,
    bodies: Rc<Bodies>,
}

impl RequestBody {
    /// Creates a body. `has_ended` is true if the headers already ended the stream. `held` grows
    /// with the data that the handler has not read.
    pub(super) fn new(
        wire: Rc<ConnectionState>,
        stream: StreamId,
        bodies: Rc<Bodies>,
        has_ended: bool,
        held: Held,
    ) -> Self {
        let arriving = Rc::<BodySender>::default();
        arriving.state.borrow_mut().held = held;
        if has_ended {
            arriving.end();
        } else {
            bodies.borrow_mut().insert(stream, arriving.clone());
        }
        Self { wire, stream, arriving, bodies }
    }

    /// Reads the next chunk. Returns `None` at the end of the body. The error is `Stopped` if the
    /// client has gone. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Refusal>> {
        loop {
            {
                let mut state = self.arriving.state.borrow_mut();
                if let Some(data) = state.data.pop_front() {
                    self.wire.output().taken(self.stream, data.len());
                    let left = state.held.bytes().saturating_sub(data.len() + CHUNK_BYTES);
                    state.held.resize(left);
                    return Some(Ok(data));
                }
                if let Some(refusal) = state.failure {
                    return Some(Err(refusal));
                }
                if state.has_ended {
                    return None;
                }
            }
            self.arriving.waker.notified().await;
        }
    }
}

impl Drop for RequestBody {
    /// Discards the rest of the body if the call was answered early.
    fn drop(&mut self) {
        self.bodies.borrow_mut().remove(&self.stream);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_etcd::Buffers;

    use super::*;

    /// ZK-20 (applied to etcd): no memory is leaked if a call is answered before its whole body has
    /// arrived.
    #[test]
    fn an_abandoned_body_is_discarded() {
        let memory = Buffers::default();
        let bodies = Rc::<Bodies>::default();
        let wire = ConnectionState::new(Duration::MAX, Buffers::default());
        let body = RequestBody::new(wire, StreamId(1), bodies.clone(), false, memory.hold(0));
        bodies.borrow()[&StreamId(1)].push(Bytes::from_static(b"more"));
        assert!(memory.used() > 0);
        drop(body);
        assert!(bodies.borrow().is_empty() && memory.used() == 0);
    }
}
