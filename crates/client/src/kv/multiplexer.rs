//! The task that shares one connection among concurrent calls.
//!
//! It forwards each stream's events to the caller. The server may send more only after the caller
//! has consumed them, so a slow reader bounds its own memory and delays no other call.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_etcd::grpc::frame;
use quorate_etcd::http2::{ErrorCode, Event, StreamId};
use tokio::sync::mpsc::{Receiver, UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::connection::Connection;
use super::{CallError, Metadata};

/// A call to start.
pub(super) struct Call {
    pub(super) method: String,
    pub(super) metadata: Metadata,
    pub(super) requests: Requests,
    pub(super) events: UnboundedSender<Result<Event, CallError>>,
}

/// The messages that a call has yet to send.
pub(super) enum Requests {
    /// One message, already framed.
    Once(Bytes),
    Stream(Receiver<Bytes>),
    Done,
}

/// A caller's report about a call that it has started.
pub(super) enum Feedback {
    /// The caller has consumed this many bytes.
    Consumed(StreamId, usize),
    /// The caller has closed its event queue.
    Cancelled,
}

/// The task's queues. `calls` is closed once the connection accepts no new calls.
#[derive(Clone)]
pub(super) struct Handle {
    pub(super) calls: UnboundedSender<Call>,
    pub(super) feedback: UnboundedSender<Feedback>,
}

struct Multiplexer {
    connection: Connection,
    waiting: UnboundedReceiver<Call>,
    feedback: UnboundedReceiver<Feedback>,
    open: BTreeMap<StreamId, Call>,
}

/// Starts the task. It ends with the connection, or once all handles and calls are gone.
pub(super) fn spawn(connection: Connection) -> Handle {
    let (calls, waiting) = unbounded_channel();
    let (sender, feedback) = unbounded_channel();
    tokio::spawn(Multiplexer { connection, waiting, feedback, open: BTreeMap::new() }.run());
    Handle { calls, feedback: sender }
}

impl Multiplexer {
    async fn run(mut self) {
        let Err(error) = poll_fn(|context| self.poll(context)).await else { return };
        self.waiting.close();
        for call in self.open.values() {
            let _ = call.events.send(Err(CallError::Lost(error.to_string())));
        }
        while let Some(call) = self.waiting.recv().await {
            let _ = call.events.send(Err(CallError::NotSent(error.to_string())));
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            // Read first, so that no call is sent on a connection that is known to be closed.
            let received = self.connection.poll_receive(context)?;
            self.forward_events();
            self.take_feedback(context);
            let has_callers = self.start_calls(context);
            self.take_requests(context);
            self.connection.send(context)?;
            if !has_callers && self.open.is_empty() {
                return Poll::Ready(Ok(()));
            }
            // Sending may have made room for more requests.
            if !self.forward_events() && received.is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// Returns whether there were any events.
    fn forward_events(&mut self) -> bool {
        let mut has_events = false;
        while let Some(event) = self.connection.http.next_event() {
            has_events = true;
            let (stream, end) = match event {
                Event::Head { stream, end, .. } | Event::Data { stream, end, .. } => (stream, end),
                Event::Trailers { stream, .. } | Event::Reset { stream, .. } => (stream, true),
                Event::Room { .. } | Event::GoAway { .. } => continue,
            };
            if let Some(call) = self.open.get(&stream) {
                let _ = call.events.send(Ok(event));
            }
            if end {
                self.open.remove(&stream);
            }
        }
        has_events
    }

    fn take_feedback(&mut self, context: &mut Context<'_>) {
        let http = &mut self.connection.http;
        while let Poll::Ready(Some(feedback)) = self.feedback.poll_recv(context) {
            match feedback {
                Feedback::Consumed(stream, bytes) => http.taken(stream, bytes),
                Feedback::Cancelled => {
                    let cancelled = self.open.extract_if(.., |_, call| call.events.is_closed());
                    cancelled.for_each(|(stream, _)| http.reset(stream, ErrorCode::CANCEL));
                }
            }
        }
    }

    /// Starts waiting calls, up to the server's limit. Returns false if no more calls can come.
    fn start_calls(&mut self, context: &mut Context<'_>) -> bool {
        loop {
            let can_open = self.connection.http.can_open();
            // Open calls may finish after a GOAWAY, but new ones need a new connection.
            if self.connection.http.is_leaving() || (!can_open && self.open.is_empty()) {
                self.waiting.close();
            } else if !can_open {
                return true;
            }
            let call = match self.waiting.poll_recv(context) {
                Poll::Ready(Some(call)) if call.events.is_closed() => continue,
                Poll::Ready(Some(call)) => call,
                none => return none.is_pending(),
            };
            if let Some(stream) = self.connection.open(&call.method, &call.metadata) {
                self.open.insert(stream, call);
            } else {
                let cause = "the server accepts no calls on this connection".to_owned();
                let _ = call.events.send(Err(CallError::NotSent(cause)));
            }
        }
    }

    /// Queues further request messages on each stream that has flow control capacity for them.
    fn take_requests(&mut self, context: &mut Context<'_>) {
        let http = &mut self.connection.http;
        for (&stream, Call { requests, .. }) in &mut self.open {
            while let Requests::Stream(messages) = requests
                && http.has_room(stream)
                && let Poll::Ready(message) = messages.poll_recv(context)
            {
                match message {
                    Some(message) => http.send_data(stream, frame(&message), false),
                    None => *requests = Requests::Once(Bytes::new()),
                }
            }
            if let Requests::Once(last) = requests {
                http.send_data(stream, std::mem::take(last), true);
                *requests = Requests::Done;
            }
        }
    }
}
