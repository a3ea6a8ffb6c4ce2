//! Forwards calls from a connection thread to the group's front end, and returns the replies.
//!
//! A call's reply handle cannot be sent to another thread. The connection thread therefore stores
//! the handle in a table and sends a numeric ticket in its place.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use quorate_etcd::server::{ClientRequest, StreamId};
use quorate_runtime::event_loop::RequestQueue;
use quorate_runtime::threads::{Jobs, Remote};
use rustc_hash::FxHashMap;

use super::arrival::{Arrival, Caller, Listener, Packed, Relayed};

/// An `Arrival` that can be sent between threads, because its caller has been replaced by a ticket.
type Portable = Arrival<u64, ()>;

/// A relay that has not yet been attached to its connection thread.
pub(super) struct Relay {
    entrance: Remote<Entrance>,
    answers: Jobs<RefCell<Destinations>>,
}

/// The control thread's end of a relay.
struct Entrance {
    front: RequestQueue<Arrival>,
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

impl Relay {
    /// Creates a relay. This must be called on the control thread.
    pub(super) fn new(front: RequestQueue<Arrival>) -> Self {
        let (destinations, jobs) = Remote::<RefCell<Destinations>>::channel();
        let answers = destinations
            .reply_queue(|destinations, answer| destinations.borrow_mut().deliver(answer));
        Self {
            entrance: Remote::new(Rc::new(Entrance { front, answers: Rc::new(answers) })),
            answers: jobs,
        }
    }

    /// Attaches the relay to the current thread. Returns the queue to which this thread's
    /// connections submit their requests.
    pub(super) fn attach(self) -> RequestQueue<Arrival> {
        let destinations = Rc::new(RefCell::default());
        tokio::task::spawn_local(self.answers.serve(destinations.clone()));
        let send = self.entrance.request_sender(|entrance, arrival| entrance.admit(arrival));
        RequestQueue::with_handler(move |batch: VecDeque<Arrival>| {
            let mut destinations = destinations.borrow_mut();
            send(batch.into_iter().map(|arrival| destinations.register(arrival)).collect());
        })
    }
}

impl Entrance {
    fn admit(&self, arrival: Portable) {
        self.front.push(match arrival {
            Arrival::Call { context, request, caller } => Arrival::Call {
                context,
                request,
                caller: Caller::Relay(self.answers.clone(), caller),
            },
            Arrival::Opened { stream, watcher, listener: () } => Arrival::Opened {
                stream,
                watcher,
                listener: Listener::Relay(self.answers.clone(), stream),
            },
            Arrival::Asked(request) => Arrival::Asked(request),
        });
    }
}

impl Destinations {
    fn register(&mut self, arrival: Arrival) -> Portable {
        match arrival {
            Arrival::Call { context, request, caller } => {
                self.last_ticket += 1;
                self.calls.insert(self.last_ticket, caller);
                Arrival::Call { context, request, caller: self.last_ticket }
            }
            Arrival::Opened { stream, watcher, listener } => {
                self.streams.insert(stream, listener);
                Arrival::Opened { stream, watcher, listener: () }
            }
            Arrival::Asked(request) => {
                if let ClientRequest::StreamClosed { stream } = &request {
                    self.streams.remove(stream);
                }
                Arrival::Asked(request)
            }
        }
    }

    fn deliver(&mut self, relayed: Relayed) {
        match relayed {
            Relayed::Answer(ticket, answer) => {
                if let Some(caller) = self.calls.remove(&ticket) {
                    caller.answer(answer);
                }
            }
            Relayed::Told(stream, told) => {
                if let Some(listener) = self.streams.get(&stream) {
                    listener.send(told, &mut self.packed);
                }
            }
        }
    }
}
