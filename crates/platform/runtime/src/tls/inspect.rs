//! Certificate checks for `quorate doctor`. They verify a certificate's syntax, issuer, host name
//! and validity period. They also check that the private key matches the certificate.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{
    TlsError, bad_authority, certificates, certified, identity, provider, roots, unusable, verifier,
};

/// A certificate and the place where the configuration uses it.
#[derive(Clone, Debug)]
pub struct CertificateUse {
    /// The label of the configuration table that refers to the certificate, such as `member_tls`
    /// or `admin_tls`.
    pub table: &'static str,
    /// The certificate (PEM).
    pub certificate: PathBuf,
    /// The certificate's private key (PEM).
    pub key: PathBuf,
    /// The CA that peers' certificates are verified against.
    pub ca: Option<PathBuf>,
    /// The host name that other members connect to. It is set only for member certificates. Other
    /// certificates cannot be verified from the peer's point of view, because their issuing CA is
    /// unknown.
    pub dialled_as: Option<String>,
}

/// A certificate's validity period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Validity {
    /// The start of the validity period (`notBefore`).
    pub from: SystemTime,
    /// The end of the validity period (`notAfter`).
    pub until: SystemTime,
}

impl CertificateUse {
    /// Returns the period during which every certificate in the chain is valid. If a file cannot be
    /// read, the error includes its path.
    pub fn validity(&self) -> Result<Validity, TlsError> {
        let all = certificates(&self.certificate)?;
        let spans =
            all.iter().map(|one| span(&self.certificate, one)).collect::<Result<Vec<_>, _>>()?;
        let from = spans.iter().map(|span| span.from).max();
        let until = spans.iter().map(|span| span.until).min();
        let from = from.unwrap_or(SystemTime::UNIX_EPOCH);
        let until = until.unwrap_or(SystemTime::UNIX_EPOCH);
        Ok(Validity { from, until })
    }

    /// The common name of the CA that has signed the certificate.
    pub(super) fn issuer(&self) -> Option<String> {
        let chain = certificates(&self.certificate).ok()?;
        let (_, own) = X509Certificate::from_der(chain.first()?).ok()?;
        own.issuer().iter_common_name().next()?.as_str().ok().map(str::to_owned)
    }

    /// Checks that the key matches the certificate, and that a peer would trust the certificate at
    /// the given time.
    pub fn verify(&self, at: SystemTime) -> Result<(), TlsError> {
        let (chain, key) = identity(&self.certificate, &self.key)?;
        certified(chain.clone(), key).map_err(|error| unusable(&self.key, error))?;
        let (Some(ca), Some((own, between))) = (&self.ca, chain.split_first()) else {
            return Ok(());
        };
        let since = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let now = UnixTime::since_unix_epoch(since);
        // Load the CA for client certificates too, so that errors in that file are detected.
        let clients = verifier(ca, None, false)?;
        let Some(host) = &self.dialled_as else { return Ok(()) };
        let wrong = |error| unusable(&self.certificate, error);
        clients.verify_client_cert(own, between, now).map_err(wrong)?;
        let name = ServerName::try_from(host.clone())
            .map_err(|error| bad_authority(&self.certificate, format!("{host}: {error}")))?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots(ca)?, provider());
        let servers = servers.build().map_err(|error| bad_authority(ca, error))?;
        servers.verify_server_cert(own, between, &name, &[], now).map_err(wrong).map(|_| ())
    }
}

fn span(path: &Path, certificate: &[u8]) -> Result<Validity, TlsError> {
    let (_, parsed) =
        X509Certificate::from_der(certificate).map_err(|error| bad_authority(path, error))?;
    let time = |seconds: i64| {
        SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
    };
    let validity = parsed.validity();
    Ok(Validity {
        from: time(validity.not_before.timestamp()),
        until: time(validity.not_after.timestamp()),
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::Authority;
    use super::*;
    use crate::tls::MemberTls;

    fn used(tls: MemberTls, dialled_as: &str) -> CertificateUse {
        let MemberTls { certificate, key, ca } = tls;
        let ca = Some(ca);
        let dialled_as = Some(dialled_as.to_string());
        CertificateUse { table: "member_tls", certificate, key, ca, dialled_as }
    }

    #[test]
    fn member_certificates_are_checked_for_name_issuer_key_and_expiry() {
        let authority = Authority::new();
        let other = Authority::new();
        let now = SystemTime::now();
        let good = used(authority.certify("n1"), "127.0.0.1");
        good.verify(now).unwrap();
        assert!(good.validity().unwrap().until > now);

        let elsewhere = used(authority.certify("n2"), "10.9.9.9").verify(now).unwrap_err();
        assert!(elsewhere.to_string().contains("not valid for name"), "{elsewhere}");
        let mut strange = used(authority.certify("n3"), "127.0.0.1");
        strange.ca = Some(other.certify("x").ca);
        let strange = strange.verify(now).unwrap_err();
        let message = strange.to_string();
        // The error may be a bad signature, because both CAs in this test have the same name.
        assert!(message.contains("UnknownIssuer") || message.contains("BadSignature"), "{message}");
        let mut mixed = used(authority.certify("n4"), "127.0.0.1");
        mixed.key = authority.certify("n5").key;
        assert!(mixed.verify(now).unwrap_err().to_string().contains("n5.key"));
        let late = good.validity().unwrap().until + Duration::from_secs(1);
        assert!(good.verify(late).unwrap_err().to_string().contains("xpired"));
    }
}
