//! Carries out the service's replies on the clients' sockets, either on the control thread or on a connection thread.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use quorate_zk::server::{ClientReply, ClientRequest, ConnectionId};

use super::clients::{Arrival, Client};
use crate::inbox::Door;
use crate::threads::Remote;

/// The sockets of one thread.
#[derive(Default)]
pub(super) struct Sockets {
    clients: BTreeMap<ConnectionId, Client>,
    /// Clients that were written to since the last flush.
    written: BTreeSet<ConnectionId>,
    /// Set during graceful shutdown, when reading from clients stops.
    draining: bool,
}

impl Sockets {
    pub(super) fn insert(&mut self, connection: ConnectionId, client: Client) {
        self.clients.insert(connection, client);
    }

    pub(super) fn close(&mut self, connection: ConnectionId) {
        if let Some(client) = self.clients.remove(&connection) {
            client.end();
        }
    }

    /// Ignores replies for connections that have closed. `door` takes this thread's requests.
    pub(super) fn carry_out(
        &mut self,
        connection: ConnectionId,
        reply: ClientReply,
        door: &Door<Arrival>,
    ) {
        let Some(client) = self.clients.get(&connection) else { return };
        match reply {
            ClientReply::Write { bytes, .. } => {
                client.push(&bytes);
                self.written.insert(connection);
            }
            ClientReply::TellWhenOut { .. } => {
                let door = door.clone();
                client.when_out(move || {
                    door.push(Arrival::Request(ClientRequest::Out { connection }))
                });
            }
            ClientReply::Close { .. } => self.close(connection),
            ClientReply::Pause { .. } => client.pause(true),
            ClientReply::Resume { .. } => client.pause(self.draining),
            ClientReply::Reconfigure { .. } => {}
        }
    }

    pub(super) fn flush(&mut self) {
        for connection in std::mem::take(&mut self.written) {
            if let Some(client) = self.clients.get(&connection) {
                client.flush();
            }
        }
    }

    pub(super) fn drain(&mut self) {
        self.draining = true;
        self.clients.values().for_each(|client| client.pause(true));
    }

    pub(super) fn has_pending_output(&self) -> bool {
        self.clients.values().any(Client::has_pending_output)
    }
}

/// A reply and the connection that it is for.
pub(super) type Addressed = (ConnectionId, ClientReply);

/// Stands in for the front on a connection thread.
pub(super) struct Relay {
    pub(super) sockets: Rc<RefCell<Sockets>>,
    pub(super) requests: Door<Arrival>,
    /// If several batches of replies are waiting, they share one flush.
    pub(super) replies: Door<Addressed>,
}

impl Relay {
    pub(super) fn new(front: Remote<Door<Arrival>>) -> Rc<Self> {
        let sockets = Rc::new(RefCell::new(Sockets::default()));
        let send = front.request_sender(|front, request| front.push(Arrival::Request(request)));
        let shared = sockets.clone();
        let requests = Door::with_handler(move |batch: VecDeque<Arrival>| {
            let mut sockets = shared.borrow_mut();
            send(batch.into_iter().filter_map(|arrival| admit(&mut sockets, arrival)).collect());
        });
        let (shared, door) = (sockets.clone(), requests.clone());
        let replies = Door::with_handler(move |batch| {
            let mut sockets = shared.borrow_mut();
            for (connection, reply) in batch {
                sockets.carry_out(connection, reply, &door);
            }
            sockets.flush();
        });
        Rc::new(Self { sockets, requests, replies })
    }

    /// Waits until all replies are sent. The caller must set a time limit.
    pub(super) async fn flush(self: Rc<Self>) {
        tokio::task::yield_now().await;
        while self.sockets.borrow().has_pending_output() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn admit(sockets: &mut Sockets, arrival: Arrival) -> Option<ClientRequest> {
    match arrival {
        Arrival::Connected { connection, client } => {
            sockets.insert(connection, client);
            None
        }
        Arrival::Request(request) => {
            if let ClientRequest::Closed { connection } = request {
                sockets.close(connection);
            }
            Some(request)
        }
        _ => unreachable!("the admin port runs on the control thread"),
    }
}
