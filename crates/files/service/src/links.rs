//! Data connections between members. As with control connections, a node writes to its outgoing
//! connections and reads from its incoming ones. The `DataNode` is notified whenever messages are
//! lost.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Input, Message};
use quorate_runtime::members::Connector;
use quorate_runtime::net::{Channel, Detached};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};

use super::frames::{Frame, FrameReader, SendQueue};
use super::hub::Hub;

/// Messages to a member are dropped once this many bytes are queued for it.
const BACKLOG_BYTES_MAX: usize = 128 << 20;
/// If sent data stays unacknowledged for this long, the node reconnects. Without this timeout,
/// TCP's retransmission backoff could stall the connection for minutes.
const STALL_MS: u32 = 10_000;
const REDIAL_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Links {
    hub: Rc<Hub>,
    connector: Connector,
    outgoing: BTreeMap<NodeId, (Rc<Link>, Task)>,
    incoming: BTreeMap<NodeId, Task>,
}

/// A task that is aborted when this handle is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The outgoing connection to one member.
struct Link {
    to: NodeId,
    address: String,
    queue: RefCell<SendQueue>,
    queued: Notify,
}

impl Links {
    pub(super) fn new(hub: Rc<Hub>, connector: Connector) -> Self {
        Self { hub, connector, outgoing: BTreeMap::new(), incoming: BTreeMap::new() }
    }

    pub(super) fn set_members(&mut self, members: &BTreeMap<NodeId, String>) {
        self.outgoing.retain(|to, (link, _)| members.get(to) == Some(&link.address));
        self.incoming.retain(|from, _| members.contains_key(from));
        for (&to, address) in members {
            self.outgoing.entry(to).or_insert_with(|| {
                let (queue, queued) = Default::default();
                let link = Rc::new(Link { to, address: address.clone(), queue, queued });
                let sending = link.clone().run(self.connector.clone(), self.hub.clone());
                (link, Task(spawn_local(sending)))
            });
        }
    }

    pub(super) fn send(&self, to: NodeId, frame: Frame) {
        match self.outgoing.get(&to) {
            Some((link, _)) if link.queue.borrow().bytes() < BACKLOG_BYTES_MAX => {
                link.queue.borrow_mut().push(frame);
                link.queued.notify_one();
            }
            _ => self.hub.input(Input::Lost(to)),
        }
    }

    /// Reads from a member's new connection and stops reading from its old one, so that messages
    /// stay in order. Connections from removed members are ignored, because their replicas would
    /// otherwise still count as live.
    pub(super) fn receive_from(&mut self, member: NodeId, channel: Detached) {
        if !self.outgoing.contains_key(&member) {
            return;
        }
        let hub = self.hub.clone();
        let task = spawn_local(async move {
            let Err(error) = receive(&hub, member, channel).await;
            if error.kind() == ErrorKind::InvalidData {
                tracing::warn!(%member, %error, "closed a member's connection for files");
            }
            hub.input(Input::Lost(member));
        });
        if self.incoming.insert(member, Task(task)).is_some_and(|old| !old.0.is_finished()) {
            self.hub.input(Input::Lost(member));
        }
    }
}

async fn receive(hub: &Hub, member: NodeId, channel: Detached) -> io::Result<Infallible> {
    let mut frames = FrameReader::new(channel.attach()?, hub.buffers.clone());
    loop {
        let (header, payload) = frames.next().await?;
        let is_bulk = payload.len() >= 256 << 10;
        let message = Message::decode(&header, payload);
        let message = message.map_err(|reason| io::Error::new(ErrorKind::InvalidData, reason.0))?;
        hub.input(Input::Received(member, message));
        if is_bulk {
            // Yield so that the payload is verified and forwarded while it is still in the CPU
            // cache.
            tokio::task::yield_now().await;
        }
        tokio::task::coop::consume_budget().await;
    }
}

impl Link {
    /// Runs the link, connecting to the member whenever there is data to send and no connection is
    /// open.
    async fn run(self: Rc<Self>, connector: Connector, hub: Rc<Hub>) {
        loop {
            while self.queue.borrow().bytes() == 0 {
                self.queued.notified().await;
            }
            if let Ok(channel) = connector.connect(self.to, &self.address).await {
                // The only thing that the member can send on this connection is a rejection. It is
                // not reported here, because the control connection already reports it.
                let mut rejection = [0];
                tokio::select! {
                    _ = channel.read_exact(&mut rejection) => {}
                    _ = self.write(&channel) => {}
                }
            }
            self.queue.take();
            hub.input(Input::Lost(self.to));
            tokio::time::sleep(REDIAL_PAUSE).await;
        }
    }

    async fn write(&self, channel: &Channel) -> io::Result<Infallible> {
        rustix::net::sockopt::set_tcp_user_timeout(channel.socket(), STALL_MS)?;
        loop {
            let is_sent = self.queue.borrow_mut().write_to(channel)?;
            if is_sent { self.queued.notified().await } else { channel.writable().await? }
        }
    }
}
