//! Adds support for two kinds of client certificate that etcd and ZooKeeper accept but rustls
//! rejects. These are X.509 version 1 certificates ([`version1`]) and the CA's own certificate
//! (`openssl req -x509`). Accepting the CA's certificate is safe, because anyone who holds its key
//! could issue a valid certificate anyway.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use super::time::Peer;
use super::version1;

/// Wraps a verifier so that it also accepts version 1 certificates and the CA's own certificate.
#[derive(Debug)]
pub(super) struct Lenient {
    pub(super) peer: Peer,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    /// The CAs' revocation lists.
    pub(super) crls: Vec<CertificateRevocationListDer<'static>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) otherwise: Arc<dyn ClientCertVerifier>,
}

fn is_valid(certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
    let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
    let parsed = X509Certificate::from_der(certificate);
    now.zip(parsed.ok()).is_some_and(|(now, (_, parsed))| parsed.validity().is_valid_at(now))
}

impl ClientCertVerifier for Lenient {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let now = self.peer.check_at(end_entity, intermediates, now);
        if self.authorities.iter().any(|own| own == end_entity) && is_valid(end_entity, now) {
            return Ok(ClientCertVerified::assertion());
        }
        if version1::is_version1(end_entity) {
            let authorities = &self.authorities;
            let crls = &self.crls;
            version1::verify(end_entity, authorities, crls, self.algorithms, now)?;
            return Ok(ClientCertVerified::assertion());
        }
        self.otherwise.verify_client_cert(end_entity, intermediates, now)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.otherwise.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.otherwise.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if version1::is_version1(certificate) {
            return version1::verify_tls12(message, certificate, signature, self.algorithms);
        }
        self.otherwise.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if version1::is_version1(certificate) {
            return version1::verify_tls13(message, certificate, signature, self.algorithms);
        }
        self.otherwise.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.otherwise.supported_verify_schemes()
    }
}
