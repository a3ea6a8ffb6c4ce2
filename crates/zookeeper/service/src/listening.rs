//! Accepts clients, on the group's own thread.

use std::rc::Rc;

use futures_util::future::join_all;
use quorate_runtime::cluster::users::{Lobby, UserWatch};
use quorate_runtime::net::Port;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::spawn_essential;
use quorate_runtime::threads::{Jobs, Remote};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::clients::{ClientLimits, Dispatcher, GroupMessage};
use super::relay::ThreadProxy;

/// The bound ports, and what their connections need.
pub(super) struct Ports {
    /// Each port, and whether it uses TLS.
    pub(super) ports: Vec<(Port, bool)>,
    pub(super) limits: ClientLimits,
    pub(super) users: UserWatch,
    pub(super) lobby: Lobby,
    pub(super) connection_threads: usize,
    /// The queue of jobs that the control thread sends to the [`Listening`].
    pub(super) jobs: Jobs<Listening>,
}

/// The accept task and the connection threads, which a shutdown must stop.
pub(super) struct Listening {
    pub(super) acceptor: JoinHandle<()>,
    pub(super) relays: Vec<Remote<ThreadProxy>>,
}

impl Ports {
    /// Starts the connection threads, and accepts clients once `serving` is notified.
    pub(super) fn listen(
        self,
        adapter: &RequestQueue<GroupMessage>,
        serving: Rc<Notify>,
    ) -> Vec<Remote<ThreadProxy>> {
        let adapter = Remote::new(Rc::new(adapter.clone()));
        let (relays, mut queues): (Vec<_>, Vec<_>) =
            (0..self.connection_threads).map(|_| start_relay(adapter.clone())).unzip();
        if queues.is_empty() {
            queues.push(adapter);
        }
        let dispatcher = Dispatcher::new(self.limits, queues, &self.users, self.lobby);
        let acceptor = spawn_essential(
            "ZooKeeper's ports",
            accept(dispatcher, serving, self.users, self.ports),
        );
        let listening = Rc::new(Listening { acceptor, relays: relays.clone() });
        spawn_essential("ZooKeeper's shutdown", self.jobs.serve(listening));
        relays
    }
}

/// Starts a connection thread. Also returns its queue of requests.
fn start_relay(
    adapter: Remote<RequestQueue<GroupMessage>>,
) -> (Remote<ThreadProxy>, Remote<RequestQueue<GroupMessage>>) {
    let (relay, relay_jobs) = Remote::channel();
    let (queue, jobs) = Remote::channel();
    relay_jobs.serve_on_thread("zookeeper conns", || {
        let relay = ThreadProxy::new(adapter);
        spawn_essential("ZooKeeper's new connections", jobs.serve(Rc::new(relay.requests.clone())));
        relay
    });
    (relay, queue)
}

async fn accept(
    dispatcher: Dispatcher,
    serving: Rc<Notify>,
    users: UserWatch,
    ports: Vec<(Port, bool)>,
) {
    serving.notified().await;
    users.ready().await;
    let dispatcher = &dispatcher;
    let accept =
        |(port, has_tls): (Port, bool)| port.accept(move |new| dispatcher.dispatch(new, has_tls));
    join_all(ports.into_iter().map(accept)).await;
}
