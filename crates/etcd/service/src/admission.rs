//! Finds the user of each call in a cluster with users: by the call's token, or else by the
//! connection's certificate.
//!
//! `Authenticate` checks a user's name and token, and answers with that same token. So a login
//! has no state: it works on every node, survives restarts, and ends when the token does.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use quorate_etcd::Refusal;
use quorate_etcd::server::{Context, Rights, Token};
use quorate_runtime::cluster::users::{
    ADMIN, BACKUP, Entry, Eviction, GrantKind, Login, MEMBERS, Seat, UserWatch, Users,
};
use quorate_runtime::threads::sync::lock;

/// The grant that admits a user. Its scopes are prefixes, for which any text will do.
pub(crate) const GRANT: GrantKind = GrantKind { name: "etcd", check_scope: Some(|_| Ok(())) };
pub(crate) const READ_GRANT: GrantKind = GrantKind { name: "read:etcd", ..GRANT };
/// The only method that needs no user.
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
/// The largest request of a client that is no user yet.
pub(super) const ANONYMOUS_BYTES_MAX: usize = 4 << 10;

/// The users that one connection has served.
pub(super) struct Admission {
    users: UserWatch,
    peer: SocketAddr,
    by_certificate: Option<Arc<Rights>>,
    state: Mutex<State>,
}

struct State {
    /// A proxy's connection can carry the calls of several users.
    logins: Vec<(Login, Arc<Rights>)>,
    /// The connection's place among those that have served no user.
    seat: Option<Seat>,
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

/// Whether the caller has yet to log in.
pub(super) fn is_anonymous(context: &Context) -> bool {
    context.rights.as_ref().is_some_and(|rights| rights.user.is_empty())
}

/// The largest request that a caller may send.
pub(super) fn request_bytes_max(context: &Context, usual: usize) -> usize {
    if is_anonymous(context) { usual.min(ANONYMOUS_BYTES_MAX) } else { usual }
}

impl Admission {
    /// Also returns what tells an anonymous connection to make room for others.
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
        let state = State { logins, seat };
        let by_certificate = state.logins.first().map(|(_, rights)| rights.clone());
        (Self { users, peer, by_certificate, state: Mutex::new(state) }, eviction)
    }

    /// Whether the connection has served a user.
    pub(super) fn is_known(&self) -> bool {
        !lock(&self.state).logins.is_empty()
    }

    /// Adds the caller's rights to the context of a call, or refuses the call.
    pub(super) fn identify(&self, method: &str, context: Context) -> Result<Context, Refusal> {
        let login = match &context.token {
            Some(Token::Secret(token)) => self.users.current().by_token(token),
            _ => None,
        };
        let rights = match (login, &self.by_certificate) {
            (Some(login), _) if method != AUTHENTICATE => {
                let rights = self.serve(login).ok_or(Refusal::PermissionDenied)?;
                // The store's own roles see the same name as with the user's certificate.
                let certified = Some(rights.user.clone());
                return Ok(Context { token: None, certified, rights: Some(rights), ..context });
            }
            (_, Some(rights)) => rights.clone(),
            _ if method == AUTHENTICATE => {
                Arc::new(Rights { prefixes: Some(Vec::new()), ..Rights::default() })
            }
            _ if context.token.is_some() => return Err(Refusal::InvalidAuthToken),
            _ => return Err(Refusal::UserEmpty),
        };
        Ok(Context { rights: Some(rights), ..context })
    }

    /// Makes the connection end with a login, unless its user lacks the grant.
    fn serve(&self, login: Login) -> Option<Arc<Rights>> {
        let login = self.users.admit_login(Some(login), GRANT.name, self.peer)?;
        let mut state = lock(&self.state);
        state.seat = None;
        let rights = rights(&login);
        let is_known = |(known, had): &(Login, Arc<Rights>)| {
            known.credential().id == login.credential().id && *had == rights
        };
        if !state.logins.iter().any(is_known) {
            state.logins.push((login, rights.clone()));
        }
        Some(rights)
    }

    /// Completes when one of the connection's users has lost a credential, or has other rights.
    pub(super) async fn revoked(&self) {
        let has_ended = |users: &Arc<Users>| {
            let grants = [GRANT.name, BACKUP, MEMBERS, ADMIN];
            lock(&self.state).logins.iter().any(|(login, _)| !users.upholds(login, &grants))
        };
        self.users.wait_for(has_ended).await;
    }
}
