//! The key under which the cluster's records list a CA that the member port refuses.

use x509_parser::prelude::{FromDer, X509Certificate};

use crate::tls::fingerprint;

/// The record key that revokes all certificates from this certificate's CA.
pub fn issuer_of(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(format!("ca {}", fingerprint(parsed.issuer().as_raw())))
}
