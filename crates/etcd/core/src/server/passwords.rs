//! Tracks issued tokens and the calls that are waiting for a password to be hashed or verified.
//!
//! Hashing is deliberately slow, so the driver does it in the background. Opaque tokens are
//! replicated to every server through the log. They do not survive a restart, so clients must
//! authenticate again afterwards. Signed tokens are handled entirely by the driver.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{Time, hex};

use super::call::{CallId, ClientReply, Context, NewToken, Response};
use super::callers::administrator;
use super::{Server, Step};
use crate::command::{AuthChange, Body, Caller, Command};
use crate::{Refusal, messages::etcdserverpb as pb};

/// How long a token stays valid after its last use.
const TOKEN_TTL: Duration = Duration::from_secs(300);

/// Tokens and pending password operations.
#[derive(Debug, Default)]
pub(super) struct Passwords {
    /// Each token's user and expiry time.
    tokens: BTreeMap<String, (String, Time)>,
    hashing: BTreeMap<CallId, Hashing>,
    /// Calls that are waiting for a password to be verified.
    checking: BTreeMap<CallId, Authenticating>,
    /// Calls that are waiting for their new token to be replicated.
    issuing: BTreeMap<CallId, (Authenticating, String)>,
}

/// An authentication in progress.
#[derive(Debug)]
struct Authenticating {
    request: pb::AuthenticateRequest,
    /// The auth revision at the time the user was looked up.
    auth_revision: u64,
    until: Time,
}

#[derive(Debug)]
struct Hashing {
    context: Context,
    change: AuthChange,
    until: Time,
}

impl Passwords {
    /// Returns a token's user and extends the token's lifetime.
    pub(super) fn user(&mut self, now: Time, token: &str) -> Option<String> {
        let (user, until) = self.tokens.get_mut(token).filter(|(_, until)| *until > now)?;
        *until = now + TOKEN_TTL;
        Some(user.clone())
    }

    /// Like [`user`](Self::user), but does not extend the token's lifetime. This is used to display
    /// the user's name.
    pub(super) fn owner(&self, token: &str) -> Option<&str> {
        self.tokens.get(token).map(|(user, _)| &**user)
    }

    pub(super) fn hashing(
        &mut self,
        call: CallId,
        context: Context,
        change: AuthChange,
        until: Time,
    ) {
        self.hashing.insert(call, Hashing { context, change, until });
    }

    pub(super) fn issued(&mut self, now: Time, token: &str, user: &str) {
        self.tokens.insert(token.to_string(), (user.to_string(), now + TOKEN_TTL));
    }

    /// Revokes one user's tokens, or all tokens.
    pub(super) fn void(&mut self, of: Option<&String>) {
        self.tokens.retain(|_, (user, _)| of.is_some_and(|of| of != user));
    }

    /// Removes and returns the token issued to a call, if any.
    pub(super) fn take_issued(&mut self, call: CallId) -> Option<String> {
        self.issuing.remove(&call).map(|(_, token)| token)
    }

    /// Returns a call's request if users or roles have changed since the password was verified. The
    /// request must then be checked again, because the password may also have changed.
    pub(super) fn take_if_auth_changed(
        &mut self,
        call: CallId,
        auth_revision: u64,
    ) -> Option<pb::AuthenticateRequest> {
        let (asked, _) = self.issuing.get(&call)?;
        if asked.auth_revision == auth_revision {
            return None;
        }
        self.issuing.remove(&call).map(|(asked, _)| asked.request)
    }

    /// Removes expired tokens. Also returns the calls that timed out while a password was being
    /// hashed or verified. Those calls had no effect.
    pub(super) fn forget_overdue(&mut self, now: Time) -> Vec<CallId> {
        self.tokens.retain(|_, (_, until)| *until > now);
        let hashing = self.hashing.extract_if(.., |_, hashing| hashing.until <= now);
        let hashing: Vec<CallId> = hashing.map(|(call, _)| call).collect();
        let checking = self.checking.extract_if(.., |_, asked| asked.until <= now);
        hashing.into_iter().chain(checking.map(|(call, _)| call)).collect()
    }
}

impl Server {
    /// Starts authenticating a user once the request's read barrier has completed.
    pub(super) fn authenticate(
        &mut self,
        call: CallId,
        request: &pb::AuthenticateRequest,
        step: &mut Step<'_>,
    ) {
        match step.store.auth().password_hash(&request.name) {
            Err(refusal) => step.answer(call, Err(refusal)),
            Ok(hash) => {
                let auth_revision = step.store.auth().revision();
                let request = request.clone();
                let until = self.request_deadline(step.now);
                let caller = Caller { user: request.name.clone(), auth_revision };
                let password = request.password.clone();
                let hash = hash.to_string();
                let asked = Authenticating { request, auth_revision, until };
                self.passwords.checking.insert(call, asked);
                let reply = ClientReply::CheckPassword { call, password, hash, caller };
                step.reply(reply);
            }
        }
    }

    pub(super) fn password_checked(
        &mut self,
        call: CallId,
        token: Result<NewToken, Refusal>,
        step: &mut Step<'_>,
    ) {
        let Some(asked) = self.passwords.checking.remove(&call) else { return };
        if asked.auth_revision != step.store.auth().revision() {
            return self.authenticate(call, &asked.request, step);
        }
        let secret = match token {
            Ok(NewToken::Secret(secret)) => secret,
            Ok(NewToken::Signed(token)) => {
                let header = Some(self.header(step.store.revision()));
                let reply = Response::Authenticate(pb::AuthenticateResponse { header, token });
                return step.answer(call, Ok(reply));
            }
            Err(refusal) => return step.answer(call, Err(refusal)),
        };
        let token = hex(&secret);
        let user = asked.request.name.clone();
        self.passwords.issuing.insert(call, (asked, token.clone()));
        let command = Command::of_server(Body::IssueToken { user, token });
        if let Err(refusal) = self.propose_call(call, command, step) {
            step.answer(call, Err(refusal));
        }
    }

    pub(super) fn password_hashed(&mut self, call: CallId, hash: String, step: &mut Step<'_>) {
        let Some(Hashing { context, mut change, .. }) = self.passwords.hashing.remove(&call) else {
            return;
        };
        match &mut change {
            AuthChange::UserAdd(user) => {
                user.password.clear();
                user.hashed_password = hash;
            }
            AuthChange::UserChangePassword(user) => {
                user.password.clear();
                user.hashed_password = hash;
            }
            _ => {}
        }
        let proposed = self.caller(step.now, &context, step.store).and_then(|caller| {
            let caller = administrator(caller);
            let command =
                Command { tag: context.tag, number: None, caller, body: Body::Auth(change) };
            self.propose_call(call, command, step)
        });
        if let Err(refusal) = proposed {
            step.answer(call, Err(refusal));
        }
    }
}
