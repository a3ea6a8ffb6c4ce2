//! Forwards calls from a connection thread to the group's front end, and returns the replies.
//!
//! A call's reply handle cannot be sent to another thread. The connection thread therefore stores
//! the handle in a table and sends a numeric ticket in its place.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use quorate_etcd::server::{ClientRequest, StreamId};
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::spawn_local;
use quorate_runtime::threads::{Jobs, Remote};
use rustc_hash::FxHashMap;

use super::message::{Caller, GroupMessage, Listener, Packed, Relayed};

/// A `GroupMessage` that can be sent between threads, because its caller has been replaced by a ticket.
type RelayedMessage = GroupMessage<u64, ()>;

/// A relay that has not yet been attached to its connection thread.
pub(super) struct ThreadProxy {
    receiver_handle: Remote<RelayReceiver>,
    answers: Jobs<RefCell<Destinations>>,
}

/// The group's end of a relay.
struct RelayReceiver {
    adapter: RequestQueue<GroupMessage>,
    answers: Rc<RequestQueue<Relayed>>,
}

/// The connection thread's end of a relay.
#[derive(Default)]
struct Destinations {
    calls: FxHashMap<u64, Caller>,
    last_ticket: u64,
    streams: FxHashMap<StreamId, Listener>,
    packed: Packed,
}

impl ThreadProxy {
    /// Creates a relay. This must be called on the group's thread.
    pub(super) fn new(adapter: RequestQueue<GroupMessage>) -> Self {
        let (destinations, jobs) = Remote::<RefCell<Destinations>>::channel();
        let answers = destinations
            .reply_queue(|destinations, answer| destinations.borrow_mut().deliver(answer));
        Self {
            receiver_handle: Remote::new(Rc::new(RelayReceiver {
                adapter,
                answers: Rc::new(answers),
            })),
            answers: jobs,
        }
    }

    /// Attaches the relay to the current thread. Returns the queue to which this thread's
    /// connections submit their requests.
    pub(super) fn attach(self) -> RequestQueue<GroupMessage> {
        let destinations = Rc::new(RefCell::default());
        spawn_local(self.answers.serve(destinations.clone()));
        let send = self
            .receiver_handle
            .request_sender(|receiver, group_message| receiver.admit(group_message));
        RequestQueue::with_handler(move |batch: VecDeque<GroupMessage>| {
            let mut destinations = destinations.borrow_mut();
            send(batch.into_iter().map(|message| destinations.register(message)).collect());
        })
    }
}

impl RelayReceiver {
    fn admit(&self, group_message: RelayedMessage) {
        self.adapter.push(match group_message {
            GroupMessage::Call { context, request, caller } => GroupMessage::Call {
                context,
                request,
                caller: Caller::Relay(self.answers.clone(), caller),
            },
            GroupMessage::Opened { stream, watcher, listener: () } => GroupMessage::Opened {
                stream,
                watcher,
                listener: Listener::Relay(self.answers.clone(), stream),
            },
            GroupMessage::Asked(request) => GroupMessage::Asked(request),
        });
    }
}

impl Destinations {
    fn register(&mut self, group_message: GroupMessage) -> RelayedMessage {
        match group_message {
            GroupMessage::Call { context, request, caller } => {
                self.last_ticket += 1;
                self.calls.insert(self.last_ticket, caller);
                GroupMessage::Call { context, request, caller: self.last_ticket }
            }
            GroupMessage::Opened { stream, watcher, listener } => {
                self.streams.insert(stream, listener);
                GroupMessage::Opened { stream, watcher, listener: () }
            }
            GroupMessage::Asked(request) => {
                if let ClientRequest::StreamClosed { stream } = &request {
                    self.streams.remove(stream);
                }
                GroupMessage::Asked(request)
            }
        }
    }

    fn deliver(&mut self, relayed: Relayed) {
        match relayed {
            Relayed::Answer(ticket, answer, held) => {
                if let Some(caller) = self.calls.remove(&ticket) {
                    caller.answer(answer, held);
                }
            }
            Relayed::StreamResponse(stream, response) => {
                if let Some(listener) = self.streams.get(&stream) {
                    listener.send(response, &mut self.packed);
                }
            }
        }
    }
}
