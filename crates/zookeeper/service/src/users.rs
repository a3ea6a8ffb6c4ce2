//! Admits the cluster's users: by a certificate, or by a name and a token in `digest` authentication.

use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;
use std::time::Duration;

use quorate_runtime::cluster::users::{
    AuditEntry, Entry, Eviction, Grant, LobbySlot, Login, MEMBERS, Scope, UserWatch,
};
use quorate_runtime::cluster::users_lease::Reach;
use quorate_zookeeper::server::{ClientRequest, ConnectionId, Rights, Ungranted};
use quorate_zookeeper::wire::{Request, opcode};
use tokio::sync::Notify;

use super::metering::Metering;

/// The grant that admits a user of the cluster.
pub(crate) const GRANT: &str = "zookeeper";
pub(crate) const READ_GRANT: &str = "read:zookeeper";
/// How long a client without a certificate has to log in. A person may type it in `zkCli.sh`.
const LOGIN_TIME: Duration = Duration::from_secs(30);
/// How long a request waits for this node to confirm that its list of users is current. The connection is
/// then closed.
const CONFIRM_TIME: Duration = Duration::from_secs(10);
/// The requests that a server answers from its own tree.
const LOCAL: [i32; 16] = [
    opcode::EXISTS,
    opcode::GET_DATA,
    opcode::GET_ACL,
    opcode::GET_CHILDREN,
    opcode::GET_CHILDREN2,
    opcode::PING,
    opcode::CHECK_WATCHES,
    opcode::REMOVE_WATCHES,
    opcode::MULTI_READ,
    opcode::AUTH,
    opcode::SET_WATCHES,
    opcode::SET_WATCHES2,
    opcode::GET_EPHEMERALS,
    opcode::GET_ALL_CHILDREN_NUMBER,
    opcode::WHO_AM_I,
    opcode::LIST_AFTER,
];

/// The authentication state of one connection, in a cluster with users.
pub(crate) struct ConnectionAuth {
    users: UserWatch,
    peer: SocketAddr,
    login: OnceCell<Login>,
    metering: OnceCell<Metering>,
    logged_in: Notify,
    /// The connection's slot in the lobby, which limits unauthenticated connections. It is released at
    /// login.
    seat: Cell<Option<LobbySlot>>,
    eviction: Cell<Option<Eviction>>,
    /// Whether the node's list of users was confirmed as current at any earlier request of this connection.
    was_confirmed: Cell<bool>,
}

impl std::fmt::Debug for ConnectionAuth {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "the client at {}", self.peer)
    }
}

fn opcode_of(packet: &[u8]) -> Option<i32> {
    Some(i32::from_be_bytes(packet.get(4..8)?.try_into().ok()?))
}

fn rights(login: &Login) -> Box<Rights> {
    let subtrees = login.user.scope(GRANT).map_or(Some(Vec::new()), Scope::into_parts);
    let readable = login
        .user
        .scope(READ_GRANT)
        .map_or(Vec::new(), |it| it.into_parts().unwrap_or(vec!["/".into()]));
    Box::new(Rights { subtrees, readable, may_change_members: login.user.has(MEMBERS) })
}

impl ConnectionAuth {
    pub(super) fn new(users: UserWatch, peer: SocketAddr, entry: Entry) -> Self {
        let (login, waiting) = match entry {
            Entry::User(login) => (login.into(), None),
            Entry::Anonymous(seat, eviction) => (OnceCell::new(), Some((seat, eviction))),
        };
        let (seat, eviction) = waiting.unzip();
        let logged_in = Notify::new();
        Self {
            users,
            peer,
            login,
            metering: OnceCell::new(),
            logged_in,
            seat: seat.into(),
            eviction: eviction.into(),
            was_confirmed: Cell::new(false),
        }
    }

    pub(super) fn is_anonymous(&self) -> bool {
        self.login.get().is_none()
    }

    /// The usage counters of this connection, or `None` before the login. They are created on first use.
    pub(super) fn metering(&self) -> Option<&Metering> {
        let name = &self.login.get()?.user.name;
        Some(
            self.metering
                .get_or_init(|| Metering::new(&self.users.access().meters().of(GRANT, name))),
        )
    }

    /// Builds the message that gives the server a new connection's rights, or marks the connection as
    /// anonymous.
    pub(super) fn confine(&self, connection: ConnectionId) -> ClientRequest {
        match self.login.get() {
            Some(login) => ClientRequest::Confined { connection, rights: rights(login) },
            None => ClientRequest::Anonymous { connection },
        }
    }

    /// Whether this node's list of users is known to be current, so that a request can skip
    /// [`Self::confirm`].
    pub(super) fn is_confirmed(&self) -> bool {
        let is_valid = self.users.lease().is_valid();
        self.was_confirmed.update(|was| was || is_valid);
        is_valid
    }

    /// Waits until this node has confirmed that its list of users is current, and then checks the
    /// connection's login against that list. Returns false if the connection must close.
    pub(super) async fn confirm(&self, packet: &[u8], has_read_only_mode: bool) -> bool {
        let is_local = match self.was_confirmed.get() {
            true => opcode_of(packet).is_some_and(|opcode| LOCAL.contains(&opcode)),
            // An isolated node gives a new connection a read-only session, or none.
            false => has_read_only_mode,
        };
        let reach = if is_local { Reach::Local } else { Reach::Majority };
        let confirmed = self.users.lease().confirm(reach, CONFIRM_TIME).await;
        self.is_confirmed();
        let is_upheld = |login| self.users.current().upholds(login, &[GRANT, MEMBERS]);
        confirmed.is_ok() && self.login.get().is_none_or(is_upheld)
    }

    /// Meters a packet, audits a reconfig and handles a login, before the server sees the packet. After a
    /// successful login, returns the message that the server must get first.
    pub(super) fn inspect(&self, connection: ConnectionId, packet: &[u8]) -> Option<ClientRequest> {
        self.metering().into_iter().for_each(|metering| metering.receive(packet));
        let opcode = opcode_of(packet)?;
        match self.login.get() {
            None if opcode == opcode::AUTH => return self.log_in(connection, packet),
            Some(login) if opcode == opcode::RECONFIG && login.user.has(MEMBERS) => {
                drop(self.users.audit().record(AuditEntry {
                    user: login.user.name.clone(),
                    from: Some(self.peer),
                    action: "ZooKeeper reconfig".into(),
                    outcome: "requested".into(),
                }));
            }
            _ => {}
        }
        None
    }

    fn log_in(&self, connection: ConnectionId, packet: &[u8]) -> Option<ClientRequest> {
        let (_, Request::Auth { scheme: "digest", data }) = Request::decode(packet).ok()? else {
            return None;
        };
        let shown = str::from_utf8(data).ok().and_then(|text| text.split_once(':'));
        let (name, token) = shown.unwrap_or_default();
        let login = self.users.by_password(name, token);
        let login = login
            .map_err(|bad| self.users.refuse_login(GRANT, self.peer.ip(), &bad.user, bad.cause))
            .ok()?;
        let login = self.users.admit_login(login, GRANT, self.peer)?;
        let login = self.login.get_or_init(|| login);
        self.seat.take();
        self.logged_in.notify_one();
        let subject = format!("CN={},O=Quorate", login.user.name);
        Some(ClientRequest::LoggedIn { connection, rights: rights(login), subject })
    }

    /// Completes when the connection must end: its client has not logged in in time, or has lost
    /// the rights that the connection has.
    pub(super) async fn access_ended(&self) {
        if let Some(eviction) = self.eviction.take() {
            tokio::select! {
                () = self.logged_in.notified() => {}
                () = tokio::time::sleep(LOGIN_TIME) => {}
                () = eviction.wait() => {}
            }
        }
        if let Some(login) = self.login.get() {
            self.users.revoked(login, &[GRANT, MEMBERS]).await;
        }
    }

    /// Records a request that the user's grants do not cover, with the grant that would allow it.
    pub(super) fn note_refusal(&self, refused: &Ungranted) {
        let Some(login) = self.login.get() else { return };
        let scope = refused.subtree.as_deref().filter(|path| Scope::check_path(path).is_ok());
        let name = if refused.changes_members { MEMBERS } else { GRANT };
        let grant = Grant::narrowed(name, scope);
        self.users.refusals().record(&login.user.name, GRANT, &refused.action, grant);
    }
}
