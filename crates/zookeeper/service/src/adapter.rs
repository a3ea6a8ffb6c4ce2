//! The front end of the coordination group. It passes requests to `quorate_zookeeper` and routes the
//! replies back to the client connections.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, RequestId, load};
use quorate_node::ClientAdapter;
use quorate_raft::{Outage, Replica};
use quorate_roster::{Change, Edit, Goal, List, Member, NotChanged, Roster, RosterVersion};
use quorate_runtime::budget::DemandGauge;
use quorate_runtime::catalog::query::PendingQuery;
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::disk::DiskGauge;
use quorate_runtime::groups::{GroupQueue, GroupWaker, Inspect};
use quorate_runtime::status::{GroupStatus, NodeStatus};
use quorate_runtime::threads::Remote;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_zookeeper::command::ErrorCode;
use quorate_zookeeper::ensemble::{EnsembleEdit, Reconfiguration, ServerLine, config_text};
use quorate_zookeeper::server::{ClientReply, ClientRequest, ConnectionId, HostFacts, Server};
use tokio::sync::{Notify, mpsc, oneshot};

use super::budget::Meters;
use super::clients::{GroupMessage, thread_of};
use super::listening::Ports;
use super::relay::Replies;
use super::sockets::Sockets;
use super::status::Status;
use super::{admin, dashboard};

/// Receives the output of an admin command.
type Answer = oneshot::Sender<String>;

/// A message to the group from the node itself.
pub(crate) enum NodeMessage {
    /// A setting, or a request on an in-process connection.
    Request(ClientRequest),
    /// A four-letter word from the admin port.
    Word { word: [u8; 4], answer: Answer },
    /// Answers once this node has applied all previously acknowledged writes.
    Barrier { answer: Answer },
    /// A command of ZooKeeper's AdminServer.
    Command { name: String, answer: Answer },
    /// A step of an import or a restore.
    Load { step: load::Step, answer: oneshot::Sender<load::Reply> },
    /// The dashboard's in-process client has connected. Its output goes to `output`.
    LocalConnection { connection: ConnectionId, output: mpsc::UnboundedSender<Bytes> },
}

/// Receives the output of an in-process connection, which has no socket.
enum Listener {
    Question(Answer),
    Load(oneshot::Sender<load::Reply>),
    DashboardClient(mpsc::UnboundedSender<Bytes>),
}

/// The first connection id for admin commands.
const FIRST_ADMIN_CONNECTION: u64 = 1 << 63;
/// The znodes of an unused tree: the root, and `/zookeeper` with its two children.
const BUILT_IN_ZNODES: usize = 4;

/// The node's handles and settings that the adapter uses.
pub(super) struct Parts {
    pub(super) group_waker: GroupWaker,
    pub(super) from_node: GroupQueue<NodeMessage>,
    pub(super) membership: Remote<MembershipHandle>,
    pub(super) disk: DiskGauge,
    pub(super) meters: Meters,
    pub(super) demand: DemandGauge,
    /// Whether read-only clients may connect before this node has caught up. The service decides
    /// which to admit.
    pub(super) accepts_early: bool,
}

/// The front end of the coordination group.
pub(super) struct ZooKeeperAdapter {
    parts: Parts,
    queue: RequestQueue<GroupMessage>,
    /// Notified when the node can accept clients.
    serving: Rc<Notify>,
    is_open: bool,
    outage: Option<Outage>,
    sockets: Sockets,
    /// The reply queue of each connection thread.
    threads: Vec<Replies>,
    listeners: BTreeMap<ConnectionId, Listener>,
    next_question: u64,
}

impl ZooKeeperAdapter {
    /// Creates the adapter and starts the connection threads. This must be called on the group's thread.
    pub(crate) fn start(parts: Parts, ports: Ports) -> Self {
        let queue = parts.group_waker.local_queue();
        let serving = Rc::<Notify>::default();
        let relays = ports.listen(&queue, serving.clone());
        let adapter = Self {
            parts,
            queue,
            serving,
            is_open: false,
            outage: None,
            sockets: Sockets::default(),
            threads: relays.iter().map(Replies::new).collect(),
            listeners: BTreeMap::new(),
            next_question: FIRST_ADMIN_CONNECTION,
        };
        adapter.accept_if_ready();
        adapter
    }

    /// Starts accepting connections once the node can serve them. Also starts if the replica is stuck at a
    /// log entry, so that clients can be told about the outage, or if read-only clients may connect early.
    fn accept_if_ready(&self) {
        let is_stuck = self.outage.is_some_and(|outage| outage.entry().is_some());
        if self.is_open || is_stuck || self.parts.accepts_early {
            self.serving.notify_one();
        }
    }

    fn ask(&self, request: ClientRequest) {
        self.parts.from_node.push(NodeMessage::Request(request));
    }

    /// Updates the in-process connections, and returns the request for the service.
    fn admit(&mut self, message: NodeMessage) -> Option<ClientRequest> {
        match message {
            NodeMessage::Request(request) => {
                if let ClientRequest::Closed { connection } = &request {
                    self.listeners.remove(connection);
                }
                Some(request)
            }
            NodeMessage::Barrier { answer } => Some(ClientRequest::Barrier {
                connection: self.open_admin_connection(Listener::Question(answer)),
            }),
            NodeMessage::Command { name, answer } => {
                let connection = self.open_admin_connection(Listener::Question(answer));
                Some(ClientRequest::AdminCommand { connection, name })
            }
            NodeMessage::Word { word, answer } => {
                let connection = self.open_admin_connection(Listener::Question(answer));
                Some(ClientRequest::FourLetterWord { connection, word, by_administrator: true })
            }
            NodeMessage::Load { step, answer } => {
                let connection = self.open_admin_connection(Listener::Load(answer));
                Some(ClientRequest::Load { connection, step: Box::new(step) })
            }
            NodeMessage::LocalConnection { connection, output } => {
                self.listeners.insert(connection, Listener::DashboardClient(output));
                None
            }
        }
    }

    /// Opens an in-process connection to run one admin command.
    fn open_admin_connection(&mut self, listener: Listener) -> ConnectionId {
        let connection = ConnectionId(self.next_question);
        self.next_question += 1;
        self.listeners.insert(connection, listener);
        connection
    }

    /// Delivers a reply to an in-process connection.
    fn reply_in_process(&mut self, connection: ConnectionId, reply: ClientReply) {
        match reply {
            ClientReply::Write { bytes, .. } => match self.listeners.remove(&connection) {
                Some(Listener::Question(answer)) => {
                    _ = answer.send(String::from_utf8_lossy(&bytes).into_owned());
                }
                Some(Listener::DashboardClient(output)) if output.send(bytes).is_ok() => {
                    self.listeners.insert(connection, Listener::DashboardClient(output));
                }
                Some(Listener::DashboardClient(_) | Listener::Load(_)) | None => {}
            },
            ClientReply::Loaded { reply, .. } => {
                if let Some(Listener::Load(answer)) = self.listeners.remove(&connection) {
                    _ = answer.send(*reply);
                }
            }
            ClientReply::Close { .. } => drop(self.listeners.remove(&connection)),
            _ => {}
        }
    }

    /// Asks the node to change the member list, and reports the outcome to the service.
    fn reconfigure(&self, id: RequestId, wanted: Reconfiguration) {
        let queue = self.parts.from_node.clone();
        drop(self.parts.membership.ask(move |membership| async move {
            let changed = membership.change(change(wanted), Goal::InForce).await;
            let outcome = changed.map(|roster| roster.version.0 as i64).map_err(error_code);
            queue.push(NodeMessage::Request(ClientRequest::Reconfigured { id, outcome }));
        }));
    }
}

impl ClientAdapter<Server> for ZooKeeperAdapter {
    fn requests(&mut self, requests: &mut Vec<ClientRequest>) {
        requests.extend(self.parts.from_node.take().into_iter().filter_map(|it| self.admit(it)));
        let mut arrivals = self.queue.take();
        requests.extend(arrivals.drain(..).filter_map(|message| self.sockets.admit(message)));
        self.queue.give_back(arrivals);
    }

    fn reply(&mut self, reply: ClientReply) {
        let connection = match reply {
            ClientReply::Reconfigure { id, wanted } => return self.reconfigure(id, wanted),
            ClientReply::Write { connection, .. }
            | ClientReply::NotifyWhenSent { connection }
            | ClientReply::Close { connection }
            | ClientReply::Refused { connection, .. }
            | ClientReply::Loaded { connection, .. }
            | ClientReply::Pause { connection }
            | ClientReply::Resume { connection } => connection,
        };
        if self.listeners.contains_key(&connection) {
            self.reply_in_process(connection, reply);
        } else if !self.threads.is_empty() {
            let thread = thread_of(connection, self.threads.len());
            self.threads[thread].push(connection, reply);
        } else {
            self.sockets.deliver(connection, reply, &self.queue);
        }
    }

    fn flush(&mut self) {
        self.sockets.flush();
        self.threads.iter_mut().for_each(Replies::flush);
    }

    fn open(&mut self) {
        tracing::info!("serving clients");
        self.is_open = true;
        self.ask(ClientRequest::Serving);
        self.accept_if_ready();
    }

    /// Closes all connections, so that their clients move to another node. This also happens when an outage
    /// ends, because the service does not know the connections that were opened during the outage and have
    /// sent nothing.
    fn set_outage(&mut self, outage: Option<Outage>) {
        self.outage = outage;
        self.sockets.close_all();
        self.threads.iter().for_each(Replies::close_all);
        self.listeners.clear();
        if outage.is_none() && self.is_open {
            self.ask(ClientRequest::Serving);
        }
        self.accept_if_ready();
    }

    /// Rejects requests during an outage. The service need not be told about closed connections, because it
    /// drops all connections when it gets a new tree.
    fn reject_during_outage(
        &mut self,
        request: ClientRequest,
        outage: Outage,
    ) -> Option<ClientRequest> {
        let connection = match request {
            ClientRequest::FourLetterWord { connection, by_administrator: false, .. } => {
                let text = format!(
                    "This ZooKeeper instance is not currently serving requests: {outage}\n"
                );
                self.reply(ClientReply::Write { connection, bytes: text.into() });
                connection
            }
            ClientRequest::FourLetterWord { connection, .. }
            | ClientRequest::Packet { connection, .. }
            | ClientRequest::HalfClosed { connection }
            | ClientRequest::AdminCommand { connection, .. }
            | ClientRequest::Load { connection, .. }
            | ClientRequest::Barrier { connection } => connection,
            ClientRequest::Serving | ClientRequest::Tune(_) | ClientRequest::Ensemble { .. } => {
                return Some(request);
            }
            _ => return None,
        };
        self.reply(ClientReply::Close { connection });
        None
    }

    fn members(&mut self, roster: &Roster) {
        self.ask(ClientRequest::Ensemble { config: ensemble(roster) });
    }

    fn observe(&self, replica: &Replica<Server>) {
        self.parts.demand.observe(replica, || {
            let tree = replica.machine();
            let is_used = tree.sessions().len() > 0 || tree.znodes() > BUILT_IN_ZNODES;
            is_used.then(|| tree.occupied_bytes())
        });
    }

    fn facts(&self, replica: &Replica<Server>, uptime: Duration) -> Option<ClientRequest> {
        self.parts.meters.update(&replica.service().limit_use(replica.machine()));
        Some(ClientRequest::HostFacts(Box::new(host_facts(replica, uptime, &self.parts.disk))))
    }

    /// Once all requests are answered, the connections are closed, so that their clients move to another
    /// node without waiting for the other services to stop.
    fn drain(&mut self, replica: &Replica<Server>) {
        self.sockets.drain();
        if replica.service().outstanding() == 0 {
            self.sockets.close_idle();
            self.threads.iter_mut().for_each(Replies::close_idle);
        }
    }

    fn is_busy(&self, replica: &Replica<Server>) -> bool {
        replica.service().outstanding() > 0 || self.sockets.has_pending_output()
    }
}

impl Inspect<Server> for ZooKeeperAdapter {
    fn report(&self, replica: &Replica<Server>, status: &mut NodeStatus) {
        status.services.set(Status::new(replica));
        status.groups.push(GroupStatus::new("coordination", &replica.status()));
    }

    fn query(&mut self, replica: &Replica<Server>, mut pending: PendingQuery) {
        if let Some((admin::Command(name), answer)) = pending.take::<admin::Command>() {
            self.parts.from_node.push(NodeMessage::Command { name, answer });
        } else if let Some((step, answer)) = pending.take::<load::Step>() {
            self.parts.from_node.push(NodeMessage::Load { step, answer });
        } else if self.outage.is_none() {
            pending.answer(|read: load::Read| Some(replica.machine().page(&read)));
            dashboard::answer(pending, replica.machine(), replica.service());
        }
    }
}

/// The roster key under which a member publishes its ZooKeeper server line.
pub(crate) const PUBLISHED: &str = "zookeeper";

/// The content of `/zookeeper/config`. A member without a published server line is listed without a client port.
pub(crate) fn ensemble(roster: &Roster) -> String {
    let line = |(id, member): (&NodeId, &Member)| {
        let published =
            member.published.get(PUBLISHED).map(|text| with_current_role(*id, member, text));
        let role = if member.votes { "participant" } else { "observer" };
        let bare = || {
            let election = election_port(&member.address);
            format!("{}:{election}:{role}", member.address)
        };
        (id.0, published.unwrap_or_else(bare))
    };
    let lines: Vec<(u64, String)> = roster.members.iter().map(line).collect();
    config_text(lines.iter().map(|(id, value)| (*id, &**value)), roster.version.0)
}

/// Rewrites a published server line with the member's current role.
fn with_current_role(id: NodeId, member: &Member, text: &str) -> String {
    match ServerLine::parse(&format!("server.{}={text}", id.0)) {
        Some(line) => ServerLine { observer: !member.votes, ..line }.value(),
        None => text.to_string(),
    }
}

/// Returns a placeholder election port, on which nothing listens. Quorate members need only one
/// port, but Java clients reject a server line whose two ports are equal. That would make Curator
/// ignore ensemble changes.
pub(crate) fn election_port(member: &str) -> u16 {
    let port = member.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
    port.map_or(0, |port| port.checked_add(1).unwrap_or(port - 1))
}

/// Converts a ZooKeeper reconfig request into a roster change.
fn change(wanted: Reconfiguration) -> Change {
    let edit = match wanted.edit {
        EnsembleEdit::Replace(lines) => Edit::Replace(list(lines)),
        EnsembleEdit::Merge { joining, leaving } => Edit::Merge {
            joining: list(joining),
            leaving: leaving.into_iter().map(NodeId).collect(),
        },
    };
    let from = wanted.from_version.map(|version| RosterVersion(version as u64));
    Change { from, edit }
}

fn list(lines: Vec<ServerLine>) -> List {
    let member = |line: ServerLine| {
        let published = BTreeMap::from([(PUBLISHED.to_string(), line.value())]);
        let address = format!("{}:{}", line.host, line.port);
        (NodeId(line.id), Member { votes: !line.observer, address, published })
    };
    lines.into_iter().map(member).collect()
}

fn error_code(reason: NotChanged) -> ErrorCode {
    match reason {
        NotChanged::OtherVersion => ErrorCode::BadVersion,
        NotChanged::InvalidMembership
        | NotChanged::NoAddress
        | NotChanged::StillNeeded(_)
        | NotChanged::Refused(_) => ErrorCode::BadArguments,
        NotChanged::NoQuorum => ErrorCode::NewConfigNoQuorum,
        NotChanged::InProgress => ErrorCode::ReconfigInProgress,
        NotChanged::Unknown => ErrorCode::OperationTimeout,
    }
}

fn host_facts(replica: &Replica<Server>, uptime: Duration, disk: &DiskGauge) -> HostFacts {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let environment = [
        ("host.name", rustix::system::uname().nodename().to_string_lossy().into_owned()),
        ("os.name", rustix::system::uname().sysname().to_string_lossy().into_owned()),
        ("os.version", rustix::system::uname().release().to_string_lossy().into_owned()),
        ("os.arch", std::env::consts::ARCH.to_string()),
    ];
    HostFacts {
        uptime_ms: uptime.as_millis() as u64,
        open_files: quorate_runtime::os::open_files::count(),
        open_files_max: limit.unwrap_or(u64::MAX),
        environment: environment.map(|(key, value)| (key.to_string(), value)).into(),
        voters: replica.raft().membership().voters.len(),
        room: replica.raft().room(),
        log_bytes: disk.files(".log").bytes,
        snapshot_bytes: disk.files(".snap").bytes,
        fsyncs: disk.syncs(),
        snapshots: *replica.snapshot_durations(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ZK-17: Java's QuorumServer requires two different ports.
    #[test]
    fn the_two_ports_of_a_server_line_differ() {
        let ports = ["10.0.0.1:7400", "[fd00::2]:65535"].map(election_port);
        assert_eq!(ports, [7401, 65534]);
    }

    /// ZK-18: a promoted observer is listed as a participant.
    #[test]
    fn a_server_line_shows_the_members_current_role() {
        let line = ServerLine::parse("server.4=h4:1:2:observer;c4:3").expect("a valid server line");
        let mut members = list(vec![line]);
        members.entry(NodeId(4)).and_modify(|member| member.votes = true);
        let text = ensemble(&Roster { version: RosterVersion(1), members });
        assert_eq!(text, "server.4=h4:1:2:participant;c4:3\nversion=1");
    }

    /// ZK-18: clients read back the server lines that they wrote, with the roster's version.
    #[test]
    fn server_lines_are_published_as_configured() {
        let lines = ["server.4=h4:1:2:observer;c4:3", "server.1=h1:1:2:participant;0.0.0.0:3"];
        let lines = lines.map(|line| ServerLine::parse(line).expect("a valid server line"));
        let mut members = list(lines.to_vec());
        members.insert(NodeId(7), Member { address: "h7:7400".into(), ..Member::default() });
        let roster = Roster { version: RosterVersion(0x2c), members };
        let text = "server.1=h1:1:2:participant;0.0.0.0:3\nserver.4=h4:1:2:observer;c4:3\n\
                    server.7=h7:7400:7401:observer\nversion=2c";
        assert_eq!(ensemble(&roster), text);
        assert_eq!(roster.observers(), [NodeId(4), NodeId(7)].into());
    }
}
