//! OpenID issuers, whose tokens are exchanged for sessions.
//!
//! 1. A token is checked only with the keys in its issuer's record. URLs and keys inside a token are ignored.
//! 2. Only RS256 and ES256 are accepted.
//! 3. A token creates no user and carries no grant. A trust rule of the user must name it.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | an issuer's record |
//! | `fetch` | its discovery document and its keys, over HTTPS |
//! | `tokens` | checks a token, and finds its trust rule |

mod fetch;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::BTreeMap;

pub use fetch::Provider;
use quorate_runtime::cluster::records::{RecordEdit, Records, Section};
use quorate_runtime::status::{Expiry, Holder};
use serde::{Deserialize, Serialize};
pub(crate) use tokens::{Token, find_rule};

/// A voter fetches the keys again when they are this old.
pub(crate) const REFRESH_S: u64 = 3_600;
/// The keys of an issuer that cannot be reached stay valid until they are this old.
const KEEP_S: u64 = 86_400;

/// An issuer's record. Its JSON is a stored format.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Issuer {
    /// The `iss` claim of its tokens.
    pub url: String,
    /// The `aud` claim that its tokens must have. It is also the client id in `quorate login`.
    pub audience: String,
    /// The CAs (PEM) that verify its HTTPS certificate, instead of the system's trust store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Its public keys.
    pub keys: Vec<Key>,
    /// When the keys were fetched, or `None` if an operator has supplied them. Supplied keys are never
    /// refreshed.
    pub fetched_unix_s: Option<u64>,
}

/// A public key, with the fields of RFC 7517 that we use.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Key {
    /// Its id.
    pub kid: String,
    kty: String,
    #[serde(skip_serializing, rename = "use")]
    purpose: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    crv: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    n: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    e: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    x: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    y: String,
}

/// The keys of a JWKS document that can check a signature.
pub fn read_keys(document: &[u8]) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct Set {
        keys: Vec<Key>,
    }
    let set: Set = serde_json::from_slice(document)
        .map_err(|_| "the keys are not a JSON object with `keys`")?;
    let usable = set.keys.into_iter().filter(|it| it.purpose != "enc" && it.decoding().is_some());
    let keys = Vec::from_iter(usable.map(|key| Key { purpose: String::new(), ..key }));
    if keys.is_empty() { Err("the issuer has no key for RS256 or ES256".into()) } else { Ok(keys) }
}

impl Issuer {
    /// All issuers by name. An unreadable record is skipped, so that issuer's tokens are
    /// refused.
    pub fn all(records: &Records) -> BTreeMap<String, Self> {
        let all = records.list(Section::ISSUERS);
        all.filter_map(|(name, it)| Some((name.into(), serde_json::from_slice(&it.value).ok()?)))
            .collect()
    }

    /// The edit that stores it.
    pub fn put(&self, records: &Records, name: &str) -> RecordEdit {
        records.put(Section::ISSUERS, name, serde_json::json!(self).to_string())
    }

    /// The age of the issuer's keys. Keys that an operator has supplied always have age 0.
    pub(crate) fn age_s(&self, now_s: u64) -> u64 {
        self.fetched_unix_s.map_or(0, |then_s| now_s.abs_diff(then_s))
    }

    pub(crate) fn has_expired(&self, now_s: u64) -> bool {
        self.age_s(now_s) >= KEEP_S
    }

    /// The warning that the keys will expire, once refreshing them has failed for an hour.
    pub(crate) fn expiry(&self, name: &str, now_s: u64) -> Option<Expiry> {
        if self.age_s(now_s) < 2 * REFRESH_S {
            return None;
        }
        Some(Expiry {
            until_unix_s: self.fetched_unix_s? + KEEP_S,
            kind: Holder::Issuer,
            name: name.into(),
            remedy: format!(
                "the voters cannot fetch them from {}, and their logs say why",
                self.url
            ),
        })
    }
}
