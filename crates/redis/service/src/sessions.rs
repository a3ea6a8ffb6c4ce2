//! Checks sessions in a replica's process, which has only their public key.
//!
//! The text that represents a session's user includes all data that a later check needs. So another replica
//! can take a connection over without its password.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_redis::{Granted, Verdict};
use quorate_runtime::cluster::users::{
    Session, SessionClaims, Users, check_session_time, session_of, split_password,
};
use quorate_runtime::os::unix_ms;

use crate::instances::grant_name;

#[derive(Debug)]
pub(super) struct Sessions {
    users: Users,
    instance: String,
    /// The earliest expiry among the sessions that were found valid.
    next_expiry_unix_s: AtomicU64,
}

fn word_of(claims: &SessionClaims) -> String {
    let SessionClaims { id, number, parent, logouts, expires_unix_s, .. } = claims;
    format!("{id}/{number}/{parent}/{logouts}/{expires_unix_s}")
}

fn claims_of(user: &str) -> Option<SessionClaims> {
    let (name, rest) = user.split_once(' ')?;
    let mut parts = rest.split(' ').next()?.split('/');
    Some(SessionClaims {
        user: name.into(),
        id: parts.next()?.into(),
        number: parts.next()?.parse().ok()?,
        parent: parts.next()?.into(),
        logouts: parts.next()?.parse().ok()?,
        expires_unix_s: parts.next()?.parse().ok()?,
        ..SessionClaims::default()
    })
}

impl Sessions {
    pub(super) fn new(users: Users, instance: &str) -> Arc<Self> {
        Arc::new(Self { users, instance: instance.into(), next_expiry_unix_s: u64::MAX.into() })
    }

    /// Whether a session has expired since the last call. All connections must then be checked again.
    pub(super) fn take_expiry(&self) -> bool {
        let is_due = |next_s| (unix_ms() / 1_000 >= next_s).then_some(u64::MAX);
        self.next_expiry_unix_s.fetch_update(Relaxed, Relaxed, is_due).is_ok()
    }

    /// The text for a session that is valid now.
    fn describe(
        &self,
        session: Arc<Session>,
        names_instance: bool,
    ) -> Result<String, &'static str> {
        let claims = &session.claims;
        check_session_time(claims.expires_unix_s)?;
        let user = self.users.by_session(session.clone())?.user;
        let scope =
            crate::scopes::scope_of(&user, &grant_name(&self.instance)).ok_or(Verdict::NO_GRANT)?;
        if !names_instance && user.implied_instance(crate::CHAIN.name) != Some(&self.instance) {
            return Err("the login must name the instance");
        }
        self.next_expiry_unix_s.fetch_min(claims.expires_unix_s, Relaxed);
        Ok(Granted::describe(&user.name, &word_of(claims), scope.into_parts().as_deref()))
    }
}

impl quorate_redis::Sessions for Sessions {
    fn log_in(&self, password: &[u8], names_instance: bool) -> Option<Verdict> {
        let parts = split_password(str::from_utf8(password).ok()?)?;
        let session = session_of(self.users.session_key.as_deref(), parts);
        let SessionClaims { user: name, subject, .. } =
            session.as_ref().map(|it| it.claims.clone()).unwrap_or_default();
        Some(Verdict {
            user: session.and_then(|it| self.describe(it, names_instance)),
            name,
            subject,
        })
    }

    fn knows(&self, user: &str) -> bool {
        let session = claims_of(user).map(|claims| Arc::new(Session::new(claims, "", "")));
        session.is_some_and(|session| self.describe(session, true).as_deref() == Ok(user))
    }
}
