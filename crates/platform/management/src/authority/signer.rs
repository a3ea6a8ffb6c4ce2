//! One CA: its certificate, its key, and the certificates that it signs.

use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_runtime::os::{plausible_unix_s, random_u64, unix_ms};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, ParsedExtension, X509Certificate};

use super::fingerprint;

const CA_LIFETIME: Duration = Duration::from_secs(20 * 365 * 86_400);
const LIFETIME_MAX: Duration = Duration::from_secs(100 * 366 * 86_400);
/// Certificates are backdated by this much, to tolerate clock skew.
const SLACK: Duration = Duration::from_secs(3_600);

/// The validity period for a new certificate. It must be valid from `earliest_s` on, and its lifetime counts
/// from `latest_s`. Both are Unix seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Term {
    earliest_s: u64,
    latest_s: u64,
    lifetime: Duration,
}

impl Term {
    /// A lifetime that begins at cluster time.
    pub(super) fn from_now(lifetime: Duration) -> Self {
        let now_s = unix_ms() / 1_000;
        Self::covering(now_s..=now_s, lifetime)
    }

    /// The validity period for a node's certificate. It covers every time that may be the present, so that
    /// the node can reach the other members and learn the time from them.
    pub(crate) fn of_node(lifetime: Duration) -> Self {
        Self::covering(plausible_unix_s(), lifetime)
    }

    pub(super) fn covering(times_s: RangeInclusive<u64>, lifetime: Duration) -> Self {
        let (earliest_s, latest_s) = times_s.into_inner();
        Self { earliest_s, latest_s, lifetime: lifetime.min(LIFETIME_MAX) }
    }

    /// The seconds until a certificate must be renewed, which is halfway through its lifetime. Returns 0 if
    /// it is not valid yet or lasts too long, as when it was signed with a wrong clock.
    pub(crate) fn fresh_for_s(self, certificate: &str) -> u64 {
        let Some(valid) = validity_s(certificate) else { return 0 };
        let lifetime_s = self.lifetime.as_secs();
        let is_too_long = *valid.end() > self.latest_s + lifetime_s + SLACK.as_secs();
        if is_too_long || self.earliest_s < *valid.start() {
            return 0;
        }
        valid.end().saturating_sub(self.latest_s + lifetime_s / 2)
    }
}

/// The extended key usage of a certificate.
pub use rcgen::ExtendedKeyUsagePurpose as Purpose;

/// A certificate with its private key, in PEM.
#[derive(Clone)]
#[expect(missing_docs, reason = "the names say it")]
pub struct KeyAndCertificate {
    pub key: String,
    pub certificate: String,
}

/// A CA with its private key. All fields are in PEM.
#[derive(Clone, Serialize, Deserialize)]
pub struct Signer {
    pub(super) certificate: String,
    key: String,
    /// The CAs above it, up to the root.
    pub(super) parents: String,
    /// The cross-certificate: this CA's public key, signed by the previous CA.
    pub(super) cross: String,
}

impl From<KeyAndCertificate> for Signer {
    fn from(KeyAndCertificate { key, certificate }: KeyAndCertificate) -> Self {
        Self { certificate, key, parents: String::new(), cross: String::new() }
    }
}

impl Signer {
    pub(super) fn generate(purpose: &str) -> io::Result<Self> {
        let name = format!("Quorate {purpose} CA {:016x}", random_u64()?);
        Self::root(&name, CA_LIFETIME).map(Self::from)
    }

    /// Creates a root CA.
    pub fn root(name: &str, lifetime: Duration) -> io::Result<KeyAndCertificate> {
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let signed = as_ca(params(name, &[], Term::from_now(lifetime))?).self_signed(&key);
        let certificate = signed.map_err(io::Error::other)?.pem();
        Ok(KeyAndCertificate { key: key.serialize_pem(), certificate })
    }

    /// Issues a certificate with a new key.
    pub fn issue_with_key(
        &self,
        name: &str,
        hosts: &[String],
        purposes: &[Purpose],
        lifetime: Duration,
    ) -> io::Result<KeyAndCertificate> {
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let certificate = self.sign(name, hosts, purposes, &key, Term::from_now(lifetime))?;
        Ok(KeyAndCertificate { key: key.serialize_pem(), certificate })
    }

    /// Checks an operator's CA. `chain` holds its certificate, followed by those above it.
    pub fn import(chain: &str, key: &str) -> io::Result<Self> {
        let all: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes()).flatten().collect();
        let (own, parents) = all.split_first().ok_or_else(no_certificate)?;
        let pair = KeyPair::from_pem(key).map_err(|_| {
            io::Error::other("the key must be unencrypted PKCS #8; `openssl pkey` converts it")
        })?;
        let certificate = pem(own);
        let parents = parents.iter().map(|it| pem(it)).collect();
        let signer = Self { certificate, key: pair.serialize_pem(), parents, cross: String::new() };
        let probe = signer.sign("probe", &[], &[], &pair, Term::from_now(SLACK))?;
        let now = ASN1Time::from_timestamp((unix_ms() / 1_000).cast_signed());
        let now = now.map_err(io::Error::other)?;
        let issuer = parse(&probe, |_, it| it.issuer().as_raw().to_vec())?;
        let fault = parse(&signer.certificate, |_, it| {
            if !it.is_ca() {
                Some("the certificate is not a CA's")
            } else if !it.validity().is_valid_at(now) {
                Some("the certificate is not valid at this time")
            } else if *it.public_key().subject_public_key.data != *pair.public_key_raw() {
                Some("the key does not belong to the certificate")
            } else if it.subject().as_raw() != issuer {
                Some("the CA's name repeats an attribute, which is not supported")
            } else {
                None
            }
        })?;
        if let Some(fault) = fault {
            return Err(io::Error::other(fault));
        }
        signer.check_with_test_certificates().map(|()| signer)
    }

    pub(super) fn fingerprint(&self) -> String {
        parse(&self.certificate, |der, _| fingerprint(der)).unwrap_or_default()
    }

    /// Returns a certificate, followed by the intermediates that a peer may need.
    pub(super) fn sign(
        &self,
        name: &str,
        hosts: &[String],
        purposes: &[ExtendedKeyUsagePurpose],
        key: &impl PublicKeyData,
        term: Term,
    ) -> io::Result<String> {
        let mut params = params(name, hosts, term)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes.to_vec();
        let own = self.issue(params, key)?;
        // The order matters, because OpenSSL takes the first matching issuer and does not backtrack. Clients
        // that trust the former CA need the cross-certificate first, unless both CAs have the same parents.
        Ok(match !self.parents.is_empty() && self.cross.ends_with(&self.parents) {
            true => own + &self.intermediates() + &self.cross,
            false => own + &self.cross + &self.intermediates(),
        })
    }

    /// Returns `next` with a cross-certificate from this CA.
    pub(super) fn certify(&self, next: Self) -> io::Result<Self> {
        let (old_name, is_last) = parse(&self.certificate, |_, it| {
            let constraints = it.basic_constraints().ok().flatten();
            let is_last = constraints.is_some_and(|it| it.value.path_len_constraint == Some(0));
            (it.subject().as_raw().to_vec(), is_last)
        })?;
        if parse(&next.certificate, |_, it| it.subject().as_raw() == old_name)? {
            return Err(io::Error::other("the new CA needs another name than the present one"));
        }
        if is_last && (self.parents.is_empty() || self.parents != next.parents) {
            return Err(io::Error::other(
                "the present CA may not certify another one (pathlen:0), so clients would be \
                 locked out; bring a CA with the same parents",
            ));
        }
        let mut params = as_ca(params("", &[], Term::from_now(CA_LIFETIME))?);
        parse(&next.certificate, |_, it| copy_identity(it, &mut params))?;
        let key = KeyPair::from_pem(&next.key).map_err(io::Error::other)?;
        Ok(Self { cross: self.issue(params, &key)? + &self.intermediates(), ..next })
    }

    fn issue(&self, mut params: CertificateParams, key: &impl PublicKeyData) -> io::Result<String> {
        let own = KeyPair::from_pem(&self.key).map_err(io::Error::other)?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, own).map_err(io::Error::other)?;
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &issuer).map_err(io::Error::other)?.pem())
    }

    /// The intermediate certificates that a peer needs if it trusts only the root. A root CA has none.
    fn intermediates(&self) -> String {
        if self.parents.is_empty() {
            String::new()
        } else {
            self.certificate.clone() + &self.parents
        }
    }
}

fn params(name: &str, hosts: &[String], term: Term) -> io::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Quorate");
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some((random_u64()? | 1 << 62).into());
    // Clamp to 1970. Peers cannot parse an earlier date, which a host without a clock battery would otherwise
    // produce.
    params.not_before =
        (UNIX_EPOCH + Duration::from_secs(term.earliest_s).saturating_sub(SLACK)).into();
    params.not_after = (UNIX_EPOCH + Duration::from_secs(term.latest_s) + term.lifetime).into();
    Ok(params)
}

fn as_ca(mut params: CertificateParams) -> CertificateParams {
    // Set no path length limit, so that this CA can cross-certify its successor.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Copies a CA's name and key identifier, by which peers build a chain.
fn copy_identity(ca: &X509Certificate<'_>, params: &mut CertificateParams) {
    params.distinguished_name = DistinguishedName::new();
    for attribute in ca.subject().iter_attributes() {
        let oid: Vec<u64> = attribute.attr_type().iter().into_iter().flatten().collect();
        let text = attribute.as_str().unwrap_or_default();
        let value = match attribute.attr_value().tag() {
            Tag::PrintableString => text.try_into().ok().map(DnValue::PrintableString),
            Tag::Ia5String => text.try_into().ok().map(DnValue::Ia5String),
            _ => None,
        };
        params.distinguished_name.push(DnType::from_oid(&oid), value.unwrap_or(text.into()));
    }
    for extension in ca.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
}

/// The lifetime with which a certificate was signed.
pub(crate) fn lifetime_of(certificate: &str) -> Duration {
    let span_s = validity_s(certificate).map_or(0, |it| it.end().saturating_sub(*it.start()));
    Duration::from_secs(span_s).saturating_sub(SLACK)
}

/// The host names and addresses for which a certificate is valid, in their order.
pub(crate) fn names_of(certificate: &str) -> Vec<String> {
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
            .map(|address| address.to_string())
            .ok(),
        _ => None,
    };
    let names = parse(certificate, |_, it| {
        let names = &it.subject_alternative_name().ok()??.value.general_names;
        Some(names.iter().filter_map(text).collect())
    });
    names.ok().flatten().unwrap_or_default()
}

/// The lifetime of a user's certificate in days. Returns `None` if that is not a whole number, which means
/// that the certificate was issued elsewhere.
pub fn lifetime_days(certificate: &str) -> Option<u64> {
    let valid = validity_s(certificate)?;
    let lifetime_s = valid.end().checked_sub(valid.start() + SLACK.as_secs())?;
    lifetime_s.is_multiple_of(86_400).then_some(lifetime_s / 86_400)
}

fn validity_s(certificate: &str) -> Option<RangeInclusive<u64>> {
    let times = parse(certificate, |_, it| [it.validity().not_before, it.validity().not_after]);
    let [from, until] = times.ok()?.map(|time| time.timestamp().try_into().unwrap_or(0));
    Some(from..=until)
}

/// Parses the first certificate of a PEM text.
pub(super) fn parse<T>(
    text: &str,
    read: impl FnOnce(&[u8], &X509Certificate<'_>) -> T,
) -> io::Result<T> {
    let der = CertificateDer::from_pem_slice(text.as_bytes()).map_err(|_| no_certificate())?;
    Ok(read(&der, &X509Certificate::from_der(&der).map_err(|_| no_certificate())?.1))
}

fn no_certificate() -> io::Error {
    io::Error::other("it is not a certificate in PEM")
}

fn pem(der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}
