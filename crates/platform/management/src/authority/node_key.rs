//! A node's private key. The node proves its identity with it when it joins or renews, so neither needs
//! a valid certificate.

use std::io;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_runtime::disk::write_privately;
use rcgen::{KeyPair, PublicKeyData, SigningKey, SubjectPublicKeyInfo};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};

/// A P-256 key.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// Reads a key.
    pub fn read(file: &Path) -> io::Result<Self> {
        KeyPair::from_pem(&std::fs::read_to_string(file)?).map(Self).map_err(io::Error::other)
    }

    /// Reads a key, or creates it if the file does not exist.
    pub fn open(file: &Path) -> io::Result<Self> {
        if !file.try_exists()? {
            let key = KeyPair::generate().map_err(io::Error::other)?;
            write_privately(file, key.serialize_pem().as_bytes())?;
        }
        Self::read(file)
    }

    /// The public key (PEM).
    pub fn public_key(&self) -> String {
        self.0.public_key_pem()
    }

    /// Signs a statement.
    pub(crate) fn sign(&self, statement: &str) -> io::Result<String> {
        Ok(STANDARD.encode(self.0.sign(statement.as_bytes()).map_err(io::Error::other)?))
    }
}

/// Whether the owner of a public key has signed a statement.
pub(crate) fn is_signed(public_key: &str, statement: &str, signature: &str) -> bool {
    let (Ok(key), Ok(signature)) =
        (SubjectPublicKeyInfo::from_pem(public_key), STANDARD.decode(signature))
    else {
        return false;
    };
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.der_bytes());
    key.verify(statement.as_bytes(), &signature).is_ok()
}
