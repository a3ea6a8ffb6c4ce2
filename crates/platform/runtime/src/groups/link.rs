//! A group's end of the links to workers. The connections stay on the control thread, while the
//! group decodes and encodes the messages on its own.
//!
//! If the group is stalled or paused, messages are dropped. The group then sees the links as lost and
//! connected again. The workers see no such event, so they must retry unanswered requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, NodeId, WireFormat, WireReader, WireWriter};
use tokio::sync::mpsc;

use super::GroupWaker;
use crate::members::{Link, LinkEvent, Links};
use crate::threads::sync::lock;
use crate::threads::tasks::spawn_essential;

/// The maximum number of bytes that are queued for a group.
const BACKLOG_BYTES_MAX: usize = 32 << 20;
/// The memory that a queued message needs in addition to its body.
const OVERHEAD_BYTES: usize = 128;

/// One service's end of the links to workers. Its group may run on any thread.
pub struct GroupLink {
    inbound: Arc<Mutex<Inbound>>,
    group_waker: GroupWaker,
    /// The connections that the group has been told of.
    known: Connections,
    unsent: Vec<Outgoing>,
    control: mpsc::UnboundedSender<Vec<Outgoing>>,
}

/// The sequence number of each peer's current connection. It keeps a message for an old connection from being
/// sent on a newer one.
type Connections = BTreeMap<NodeId, u64>;

struct Outgoing {
    to: NodeId,
    connection: u64,
    /// `None` closes the connection.
    message: Option<Encoded>,
}

impl GroupLink {
    /// Opens the links of a group. `observe` sees each event at once, on the control thread.
    pub fn open(
        links: &Links,
        group: GroupId,
        group_waker: GroupWaker,
        observe: impl Fn(&LinkEvent) + 'static,
    ) -> (Self, Link) {
        let inbound = Arc::<Mutex<Inbound>>::default();
        let for_events = inbound.clone();
        let for_group = group_waker.clone();
        let link = links.open(group, move |event| {
            observe(&event);
            lock(&for_events).add(event);
            for_group.wake();
        });
        let (control, batches) = mpsc::unbounded_channel();
        spawn_essential("a group's links", send_batches(link.clone(), inbound.clone(), batches));
        (
            Self { inbound, group_waker, known: Connections::new(), unsent: Vec::new(), control },
            link,
        )
    }

    /// Takes the events that have arrived.
    pub fn take(&mut self) -> Vec<LinkEvent> {
        lock(&self.inbound).take(&mut self.known)
    }

    /// Queues a message for the same service on a worker, if it is connected.
    pub fn send(&mut self, to: NodeId, message: &impl WireFormat) {
        self.queue(to, Some(Encoded(message.to_bytes())));
    }

    /// Closes the connection to a worker, for example after a malformed message.
    pub fn close(&mut self, peer: NodeId) {
        self.queue(peer, None);
    }

    fn queue(&mut self, to: NodeId, message: Option<Encoded>) {
        if let Some(&connection) = self.known.get(&to) {
            self.unsent.push(Outgoing { to, connection, message });
        }
    }

    /// Passes this round's messages to the control thread.
    pub fn flush(&mut self) {
        if !self.unsent.is_empty() {
            _ = self.control.send(std::mem::take(&mut self.unsent));
        }
    }

    /// Starts or stops dropping all messages, in both directions.
    pub fn set_paused(&mut self, is_paused: bool) {
        lock(&self.inbound).set_paused(is_paused);
        self.group_waker.wake();
    }
}

async fn send_batches(
    link: Link,
    inbound: Arc<Mutex<Inbound>>,
    mut batches: mpsc::UnboundedReceiver<Vec<Outgoing>>,
) {
    while let Some(mut batch) = batches.recv().await {
        let inbound = lock(&inbound);
        batch.retain(|it| inbound.is_open(it.to, it.connection));
        drop(inbound);
        for Outgoing { to, message, .. } in batch {
            match message {
                Some(message) => _ = link.send(to, &message),
                None => link.close(to),
            }
        }
    }
}

/// The events that are queued for the group.
#[derive(Default)]
struct Inbound {
    connections: Connections,
    last_number: u64,
    have_connections_changed: bool,
    messages: Vec<(NodeId, Bytes)>,
    bytes: usize,
    is_paused: bool,
}

impl Inbound {
    fn add(&mut self, event: LinkEvent) {
        match event {
            LinkEvent::Connected(peer) => {
                self.last_number += 1;
                self.have_connections_changed = true;
                self.connections.insert(peer, self.last_number);
            }
            LinkEvent::Lost(peer) => {
                self.have_connections_changed = true;
                self.connections.remove(&peer);
                self.messages.retain(|(from, _)| *from != peer);
            }
            LinkEvent::Message(..) if self.is_paused => {}
            LinkEvent::Message(peer, body) => {
                if self.bytes > BACKLOG_BYTES_MAX {
                    self.start_over();
                }
                self.bytes += body.len() + OVERHEAD_BYTES;
                self.messages.push((peer, body));
            }
        }
    }

    fn start_over(&mut self) {
        self.last_number += 1;
        self.have_connections_changed = true;
        self.connections.values_mut().for_each(|number| *number = self.last_number);
        (self.messages, self.bytes) = Default::default();
    }

    fn set_paused(&mut self, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) != is_paused {
            self.start_over();
        }
    }

    fn is_open(&self, peer: NodeId, connection: u64) -> bool {
        self.connections.get(&peer) == Some(&connection)
    }

    fn take(&mut self, known: &mut Connections) -> Vec<LinkEvent> {
        let mut events = Vec::new();
        if !self.is_paused && std::mem::take(&mut self.have_connections_changed) {
            let lost = known.iter().filter(|(peer, number)| !self.is_open(**peer, **number));
            events.extend(lost.map(|(peer, _)| LinkEvent::Lost(*peer)));
            let new = self.connections.iter().filter(|(peer, it)| known.get(peer) != Some(it));
            events.extend(new.map(|(peer, _)| LinkEvent::Connected(*peer)));
            known.clone_from(&self.connections);
        }
        self.bytes = 0;
        let messages = std::mem::take(&mut self.messages).into_iter();
        events.extend(messages.map(|(peer, body)| LinkEvent::Message(peer, body)));
        events
    }
}

/// A message that has been encoded already.
struct Encoded(Bytes);

impl WireFormat for Encoded {
    fn encode(&self, out: &mut WireWriter) {
        out.raw(&self.0);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self(Bytes::copy_from_slice(input.rest())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: NodeId = NodeId(7);

    fn connected() -> (Inbound, Connections) {
        let mut inbound = Inbound::default();
        let mut known = Connections::new();
        inbound.add(LinkEvent::Connected(WORKER));
        assert_eq!(kinds(&inbound.take(&mut known)), ["connected"]);
        (inbound, known)
    }

    fn message(bytes: usize) -> LinkEvent {
        LinkEvent::Message(WORKER, vec![0; bytes].into())
    }

    fn kinds(events: &[LinkEvent]) -> Vec<&'static str> {
        let kind = |event: &LinkEvent| match event {
            LinkEvent::Connected(_) => "connected",
            LinkEvent::Message(..) => "message",
            LinkEvent::Lost(_) => "lost",
        };
        events.iter().map(kind).collect()
    }

    #[test]
    fn a_stalled_group_sees_dropped_messages_as_a_new_connection() {
        let (mut inbound, mut known) = connected();
        [BACKLOG_BYTES_MAX, 1].into_iter().for_each(|bytes| inbound.add(message(bytes)));
        assert_eq!(kinds(&inbound.take(&mut known)), ["lost", "connected", "message"]);
    }

    #[test]
    fn reconnections_are_coalesced_and_nothing_crosses_them() {
        let (mut inbound, mut known) = connected();
        for _ in 0..3 {
            let events = [message(1), LinkEvent::Lost(WORKER), LinkEvent::Connected(WORKER)];
            events.into_iter().for_each(|event| inbound.add(event));
        }
        assert!(!inbound.is_open(WORKER, known[&WORKER]));
        assert_eq!(kinds(&inbound.take(&mut known)), ["lost", "connected"]);
        assert!(inbound.is_open(WORKER, known[&WORKER]));
    }

    #[test]
    fn a_pause_passes_nothing_and_ends_with_a_new_connection() {
        let (mut inbound, mut known) = connected();
        inbound.set_paused(true);
        inbound.add(message(1));
        assert!(inbound.take(&mut known).is_empty() && !inbound.is_open(WORKER, known[&WORKER]));
        inbound.set_paused(false);
        assert_eq!(kinds(&inbound.take(&mut known)), ["lost", "connected"]);
    }
}
