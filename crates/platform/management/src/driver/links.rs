//! The connections between workers and voters. The manager decides what is sent on them, and when services may use them.

use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_manager::effects::{DialError, LinkAction};
use quorate_manager::{ConnectionId, Done, Event};
use quorate_runtime::members::{Connection, Rejection};
use quorate_runtime::net::Channel;
use quorate_runtime::threads::supervision::catch_panic;
use quorate_runtime::threads::tasks::spawn_local;

use super::{ManagerDriver, Parts};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl ManagerDriver {
    /// Serves a link that another node has opened, until it ends.
    pub(crate) async fn accept_link(self: Rc<Self>, peer: NodeId, channel: Channel) {
        let id = ConnectionId::Accepted(self.accepted.replace(self.accepted.get() + 1));
        let connection = Connection::new(peer, channel);
        self.connections.borrow_mut().insert(id, connection.clone());
        let served = self.run(async move |node| node.serve_link(id, peer).await);
        self.read_link(id, &connection).await;
        served.await;
    }

    pub(super) fn act_on_link(self: &Rc<Self>, id: ConnectionId, action: LinkAction) {
        let connection = self.connections.borrow().get(&id).cloned();
        match (action, connection) {
            (LinkAction::Dial(member, address, done), _) => {
                spawn_local(self.clone().dial(id, member, address, done));
            }
            (LinkAction::Send(body), Some(connection)) => connection.send(&body),
            (LinkAction::Admit, Some(connection)) => self.node.links.admit(&connection),
            (LinkAction::Close, Some(connection)) => connection.close(),
            (_, None) => {}
        }
    }

    async fn dial(
        self: Rc<Self>,
        id: ConnectionId,
        member: NodeId,
        address: String,
        done: Done<Result<(), DialError>>,
    ) {
        match self.node.connect(member, &address).await {
            Ok(_) if !done.is_wanted() => {}
            Ok(channel) => {
                let connection = Connection::new(member, channel);
                self.connections.borrow_mut().insert(id, connection.clone());
                self.input(Some(Event::Finished(done.with(Ok(())))));
                self.read_link(id, &connection).await;
            }
            Err(error) => self.input(Some(Event::Finished(done.with(Err(error))))),
        }
    }

    /// Reads a link until it closes. Each message goes to the manager synchronously, so that the manager
    /// admits the link before any service's message behind it is handled.
    async fn read_link(self: &Rc<Self>, id: ConnectionId, connection: &Rc<Connection>) {
        let receive = |body| self.input(Some(Event::Received(id, body)));
        // A panic in a service's handler ends only the link.
        _ = catch_panic(self.node.links.run(connection, &receive)).await;
        self.connections.borrow_mut().remove(&id);
        self.input(Some(Event::Closed(id)));
    }
}

impl Parts {
    async fn connect(&self, member: NodeId, address: &str) -> Result<Channel, DialError> {
        let channel =
            self.connector.connect(member, address).await.map_err(|error| match error.kind() {
                ErrorKind::InvalidData => DialError::Refused(error.to_string()),
                _ => DialError::Unreachable,
            })?;
        let mut answer = [0];
        let read = tokio::time::timeout(ANSWER_TIMEOUT, channel.read_exact(&mut answer)).await;
        let reason = match (read.or(Err(DialError::Unreachable))?, Rejection::decode(answer[0])) {
            (Ok(()), None) => return Ok(channel),
            (Ok(()), Some(rejection)) => rejection.to_string(),
            (Err(_), _) => "it closes the connection. Check that it runs the same release, and that both nodes have \
                            the same `member_secret_file` and `member_tls`"
                .to_owned(),
        };
        Err(DialError::Refused(reason))
    }
}

/// Lets the members of a worker's newest roster connect to it.
pub(super) async fn allow_members(driver: Rc<ManagerDriver>) {
    let known = &driver.node.client.members;
    let mut changes = known.watch();
    loop {
        known.allow(known.roster().members.into_keys());
        if changes.changed().await.is_err() {
            return;
        }
    }
}
