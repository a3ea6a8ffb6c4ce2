//! The links between workers and voters, which all services of a host share. As in `runtime`, a link is ordered and
//! loses nothing until it breaks. Each end notices the break at its own time.
//!
//! If the scenario [runs the nodes' management](Cluster::manage_links), that code dials and admits the links.
//! Otherwise, each worker has a link to every voter that it can reach, and gets that voter's placement and
//! records through it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{GroupId, NodeId, Random, Time};
use quorate_roster::{Placement, Records};

use crate::Mailbox;
use crate::nodes::cluster::Cluster;

const DELAY_MAX: Duration = Duration::from_millis(3);
const REDIAL: Duration = Duration::from_millis(50);

/// A link event for a service. The peer of a voter is a worker, and the peer of a worker is a voter.
#[derive(Clone, Debug)]
pub enum LinkEvent {
    /// The peer can be reached.
    Connected(NodeId),
    /// The peer's service has sent a message.
    Message(NodeId, Bytes),
    /// The link has ended. Its last messages may be missing.
    Lost(NodeId),
}

/// Identifies a connection at both its ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConnectionId(pub u64);

/// A connection event for a node's management.
#[derive(Clone, Debug)]
pub enum ConnectionEvent {
    /// A connection from the given node has been accepted.
    Accepted(ConnectionId, NodeId),
    /// The peer's management has sent a message.
    Message(ConnectionId, Bytes),
    /// The connection has ended.
    Closed(ConnectionId),
}

enum Frame {
    Open,
    Service(GroupId, Bytes),
    Control(Bytes),
    State(Placement, Arc<Records>),
    Close,
}

/// One host's end of a connection.
struct End {
    peer: NodeId,
    /// Whether this end is broken, so that it receives no more messages.
    is_broken: bool,
    incoming: VecDeque<Frame>,
    last_arrival: Time,
}

pub(crate) struct Links {
    ends: BTreeMap<(NodeId, ConnectionId), End>,
    /// The connection that a host's services use for each peer.
    admitted: BTreeMap<(NodeId, NodeId), ConnectionId>,
    /// The time before which nothing arrives, by sender and receiver.
    stalls: BTreeMap<(NodeId, NodeId), Time>,
    /// The workers that will redial on their own, in a scenario without management.
    dialling: BTreeSet<NodeId>,
    services: BTreeMap<GroupId, Mailbox<LinkEvent>>,
    management: Option<Mailbox<ConnectionEvent>>,
    connections: u64,
    random: Random,
}

impl Links {
    pub(crate) fn new(random: Random) -> Self {
        let (ends, admitted, stalls, dialling, services) = Default::default();
        Self {
            ends,
            admitted,
            stalls,
            dialling,
            services,
            management: None,
            connections: 0,
            random,
        }
    }

    fn of(&self, node: NodeId) -> impl Iterator<Item = (ConnectionId, &End)> {
        let ends = self.ends.range((node, ConnectionId(0))..=(node, ConnectionId(u64::MAX)));
        ends.map(|((_, id), end)| (*id, end))
    }

    fn delay(&mut self, max: Duration) -> Duration {
        Duration::from_micros(self.random.below(max.as_micros() as u64))
    }

    fn admitted(&self, node: NodeId, peer: NodeId) -> Option<ConnectionId> {
        self.admitted.get(&(node, peer)).copied()
    }
}

/// The interface for services.
impl Cluster {
    /// Returns the events of a group's service on all hosts. Call it before the cluster runs.
    pub fn open_link(&mut self, group: GroupId) -> Mailbox<LinkEvent> {
        self.links.services.entry(group).or_default().clone()
    }

    /// The peers that a host's services can send to.
    pub fn link_peers(&self, node: NodeId) -> Vec<NodeId> {
        let admitted = self.links.admitted.range((node, NodeId(0))..=(node, NodeId(u64::MAX)));
        admitted.map(|((_, peer), _)| *peer).collect()
    }

    /// Sends a message to the same service on a peer. Returns false if that is not connected.
    pub fn send_on_link(&mut self, from: NodeId, to: NodeId, group: GroupId, body: Bytes) -> bool {
        let Some(id) = self.links.admitted(from, to) else { return false };
        self.transmit(from, id, Frame::Service(group, body));
        true
    }

    /// Breaks the connections between two hosts, and loses the messages that are on their way.
    pub fn break_link(&mut self, a: NodeId, b: NodeId) {
        let silence = self.env.options.link_silence;
        self.break_ends(a, b, silence);
        self.break_ends(b, a, silence);
    }

    /// Like [`break_link`](Self::break_link), but both hosts notice it at once.
    pub fn reset_link(&mut self, a: NodeId, b: NodeId) {
        self.break_ends(a, b, DELAY_MAX);
        self.break_ends(b, a, DELAY_MAX);
    }

    /// Delays all messages from one host to another until `until`, including those on later connections.
    pub fn stall_link(&mut self, from: NodeId, to: NodeId, until: Time) {
        self.links.stalls.insert((from, to), until);
    }

    /// Makes a host notice, within some time, that its connections to a peer have ended.
    fn break_ends(&mut self, node: NodeId, peer: NodeId, within: Duration) {
        let open = self.links.of(node).filter(|(_, end)| end.peer == peer && !end.is_broken);
        for id in Vec::from_iter(open.map(|(id, _)| id)) {
            let Some(end) = self.links.ends.get_mut(&(node, id)) else { continue };
            end.is_broken = true;
            end.incoming.clear();
            let delay = self.links.delay(within);
            self.schedule(self.now() + delay, node, None, move |it| it.end_connection(node, id));
        }
    }

    /// Ends the connections of a host whose process has ended.
    pub(crate) fn drop_links(&mut self, node: NodeId, noticed: bool) {
        self.links.dialling.remove(&node);
        let within = if noticed { DELAY_MAX } else { self.env.options.link_silence };
        for (id, peer) in Vec::from_iter(self.links.of(node).map(|(id, end)| (id, end.peer))) {
            self.links.ends.remove(&(node, id));
            self.links.admitted.remove(&(node, peer));
            self.break_ends(peer, node, within);
        }
    }

    fn transmit(&mut self, from: NodeId, id: ConnectionId, frame: Frame) {
        let Some(to) = self.links.ends.get(&(from, id)).map(|end| end.peer) else { return };
        if self.is_cut(from, to) || self.is_cut(to, from) {
            return self.break_link(from, to);
        }
        let stall = self.links.stalls.get(&(from, to)).copied().unwrap_or(Time::ZERO);
        let soonest = self.now().max(stall) + self.links.delay(DELAY_MAX);
        let Some(end) = self.links.ends.get_mut(&(to, id)) else { return };
        if !end.is_broken {
            end.incoming.push_back(frame);
            end.last_arrival = end.last_arrival.max(soonest);
            let at = end.last_arrival;
            self.schedule(at, to, None, move |cluster| cluster.receive_frame(to, id));
        }
    }

    fn receive_frame(&mut self, node: NodeId, id: ConnectionId) {
        let Some(end) = self.links.ends.get_mut(&(node, id)) else { return };
        let Some(frame) = end.incoming.pop_front() else { return };
        let peer = end.peer;
        match frame {
            Frame::Open if self.links.management.is_none() => {
                self.admit_connection(node, id);
                self.send_state(node, id);
            }
            Frame::Open => self.tell_management(node, ConnectionEvent::Accepted(id, peer)),
            Frame::Control(body) => self.tell_management(node, ConnectionEvent::Message(id, body)),
            Frame::Service(group, body) => {
                if self.links.admitted(node, peer) == Some(id)
                    && let Some(mailbox) = self.links.services.get(&group)
                {
                    self.deliver(node, mailbox, LinkEvent::Message(peer, body));
                }
            }
            Frame::State(placement, records) => {
                self.adopt_newer(node, placement, records);
                self.admit_connection(node, id);
            }
            Frame::Close => self.end_connection(node, id),
        }
    }

    fn end_connection(&mut self, node: NodeId, id: ConnectionId) {
        let Some(end) = self.links.ends.remove(&(node, id)) else { return };
        if self.links.admitted(node, end.peer) == Some(id) {
            self.links.admitted.remove(&(node, end.peer));
            self.tell_services(node, &LinkEvent::Lost(end.peer));
        }
        self.keep_dialling(node, REDIAL);
        self.tell_management(node, ConnectionEvent::Closed(id));
    }

    fn tell_services(&self, node: NodeId, event: &LinkEvent) {
        self.links.services.values().for_each(|it| self.deliver(node, it, event.clone()));
    }

    fn tell_management(&self, node: NodeId, event: ConnectionEvent) {
        if let Some(mailbox) = &self.links.management {
            self.deliver(node, mailbox, event);
        }
    }
}

/// The interface for a node's management.
impl Cluster {
    /// Leaves the dialling and the admission of links to the caller. Call it before the cluster runs.
    pub fn manage_links(&mut self) -> Mailbox<ConnectionEvent> {
        self.links.management.get_or_insert_default().clone()
    }

    /// Opens a connection to a host, if that answers.
    pub fn dial(&mut self, from: NodeId, to: NodeId) -> Option<ConnectionId> {
        let is_cut = self.is_cut(from, to) || self.is_cut(to, from);
        if is_cut || !self.is_awake(to) {
            return None;
        }
        self.links.connections += 1;
        let id = ConnectionId(self.links.connections);
        for (node, peer) in [(from, to), (to, from)] {
            let incoming = VecDeque::new();
            let last_arrival = Time::ZERO;
            let end = End { peer, is_broken: false, incoming, last_arrival };
            self.links.ends.insert((node, id), end);
        }
        self.transmit(from, id, Frame::Open);
        Some(id)
    }

    /// Sends a message to the peer's management.
    pub fn send_control(&mut self, from: NodeId, id: ConnectionId, body: Bytes) {
        self.transmit(from, id, Frame::Control(body));
    }

    /// Offers a connection to a host's services, in place of any older one to the same peer.
    pub fn admit_connection(&mut self, node: NodeId, id: ConnectionId) {
        let Some(&End { peer, .. }) = self.links.ends.get(&(node, id)) else { return };
        match self.links.admitted(node, peer) {
            Some(same) if same == id => return,
            Some(older) => self.close_connection(node, older),
            None => {}
        }
        self.links.admitted.insert((node, peer), id);
        self.tell_services(node, &LinkEvent::Connected(peer));
    }

    /// Closes a connection. The peer gets the messages that were sent before.
    pub fn close_connection(&mut self, node: NodeId, id: ConnectionId) {
        self.transmit(node, id, Frame::Close);
        self.end_connection(node, id);
    }
}

/// The links of a scenario without management.
impl Cluster {
    /// Makes a worker dial until it has a connection to every member.
    pub(crate) fn keep_dialling(&mut self, worker: NodeId, after: Duration) {
        if !self.is_worker(worker) || !self.links.dialling.insert(worker) {
            return;
        }
        let generation = Some(self.generation(worker));
        self.schedule(self.now() + after, worker, generation, move |cluster| {
            if cluster.links.management.is_some() {
                return;
            }
            cluster.links.dialling.remove(&worker);
            for voter in cluster.member_ids() {
                let is_missing = cluster.links.of(worker).all(|(_, end)| end.peer != voter);
                if is_missing && cluster.dial(worker, voter).is_none() {
                    cluster.keep_dialling(worker, REDIAL);
                }
            }
        });
    }

    /// Makes the running workers look for a new member.
    pub(crate) fn dial_again(&mut self) {
        for node in self.ids() {
            if self.is_up(node) {
                self.keep_dialling(node, REDIAL);
            }
        }
    }

    /// Sends a voter's placement and records to its workers.
    pub(crate) fn share_state(&mut self, voter: NodeId) {
        if self.links.management.is_some() || self.is_worker(voter) {
            return;
        }
        for worker in self.link_peers(voter) {
            self.send_state(voter, self.links.admitted[&(voter, worker)]);
        }
    }

    fn send_state(&mut self, voter: NodeId, id: ConnectionId) {
        let state = Frame::State(self.placement(voter).clone(), self.records(voter).clone());
        self.transmit(voter, id, state);
    }

    fn adopt_newer(&mut self, worker: NodeId, theirs: Placement, records: Arc<Records>) {
        let mut placement = self.placement(worker).clone();
        if theirs.roster.version >= placement.roster.version {
            placement.roster = theirs.roster;
        }
        if theirs.table.version > placement.table.version {
            placement.table = theirs.table;
        }
        self.set_placement(worker, placement);
        if records.version() > self.records(worker).version() {
            self.set_records(worker, Arc::new(records.shared()));
        }
    }
}
