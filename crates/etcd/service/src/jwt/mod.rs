//! Self-contained tokens (JWT, RFC 7519). The tokens stay valid across restarts, because members do
//! not need to store them. They carry the same claims as in etcd: `username`, `revision` (the auth
//! revision when the token was signed) and `exp`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use quorate_etcd::Refusal;
use quorate_etcd::command::Caller;
use quorate_etcd::server::{Context, NewToken, Token};
use quorate_runtime::jwt;
use quorate_runtime::tls::{CertificateLoader, Reloadable};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The maximum number of verified tokens to cache. The cache avoids checking a signature on every
/// call.
const REMEMBERED_MAX: usize = 10_000;

/// Signed tokens for etcd clients (`[etcd.jwt]`), like etcd's `--auth-token jwt,...`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EtcdJwt {
    /// The signature algorithm: `RS256`, `RS384`, `RS512`, `PS256`, `PS384`, `PS512`, `ES256`,
    /// `ES384`, `EdDSA`, `HS256`, `HS384` or `HS512`.
    pub algorithm: Algorithm,
    /// The verification key or a certificate (PEM). By default it is derived from the private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<PathBuf>,
    /// The signing key (PEM; PKCS #8 for `ES...` and `EdDSA`), or the raw secret for `HS...`. If
    /// this is unset, the member can verify tokens but cannot issue them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private_key: Option<PathBuf>,
    /// The lifetime of a token, as a plain number of seconds.
    #[serde(default = "five_minutes")]
    pub ttl_s: u64,
}

fn five_minutes() -> u64 {
    300
}

/// An error that prevents tokens from being signed or verified.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum JwtError {
    #[error("{path}: {error}")]
    Unreadable { path: PathBuf, error: std::io::Error },
    #[error("{path} is not a valid key for {algorithm:?}: {error}")]
    Unusable { path: PathBuf, algorithm: Algorithm, error: jsonwebtoken::errors::Error },
    #[error("`[etcd.jwt]` needs a `private_key` to sign tokens, or a `public_key` to verify them")]
    NoKey,
    #[error("{public} is not the public key of {private}")]
    Mismatch { public: PathBuf, private: PathBuf },
}

/// The payload of a token.
#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    username: String,
    revision: u64,
    /// The expiry time in Unix seconds.
    exp: u64,
}

/// The loaded keys and token settings.
#[derive(Debug)]
struct Keys {
    algorithm: Algorithm,
    signing: Option<EncodingKey>,
    verifying: DecodingKey,
    ttl: Duration,
}

impl EtcdJwt {
    /// Checks that the keys can be loaded and match each other.
    pub fn check(&self) -> Result<(), JwtError> {
        self.keys().map(drop)
    }

    /// Resolves relative paths against the directory of the configuration file.
    pub(crate) fn resolve(&mut self, directory: &Path) {
        for path in self.public_key.iter_mut().chain(&mut self.private_key) {
            *path = directory.join(&*path);
        }
    }

    fn keys(&self) -> Result<Keys, JwtError> {
        jwt::install();
        let algorithm = self.algorithm;
        let key_of = |path: &PathBuf| {
            quorate_bulk::text::read_key(path)
                .map_err(|error| JwtError::Unreadable { path: path.clone(), error })
        };
        let unusable = |path: &Path| {
            let path = path.to_path_buf();
            move |error| JwtError::Unusable { path, algorithm, error }
        };
        let signing = match &self.private_key {
            Some(path) => {
                let key = jwt::signing_key(algorithm, &key_of(path)?);
                Some((path, key.map_err(unusable(path))?))
            }
            None => None,
        };
        let verifying = match (&self.public_key, &signing) {
            (Some(path), _) => {
                jwt::verifying_key(algorithm, &key_of(path)?).map_err(unusable(path))?
            }
            (None, Some((path, key))) => jwt::public_of(algorithm, key).map_err(unusable(path))?,
            (None, None) => return Err(JwtError::NoKey),
        };
        let ttl = Duration::from_secs(self.ttl_s);
        let (private, signing) = signing.unzip();
        let keys = Keys { algorithm, signing, verifying, ttl };
        if let (Some(public), Some(private)) = (&self.public_key, private) {
            let probe = Caller { user: String::new(), auth_revision: 1 };
            let signed = keys.sign(&probe).map_err(unusable(private))?;
            if signed.is_some_and(|token| keys.verify(&token).is_err()) {
                let public = public.clone();
                let private = private.clone();
                return Err(JwtError::Mismatch { public, private });
            }
        }
        Ok(keys)
    }
}

impl Keys {
    /// Signs a token for a user. Returns `None` if no private key is configured.
    fn sign(&self, caller: &Caller) -> Result<Option<String>, jsonwebtoken::errors::Error> {
        let Some(key) = &self.signing else { return Ok(None) };
        let claims = Claims {
            username: caller.user.clone(),
            revision: caller.auth_revision,
            exp: unix_s() + self.ttl.as_secs(),
        };
        encode(&Header::new(self.algorithm), &claims, key).map(Some)
    }

    fn verify(&self, token: &str) -> Result<Claims, jsonwebtoken::errors::Error> {
        let mut validation = Validation::new(self.algorithm);
        validation.validate_exp = false; // the library would ask the host's clock
        validation.validate_aud = false; // etcd's tokens have no audience
        let claims = decode::<Claims>(token, &self.verifying, &validation)?.claims;
        if claims.exp < unix_s() {
            return Err(jsonwebtoken::errors::ErrorKind::ExpiredSignature.into());
        }
        Ok(claims)
    }
}

fn unix_s() -> u64 {
    quorate_runtime::os::unix_ms() / 1_000
}

/// Signs and verifies tokens with the current keys.
pub(crate) struct Signed {
    keys: Reloadable<Keys>,
    /// Maps each verified token to its user and expiry time. `by` holds the keys that were used for
    /// verification.
    verified: BTreeMap<String, (Caller, u64)>,
    by: Arc<Keys>,
}

impl Signed {
    /// Loads the configured keys. They are reloaded when their files change.
    pub(crate) fn new(jwt: &EtcdJwt, loader: &mut CertificateLoader) -> Result<Self, JwtError> {
        let files = jwt.public_key.iter().chain(&jwt.private_key).cloned().collect();
        let jwt = jwt.clone();
        let keys = loader.keys("etcd_jwt", files, move || jwt.keys())?;
        Ok(Self { by: keys.current(), keys, verified: BTreeMap::new() })
    }

    /// If the call carries a valid JWT, replaces the token with the identity of its user.
    pub(crate) fn recognize(&mut self, context: &mut Context) {
        let Some(Token::Secret(token)) = &context.token else { return };
        if let Some(caller) = self.verify_cached(token) {
            context.token = Some(Token::Signed(caller));
        }
    }

    fn verify_cached(&mut self, token: &str) -> Option<Caller> {
        let keys = self.keys.current();
        let now = unix_s();
        if !Arc::ptr_eq(&keys, &self.by) {
            self.verified.clear();
            self.by = keys;
        }
        if let Some((caller, until)) = self.verified.get(token) {
            return (*until > now).then(|| caller.clone());
        }
        let Claims { username: user, revision: auth_revision, exp } = self
            .by
            .verify(token)
            .inspect_err(|error| tracing::debug!(%error, "invalid token"))
            .ok()?;
        let caller = Caller { user, auth_revision };
        if self.verified.len() >= REMEMBERED_MAX {
            self.verified.clear();
        }
        self.verified.insert(token.to_string(), (caller.clone(), exp));
        Some(caller)
    }

    /// A signer with the current keys.
    pub(crate) fn signer(&self) -> Signer {
        Signer(self.keys.current())
    }
}

/// A token signer that can be used on any thread.
pub(crate) struct Signer(Arc<Keys>);

impl Signer {
    pub(crate) fn sign(&self, caller: &Caller) -> Result<NewToken, Refusal> {
        match self.0.sign(caller) {
            Ok(Some(token)) => Ok(NewToken::Signed(token)),
            Ok(None) => Err(Refusal::VerifyOnly),
            Err(error) => {
                tracing::error!(%error, "cannot sign a token");
                Err(Refusal::AuthFailed)
            }
        }
    }
}

#[cfg(test)]
mod tests;
