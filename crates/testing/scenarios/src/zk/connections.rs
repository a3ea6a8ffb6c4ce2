//! Simulated client connections. As with TCP, data arrives in order, and either side can close the
//! connection.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Random, Time};
use quorate_sim::{Cluster, Handle, Mailbox, Violation};
use quorate_zookeeper::server::{ClientReply, ClientRequest, ConnectionId, Server};

use super::history::ClientId;

/// An event delivered to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Arrived {
    /// A connection to this server was established.
    Made(NodeId),
    /// A packet, without its length prefix.
    Packet(Bytes),
    /// The connection was closed.
    Gone,
    /// The reconnect delay has elapsed.
    Wanted,
}

/// An event in flight.
enum InTransit {
    /// An event for a client. Events from an earlier connection are dropped.
    ToClient { client: ClientId, connection: Option<ConnectionId>, what: Arrived },
    /// The oldest queued packet reaches the server.
    ToServer { connection: ConnectionId },
    /// The server learns that the client has read everything that was sent to it.
    Taken { connection: ConnectionId },
}

struct Connection {
    client: ClientId,
    server: NodeId,
    /// The server's process generation when the connection was opened.
    generation: u64,
    /// The events that have not reached the server yet, in order. Each one opens the connection,
    /// carries a packet or closes the connection.
    up: VecDeque<ClientRequest>,
    /// The latest arrival time scheduled so far. To preserve order, new events must not arrive
    /// before it.
    up_at: Time,
    down_at: Time,
}

/// All connections.
pub(super) struct Connections {
    group: Handle<Server>,
    random: Random,
    links: BTreeMap<ConnectionId, Connection>,
    current: BTreeMap<ClientId, ConnectionId>,
    arrivals: Mailbox<InTransit>,
    next: u64,
}

/// The retry interval for delivery to a paused server. On a real machine, the kernel would buffer
/// the data.
const STOPPED_RETRY: Duration = Duration::from_millis(10);

impl Connections {
    pub(super) fn new(group: Handle<Server>, random: Random) -> Self {
        Self {
            group,
            random,
            links: BTreeMap::new(),
            current: BTreeMap::new(),
            arrivals: Mailbox::default(),
            next: 1,
        }
    }

    fn delay(&mut self) -> Duration {
        Duration::from_micros(self.random.between(50, 1_500))
    }

    /// Schedules a client's reconnect after a random delay.
    pub(super) fn want(&mut self, cluster: &mut Cluster, client: ClientId) {
        let at = cluster.now() + Duration::from_millis(self.random.between(5, 200));
        let what = Arrived::Wanted;
        cluster.post_to_client(
            at,
            &self.arrivals,
            InTransit::ToClient { client, connection: None, what },
        );
    }

    /// Makes a connection to a random member, if that is up.
    pub(super) fn connect(&mut self, cluster: &mut Cluster, client: ClientId) {
        let now = cluster.now();
        let server = cluster.any_member(&mut self.random);
        if cluster.replica(&self.group, server).is_none() {
            return self.want(cluster, client);
        }
        let connection = ConnectionId(self.next);
        self.next += 1;
        let mut secret = [0; 16];
        secret[..8].copy_from_slice(&self.random.next_u64().to_be_bytes());
        let peer = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let port = 4_000;
        let certificate = None;
        let generation = cluster.generation(server);
        let up = VecDeque::new();
        let link = Connection { client, server, generation, up, up_at: now, down_at: now };
        self.links.insert(connection, link);
        self.current.insert(client, connection);
        self.carry_up(
            cluster,
            connection,
            ClientRequest::Opened { connection, peer, port, certificate, secret },
        );
        self.carry_down(cluster, connection, Arrived::Made(server));
    }

    /// Sends a packet from a client.
    pub(super) fn send(&mut self, cluster: &mut Cluster, client: ClientId, packet: Bytes) {
        if let Some(connection) = self.current.get(&client).copied() {
            self.carry_up(cluster, connection, ClientRequest::Packet { connection, packet });
        }
    }

    /// Closes a client's connection, dropping any replies in flight.
    pub(super) fn hang_up(&mut self, cluster: &mut Cluster, client: ClientId) {
        if let Some(connection) = self.current.remove(&client) {
            self.carry_up(cluster, connection, ClientRequest::Closed { connection });
        }
    }

    fn carry_up(
        &mut self,
        cluster: &mut Cluster,
        connection: ConnectionId,
        request: ClientRequest,
    ) {
        let delay = self.delay();
        let Some(link) = self.links.get_mut(&connection) else { return };
        link.up.push_back(request);
        link.up_at = link.up_at.max(cluster.now() + delay);
        let at = link.up_at;
        cluster.post_to_client(at, &self.arrivals, InTransit::ToServer { connection });
    }

    fn carry_down(&mut self, cluster: &mut Cluster, connection: ConnectionId, what: Arrived) {
        let delay = self.delay();
        let Some(link) = self.links.get_mut(&connection) else { return };
        link.down_at = link.down_at.max(cluster.now() + delay);
        let at = link.down_at;
        let client = link.client;
        cluster.post_to_client(
            at,
            &self.arrivals,
            InTransit::ToClient { client, connection: Some(connection), what },
        );
    }

    /// Forwards a server's output to its client.
    pub(super) fn reply(&mut self, cluster: &mut Cluster, reply: ClientReply) {
        match reply {
            ClientReply::Write { connection, bytes } => {
                for packet in packets(&bytes) {
                    self.carry_down(cluster, connection, Arrived::Packet(packet));
                }
            }
            ClientReply::NotifyWhenSent { connection } => {
                let at = cluster.now() + self.delay();
                cluster.post_to_client(at, &self.arrivals, InTransit::Taken { connection });
            }
            ClientReply::Close { connection } => {
                self.carry_down(cluster, connection, Arrived::Gone)
            }
            ClientReply::Pause { .. }
            | ClientReply::Resume { .. }
            | ClientReply::Refused { .. }
            | ClientReply::Loaded { .. }
            | ClientReply::Reconfigure { .. } => {}
        }
    }

    /// Closes the connections of servers that have crashed or left the cluster, and notifies their clients.
    pub(super) fn close_dead_connections(&mut self, cluster: &mut Cluster) {
        let members = cluster.listed_members();
        let is_dead = |c: &Connection| {
            !members.contains(&c.server) || cluster.generation(c.server) != c.generation
        };
        let dead: Vec<ConnectionId> =
            self.links.iter().filter(|(_, c)| is_dead(c)).map(|(id, _)| *id).collect();
        for connection in dead {
            self.carry_down(cluster, connection, Arrived::Gone);
            self.links.remove(&connection);
        }
    }

    /// Delivers the events that have arrived, up to the first one for a client, which it returns.
    pub(super) fn arrive(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Option<(ClientId, Arrived)>, Violation> {
        while let Some((_, carried)) = self.arrivals.pop() {
            match carried {
                InTransit::ToClient { client, connection, what } => {
                    if self.reaches_client(client, connection, &what) {
                        return Ok(Some((client, what)));
                    }
                }
                InTransit::Taken { connection } => {
                    if let Some(link) = self.links.get(&connection) {
                        cluster.request(
                            &self.group,
                            link.server,
                            ClientRequest::Out { connection },
                        )?;
                    }
                }
                InTransit::ToServer { connection } => self.reaches_server(cluster, connection)?,
            }
        }
        Ok(None)
    }

    fn reaches_client(
        &mut self,
        client: ClientId,
        connection: Option<ConnectionId>,
        what: &Arrived,
    ) -> bool {
        let current = self.current.get(&client).copied();
        if connection.is_some() && connection != current {
            return false;
        }
        if *what == Arrived::Gone {
            self.current.remove(&client);
        }
        *what != Arrived::Wanted || current.is_none()
    }

    fn reaches_server(
        &mut self,
        cluster: &mut Cluster,
        connection: ConnectionId,
    ) -> Result<(), Violation> {
        let Some(link) = self.links.get_mut(&connection) else { return Ok(()) };
        let Some(request) = link.up.front().cloned() else { return Ok(()) };
        let last = matches!(request, ClientRequest::Closed { .. });
        if !cluster.request(&self.group, link.server, request)? {
            let at = cluster.now() + STOPPED_RETRY;
            cluster.post_to_client(at, &self.arrivals, InTransit::ToServer { connection });
            return Ok(());
        }
        link.up.pop_front();
        if last {
            self.links.remove(&connection);
        }
        Ok(())
    }
}

/// Splits bytes into packets and strips their length prefixes.
pub fn packets(bytes: &Bytes) -> Vec<Bytes> {
    let mut packets = Vec::new();
    let mut rest = bytes.clone();
    while let Some(head) = rest.first_chunk::<4>() {
        let end = 4 + u32::from_be_bytes(*head) as usize;
        packets.push(rest.slice(4..end));
        rest = rest.slice(end..);
    }
    packets
}
