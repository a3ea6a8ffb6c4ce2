//! A token: a secret, the fingerprint of the cluster's CA, and where to find the cluster.

use std::io;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_contracts::{from_hex, hex};
use quorate_controller::joining::TokenKey;
use quorate_runtime::config::address::check_address;
use quorate_runtime::tls::fingerprint;
use ring::hmac;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

const PREFIX: &str = "qrt1_";
const SECRET_BYTES: usize = 16;
const FINGERPRINT_BYTES: usize = 32;
const SHARED_BYTES: std::ops::RangeInclusive<usize> = 32..=1_024;

/// A join token: everything that a host needs to join a cluster.
#[derive(Clone)]
pub struct Token {
    pub(super) secret: String,
    /// The fingerprint of the cluster's CA. If it is absent, the cluster must instead prove that it knows the
    /// secret.
    fingerprint: Option<String>,
    /// Admin addresses of voters.
    pub addresses: Vec<String>,
}

impl Token {
    pub(super) fn generate(fingerprint: String, addresses: Vec<String>) -> io::Result<Self> {
        let mut secret = [0; SECRET_BYTES];
        getrandom::fill(&mut secret).map_err(io::Error::other)?;
        Ok(Self { secret: hex(&secret), fingerprint: Some(fingerprint), addresses })
    }

    /// Creates a token from a pre-shared secret, which was chosen before the cluster existed.
    pub fn shared(secret: &str) -> Result<Self, &'static str> {
        if !SHARED_BYTES.contains(&secret.len()) {
            return Err("the secret must have 32 to 1,024 random characters");
        }
        Ok(Self { secret: secret.to_owned(), fingerprint: None, addresses: Vec::new() })
    }

    /// The text for `quorate join`.
    pub fn text(&self) -> String {
        let digits = format!("{}{}", self.secret, self.fingerprint.as_deref().unwrap_or_default());
        let bytes =
            [from_hex(&digits).unwrap_or_default(), self.addresses.join(",").into_bytes()].concat();
        let checksum = crc32c::crc32c(&bytes).to_be_bytes();
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([&bytes[..], &checksum].concat()))
    }

    /// The name by which the token is listed and revoked. It does not reveal the secret.
    pub fn id(&self) -> String {
        self.key().id
    }

    pub(super) fn key(&self) -> TokenKey {
        key_of(&self.secret)
    }

    /// Returns those of a server's CAs that this token vouches for.
    pub(super) fn vouches_for(&self, bundle: &str, proof: &str) -> Vec<CertificateDer<'static>> {
        let key = mac_key(&self.key().digest);
        let is_proven =
            from_hex(proof).is_some_and(|tag| hmac::verify(&key, bundle.as_bytes(), &tag).is_ok());
        let is_vouched = |ca: &CertificateDer<'_>| {
            self.fingerprint.as_ref().map_or(is_proven, |it| *it == fingerprint(ca))
        };
        CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten().filter(is_vouched).collect()
    }
}

impl FromStr for Token {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.strip_prefix(PREFIX).ok_or("a token begins with qrt1_")?;
        let parse = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (bytes, checksum) = bytes.split_last_chunk()?;
            if crc32c::crc32c(bytes).to_be_bytes() != *checksum {
                return None;
            }
            let (secret, rest) = bytes.split_at_checked(SECRET_BYTES)?;
            let (fingerprint, rest) = rest.split_at_checked(FINGERPRINT_BYTES)?;
            let addresses = str::from_utf8(rest).ok()?.split(',');
            let addresses = addresses.map(|it| check_address(it).ok().map(|()| it.to_owned()));
            let addresses = addresses.collect::<Option<_>>()?;
            Some(Self { secret: hex(secret), fingerprint: Some(hex(fingerprint)), addresses })
        };
        parse().ok_or("the token is incomplete or mistyped")
    }
}

/// Derives the key that the cluster stores instead of the secret.
pub(crate) fn key_of(secret: &str) -> TokenKey {
    let digest = fingerprint(secret.as_bytes());
    TokenKey { id: fingerprint(digest.as_bytes())[..12].to_owned(), digest }
}

/// Proves that the holder of these CAs knows a token's key.
pub(super) fn prove(key: &str, bundle: &str) -> String {
    hex(hmac::sign(&mac_key(key), bundle.as_bytes()).as_ref())
}

fn mac_key(key: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())
}
