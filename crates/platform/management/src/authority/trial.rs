//! Tries an operator's CA with real certificates, as a node and a strict client would verify them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::os::unix_ms;
use quorate_runtime::tls::provider;
use rcgen::KeyPair;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use super::{Purpose, Signer, Term};

impl Signer {
    /// Checks that a server's and a user's certificate verify, whichever CA of the chain is trusted.
    pub(super) fn check_with_test_certificates(&self) -> io::Result<()> {
        let now_s = unix_ms() / 1_000;
        for (position, der) in self.chain().iter().enumerate() {
            let (_, ca) = X509Certificate::from_der(der).map_err(io::Error::other)?;
            if let Some(fault) = strict_client_objection(&ca, position, now_s) {
                return Err(io::Error::other(format!(
                    "the CA {:?} {fault}",
                    ca.subject().to_string()
                )));
            }
        }
        for (holder, purpose) in
            [("a server's", Purpose::ServerAuth), ("a user's", Purpose::ClientAuth)]
        {
            self.verify_probe(&[], purpose, now_s).map_err(|error| {
                io::Error::other(format!(
                    "{holder} certificate from this CA does not verify: {error}"
                ))
            })?;
        }
        Ok(())
    }

    /// Whether the name constraints of this CA and of those above it permit a name or an address.
    pub(super) fn permits(&self, host: &str) -> bool {
        let chain = self.chain();
        let parsed = chain.iter().filter_map(|der| X509Certificate::from_der(der).ok());
        let parsed: Vec<_> = parsed.map(|(_, ca)| ca).collect();
        if parsed.iter().all(|ca| matches!(ca.name_constraints(), Ok(None))) {
            return true;
        }
        // The answer must not change when a CA expires.
        let valid_from = parsed.iter().map(|ca| ca.validity().not_before.timestamp()).max();
        let at_s = valid_from.unwrap_or(0).unsigned_abs() + 1;
        self.verify_probe(&[host.to_owned()], Purpose::ServerAuth, at_s).is_ok()
    }

    /// This CA's certificate, and those above it.
    fn chain(&self) -> Vec<CertificateDer<'static>> {
        certificates(&format!("{}{}", self.certificate, self.parents))
    }

    fn verify_probe(&self, hosts: &[String], purpose: Purpose, at_s: u64) -> io::Result<()> {
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let term = Term::covering(at_s..=at_s, Duration::from_secs(60));
        let is_server = purpose == Purpose::ServerAuth;
        let signed = certificates(&self.sign("probe", hosts, &[purpose], &key, term)?);
        let (leaf, between) = signed.split_first().ok_or(io::ErrorKind::InvalidData)?;
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at_s));
        for anchor in self.chain() {
            let mut roots = RootCertStore::empty();
            roots.add(anchor).map_err(io::Error::other)?;
            let verified = if is_server {
                let algorithms = provider().signature_verification_algorithms.all;
                let leaf = ParsedCertificate::try_from(leaf).map_err(io::Error::other)?;
                verify_server_cert_signed_by_trust_anchor(&leaf, &roots, between, at, algorithms)
            } else {
                let builder =
                    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
                let verifier = builder.build().map_err(io::Error::other)?;
                verifier.verify_client_cert(leaf, between, at).map(drop)
            };
            verified.map_err(io::Error::other)?;
        }
        Ok(())
    }
}

/// Returns the reason why OpenSSL, Go or Java would reject this trusted CA, if any. Our own verifier does not
/// make these checks. `below` is the number of CAs between this one and a node's certificate.
fn strict_client_objection(
    ca: &X509Certificate<'_>,
    below: usize,
    now_s: u64,
) -> Option<&'static str> {
    let validity = ca.validity();
    let valid_s = validity.not_before.timestamp()..=validity.not_after.timestamp();
    let may_sign = ca.key_usage().ok().flatten().is_some_and(|it| it.value.key_cert_sign());
    let purposes = ca.extended_key_usage().ok().flatten().map(|it| it.value);
    let depth = ca.basic_constraints().ok().flatten().and_then(|it| it.value.path_len_constraint);
    let is_unknown =
        |it: &ParsedExtension<'_>| matches!(it, ParsedExtension::UnsupportedExtension { .. });
    Some(if !valid_s.contains(&now_s.cast_signed()) {
        "is not valid at this time"
    } else if !may_sign {
        "lacks the key usage keyCertSign, which strict clients require"
    } else if purposes.is_some_and(|it| !(it.server_auth && it.client_auth)) {
        "must allow both extended key usages, serverAuth and clientAuth"
    } else if depth.is_some_and(|depth| (depth as usize) < below) {
        "does not allow so many CAs below it (pathlen)"
    } else if ca.extensions().iter().any(|it| it.critical && is_unknown(it.parsed_extension())) {
        "has a critical extension that clients do not know"
    } else {
        return None;
    })
}

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect()
}
