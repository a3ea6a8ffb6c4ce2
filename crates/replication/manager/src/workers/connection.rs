//! One end of a link, as a task uses it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_contracts::{NodeId, WireFormat};

use super::Control;
use crate::Node;
use crate::effects::{DialError, Effect, LinkAction};

/// Identifies a link on one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConnectionId {
    /// The manager has chosen the number.
    Dialled(u64),
    /// The driver has chosen the number.
    Accepted(u64),
}

/// The received messages of each open link. `None` marks the end of the link.
#[derive(Default)]
pub(crate) struct Connections {
    inboxes: RefCell<BTreeMap<ConnectionId, VecDeque<Option<Bytes>>>>,
    dialled: Cell<u64>,
}

impl Connections {
    pub(crate) fn receive(&self, id: ConnectionId, body: Bytes) {
        self.inboxes.borrow_mut().entry(id).and_modify(|inbox| inbox.push_back(Some(body)));
    }

    pub(crate) fn end(&self, id: ConnectionId) {
        self.inboxes.borrow_mut().entry(id).and_modify(|inbox| inbox.push_back(None));
    }
}

/// An open link. Dropping it closes the link.
pub(super) struct Connection<'a> {
    node: &'a Node,
    pub(super) id: ConnectionId,
    pub(super) peer: NodeId,
}

impl<'a> Connection<'a> {
    pub(super) fn new(node: &'a Node, id: ConnectionId, peer: NodeId) -> Self {
        node.connections.inboxes.borrow_mut().insert(id, VecDeque::new());
        Self { node, id, peer }
    }

    pub(super) async fn dial(node: &'a Node, to: NodeId, address: &str) -> Result<Self, DialError> {
        let dialled = &node.connections.dialled;
        let id = ConnectionId::Dialled(dialled.replace(dialled.get() + 1));
        let connection = Self::new(node, id, to);
        node.ask(|done| Effect::Link(id, LinkAction::Dial(to, address.into(), done))).await?;
        Ok(connection)
    }

    /// Returns the next message, or `None` when the link ends.
    pub(super) async fn next(&self) -> Option<Bytes> {
        let inboxes = &self.node.connections.inboxes;
        self.node.until_some(|| inboxes.borrow_mut().get_mut(&self.id)?.pop_front()).await
    }

    pub(super) fn send(&self, message: &Control) {
        self.node.emit(Effect::Link(self.id, LinkAction::Send(message.to_bytes())));
    }

    /// Lets the services use the link.
    pub(super) fn admit(&self) {
        self.node.emit(Effect::Link(self.id, LinkAction::Admit));
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.node.connections.inboxes.borrow_mut().remove(&self.id);
        self.node.emit(Effect::Link(self.id, LinkAction::Close));
    }
}
