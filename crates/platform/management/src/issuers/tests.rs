//! Tests of the tokens that an issuer signs, and of the stored form of issuers and keys.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use quorate_runtime::cluster::users::{NoSession, TrustRule};
use serde_json::{Value, json};

use super::*;

const NOW_S: u64 = 1_000_000;

fn issuer_with_key() -> (Issuer, EncodingKey) {
    quorate_runtime::jwt::install();
    let pair = rcgen::KeyPair::generate().unwrap();
    let (x, y) = pair.public_key_raw()[1..].split_at(32);
    let key = json!({ "kty": "EC", "crv": "P-256", "kid": "a", "x": BASE64.encode(x), "y": BASE64.encode(y) });
    let keys = read_keys(
        json!({ "keys": [key, { "kty": "oct", "k": "c2VjcmV0" }] }).to_string().as_bytes(),
    )
    .unwrap();
    assert_eq!(keys.len(), 1);
    (
        Issuer { audience: "us".into(), keys, ..Issuer::default() },
        EncodingKey::from_ec_der(&pair.serialize_der()),
    )
}

fn check(
    issuer: &Issuer,
    algorithm: Algorithm,
    key: &EncodingKey,
    claims: &Value,
) -> Result<(), NoSession> {
    let token = jsonwebtoken::encode(&Header::new(algorithm), claims, key).unwrap();
    Token::parse(&token)?.check(issuer, NOW_S).map(drop)
}

#[test]
fn a_token_needs_the_issuers_signature_our_audience_and_a_valid_time() {
    let (issuer, key) = issuer_with_key();
    let valid = json!({ "aud": ["them", "us"], "exp": NOW_S + 1, "nbf": NOW_S + 30 });
    assert_eq!(check(&issuer, Algorithm::ES256, &key, &valid), Ok(()));
    let refusal = |algorithm, key: &EncodingKey, claims: &Value| {
        check(&issuer, algorithm, key, claims).unwrap_err().to_string()
    };
    assert!(refusal(Algorithm::ES256, &issuer_with_key().1, &valid).contains("no key"));
    assert!(
        refusal(Algorithm::HS256, &EncodingKey::from_secret(&[7; 32]).unwrap(), &valid)
            .contains("HS256")
    );
    for (claims, cause) in [
        (json!({ "aud": "them", "exp": NOW_S + 1 }), "`aud`"),
        (json!({ "exp": NOW_S + 1 }), "`aud`"),
        (json!({ "aud": "us" }), "`exp`"),
        (json!({ "aud": "us", "exp": NOW_S }), "expired"),
        (json!({ "aud": "us", "exp": NOW_S + 900, "nbf": NOW_S + 100 }), "`nbf`"),
    ] {
        assert!(refusal(Algorithm::ES256, &key, &claims).contains(cause), "{claims}");
    }
    let unsigned =
        format!("{}.{}.", BASE64.encode(r#"{"alg":"none"}"#), BASE64.encode(valid.to_string()));
    assert!(Token::parse(&unsigned).is_err());
}

#[test]
fn a_rule_needs_all_its_claims_and_a_verified_email() {
    let rule = |claims: Value| TrustRule {
        id: claims.to_string(),
        issuer: "ci".into(),
        claims: serde_json::from_value(claims).unwrap(),
    };
    let rules = [
        json!({ "repository_id": "7", "ref": "main" }),
        json!({ "email": "a@example.com" }),
        json!({ "groups": "ops" }),
    ]
    .map(rule);
    for (issuer, claims, expected) in [
        ("ci", json!({ "repository_id": 7, "ref": "main" }), Some(0)),
        ("other", json!({ "repository_id": "7", "ref": "main" }), None),
        ("ci", json!({ "repository_id": "7", "ref": "main2" }), None),
        ("ci", json!({ "email": "a@example.com" }), None),
        ("ci", json!({ "email": "a@example.com", "email_verified": false }), None),
        ("ci", json!({ "email": "a@example.com", "email_verified": true }), Some(1)),
        ("ci", json!({ "groups": ["dev", "ops"] }), Some(2)),
    ] {
        let found = find_rule(&rules, issuer, claims.as_object().unwrap()).ok();
        assert_eq!(found, expected.map(|at| &rules[at]), "{claims}");
    }
}

#[test]
fn the_records_of_level_15_open_and_fetched_keys_last_a_day() {
    let issuer: Issuer =
        serde_json::from_str(include_str!("../../tests/formats/issuer-1.json")).unwrap();
    assert!(issuer.keys[0].decoding().is_some());
    let state = |age_s: u64| {
        (issuer.expiry("ci", NOW_S + age_s).is_some(), issuer.has_expired(NOW_S + age_s))
    };
    assert_eq!(
        [REFRESH_S, 2 * REFRESH_S, KEEP_S].map(state),
        [(false, false), (true, false), (true, true)]
    );
    let mut records = Records::default();
    let keys = records.put(Section::SESSIONS, "keys", r#"{"public":"AA","secrets":"00"}"#);
    records.apply(vec![keys]).unwrap();
    assert!(quorate_runtime::cluster::users::SessionKeys::read(&records).is_some());
}
