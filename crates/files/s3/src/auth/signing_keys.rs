//! The keys that signatures of version 4 derive from a secret. Deriving one costs more than the
//! signature itself, and a client uses the same one for a whole day.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ring::hmac::{self, HMAC_SHA256, Key};

const KEYS_MAX: usize = 1_024;
/// The longest scope that is cached. A client chooses the region in its scope, so a scope can be as long as a
/// header.
const SCOPE_BYTES_MAX: usize = 128;

#[derive(Clone)]
struct Derived {
    secret: String,
    scope: String,
    key: Key,
}

/// The latest signing key of each access key. The cache cannot authenticate a revoked key: a request's secret
/// is always looked up, and a cached key is used only for the secret and the scope that it was derived from.
#[derive(Clone, Default)]
pub struct SigningKeys(RefCell<BTreeMap<String, Derived>>);

pub(super) fn derive(secret: &str, scope: &str) -> Key {
    let step = |key, part: &str| Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
    scope.split('/').fold(Key::new(HMAC_SHA256, format!("AWS4{secret}").as_bytes()), step)
}

impl SigningKeys {
    pub(super) fn get(&self, id: &str, secret: &str, scope: &str) -> Key {
        let mut all = self.0.borrow_mut();
        if let Some(known) = all.get(id).filter(|it| it.scope == scope && it.secret == secret) {
            return known.key.clone();
        }
        let key = derive(secret, scope);
        if all.len() >= KEYS_MAX {
            all.clear();
        }
        if scope.len() <= SCOPE_BYTES_MAX {
            let derived = Derived { secret: secret.into(), scope: scope.into(), key: key.clone() };
            all.insert(id.into(), derived);
        }
        key
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_secret_or_a_new_day_gets_a_new_key() {
        let keys = SigningKeys::default();
        for (secret, scope) in [("old", "1/s3"), ("old", "1/s3"), ("new", "1/s3"), ("new", "2/s3")]
        {
            let cached = hmac::sign(&keys.get("id", secret, scope), b"text");
            assert_eq!(cached.as_ref(), hmac::sign(&derive(secret, scope), b"text").as_ref());
        }
    }
}
