//! Joins S3's sessions to the cluster's: checks their keys, and asks for new ones.

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate_runtime::cluster::users::{
    self, BadLogin, EXPIRED, LACKS_GRANT, NoSession, SessionProof, SessionSecrets,
};
use quorate_s3::{AccessKey, Code, Error, Result, Session, SessionPolicy, SessionRequest};

use super::Gateway;
use crate::http::access::Peer;

const POLICIES_MAX: usize = 256;

/// The parsed policies of recent sessions, by the session's id.
#[derive(Default)]
pub(super) struct Policies(RefCell<BTreeMap<String, SessionPolicy>>);

impl Policies {
    fn of(&self, session: &users::Session) -> Result<Option<SessionPolicy>> {
        let Some(document) = &session.claims.policy else { return Ok(None) };
        let mut all = self.0.borrow_mut();
        if !all.contains_key(&session.claims.id) {
            if all.len() >= POLICIES_MAX {
                all.pop_first();
            }
            all.insert(session.claims.id.clone(), SessionPolicy::parse(document)?);
        }
        Ok(all.get(&session.claims.id).cloned())
    }
}

impl Gateway {
    /// Looks up a request's access key, and records its user as the user of the connection.
    pub(super) fn access_key(
        &self,
        peer: &Peer,
        id: &str,
        token: Option<&str>,
    ) -> Result<AccessKey> {
        let refuse = |bad: BadLogin| {
            peer.update_entry(|entry| entry.refuse(&bad));
            // The client has not proved its secret, so it learns nothing about the key's user.
            let (code, message) = match (bad.cause, token) {
                (EXPIRED, _) => (Code::ExpiredToken, "The session has expired"),
                (LACKS_GRANT, _) | (_, None) => {
                    (Code::InvalidAccessKeyId, "The access key does not exist")
                }
                _ => (
                    Code::InvalidToken,
                    "The session's token is not valid, or the session has ended",
                ),
            };
            Error { code, message: message.into() }
        };
        let (login, is_of_cluster) = self.keys.login(id, token).map_err(refuse)?;
        let key = self.keys.key_of(&login).map_err(refuse)?;
        let policy =
            login.session().map(|session| self.policies.of(session)).transpose()?.flatten();
        peer.login.replace(is_of_cluster.then_some(login));
        Ok(AccessKey { policy, ..key })
    }

    pub(super) async fn open_session(
        &self,
        peer: &Peer,
        request: SessionRequest<'_>,
    ) -> Result<Session> {
        let SessionRequest { role, name, web_identity, seconds, policy } = request;
        let denied = |message: &str| Error { code: Code::AccessDenied, message: message.into() };
        let proof = match (web_identity, &*peer.login.borrow()) {
            (Some(token), _) => SessionProof::IssuerToken(token.into()),
            (None, Some(login)) if login.session().is_some() => {
                return Err(denied("A session cannot create another session"));
            }
            (None, Some(login)) => {
                let (user, id) = (login.user.name.clone(), login.credential().id.clone());
                SessionProof::Credential { user, id, subject: name.into() }
            }
            (None, None) => {
                return Err(denied(
                    "Only a user of a cluster that `quorate init` has made gets sessions",
                ));
            }
        };
        let users = &self.keys.users;
        let answer = users
            .open_session(users::SessionRequest { user: role.into(), proof, seconds, policy })
            .await;
        peer.update_entry(|entry| entry.note_session(users, role, &answer));
        let SessionSecrets { user, subject, access_key, secret_key, token, expires_unix_s } =
            answer.map_err(|refusal| {
                let code = match refusal {
                    NoSession::InvalidToken(_) => Code::InvalidIdentityToken,
                    NoSession::ExpiredToken => Code::ExpiredToken,
                    NoSession::Untrusted(_) => Code::AccessDenied,
                    NoSession::Unsupported(_) => Code::NotImplemented,
                    NoSession::Unavailable(_) => Code::ServiceUnavailable,
                };
                Error { code, message: refusal.to_string() }
            })?;
        Ok(Session { user, subject, access_key, secret_key, token, expires_unix_s })
    }
}
