//! The keys under which the cluster's records list the nodes and CAs that the member port refuses.

use quorate_contracts::NodeId;
use quorate_roster::{Records, Section};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::tls::fingerprint;

/// The common name in a node's certificates.
pub fn node_name(node: NodeId) -> String {
    format!("node {}", node.0)
}

/// The key that revokes what a certificate's CA has signed.
pub fn issuer_of(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(format!("ca {}", fingerprint(parsed.issuer().as_raw())))
}

/// Whether a node or a CA is revoked.
pub fn is_revoked(records: &Records, key: &str) -> bool {
    records.get(Section::REVOKED, key).is_some()
}
