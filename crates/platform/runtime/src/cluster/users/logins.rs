//! Authenticates passwords and access keys. Each belongs either to a stored credential or to a session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_roster::users::{Login, Session, Users};

use super::sessions::{self, SessionKeys, check_session_time, split_password};
use super::{UserWatch, WRONG_TOKEN};
use crate::os::unix_ms;
use crate::threads::sync::lock;

const VERIFIED_MAX: usize = 1_024;
/// A task that waits for a point in cluster time rechecks the time this often, because cluster time can jump.
const SLEEP_MAX: Duration = Duration::from_secs(30);

/// Why a credential is refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadLogin {
    /// The credential's user, if the cluster issued the credential.
    pub user: String,
    /// The reason. It never quotes the client's input.
    pub cause: &'static str,
}

impl From<&'static str> for BadLogin {
    fn from(cause: &'static str) -> Self {
        Self { user: String::new(), cause }
    }
}

/// A cache of the session tokens whose signatures have been verified, keyed by signature. Verifying a
/// signature costs more than serving a small request.
#[derive(Default)]
pub(super) struct Verified(BTreeMap<String, Arc<Session>>);

/// Sleeps until cluster time reaches `unix_s`.
pub async fn sleep_until_unix_s(unix_s: u64) {
    while let Some(left_ms @ 1..) = unix_s.saturating_mul(1_000).checked_sub(unix_ms()) {
        Box::pin(tokio::time::sleep(SLEEP_MAX.min(Duration::from_millis(left_ms)))).await;
    }
}

impl UserWatch {
    /// Authenticates a user's token, or a session's password.
    pub fn by_token(&self, password: &str) -> Result<Login, BadLogin> {
        let Some((token, secret)) = split_password(password) else {
            return self.stored(|users| users.by_token(password), WRONG_TOKEN);
        };
        self.by_session(token, |session| sessions::check_secret(&session.claims, secret))
    }

    /// Like [`Self::by_token`], for a client that also sends the user's name.
    pub fn by_password(&self, name: &str, password: &str) -> Result<Login, BadLogin> {
        let claimed = |cause| BadLogin { user: name.into(), cause };
        let login = self
            .by_token(password)
            .map_err(|bad| if bad.user.is_empty() { claimed(bad.cause) } else { bad })?;
        if login.user.name == name {
            Ok(login)
        } else {
            Err(claimed("the password is another user's"))
        }
    }

    /// Looks up a stored access key. The caller must still verify the request's signature.
    pub fn by_access_key(&self, id: &str) -> Result<Login, BadLogin> {
        self.stored(|users| users.by_access_key(id), "the access key does not exist")
    }

    /// Like [`Self::by_access_key`], for a session's access key.
    pub fn by_session_key(&self, id: &str, token: &str) -> Result<Login, BadLogin> {
        self.by_session(token, |it| {
            if it.claims.id == id { Ok(()) } else { Err("the token is another session's") }
        })
    }

    fn stored(
        &self,
        find: impl Fn(&Users) -> Option<Login>,
        wrong: &'static str,
    ) -> Result<Login, BadLogin> {
        find(&self.current()).ok_or_else(|| match find(&self.with_expired()) {
            Some(login) => {
                BadLogin { user: login.user.name.clone(), cause: "the credential has expired" }
            }
            None => wrong.into(),
        })
    }

    fn by_session(
        &self,
        token: &str,
        check: impl Fn(&Session) -> Result<(), &'static str>,
    ) -> Result<Login, BadLogin> {
        let users = self.current();
        let session = self.verified(&users, token)?;
        let checked =
            check(&session).and_then(|()| check_session_time(session.claims.expires_unix_s));
        let login = checked.and_then(|()| users.by_session(session.clone()));
        login.map_err(|cause| BadLogin { user: session.claims.user.clone(), cause })
    }

    fn verified(&self, users: &Users, token: &str) -> Result<Arc<Session>, &'static str> {
        let signature = token.rsplit('.').next().unwrap_or_default();
        if let Some(known) = lock(&self.verified).0.get(signature).filter(|it| it.token == token) {
            return Ok(known.clone());
        }
        let claims = sessions::verify(users.session_key.as_deref(), token)?;
        let keys = SessionKeys::read(&self.records.current()).ok_or(WRONG_TOKEN)?;
        let secret = keys.secret_of(&claims.id);
        let session = Arc::new(Session::new(claims, token, &secret));
        let Verified(all) = &mut *lock(&self.verified);
        if all.len() >= VERIFIED_MAX {
            all.pop_first();
        }
        all.insert(signature.into(), session.clone());
        Ok(session)
    }

    /// Completes when a login's credential is no longer valid, or when one of these grants changes. A
    /// connection that authenticated its client only once must then close.
    pub async fn revoked(&self, login: &Login, grants: &[&str]) {
        let ended = self.wait_for(|users| !users.upholds(login, grants));
        let Some(session) = login.session() else { return ended.await };
        tokio::select! {
            () = ended => {}
            () = sleep_until_unix_s(session.claims.expires_unix_s) => {}
        }
    }
}
