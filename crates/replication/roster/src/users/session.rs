//! Sessions: short-lived credentials that no record lists. A signed token names the user, and a *parent* that the
//! user's record does list. The session ends with that parent.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Credential, User};

const RULES_MAX: usize = 32;
const CLAIMS_MAX: usize = 16;
const CLAIM_BYTES_MAX: usize = 512;
/// Every token of an issuer for this cluster has the same values in these claims.
const COMMON_CLAIMS: [&str; 3] = ["iss", "aud", "email_verified"];

/// The part of a user's record that governs sessions. It needs cluster level 15.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionRules {
    /// The number of times that the user was logged out. A session is valid only while this equals the number
    /// in its token.
    pub logouts: u32,
    /// The rules under which an OpenID issuer's token is exchanged for a session of this user.
    pub trust: Vec<TrustRule>,
}

/// Accepts an issuer's tokens that match all of the listed claims.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrustRule {
    /// The rule's id. It is random, so adding a removed rule again revives no session.
    pub id: String,
    /// The issuer's name in the cluster.
    pub issuer: String,
    /// The exact value of each claim.
    pub claims: BTreeMap<String, String>,
}

impl SessionRules {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds a rule, unless an equal one exists.
    pub fn trust(&mut self, rule: TrustRule) -> Result<(), String> {
        if rule.claims.keys().all(|name| COMMON_CLAIMS.contains(&name.as_str())) {
            return Err("name a claim that tells the issuer's tokens apart, such as sub=NAME; \
                        without one, everybody with a token of this issuer would be this user"
                .into());
        }
        let is_plain = |text: &String| {
            (1..=CLAIM_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
        };
        if rule.claims.len() > CLAIMS_MAX
            || !rule.claims.iter().all(|(name, it)| is_plain(name) && is_plain(it))
        {
            return Err(format!(
                "a rule has at most {CLAIMS_MAX} claims, each with 1 to {CLAIM_BYTES_MAX} bytes on one line"
            ));
        }
        if rule.claims.values().any(|value| value.contains('*')) {
            return Err(
                "a claim must match exactly, so it cannot have a `*`; add a rule for each value"
                    .into(),
            );
        }
        if !self.trust.iter().any(|it| (&it.issuer, &it.claims) == (&rule.issuer, &rule.claims)) {
            self.trust.push(rule);
        }
        if self.trust.len() > RULES_MAX {
            Err(format!("a user can have at most {RULES_MAX} trust rules"))
        } else {
            Ok(())
        }
    }

    /// Whether all sessions that were valid under `old` still are.
    pub fn upholds(&self, old: &Self) -> bool {
        self.logouts == old.logouts && old.trust.iter().all(|it| self.trust.contains(it))
    }
}

/// The content of a session's token. Its JSON is a released format.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SessionClaims {
    /// The session's unique id. It is also the id of its access key.
    #[serde(rename = "jti")]
    pub id: String,
    /// Who requested the session: an issuer's subject, or the name that the caller has chosen.
    #[serde(rename = "sub")]
    pub subject: String,
    /// When it ends.
    #[serde(rename = "exp")]
    pub expires_unix_s: u64,
    /// The user's name.
    pub user: String,
    /// The user's number, which a later user of that name does not have.
    pub number: u32,
    /// The id of the credential or of the trust rule that it has come from.
    pub parent: String,
    /// See [`SessionRules::logouts`].
    pub logouts: u32,
    /// The [digest](super::digest) of its secret.
    pub secret_sha256: String,
    /// The IAM policy that narrows it, if one does. It then works only for S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
}

impl SessionClaims {
    /// Checks that the user's record has not revoked this session. Expiry is not checked.
    pub(super) fn check(&self, user: &User) -> Result<(), &'static str> {
        let credentials = user.all_credentials().map(|it| &it.id);
        let mut parents = credentials.chain(user.sessions.trust.iter().map(|it| &it.id));
        match () {
            () if user.number != self.number => Err("the session's user has been removed"),
            () if user.sessions.logouts != self.logouts => {
                Err("the session's user has been logged out")
            }
            () if !parents.any(|id| *id == self.parent) => {
                Err("the session's credential or trust rule has ended")
            }
            () => Ok(()),
        }
    }
}

/// A session whose signature has been verified.
#[derive(PartialEq, Eq)]
pub struct Session {
    /// What its token says.
    pub claims: SessionClaims,
    /// The token.
    pub token: String,
    /// Its id and its access key.
    pub credential: Credential,
}

impl Session {
    /// Builds a session from a verified token and its secret.
    pub fn new(claims: SessionClaims, token: &str, secret: &str) -> Self {
        let (id, access_key) = (claims.id.clone(), claims.id.clone());
        let credential =
            Credential { id, access_key, secret_key: secret.into(), ..Credential::default() };
        Self { claims, token: token.into(), credential }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.credential.fmt(out)
    }
}
