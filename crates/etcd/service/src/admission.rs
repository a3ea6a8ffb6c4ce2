//! Authenticates each call in a cluster with users. The user is identified by the call's token, or else by
//! the connection's certificate.
//!
//! `Authenticate` checks a user's name and token, and returns that same token. A login is therefore
//! stateless: it works on every node, survives restarts, and ends when the token does.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Usage;
use quorate_etcd::Refusal;
use quorate_etcd::methods::decode_request;
use quorate_etcd::server::{Context, Request, Rights, Token};
use quorate_runtime::cluster::access::Clients;
use quorate_runtime::cluster::users::{
    ADMIN, BACKUP, BadLogin, Entry, Eviction, GrantKind, LobbySlot, Login, MEMBERS, UserWatch,
    Users, WRONG_TOKEN, sleep_until_unix_s,
};
use quorate_runtime::cluster::users_lease::Reach;
use quorate_runtime::threads::sync::lock;
use tokio::sync::Notify;

use super::methods::Kind;

/// The grant that gives a user access to etcd. Its scopes are key prefixes, so any text is a valid scope.
pub(crate) const GRANT: GrantKind = GrantKind { name: "etcd", check_scope: Some(|_| Ok(())) };
pub(crate) const READ_GRANT: GrantKind = GrantKind { name: "read:etcd", ..GRANT };
/// The only method that needs no user.
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
/// The maximum request size for a client that has not logged in.
pub(super) const ANONYMOUS_BYTES_MAX: usize = 4 << 10;
/// How long a call waits for this node to confirm that its list of users is current. The timeouts match
/// those for reaching a majority and for finding a leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(7);
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// The authentication state of one connection. It tracks each user that has sent a request on it.
pub(super) struct Admission {
    users: UserWatch,
    peer: SocketAddr,
    by_certificate: Option<Arc<Rights>>,
    state: Mutex<State>,
    has_new_login: Notify,
}

struct State {
    /// The logins seen on this connection. There can be several, because a proxy may forward the calls of
    /// several users.
    logins: Vec<(Login, Arc<Rights>)>,
    /// The connection's slot in the lobby, which limits unauthenticated connections. It is released at the
    /// first login.
    seat: Option<LobbySlot>,
    /// The usage meter for the connection and its calls. It belongs to the user of the most recent call.
    client: Option<Clients>,
}

fn rights(Login { user, .. }: &Login) -> Arc<Rights> {
    Arc::new(Rights {
        user: user.name.clone(),
        number: user.number,
        prefixes: user.scope(GRANT.name).map_or(Some(Vec::new()), |scope| scope.into_parts()),
        readable: user
            .scope(READ_GRANT.name)
            .map_or(Vec::new(), |it| it.into_parts().unwrap_or(vec![String::new()])),
        may_back_up: user.has(BACKUP),
        may_change_members: user.has(MEMBERS),
        is_admin: user.is_admin(),
    })
}

/// Whether a call is answered from local state or waits for a majority. Membership changes count as local,
/// because they fail by themselves without a majority.
fn reach(method: &str, message: Option<&Bytes>) -> Reach {
    let is_local = match method.rsplit_once('/').unwrap_or_default() {
        ("/etcdserverpb.Cluster", _) | ("/etcdserverpb.Auth", "Authenticate") => true,
        ("/etcdserverpb.Maintenance", name) => !matches!(name, "Alarm" | "Snapshot"),
        ("/etcdserverpb.KV", "Range") => {
            let request = message.and_then(|message| decode_request(method, message.clone()));
            matches!(request, Some(Ok(Request::Range(range))) if range.serializable)
        }
        _ => false,
    };
    if is_local { Reach::Local } else { Reach::Majority }
}

/// Whether the caller has yet to log in.
pub(super) fn is_anonymous(context: &Context) -> bool {
    context.rights.as_ref().is_some_and(|rights| rights.user.is_empty())
}

/// The largest request that a caller may send.
pub(super) fn request_bytes_max(context: &Context, usual: usize) -> usize {
    if is_anonymous(context) { usual.min(ANONYMOUS_BYTES_MAX) } else { usual }
}

impl Admission {
    /// Creates the state of a new connection. For an anonymous connection, also returns the signal that
    /// evicts it when the lobby is full.
    pub(super) fn new(
        users: UserWatch,
        peer: SocketAddr,
        entry: Entry,
    ) -> (Self, Option<Eviction>) {
        let (logins, waiting) = match entry {
            Entry::User(login) => (vec![(login.clone(), rights(&login))], None),
            Entry::Anonymous(seat, eviction) => (Vec::new(), Some((seat, eviction))),
        };
        let (seat, eviction) = waiting.unzip();
        let meter_of = |login: &Login| users.access().meters().of(GRANT.name, &login.user.name);
        let client = logins.first().map(|(login, _)| meter_of(login).connect(1));
        let state = State { logins, seat, client };
        let by_certificate = state.logins.first().map(|(_, rights)| rights.clone());
        (
            Self {
                users,
                peer,
                by_certificate,
                state: Mutex::new(state),
                has_new_login: Notify::new(),
            },
            eviction,
        )
    }

    /// Whether any user has logged in on this connection.
    pub(super) fn is_known(&self) -> bool {
        !lock(&self.state).logins.is_empty()
    }

    /// Adds the caller's rights to the context of a call, or refuses the call.
    pub(super) fn identify(&self, method: &str, context: Context) -> Result<Context, Refusal> {
        let login = match &context.token {
            Some(Token::Secret(token)) => self.users.by_token(token),
            _ => Err(WRONG_TOKEN.into()),
        };
        let rights = match (login, &self.by_certificate) {
            (Ok(login), _) if method != AUTHENTICATE => {
                let rights = self.serve(login).ok_or(Refusal::PermissionDenied)?;
                // Pass on the user's name, so that etcd's own roles apply as they would with the user's
                // certificate.
                let certified = Some(rights.user.clone());
                return Ok(Context { token: None, certified, rights: Some(rights), ..context });
            }
            // Refuse the token of a session that has ended. Otherwise, the call would silently run as the
            // user of the connection's certificate.
            (Err(bad), _) if !bad.user.is_empty() && method != AUTHENTICATE => {
                return Err(self.refuse(&bad));
            }
            (_, Some(rights)) => rights.clone(),
            _ if method == AUTHENTICATE => {
                Arc::new(Rights { prefixes: Some(Vec::new()), ..Rights::default() })
            }
            (Err(bad), _) if context.token.is_some() => return Err(self.refuse(&bad)),
            _ => return Err(Refusal::UserEmpty),
        };
        Ok(Context { rights: Some(rights), ..context })
    }

    /// Registers a login on this connection, so that the connection closes when the login is revoked.
    /// Returns the user's rights, or `None` if the user lacks the grant for etcd.
    fn serve(&self, login: Login) -> Option<Arc<Rights>> {
        let rights = rights(&login);
        let mut state = lock(&self.state);
        let meter = self.users.access().meters().of(GRANT.name, &login.user.name);
        let is_known = |(known, had): &(Login, Arc<Rights>)| {
            known.credential().id == login.credential().id && *had == rights
        };
        if !state.logins.iter().any(is_known) {
            let login = self.users.admit_login(login, GRANT.name, self.peer)?;
            state.logins.push((login, rights.clone()));
            self.has_new_login.notify_one();
        }
        state.seat = None;
        if !state.client.as_ref().is_some_and(|it| it.are_of(&meter)) {
            state.client = Some(meter.connect(1));
        }
        Some(rights)
    }

    /// Records the success or failure of an `Authenticate` call. A failure is ignored if the client has a
    /// certificate, because the client may be logging in as one of etcd's own users.
    pub(super) fn note_login(&self, method: &str, message: Option<&Bytes>) {
        if method != AUTHENTICATE {
            return;
        }
        let request = message.and_then(|message| decode_request(method, message.clone()));
        let Some(Ok(Request::Authenticate(request))) = request else { return };
        match self.users.by_password(&request.name, &request.password) {
            Ok(login) => _ = self.serve(login),
            Err(_) if self.by_certificate.is_some() => {}
            Err(bad) => _ = self.refuse(&bad),
        }
    }

    fn refuse(&self, bad: &BadLogin) -> Refusal {
        self.users.refuse_login(GRANT.name, self.peer.ip(), &bad.user, bad.cause);
        Refusal::InvalidAuthToken
    }

    /// Changes the counters of the connection's user.
    pub(super) fn count(&self, change: impl FnOnce(&mut Usage)) {
        if let Some(client) = &lock(&self.state).client {
            client.meter.update(change);
        }
    }

    /// Whether this node's list of users is known to be current, so that a call can skip [`Self::confirm`].
    pub(super) fn is_confirmed(&self) -> bool {
        self.users.lease().is_valid()
    }

    /// Waits until this node has confirmed that its list of users is current, and then checks the
    /// connection's logins against that list. `message` is `None` for a stream.
    pub(super) async fn confirm(
        &self,
        method: &str,
        message: Option<&Bytes>,
        context: &Context,
    ) -> Result<(), Refusal> {
        // The health of a node, and its status, must be visible without a majority.
        let is_status = method.starts_with("/grpc.health.") || method.ends_with("/Status");
        if is_status || self.is_confirmed() {
            return Ok(());
        }
        let (limit, refusal) = match Kind::of(method) {
            _ if context.requires_leader => (LEADER_TIMEOUT, Refusal::NoLeader),
            Some(Kind::Watch | Kind::Observe) => (Duration::MAX, Refusal::Timeout),
            _ => (CALL_TIMEOUT, Refusal::Timeout),
        };
        let confirmed = self.users.lease().confirm(reach(method, message), limit).await;
        // Fail with a retryable error, because the user who lost access may be another user of this
        // connection.
        if confirmed.is_ok() && !self.has_ended(&self.users.current()) {
            Ok(())
        } else {
            Err(refusal)
        }
    }

    /// Completes when one of the connection's users loses a credential, or that user's rights change.
    pub(super) async fn revoked(&self) {
        tokio::select! {
            () = self.users.wait_for(|users| self.has_ended(users)) => {}
            () = self.session_expired() => {}
        }
    }

    /// Completes when a session expires whose user has not logged in again on this connection.
    async fn session_expired(&self) {
        let end_of = |(login, _): &(Login, _)| {
            login.session().map_or(u64::MAX, |it| it.claims.expires_unix_s)
        };
        loop {
            let next = lock(&self.state).logins.iter().map(end_of).min().unwrap_or(u64::MAX);
            tokio::select! {
                () = self.has_new_login.notified() => continue,
                () = sleep_until_unix_s(next), if next < u64::MAX => {}
            }
            let logins = &mut lock(&self.state).logins;
            let expired = Vec::from_iter(logins.extract_if(.., |it| end_of(it) <= next));
            if !expired.iter().all(|(_, rights)| logins.iter().any(|(_, other)| other == rights)) {
                return;
            }
        }
    }

    fn has_ended(&self, users: &Users) -> bool {
        let grants = [GRANT.name, BACKUP, MEMBERS, ADMIN];
        lock(&self.state).logins.iter().any(|(login, _)| !users.upholds(login, &grants))
    }
}
