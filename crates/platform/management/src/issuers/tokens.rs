//! Checks an issuer's token. This module does no I/O, and the caller passes in the time.

use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use quorate_runtime::cluster::users::{NoSession, TrustRule};
use serde_json::{Map, Value};

use super::{Issuer, Key};

/// How far an issuer's clock may be ahead.
const SKEW_S: f64 = 60.0;

type Claims = Map<String, Value>;

impl Key {
    pub(super) fn decoding(&self) -> Option<(Algorithm, DecodingKey)> {
        Some(match (&*self.kty, &*self.crv) {
            ("RSA", _) => {
                (Algorithm::RS256, DecodingKey::from_rsa_components(&self.n, &self.e).ok()?)
            }
            ("EC", "P-256") => {
                (Algorithm::ES256, DecodingKey::from_ec_components(&self.x, &self.y).ok()?)
            }
            _ => return None,
        })
    }
}

/// A token that is not checked yet.
pub(crate) struct Token<'a> {
    text: &'a str,
    header: Header,
    unchecked: Claims,
}

fn invalid(cause: impl Into<String>) -> NoSession {
    NoSession::InvalidToken(cause.into())
}

/// Whether a claim is this text, or is a list that has it. Numbers and booleans count as their text.
fn has(claim: Option<&Value>, wanted: &str) -> bool {
    match claim {
        Some(Value::String(text)) => text == wanted,
        Some(Value::Array(all)) => all.iter().any(|it| has(Some(it), wanted)),
        Some(plain @ (Value::Number(_) | Value::Bool(_))) => {
            wanted.parse::<Value>().is_ok_and(|it| it == *plain)
        }
        _ => false,
    }
}

impl<'a> Token<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, NoSession> {
        let text = text.trim();
        let read = jsonwebtoken::dangerous::insecure_decode(text);
        let read = read.map_err(|_| invalid("the issuer's token is not a signed JWT"))?;
        match read.header.alg {
            Algorithm::RS256 | Algorithm::ES256 => {
                Ok(Self { text, header: read.header, unchecked: read.claims })
            }
            other => Err(invalid(format!(
                "the issuer's token is signed with {other:?}, not with RS256 or ES256"
            ))),
        }
    }

    pub(crate) fn claims_to_be_of(&self, issuer: &Issuer) -> bool {
        self.unchecked.get("iss").is_some_and(|it| *it == issuer.url)
    }

    fn keys(&self, issuer: &Issuer) -> impl Iterator<Item = DecodingKey> {
        let named = issuer
            .keys
            .iter()
            .filter(|key| self.header.kid.as_ref().is_none_or(|kid| *kid == key.kid));
        named
            .filter_map(Key::decoding)
            .filter(|(algorithm, _)| *algorithm == self.header.alg)
            .map(|(_, key)| key)
    }

    /// Whether the issuer's record has the key that the token names.
    pub(crate) fn has_key_in(&self, issuer: &Issuer) -> bool {
        self.keys(issuer).next().is_some()
    }

    /// Returns the claims if this issuer has signed them for this cluster, and they are valid now.
    pub(crate) fn check(&self, issuer: &Issuer, now_s: u64) -> Result<Claims, NoSession> {
        quorate_runtime::jwt::install();
        // Let the library check only the signature. For the claims it would use the host's clock, and its
        // errors do not name the claim.
        let mut validation = Validation::new(self.header.alg);
        (validation.validate_exp, validation.validate_aud) = (false, false);
        validation.required_spec_claims.clear();
        let signed = self
            .keys(issuer)
            .find_map(|key| jsonwebtoken::decode::<Claims>(self.text, &key, &validation).ok());
        let claims =
            signed.ok_or_else(|| invalid("no key of the issuer has signed the token"))?.claims;
        let time = |name| claims.get(name).map(|it| it.as_f64().unwrap_or(f64::NAN));
        let has_begun = time("nbf").is_none_or(|it| it <= now_s as f64 + SKEW_S);
        match time("exp") {
            _ if !has(claims.get("aud"), &issuer.audience) => {
                Err(invalid(format!("the token's `aud` is not {}", issuer.audience)))
            }
            _ if !has_begun => Err(invalid("the token's `nbf` is in the future")),
            Some(end_s) if (now_s as f64) < end_s => Ok(claims),
            Some(_) => Err(NoSession::ExpiredToken),
            None => Err(invalid("the token has no `exp`")),
        }
    }
}

/// Returns the first trust rule for this issuer that the claims satisfy. Otherwise, the error describes the
/// claim that the closest rule misses.
pub(crate) fn find_rule<'a>(
    rules: &'a [TrustRule],
    issuer: &str,
    claims: &Claims,
) -> Result<&'a TrustRule, String> {
    let lacks = |rule: &'a TrustRule| {
        let wanted = rule.claims.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let implied = rule.claims.contains_key("email").then_some(("email_verified", "true"));
        Vec::from_iter(wanted.chain(implied).filter(|(name, value)| !has(claims.get(*name), value)))
    };
    let own = rules.iter().filter(|rule| rule.issuer == issuer);
    let closest = own.map(|rule| (rule, lacks(rule))).min_by_key(|(_, lacking)| lacking.len());
    let (rule, lacking) =
        closest.ok_or_else(|| format!("the user has no trust rule for the issuer {issuer}"))?;
    let Some((name, wanted)) = lacking.first() else { return Ok(rule) };
    let found = claims.get(*name).map_or("missing".into(), Value::to_string);
    Err(format!("the claim {name} is {found}, and the trust rule has {wanted:?}"))
}
