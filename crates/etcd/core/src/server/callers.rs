//! Identifies the caller and checks its permissions before a write is proposed or a read is served.
//!
//! The store checks key permissions when it applies a command (`store::permits`). This module implements the admission
//! checks of etcd 3.6 and later: most lease and cluster calls require authentication, and compaction requires an
//! administrator.

use quorate_contracts::Time;

use super::Server;
use super::call::{Context, Request, Token};
use crate::Refusal;
use crate::check::changes_alarms;
use crate::command::Caller;
use crate::store::{ROOT, Store};

impl Server {
    /// Identifies the caller if authentication is enabled.
    pub(super) fn caller(
        &mut self,
        now: Time,
        context: &Context,
        store: &Store,
    ) -> Result<Option<Caller>, Refusal> {
        if !store.auth().is_enabled() {
            return Ok(None);
        }
        // Use the current auth revision for certificates and opaque tokens. Only signed tokens
        // carry their own revision.
        let as_of_now = |user| Caller { user, auth_revision: store.auth().revision() };
        match &context.token {
            None if context.is_admin() => Ok(Some(as_of_now(ROOT.to_string()))),
            None => Ok(context.certified.clone().map(as_of_now)),
            Some(Token::Signed(caller)) => Ok(Some(caller.clone())),
            Some(Token::Secret(token)) => {
                let user = self.passwords.user(now, token).ok_or(Refusal::InvalidAuthToken)?;
                Ok(Some(as_of_now(user)))
            }
        }
    }

    /// Returns the user name of a token or certificate so that it can be displayed. This does not
    /// extend the token's lifetime.
    pub fn user_of(&self, context: &Context) -> Option<String> {
        match &context.token {
            None => context.certified.clone(),
            Some(Token::Signed(caller)) => Some(caller.user.clone()),
            Some(Token::Secret(token)) => self.passwords.owner(token).map(str::to_owned),
        }
    }
}

/// A special auth revision that is never rejected as stale, even if users or roles change before
/// the command is applied.
pub(super) const ANY_AUTH_REVISION: u64 = u64::MAX;

/// Exempts administrative calls from the auth revision check. Otherwise each change would invalidate the
/// administrator's signed token, and concurrent changes would conflict.
pub(super) fn administrator(caller: Option<Caller>) -> Option<Caller> {
    caller.map(|caller| Caller { auth_revision: ANY_AUTH_REVISION, ..caller })
}

/// Checks that the caller may make this kind of request.
pub(super) fn admit(
    caller: Option<Caller>,
    request: &Request,
    store: &Store,
) -> Result<Option<Caller>, Refusal> {
    let auth = store.auth();
    let caller = if is_about_keys(request) { caller } else { administrator(caller) };
    match request {
        Request::Compact(_) | Request::AuthChange(_) => auth.check_admin(caller.as_ref())?,
        Request::LeaseGrant(_)
        | Request::LeaseRevoke(_)
        | Request::LeaseTimeToLive(_)
        | Request::LeaseLeases(_)
        | Request::Known => auth.check_known(caller.as_ref())?,
        Request::Alarm(request) if !changes_alarms(request) => auth.check_known(caller.as_ref())?,
        _ => {}
    }
    Ok(caller)
}

fn is_about_keys(request: &Request) -> bool {
    matches!(
        request,
        Request::Range(_)
            | Request::RangePiece { .. }
            | Request::RangeBytes(..)
            | Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseTimeToLive(_)
            | Request::LeaseLeases(_)
    )
}
