//! Simulated ZooKeeper servers, and clients that speak the wire protocol one request at a time.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;

use bytes::Bytes;
use quorate_contracts::{NodeId, RequestId};
use quorate_sim::WorldOptions;
use quorate_zookeeper::command::{AclEntry, CreateMode, ErrorCode, Op};
use quorate_zookeeper::server::{ClientReply, ClientRequest, ConnectionId, Server, ServerConfig};
use quorate_zookeeper::tree::{Tree, anyone};
use quorate_zookeeper::wire::{
    ConnectRequest, ConnectResponse, JuteReader, JuteWriter, ReplyHeader, opcode, xid,
};

use crate::stage::Stage;
use crate::story::Story;

const ERRORS: [ErrorCode; 3] = [ErrorCode::NoNode, ErrorCode::BadVersion, ErrorCode::NodeExists];

#[derive(Default)]
pub(super) struct Client {
    pub(super) last_zxid_seen: i64,
    /// Whether a watch has fired.
    pub(super) is_notified: bool,
    session: ConnectResponse,
    server: u64,
    connection: u64,
    xid: i32,
}

pub(super) struct Ensemble<'a> {
    pub(super) stage: Stage<'a, Server>,
    clients: BTreeMap<NodeId, Client>,
    /// The unread packets of each connection. `None` is its end.
    inboxes: Vec<VecDeque<Option<Bytes>>>,
}

impl<'a> Ensemble<'a> {
    /// A server without a quorum still serves reads, as in ZooKeeper's read-only mode.
    pub(super) fn new(story: &'a mut Story, nodes: u64) -> Self {
        let make = |node, seed| {
            let config = ServerConfig::new(node, RequestId::first(seed));
            (Tree::new(), Server::new(ServerConfig { read_only_mode: true, ..config }))
        };
        let options = WorldOptions { nodes, wall_clock: true, ..WorldOptions::default() };
        let mut stage = Stage::new(story, options, make, show);
        stage.world.ids().into_iter().for_each(|id| stage.request(id, ClientRequest::Serving));
        Self { stage, clients: BTreeMap::new(), inboxes: Vec::new() }
    }

    pub(super) fn client(&mut self, id: NodeId) -> &mut Client {
        self.clients.entry(id).or_default()
    }

    /// Adds a client, and opens its session.
    pub(super) fn join(&mut self, id: NodeId, name: &str, server: NodeId) {
        self.stage.story.lane(id, name);
        assert!(self.connect(id, server), "{server} refuses a new session");
    }

    /// Moves a client's session to a server. Returns whether the server has accepted it.
    pub(super) fn connect(&mut self, id: NodeId, server: NodeId) -> bool {
        let connection = ConnectionId(self.inboxes.len() as u64);
        self.inboxes.push(VecDeque::new());
        let client = self.client(id);
        (client.server, client.connection) = (server.0, connection.0);
        let request = ConnectRequest {
            last_zxid_seen: client.last_zxid_seen,
            timeout_ms: 30_000,
            session: client.session.session,
            password: client.session.password.into(),
            read_only: Some(true),
        };
        let (peer, secret) = (Ipv4Addr::LOCALHOST.into(), [id.0 as u8; 16]);
        let opened = ClientRequest::Opened { connection, peer, port: 1, certificate: None, secret };
        self.stage.request(server, opened);
        self.send(id, &format!("connect, seen zxid {}", request.last_zxid_seen), &request.encode());
        let Some(session) = self.receive(id).and_then(|it| ConnectResponse::decode(&it).ok())
        else {
            self.explain_refusal(server, request.last_zxid_seen);
            self.stage.story.message(server, id, "closed");
            return false;
        };
        let mode = if session.read_only == Some(true) { ", read-only" } else { "" };
        self.stage.story.message(server, id, format!("connected{mode}"));
        self.client(id).session = session;
        true
    }

    fn explain_refusal(&mut self, server: NodeId, seen: i64) {
        let Some(replica) = self.stage.world.replica(server) else { return };
        let own = replica.machine().last_zxid().0;
        if own < seen {
            let text = format!(
                "{server} has only zxid {own}, so it refuses a client that has seen {seen}."
            );
            self.stage.story.rule(text);
        }
    }

    pub(super) fn create(&mut self, id: NodeId, path: &str, data: &str) -> bool {
        let acl = vec![AclEntry { perms: 31, identity: anyone() }];
        let op =
            Op::Create { path, data: Some(data.as_bytes()), acl, mode: CreateMode::Persistent };
        self.write(id, &format!("create {path}"), opcode::CREATE, &op)
    }

    pub(super) fn delete(&mut self, id: NodeId, path: &str) -> bool {
        self.write(id, &format!("delete {path}"), opcode::DELETE, &Op::Delete { path, version: -1 })
    }

    pub(super) fn set(&mut self, id: NodeId, path: &str, data: &str, version: i32) -> bool {
        let condition = if version < 0 { String::new() } else { format!(" if version {version}") };
        let op = Op::SetData { path, data: Some(data.as_bytes()), version };
        self.write(id, &format!("set {path} {data}{condition}"), opcode::SET_DATA, &op)
    }

    /// Returns a znode's data and version.
    pub(super) fn get(&mut self, id: NodeId, path: &str, watch: bool) -> Option<(String, i32)> {
        let label = format!("get {path}{}", if watch { ", watch" } else { "" });
        let reply = self.call(id, &label, opcode::GET_DATA, |out| {
            out.str(path);
            out.bool(watch);
        })?;
        let mut reply = JuteReader::new(&reply);
        let data = String::from_utf8_lossy(reply.buffer().ok()??).into_owned();
        let version = reply.stat().ok()?.version;
        self.narrate_reply(id, &format!("\"{data}\", version {version}"));
        Some((data, version))
    }

    fn write(&mut self, id: NodeId, label: &str, opcode: i32, op: &Op) -> bool {
        let reply = self.call(id, label, opcode, |out| op.encode_request(out));
        reply.inspect(|_| self.narrate_reply(id, "OK")).is_some()
    }

    /// Returns the body of a successful reply. Narrates errors, and the events that precede the reply.
    fn call(
        &mut self,
        id: NodeId,
        label: &str,
        opcode: i32,
        body: impl FnOnce(&mut JuteWriter),
    ) -> Option<Bytes> {
        let mut request = JuteWriter::with_capacity(64);
        self.client(id).xid += 1;
        request.int(self.client(id).xid);
        request.int(opcode);
        body(&mut request);
        self.send(id, label, &request.finish());
        loop {
            let packet = self.receive(id).expect("the server answers");
            let mut reply = JuteReader::new(&packet);
            let header = ReplyHeader::decode(&mut reply).expect("a reply has a header");
            if header.xid == xid::NOTIFICATION {
                let path = reply.long().and_then(|_type_and_state| reply.str()).unwrap_or_default();
                self.narrate_reply(id, &format!("watch fires: {path}"));
                self.client(id).is_notified = true;
                continue;
            }
            self.client(id).last_zxid_seen = header.zxid.0;
            if header.error == 0 {
                return Some(packet.slice(packet.len() - reply.left()..));
            }
            let error = ERRORS.iter().find(|error| **error as i32 == header.error);
            self.narrate_reply(id, &error.map_or(header.error.to_string(), |it| format!("{it:?}")));
            return None;
        }
    }

    fn narrate_reply(&mut self, id: NodeId, text: &str) {
        let server = NodeId(self.client(id).server);
        self.stage.story.message(server, id, text);
    }

    fn send(&mut self, id: NodeId, label: &str, frame: &Bytes) {
        let Client { server, connection, .. } = *self.client(id);
        self.stage.story.message(id, NodeId(server), label);
        let (connection, packet) = (ConnectionId(connection), frame.slice(4..));
        self.stage.request(NodeId(server), ClientRequest::Packet { connection, packet });
    }

    fn receive(&mut self, id: NodeId) -> Option<Bytes> {
        let own = self.client(id).connection as usize;
        while self.inboxes[own].is_empty() {
            let replies = self.stage.replies();
            assert!(!replies.is_empty(), "the server does not answer");
            replies.into_iter().for_each(|(_, reply)| self.deliver(reply));
        }
        self.inboxes[own].pop_front()?
    }

    fn deliver(&mut self, reply: ClientReply) {
        match reply {
            ClientReply::Write { connection, bytes } => {
                let packets = quorate_scenarios::zk::packets(&bytes).into_iter().map(Some);
                self.inboxes[connection.0 as usize].extend(packets);
            }
            ClientReply::Close { connection } => {
                self.inboxes[connection.0 as usize].push_back(None)
            }
            _ => {}
        }
    }
}

fn show(tree: &Tree) -> String {
    let names = tree.znode("/").into_iter().flat_map(|root| root.children());
    let znodes = names.filter(|name| *name != "zookeeper").filter_map(|name| {
        let data = tree.znode(&format!("/{name}"))?.data()?;
        Some(format!("  /{name} \"{}\"", String::from_utf8_lossy(data)))
    });
    format!("zxid {}{}", tree.last_zxid().0, znodes.collect::<String>())
}
