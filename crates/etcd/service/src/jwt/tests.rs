//! Tests of signing, verification, caching and key rotation.

use std::fs;

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
use tempfile::{TempDir, tempdir};

use super::*;

fn file(directory: &TempDir, name: &str, text: impl AsRef<[u8]>) -> Option<PathBuf> {
    let path = directory.path().join(name);
    fs::write(&path, text).unwrap();
    Some(path)
}

fn jwt(algorithm: Algorithm, public: &Option<PathBuf>, private: &Option<PathBuf>) -> EtcdJwt {
    EtcdJwt { algorithm, public_key: public.clone(), private_key: private.clone(), ttl_s: 60 }
}

fn bob() -> Caller {
    Caller { user: "bob".to_string(), auth_revision: 7 }
}

fn read(signed: &mut Signed, token: &str) -> Option<Caller> {
    let mut context =
        Context { token: Some(Token::Secret(token.to_string())), ..Context::default() };
    signed.recognize(&mut context);
    match context.token {
        Some(Token::Signed(caller)) => Some(caller),
        _ => None,
    }
}

fn sign(signed: &Signed) -> String {
    match signed.signer().sign(&bob()) {
        Ok(NewToken::Signed(token)) => token,
        other => panic!("{other:?}"),
    }
}

/// KV-8: the public key is enough to identify the user, and tokens signed with other keys are rejected.
#[test]
fn a_verified_token_identifies_its_user() {
    let directory = tempdir().unwrap();
    let secret = file(&directory, "secret", "a secret of some length, the same on all members");
    let other_secret = file(&directory, "other", "another secret, which somebody has guessed");
    let mut cases = vec![
        (Algorithm::HS256, None, secret.clone(), other_secret.clone()),
        (Algorithm::HS512, None, secret, other_secret),
    ];
    for (algorithm, kind) in [
        (Algorithm::ES256, &PKCS_ECDSA_P256_SHA256),
        (Algorithm::ES384, &PKCS_ECDSA_P384_SHA384),
        (Algorithm::EdDSA, &PKCS_ED25519),
    ] {
        let key = KeyPair::generate_for(kind).unwrap();
        let other = KeyPair::generate_for(kind).unwrap();
        let name = |what: &str| format!("{algorithm:?}-{what}");
        let public = file(&directory, &name("public"), key.public_key_pem());
        let private = file(&directory, &name("private"), key.serialize_pem());
        let other = file(&directory, &name("other"), other.serialize_pem());
        cases.push((algorithm, public, private, other));
    }
    // These RSA test keys were generated with openssl.
    let rsa = |name| Some(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/keys").join(name));
    for algorithm in [Algorithm::RS256, Algorithm::RS512, Algorithm::PS384] {
        cases.push((algorithm, rsa("rsa.pub"), rsa("rsa.key"), rsa("other-rsa.key")));
        cases.push((algorithm, rsa("rsa.crt"), rsa("rsa.key"), rsa("other-rsa.key")));
    }
    let mut loader = CertificateLoader::default();
    for (algorithm, public, private, other) in cases {
        let mut one = Signed::new(&jwt(algorithm, &None, &private), &mut loader).unwrap();
        let token = sign(&one);
        assert_eq!(read(&mut one, &token), Some(bob()), "{algorithm:?}");
        assert_eq!(read(&mut one, &token), Some(bob()), "{algorithm:?}, remembered");
        let strange = Signed::new(&jwt(algorithm, &None, &other), &mut loader).unwrap();
        assert_eq!(read(&mut one, &sign(&strange)), None, "{algorithm:?}");
        assert_eq!(read(&mut one, "no token"), None);
        if public.is_some() {
            let only = jwt(algorithm, &public, &None);
            let mut verifier = Signed::new(&only, &mut loader).unwrap();
            assert_eq!(read(&mut verifier, &token), Some(bob()), "{algorithm:?}");
            assert_eq!(verifier.signer().sign(&bob()), Err(Refusal::VerifyOnly));
            let mixed = jwt(algorithm, &public, &other).check();
            assert!(matches!(mixed, Err(JwtError::Mismatch { .. })), "{algorithm:?} {mixed:?}");
        }
    }
}

#[test]
fn a_token_is_valid_until_it_expires() {
    let directory = tempdir().unwrap();
    let secret = file(&directory, "secret", "a secret of some length, the same on all members");
    let keys = jwt(Algorithm::HS256, &None, &secret).keys().unwrap();
    let token = |exp| {
        let claims = Claims { username: "bob".to_string(), revision: 7, exp };
        encode(&Header::new(keys.algorithm), &claims, keys.signing.as_ref().unwrap()).unwrap()
    };
    assert!(keys.verify(&token(unix_s() + 60)).is_ok());
    assert!(keys.verify(&token(unix_s() - 1)).is_err());
}

/// Rotating the key clears the cache of verified tokens.
#[test]
fn key_rotation_invalidates_old_tokens() {
    let directory = tempdir().unwrap();
    let secret = file(&directory, "secret", "a secret of some length, the same on all members");
    let mut loader = CertificateLoader::default();
    let mut signed = Signed::new(&jwt(Algorithm::HS256, &None, &secret), &mut loader).unwrap();
    let old = sign(&signed);
    assert_eq!(read(&mut signed, &old), Some(bob()));
    file(&directory, "secret", "a newer secret");
    loader.read_again();
    assert_eq!(read(&mut signed, &old), None);
    let new = sign(&signed);
    assert_eq!(read(&mut signed, &new), Some(bob()));
    // If the new key file is invalid, the current key stays in use.
    file(&directory, "secret", "");
    loader.read_again();
    assert_eq!(read(&mut signed, &new), Some(bob()));
}

#[test]
fn key_errors_name_the_file() {
    let directory = tempdir().unwrap();
    let nothing = jwt(Algorithm::RS256, &None, &None).check().unwrap_err();
    assert!(nothing.to_string().contains("private_key"), "{nothing}");
    let missing = jwt(Algorithm::RS256, &None, &Some(directory.path().join("missing"))).check();
    assert!(missing.unwrap_err().to_string().contains("missing: "));
    let other_kind = file(&directory, "ec.key", KeyPair::generate().unwrap().serialize_pem());
    let message = jwt(Algorithm::EdDSA, &None, &other_kind).check().unwrap_err().to_string();
    assert!(message.contains("ec.key is not a valid key for EdDSA"), "{message}");
}
