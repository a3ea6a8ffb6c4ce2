//! Per-connection statistics for the etcd port, which are shown on the dashboard.
//!
//! Recording a call costs a few memory writes. The clock is read once per socket read, not once per call.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_etcd::server::Context;

use super::admission::Admission;

/// The open connections, oldest first.
#[derive(Default)]
pub(crate) struct Connections {
    open: RefCell<BTreeMap<u64, Rc<Client>>>,
    next: Cell<u64>,
    /// The number of connections on all threads.
    total: Arc<AtomicUsize>,
}

/// The statistics of one connection.
pub(super) struct Client {
    peer: SocketAddr,
    heard: Cell<Instant>,
    /// The bytes that an HTTP/1.1 connection has read since its last complete message.
    input: Cell<usize>,
    asked: Cell<u64>,
    outstanding: Cell<usize>,
    streams: Cell<usize>,
    last: Cell<&'static str>,
    /// The credentials of the most recent call.
    context: RefCell<Context>,
    /// Finds the user of each call, if the cluster has users.
    pub(super) admission: RefCell<Option<Arc<Admission>>>,
}

/// A guard that keeps a client in the list until the guard is dropped.
pub(super) struct Connection {
    client: Rc<Client>,
    number: u64,
    connected: Rc<Connections>,
}

/// A copy of one client's statistics.
pub(crate) struct CallerView {
    pub(crate) peer: SocketAddr,
    /// Time since the client last sent data.
    pub(crate) idle: Duration,
    /// Total calls received.
    pub(crate) asked: u64,
    /// The number of calls that have not been answered yet.
    pub(crate) outstanding: usize,
    /// The number of open streams, such as watches and keep-alives.
    pub(crate) streams: usize,
    /// The last method that the client called, or empty if it has made no calls.
    pub(crate) last: &'static str,
    /// The client's credentials, not yet verified.
    pub(crate) context: Context,
}

impl Connections {
    pub(super) fn new(total: Arc<AtomicUsize>) -> Self {
        Self { total, ..Self::default() }
    }

    /// Registers a new connection.
    pub(super) fn register(self: &Rc<Self>, peer: SocketAddr) -> Connection {
        let number = self.next.replace(self.next.get() + 1);
        let client = Rc::new(Client {
            peer,
            heard: Cell::new(Instant::now()),
            input: Cell::default(),
            asked: Cell::default(),
            outstanding: Cell::default(),
            streams: Cell::default(),
            last: Cell::default(),
            context: RefCell::default(),
            admission: RefCell::default(),
        });
        self.open.borrow_mut().insert(number, client.clone());
        self.total.fetch_add(1, Ordering::Relaxed);
        Connection { client, number, connected: self.clone() }
    }

    /// Returns the statistics of up to `most` connections, oldest first.
    pub(crate) fn view(&self, most: usize) -> Vec<CallerView> {
        self.open.borrow().values().take(most).map(|client| client.view()).collect()
    }
}

impl Connection {
    /// The handle for recording activity.
    pub(super) fn client(&self) -> Rc<Client> {
        self.client.clone()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.connected.open.borrow_mut().remove(&self.number);
        self.connected.total.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Client {
    /// The number of calls and streams in flight, including those that were cancelled but are still
    /// running.
    pub(super) fn under_way(&self) -> usize {
        self.outstanding.get() + self.streams.get()
    }

    /// Whether the cluster has users, and none of them has logged in on this connection.
    pub(super) fn is_unauthenticated(&self) -> bool {
        self.admission.borrow().as_ref().is_some_and(|admission| !admission.is_known())
    }

    /// Attaches the connection's authentication state to a request, so that the gateway can identify the
    /// user.
    pub(super) fn confine<B>(&self, mut request: hyper::Request<B>) -> hyper::Request<B> {
        if let Some(admission) = self.admission.borrow().clone() {
            request.extensions_mut().insert(admission);
        }
        request
    }

    /// Changes the counters of the connection's user, if it has one.
    pub(super) fn meter(&self, change: impl FnOnce(&mut quorate_contracts::Usage)) {
        if let Some(admission) = &*self.admission.borrow() {
            admission.count(change);
        }
    }

    /// Resets the idle time.
    pub(super) fn record_activity(&self) {
        self.heard.set(Instant::now());
        self.input.set(0);
    }

    /// Adds bytes that were read, and returns how many there were since the last activity.
    pub(super) fn add_input(&self, bytes: usize) -> usize {
        self.input.set(self.input.get() + bytes);
        self.input.get()
    }

    /// Records the credentials of a call.
    pub(super) fn record_credentials(&self, context: &Context) {
        let mut known = self.context.borrow_mut();
        if known.token != context.token || known.certified != context.certified {
            known.token = context.token.clone();
            known.certified = context.certified.clone();
        }
    }

    /// Records a call or stream. It counts as in flight until the returned guard is dropped.
    pub(super) fn begin_call(self: &Rc<Self>, method: &'static str, is_stream: bool) -> CallGuard {
        self.asked.set(self.asked.get() + 1);
        self.last.set(method);
        let began = self.heard.get();
        let under_way =
            CallGuard { client: self.clone(), is_stream, began, has_failed: Cell::new(false) };
        under_way.count().set(under_way.count().get() + 1);
        under_way
    }

    fn view(&self) -> CallerView {
        CallerView {
            peer: self.peer,
            idle: self.heard.get().elapsed(),
            asked: self.asked.get(),
            outstanding: self.outstanding.get(),
            streams: self.streams.get(),
            last: self.last.get(),
            context: self.context.borrow().clone(),
        }
    }
}

/// A guard that represents an unanswered call or an open stream.
pub(super) struct CallGuard {
    client: Rc<Client>,
    is_stream: bool,
    began: Instant,
    pub(super) has_failed: Cell<bool>,
}

impl CallGuard {
    fn count(&self) -> &Cell<usize> {
        if self.is_stream { &self.client.streams } else { &self.client.outstanding }
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.count().set(self.count().get() - 1);
        self.client.meter(|usage| {
            let took_us = (!self.is_stream).then(|| self.began.elapsed().as_micros() as u64);
            usage.count(took_us, self.has_failed.get());
        });
    }
}

#[cfg(test)]
mod tests {
    use quorate_etcd::server::Token;

    use super::*;

    #[test]
    fn a_client_is_listed_with_its_open_calls_until_it_disconnects() {
        let connected = Rc::new(Connections::default());
        let peer: SocketAddr = "10.0.0.7:4711".parse().unwrap();
        let first = connected.register(peer);
        let other = connected.register(peer);
        let client = first.client();
        let token = Some(Token::Secret("t".to_string()));
        client.record_credentials(&Context { token: token.clone(), ..Context::default() });
        let put = client.begin_call("Put", false);
        let watch = client.begin_call("Watch", true);
        let view = connected.view(1).remove(0);
        assert_eq!((view.peer, view.asked, view.last), (peer, 2, "Watch"));
        assert_eq!((view.outstanding, view.streams), (1, 1));
        assert_eq!(view.context.token, token);
        drop(put);
        let view = connected.view(9).remove(0);
        assert_eq!((view.outstanding, view.streams, view.asked), (0, 1, 2));
        drop((watch, client, first));
        assert_eq!(connected.total.load(Ordering::Relaxed), 1);
        drop(other);
        assert_eq!(connected.total.load(Ordering::Relaxed), 0);
    }
}
