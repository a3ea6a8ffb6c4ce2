//! Supports X.509 version 1 client certificates, which `openssl x509 -req` creates when it is given
//! no extension file. etcd and ZooKeeper accept these certificates, but rustls supports only
//! version 3.
//!
//! A version 1 certificate has no extensions, so it cannot state whether it belongs to a CA or how
//! its key may be used. Such a certificate is accepted only for a client, and only if a configured
//! CA signed it directly. It is never accepted as an intermediate.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, PeerMisbehaved};
use thiserror::Error as ThisError;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{
    ASN1Time, CertificateRevocationList, FromDer, SubjectPublicKeyInfo, X509Certificate,
    X509Version,
};

/// The error for a version 1 certificate that was not signed directly by a configured CA. An
/// equivalent version 3 certificate might have been accepted.
#[derive(Debug, ThisError)]
#[error(
    "the client's certificate is of X.509 version 1, and no authority in `ca` signed it directly; make it with extensions (version 3)"
)]
struct NotBelowAuthority;

/// Whether a certificate uses X.509 version 1.
pub(super) fn is_version1(certificate: &CertificateDer<'_>) -> bool {
    let parsed = X509Certificate::from_der(certificate);
    parsed.is_ok_and(|(_, parsed)| parsed.version() == X509Version::V1)
}

/// Whether a key belongs to a certificate.
pub(super) fn has_key(certificate: &CertificateDer<'_>, key: &SubjectPublicKeyInfoDer<'_>) -> bool {
    let parsed = X509Certificate::from_der(certificate);
    parsed.is_ok_and(|(_, parsed)| parsed.public_key().raw == &**key)
}

/// Checks that one of these CAs signed the certificate, and that it is valid and not revoked.
pub(super) fn verify(
    certificate: &CertificateDer<'_>,
    authorities: &[CertificateDer<'_>],
    crls: &[CertificateRevocationListDer<'_>],
    algorithms: WebPkiSupportedAlgorithms,
    now: UnixTime,
) -> Result<(), Error> {
    let encoding = |_| Error::from(CertificateError::BadEncoding);
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(encoding)?;
    let is_signed = |authority: &CertificateDer<'_>| {
        X509Certificate::from_der(authority)
            .is_ok_and(|(_, authority)| is_signed_by(certificate, &parsed, &authority, algorithms))
    };
    if !authorities.iter().any(is_signed) {
        // Use `Error::Other` because it displays our message, whereas an invalid-certificate error
        // would display only a type name.
        return Err(Error::Other(OtherError(Arc::new(NotBelowAuthority))));
    }
    let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
    match now {
        Some(now) if now < parsed.validity().not_before => {
            return Err(CertificateError::NotValidYet.into());
        }
        Some(now) if now <= parsed.validity().not_after => {}
        _ => return Err(CertificateError::Expired.into()),
    }
    if crls.iter().any(|list| is_revoked(&parsed, list)) {
        return Err(CertificateError::Revoked.into());
    }
    Ok(())
}

fn is_signed_by(
    der: &[u8],
    certificate: &X509Certificate<'_>,
    authority: &X509Certificate<'_>,
    algorithms: WebPkiSupportedAlgorithms,
) -> bool {
    // Reject a CA that has name constraints, because they cannot be checked against a certificate
    // that has only a subject.
    let limits_names = !matches!(authority.name_constraints(), Ok(None));
    if certificate.issuer().as_raw() != authority.subject().as_raw()
        || certificate.signature_algorithm != certificate.signature
        || limits_names
    {
        return false;
    }
    let signed = certificate.tbs_certificate.as_ref();
    let method = content(der).and_then(|inside| content(&inside[signed.len()..]));
    let signature = &certificate.signature_value.data;
    method.is_some_and(|method| {
        let mut known = algorithms.all.iter().filter(|known| &*known.signature_alg_id() == method);
        known.any(|known| has_signed(*known, authority.public_key(), signed, signature))
    })
}

/// The content of the first DER value.
fn content(der: &[u8]) -> Option<&[u8]> {
    Any::from_der(der).ok().map(|(_, any)| any.data)
}

/// Verifies a message's signature against a public key.
fn has_signed(
    algorithm: &dyn SignatureVerificationAlgorithm,
    key: &SubjectPublicKeyInfo<'_>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let kind = content(key.raw).and_then(content);
    kind == Some(&*algorithm.public_key_alg_id())
        && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
}

/// Whether the certificate has been revoked. A revocation list covers only certificates that its CA
/// signed directly.
fn is_revoked(certificate: &X509Certificate<'_>, list: &CertificateRevocationListDer<'_>) -> bool {
    let Ok((_, list)) = CertificateRevocationList::from_der(list) else { return true };
    let serials = list.iter_revoked_certificates().map(|one| one.raw_serial());
    list.issuer().as_raw() == certificate.issuer().as_raw()
        && serials.into_iter().any(|serial| serial == certificate.raw_serial())
}

/// Verifies a TLS 1.2 handshake signature against a version 1 certificate.
pub(super) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate)
        .map_err(|_| Error::from(CertificateError::BadEncoding))?;
    let known = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
    let (_, known) = known.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let signature = signed.signature();
    if known.iter().any(|known| has_signed(*known, parsed.public_key(), message, signature)) {
        return Ok(HandshakeSignatureValid::assertion());
    }
    Err(CertificateError::BadSignature.into())
}

/// Verifies a TLS 1.3 handshake signature against a version 1 certificate.
pub(super) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate)
        .map_err(|_| Error::from(CertificateError::BadEncoding))?;
    let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
    verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms)
}

#[cfg(test)]
pub(super) mod tests {
    use rustls::pki_types::ServerName;
    use rustls::sign::SingleCertAndKey;
    use rustls::version::{TLS12, TLS13};
    use rustls::{
        ClientConfig, ClientConnection, Connection, ServerConnection, SupportedProtocolVersion,
    };

    use rustls::server::danger::ClientCertVerifier;
    use x509_parser::asn1_rs::Class;

    use super::super::tests::Authority;
    use super::super::{
        ClientCertificate, ClientTls, MemberTls, certificates, certified, identity, provider,
        roots, verifier,
    };
    use super::*;

    /// Runs a handshake in memory.
    fn complete_handshake(mut client: Connection, mut server: Connection) -> Result<(), Error> {
        while client.wants_write() || server.wants_write() {
            carry(&mut client, &mut server)?;
            carry(&mut server, &mut client)?;
        }
        Ok(())
    }

    fn carry(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
        let mut outcomes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut outcomes).expect("memory takes all");
        }
        let mut rest = &outcomes[..];
        while !rest.is_empty() {
            to.read_tls(&mut rest).expect("memory gives all");
            to.process_new_packets()?;
        }
        Ok(())
    }

    fn connect(
        own: &MemberTls,
        to: &ClientTls,
        version: &'static SupportedProtocolVersion,
    ) -> Result<(), Error> {
        let (chain, key) = identity(&own.certificate, &own.key).expect("they were just made");
        let own_key = SingleCertAndKey::from(certified(chain, key)?);
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])?
            .with_root_certificates(roots(&own.ca).expect("an authority"))
            .with_client_cert_resolver(Arc::new(own_key));
        let name = ServerName::try_from("127.0.0.1").expect("an address");
        let client = ClientConnection::new(Arc::new(client), name)?;
        let server = ServerConnection::new(to.acceptor().expect("a server's files"))?;
        complete_handshake(client.into(), server.into())
    }

    fn server(authority: &Authority) -> ClientTls {
        let MemberTls { certificate, key, ca } = authority.certify("server");
        let client_certificate = ClientCertificate::Need;
        ClientTls { certificate, key, ca: Some(ca), crl: None, client_certificate }
    }

    /// ZK-18, KV-8: a version 1 client certificate works with every TLS version. If another CA
    /// signed it, it is refused with an error that explains why.
    #[test]
    fn a_client_may_have_a_certificate_of_version_1() {
        let authority = Authority::new();
        let other = Authority::new();
        let server = server(&authority);
        for version in [&TLS12, &TLS13] {
            let own = authority.certify_version1("client");
            assert_eq!(connect(&own, &server, version), Ok(()));
            let strange = MemberTls { ca: own.ca, ..other.certify_version1("client") };
            let refused = connect(&strange, &server, version).expect_err("it is nobody's here");
            assert!(refused.to_string().contains("version 1"), "{refused}");
        }
    }

    /// The key must match the certificate, even though rustls cannot parse the certificate.
    #[test]
    fn a_version_1_certificate_requires_its_matching_key() {
        let authority = Authority::new();
        let own = authority.certify_version1("a");
        let other = authority.certify_version1("b");
        let (chain, key) = identity(&own.certificate, &other.key).expect("they were just made");
        assert!(certified(chain, key).is_err());
        assert!(own.dialler().is_ok());
    }

    /// ZK-18: a version 1 certificate is refused if it is outside its validity period, has been
    /// revoked, or is used as an intermediate.
    #[test]
    fn version_1_certificates_are_checked_for_validity_revocation_and_signature() {
        let authority = Authority::new();
        let own = authority.certify_version1("client");
        let certificate = certificates(&own.certificate).expect("it was just made").remove(0);
        let judge = |crl, at_s| {
            let verifier = verifier(&own.ca, crl, false).expect("an authority");
            let at = UnixTime::since_unix_epoch(std::time::Duration::from_secs(at_s));
            verifier.verify_client_cert(&certificate, &[], at).map(drop)
        };
        let now = UnixTime::now().as_secs();
        assert_eq!(judge(None, now), Ok(()));
        assert_eq!(judge(None, 0), Err(CertificateError::NotValidYet.into()));
        assert_eq!(judge(None, 3_000 * 366 * 86_400), Err(CertificateError::Expired.into()));
        let (_, parsed) = X509Certificate::from_der(&certificate).expect("it is one");
        let list = authority.write_crl(parsed.raw_serial());
        assert_eq!(judge(Some(&list), now), Err(CertificateError::Revoked.into()));

        let mut forged = certificate.to_vec();
        *forged.last_mut().expect("it is not empty") ^= 1;
        let verifier = verifier(&own.ca, None, false).expect("an authority");
        assert!(verifier.verify_client_cert(&forged.into(), &[], UnixTime::now()).is_err());
    }

    /// Strips the version and extensions from a certificate and signs it again.
    pub(in crate::tls) fn as_version1(der: &[u8], sign: impl Fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
        let (_, parsed) = X509Certificate::from_der(der).expect("it is one");
        let signed = parsed.tbs_certificate.as_ref();
        let mut rest = content(signed).expect("a sequence");
        let mut kept = Vec::new();
        while !rest.is_empty() {
            let (behind, any) = Any::from_der(rest).expect("a value");
            if any.class() != Class::ContextSpecific {
                kept.extend_from_slice(&rest[..rest.len() - behind.len()]);
            }
            rest = behind;
        }
        let after = &content(der).expect("a sequence")[signed.len()..];
        let (signature, _) = Any::from_der(after).expect("the method of the signature");
        let method = &after[..after.len() - signature.len()];
        let signed = sequence(&kept);
        let bits = [&[0][..], &sign(&signed)].concat();
        sequence(&[&signed[..], method, &value(0x03, &bits)].concat())
    }

    fn sequence(content: &[u8]) -> Vec<u8> {
        value(0x30, content)
    }

    fn value(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = u16::try_from(content.len()).expect("it is short").to_be_bytes();
        let length = match content.len() {
            0..=0x7f => vec![length[1]],
            0x80..=0xff => vec![0x81, length[1]],
            _ => vec![0x82, length[0], length[1]],
        };
        [&[tag][..], &length, content].concat()
    }
}
