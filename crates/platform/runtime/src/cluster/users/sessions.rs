//! Signs and checks sessions.
//!
//! A session's *token* is a JWT that a voter has signed. Its *secret* is an HMAC of its id. S3 takes the id, the secret and
//! the token as AWS's three values. Every other port takes the password `TOKEN.SECRET`.
//!
//! 1. The token alone grants no access, because presigned URLs expose it.
//! 2. Checking a password needs only the public key, so a Redis process can issue no session.
//! 3. A session with a policy has no password, because only S3 can enforce the policy.
//! 4. No session is valid while the node's cluster time is provisional.

use std::io;
use std::sync::Arc;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use quorate_contracts::hex;
use quorate_roster::users::{Session, SessionClaims, digest};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde::{Deserialize, Serialize};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;

use super::random_hex;
use crate::cluster::records::{RecordEdit, Records, Section};
use crate::jwt;
use crate::os::{cluster_time, unix_ms};

/// The key of the record in each of the two sections.
const RECORD: &str = "keys";
/// Why a session is refused.
pub const EXPIRED: &str = "the session has expired";
const FOREIGN: &str = "the session's token is altered, or is not of this cluster";

/// The session keys that all nodes know. The private signing key is not among them.
#[derive(Serialize, Deserialize)]
pub struct SessionKeys {
    /// The public Ed25519 key, in Base64.
    pub(super) public: String,
    /// The key from which the sessions' secrets are derived.
    secrets: String,
}

/// A new session. Only its user gets this, and only once.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the module describes them")]
pub struct SessionSecrets {
    pub user: String,
    pub subject: String,
    pub access_key: String,
    pub secret_key: String,
    pub token: String,
    pub expires_unix_s: u64,
}

impl SessionSecrets {
    /// The session's password, which every port except S3 accepts in place of a user's token.
    pub fn password(&self) -> String {
        format!("{}.{}", self.token, self.secret_key)
    }
}

impl SessionKeys {
    /// The cluster's keys, once it has any.
    pub fn read(records: &Records) -> Option<Self> {
        serde_json::from_slice(&records.get(Section::SESSIONS, RECORD)?.value).ok()
    }

    /// The edits that give the cluster new keys.
    pub fn generate(records: &Records) -> io::Result<Vec<RecordEdit>> {
        let failed = || io::Error::other("the system gives no random numbers");
        let private = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| failed())?;
        let pair = Ed25519KeyPair::from_pkcs8(private.as_ref()).map_err(|_| failed())?;
        let keys = Self { public: BASE64.encode(pair.public_key()), secrets: random_hex(32)? };
        Ok(vec![
            records.put(Section::SESSIONS, RECORD, serde_json::to_vec(&keys)?),
            records.put(Section::SESSION_SIGNER, RECORD, private.as_ref().to_vec()),
        ])
    }

    pub(super) fn secret_of(&self, id: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.secrets.as_bytes());
        hex(&hmac::sign(&key, id.as_bytes()).as_ref()[..20])
    }

    /// Gives the claims an id and a secret, and signs them. Only a voter's records have the key for that.
    pub fn sign(records: &Records, claims: SessionClaims) -> io::Result<SessionSecrets> {
        let both = Self::read(records).zip(records.get(Section::SESSION_SIGNER, RECORD));
        let (keys, signer) =
            both.ok_or_else(|| io::Error::other("this node has no key for sessions"))?;
        let id = format!("QS{}", random_hex(9)?.to_uppercase());
        let secret_key = keys.secret_of(&id);
        let claims = SessionClaims { id, secret_sha256: digest(secret_key.as_bytes()), ..claims };
        jwt::install();
        let key = EncodingKey::from_ed_der(&signer.value);
        let token = jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), &claims, &key)
            .map_err(io::Error::other)?;
        let SessionClaims { id: access_key, user, subject, expires_unix_s, .. } = claims;
        Ok(SessionSecrets { user, subject, access_key, secret_key, token, expires_unix_s })
    }
}

/// Checks a token's signature.
pub(super) fn verify(public_key: Option<&str>, token: &str) -> Result<SessionClaims, &'static str> {
    jwt::install();
    let key = DecodingKey::from_ed_components(public_key.ok_or(FOREIGN)?).or(Err(FOREIGN))?;
    let mut validation = Validation::new(Algorithm::EdDSA);
    validation.validate_exp = false; // the library would ask the host's clock
    jsonwebtoken::decode(token, &key, &validation).map(|it| it.claims).or(Err(FOREIGN))
}

/// Splits a password into a session's token and secret. A user's own token has no dot.
pub fn split_password(password: &str) -> Option<(&str, &str)> {
    password.rsplit_once('.').filter(|(token, _)| token.contains('.'))
}

/// Checks that the secret belongs to the session, and that the session may log in with a password.
pub(super) fn check_secret(claims: &SessionClaims, secret: &str) -> Result<(), &'static str> {
    if digest(secret.as_bytes()) != claims.secret_sha256 {
        return Err("the session's secret is wrong");
    }
    if claims.policy.is_some() {
        return Err("a session with a policy works only for S3");
    }
    Ok(())
}

/// Verifies a session's password in a process that has only the public key. The caller must still check the
/// session's expiry and its user.
pub fn session_of(
    public_key: Option<&str>,
    (token, secret): (&str, &str),
) -> Result<Arc<Session>, &'static str> {
    let claims = verify(public_key, token)?;
    check_secret(&claims, secret).map(|()| Arc::new(Session::new(claims, token, secret)))
}

/// Checks that a session with this expiry is valid now.
pub fn check_session_time(expires_unix_s: u64) -> Result<(), &'static str> {
    if cluster_time().is_some_and(|it| it.is_provisional()) {
        return Err("this node does not know the cluster's time yet");
    }
    if unix_ms() / 1_000 >= expires_unix_s {
        return Err(EXPIRED);
    }
    Ok(())
}

/// The proof of identity that a client presents to get a session.
#[derive(Clone, Serialize, Deserialize)]
pub enum SessionProof {
    /// A credential that a node has already verified. Its user may choose the session's name, `subject`.
    #[expect(missing_docs, reason = "the names say it")]
    Credential { user: String, id: String, subject: String },
    /// The token of an OpenID issuer.
    IssuerToken(String),
}

/// Asks a voter for a session.
#[derive(Clone, Serialize, Deserialize)]
pub struct SessionRequest {
    /// The user that the client has named.
    pub user: String,
    /// The client's proof that it may act as that user.
    pub proof: SessionProof,
    /// How long the session lasts.
    pub seconds: u64,
    /// A policy that restricts the session's permissions. It must already have been validated.
    pub policy: Option<String>,
}

/// Why a client gets no session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum NoSession {
    /// The issuer's token is not valid.
    #[error("{0}")]
    InvalidToken(String),
    /// The issuer's token has expired.
    #[error("the issuer's token has expired")]
    ExpiredToken,
    /// The client may not act as this user. The text names the claim that does not match, so it goes only to
    /// the log.
    #[error("this credential gives no session of that user; `quorate audit --failed` shows why")]
    Untrusted(String),
    /// The cluster can issue no session.
    #[error("{0}")]
    Unsupported(String),
    /// The issuer or the cluster has not answered. The client should try again.
    #[error("{0}")]
    Unavailable(String),
}

impl NoSession {
    /// The reason for the access log, if the client's proof was refused.
    pub fn failed_login(&self) -> Option<String> {
        match self {
            Self::InvalidToken(_) | Self::ExpiredToken => Some(self.to_string()),
            Self::Untrusted(cause) => Some(cause.clone()),
            Self::Unsupported(_) | Self::Unavailable(_) => None,
        }
    }
}
