//! JWT signatures. They are implemented with `ring`, which is already a dependency for TLS.

use std::sync::Once;

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind, Result};
use jsonwebtoken::signature::{Error as Failed, Signer, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair,
    RsaParameters, UnparsedPublicKey, VerificationAlgorithm,
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| Ok(Box::new(Signing(*algorithm, key.clone()))),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifying(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs this provider as `jsonwebtoken`'s process-wide default.
pub fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let _ = PROVIDER.install_default(); // another provider may be installed
    });
}

/// Parses a signing key.
pub fn signing_key(algorithm: Algorithm, file: &[u8]) -> Result<EncodingKey> {
    match algorithm.family() {
        AlgorithmFamily::Hmac => EncodingKey::from_secret(file),
        AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(file),
        AlgorithmFamily::Ec => EncodingKey::from_ec_pem(file),
        AlgorithmFamily::Ed => EncodingKey::from_ed_pem(file),
    }
}

/// Parses a verification key.
pub fn verifying_key(algorithm: Algorithm, file: &[u8]) -> Result<DecodingKey> {
    match algorithm.family() {
        AlgorithmFamily::Hmac => DecodingKey::from_secret(file),
        AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(file),
        AlgorithmFamily::Ec => DecodingKey::from_ec_pem(file),
        AlgorithmFamily::Ed => DecodingKey::from_ed_pem(file),
    }
}

/// Derives the verification key from a signing key.
pub fn public_of(algorithm: Algorithm, key: &EncodingKey) -> Result<DecodingKey> {
    let der = key.as_bytes();
    Ok(match algorithm.family() {
        AlgorithmFamily::Hmac => DecodingKey::from_secret(der)?,
        AlgorithmFamily::Rsa => {
            let pair = RsaKeyPair::from_der(der).map_err(|_| unusable())?;
            let public = PublicKeyComponents::<Vec<u8>>::from(pair.public());
            DecodingKey::from_rsa_raw_components(&public.n, &public.e)
        }
        AlgorithmFamily::Ec => {
            let pair = ecdsa(algorithm, der).map_err(|_| unusable())?;
            DecodingKey::from_ec_der(pair.public_key().as_ref())
        }
        AlgorithmFamily::Ed => {
            let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).map_err(|_| unusable())?;
            DecodingKey::from_ed_der(pair.public_key().as_ref())
        }
    })
}

fn unusable() -> Error {
    ErrorKind::InvalidKeyFormat.into()
}

struct Signing(Algorithm, EncodingKey);
struct Verifying(Algorithm, DecodingKey);

impl JwtSigner for Signing {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl JwtVerifier for Verifying {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Signer<Vec<u8>> for Signing {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, Failed> {
        let Self(algorithm, key) = self;
        let key = key.as_bytes();
        let random = SystemRandom::new();
        let failed = |_| Failed::new();
        Ok(match algorithm {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
                hmac::sign(&hmac::Key::new(hmac_of(*algorithm), key), message).as_ref().to_vec()
            }
            Algorithm::ES256 | Algorithm::ES384 => {
                let pair = ecdsa(*algorithm, key).map_err(|_| Failed::new())?;
                pair.sign(&random, message).map_err(failed)?.as_ref().to_vec()
            }
            Algorithm::EdDSA => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key);
                pair.map_err(|_| Failed::new())?.sign(message).as_ref().to_vec()
            }
            rsa => {
                let pair = RsaKeyPair::from_der(key).map_err(|_| Failed::new())?;
                let mut signature = vec![0; pair.public().modulus_len()];
                let (encoding, _) = rsa_of(*rsa);
                pair.sign(encoding, &random, message, &mut signature).map_err(failed)?;
                signature
            }
        })
    }
}

impl Verifier<Vec<u8>> for Verifying {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), Failed> {
        let Self(algorithm, key) = self;
        let der = |by: &'static dyn VerificationAlgorithm| {
            let key = key.try_get_as_bytes().map_err(Failed::from_source)?;
            let public = UnparsedPublicKey::new(by, key);
            public.verify(message, signature).map_err(|_| Failed::new())
        };
        match (algorithm, key.kind()) {
            (
                Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512,
                DecodingKeyKind::SecretOrDer(secret),
            ) => {
                let key = hmac::Key::new(hmac_of(*algorithm), secret);
                hmac::verify(&key, message, signature).map_err(|_| Failed::new())
            }
            (Algorithm::ES256, _) => der(&signature::ECDSA_P256_SHA256_FIXED),
            (Algorithm::ES384, _) => der(&signature::ECDSA_P384_SHA384_FIXED),
            (Algorithm::EdDSA, _) => der(&signature::ED25519),
            (rsa, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                let public = PublicKeyComponents { n, e };
                public.verify(rsa_of(*rsa).1, message, signature).map_err(|_| Failed::new())
            }
            (rsa, _) => der(rsa_of(*rsa).1),
        }
    }
}

fn hmac_of(algorithm: Algorithm) -> hmac::Algorithm {
    match algorithm {
        Algorithm::HS384 => hmac::HMAC_SHA384,
        Algorithm::HS512 => hmac::HMAC_SHA512,
        _ => hmac::HMAC_SHA256,
    }
}

fn ecdsa(
    algorithm: Algorithm,
    pkcs8: &[u8],
) -> std::result::Result<EcdsaKeyPair, ring::error::KeyRejected> {
    let by: &'static EcdsaSigningAlgorithm = match algorithm {
        Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
        _ => &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
    };
    EcdsaKeyPair::from_pkcs8(by, pkcs8, &SystemRandom::new())
}

/// The signing and verification parameters of an RSA algorithm.
fn rsa_of(algorithm: Algorithm) -> (&'static dyn RsaEncoding, &'static RsaParameters) {
    match algorithm {
        Algorithm::RS384 => (&signature::RSA_PKCS1_SHA384, &signature::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => (&signature::RSA_PKCS1_SHA512, &signature::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => (&signature::RSA_PSS_SHA256, &signature::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => (&signature::RSA_PSS_SHA384, &signature::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => (&signature::RSA_PSS_SHA512, &signature::RSA_PSS_2048_8192_SHA512),
        _ => (&signature::RSA_PKCS1_SHA256, &signature::RSA_PKCS1_2048_8192_SHA256),
    }
}
