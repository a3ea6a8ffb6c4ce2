//! Delivers the service's replies to the client sockets. This code runs either on the group's
//! thread or on a connection thread.

use std::collections::{BTreeMap, BTreeSet};

use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_zookeeper::server::{ClientReply, ClientRequest, ConnectionId};

use super::clients::{Client, GroupMessage};

/// The sockets of one thread.
#[derive(Default)]
pub(super) struct Sockets {
    clients: BTreeMap<ConnectionId, Client>,
    /// Clients that have had output queued since the last flush.
    written: BTreeSet<ConnectionId>,
    /// Set during graceful shutdown, when the server no longer reads from clients.
    draining: bool,
}

impl Sockets {
    /// Keeps track of the connections that open and close, and returns the request, if any, that must
    /// be passed to the service.
    pub(super) fn admit(&mut self, message: GroupMessage) -> Option<ClientRequest> {
        match message {
            GroupMessage::Connected { connection, client } => {
                self.clients.insert(connection, client);
                None
            }
            GroupMessage::Request(request) => {
                if let ClientRequest::Closed { connection } = request {
                    self.close(connection);
                }
                Some(request)
            }
        }
    }

    pub(super) fn close_all(&mut self) {
        std::mem::take(&mut self.clients).into_values().for_each(Client::end);
    }

    /// Closes the connections that have no output left to send.
    pub(super) fn close_idle(&mut self) {
        self.flush();
        let idle = self.clients.extract_if(.., |_, client| client.outbox.backlog() == 0);
        idle.for_each(|(_, client)| client.end());
    }

    fn close(&mut self, connection: ConnectionId) {
        if let Some(client) = self.clients.remove(&connection) {
            client.end();
        }
    }

    /// Delivers a reply to a connection, unless the connection has closed. `queue` is this thread's
    /// request queue.
    pub(super) fn deliver(
        &mut self,
        connection: ConnectionId,
        reply: ClientReply,
        queue: &RequestQueue<GroupMessage>,
    ) {
        let Some(client) = self.clients.get(&connection) else { return };
        match reply {
            ClientReply::Write { bytes, .. } => {
                client.outbox.push(&bytes);
                if let Some(metering) = client.auth.as_ref().and_then(|it| it.metering()) {
                    metering.send(&bytes);
                }
                self.written.insert(connection);
            }
            ClientReply::NotifyWhenSent { .. } => {
                client.watch_reading();
                let queue = queue.clone();
                client.outbox.on_sent(move || {
                    queue.push(GroupMessage::Request(ClientRequest::Out { connection }))
                });
            }
            ClientReply::Close { .. } => self.close(connection),
            ClientReply::Pause { .. } => client.pause(true),
            ClientReply::Resume { .. } => client.pause(self.draining),
            ClientReply::Refused { what, .. } => {
                client.auth.iter().for_each(|auth| auth.note_refusal(&what));
            }
            ClientReply::Reconfigure { .. } | ClientReply::Loaded { .. } => {}
        }
    }

    pub(super) fn flush(&mut self) {
        for connection in std::mem::take(&mut self.written) {
            if let Some(client) = self.clients.get(&connection) {
                client.outbox.flush();
            }
        }
    }

    pub(super) fn drain(&mut self) {
        self.draining = true;
        self.clients.values().for_each(|client| client.pause(true));
    }

    pub(super) fn has_pending_output(&self) -> bool {
        self.clients.values().any(|client| client.outbox.backlog() > 0)
    }
}
