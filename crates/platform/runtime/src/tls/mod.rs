//! Builds rustls configurations from PEM files, and maps client certificates to user names.

mod authority;
mod failures;
pub(crate) mod handshakes;
mod inspect;
mod reload;
mod slots;
mod subject;
mod time;
mod version1;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, ConfigBuilder, InconsistentKeys, RootCertStore, ServerConfig, WantsVerifier,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use authority::Lenient;
use time::{ClusterTime, MemberVerifier, Peer};

pub(crate) use failures::HandshakeFailures;
pub use inspect::{CertificateUse, Validity};
pub use reload::{CertificateLoader, CertificateStatus, Certificates, Reloadable};
pub use subject::{common_name, fingerprint, subject};

/// The application protocol by which members agree on a second session (see `members::second_session`).
pub(crate) const SECOND_SESSION: &[u8] = b"quorate-second-session";

/// TLS for clients (such as `[zookeeper.tls]`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientTls {
    /// This server's certificate, followed by any intermediates (PEM).
    pub certificate: PathBuf,
    /// The certificate's private key (PEM).
    pub key: PathBuf,
    /// The CAs that issue client certificates, or self-signed client certificates (PEM). Required
    /// unless `client_certificate` is `"none"`.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// Certificate revocation lists (PEM or DER).
    #[serde(default)]
    pub crl: Option<PathBuf>,
    /// Whether clients need a certificate: `"need"`, `"want"` (verified if present), `"none"` or
    /// `"always"`. With `"need"`, ZooKeeper and etcd also admit a user's token; with `"always"` they
    /// do not.
    #[serde(default)]
    pub client_certificate: ClientCertificate,
}

/// Whether clients must present a certificate (ZooKeeper's `ssl.clientAuth`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificate {
    /// No certificate is requested.
    None,
    /// A certificate is optional, but must be valid if sent.
    Want,
    /// A valid certificate is required. Where a user of the cluster can log in with a token, that
    /// will also do, since a token can fetch a certificate anyway.
    #[default]
    Need,
    /// A valid certificate is required even of a user with a token.
    Always,
}

impl ClientCertificate {
    /// Whether the handshake fails without a certificate.
    pub fn is_needed(self) -> bool {
        matches!(self, Self::Need | Self::Always)
    }
}

/// Mutual TLS between members (`[member_tls]`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberTls {
    /// This member's certificate (PEM). It must be valid for the host in the `member` address, and
    /// must allow both server and client authentication.
    pub certificate: PathBuf,
    /// The certificate's private key (PEM).
    pub key: PathBuf,
    /// The CA that issues member certificates (PEM). Any host that has a certificate from this CA
    /// is trusted as a member.
    pub ca: PathBuf,
}

/// An error in setting up TLS.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum TlsError {
    #[error("{path}: {error}")]
    Pem { path: PathBuf, error: rustls::pki_types::pem::Error },
    #[error("{path} does not contain a certificate")]
    Empty { path: PathBuf },
    #[error("{path}: {error}")]
    Unusable { path: PathBuf, error: rustls::Error },
    #[error("{path}: {error}")]
    Authority { path: PathBuf, error: String },
    #[error("`ca` is missing: the authority of the clients' certificates")]
    NoAuthority,
}

impl ClientTls {
    /// Describes the certificate, labelled with the configuration table that uses it.
    pub fn used_by(&self, table: &'static str) -> CertificateUse {
        let Self { certificate, key, ca, .. } = self.clone();
        CertificateUse { table, certificate, key, ca, dialled_as: None }
    }

    /// Returns the settings for a port that also accepts users' tokens. If the cluster has users, a required
    /// client certificate becomes optional, and the port must authenticate its clients itself.
    pub fn admitting_tokens(&self, has_users: bool) -> Self {
        let client_certificate = match self.client_certificate {
            ClientCertificate::Need if has_users => ClientCertificate::Want,
            other => other,
        };
        Self { client_certificate, ..self.clone() }
    }

    /// Checks that the files can be loaded and that the key matches the certificate.
    pub fn check(&self) -> Result<(), TlsError> {
        self.acceptor().map(drop)
    }

    /// The server configuration.
    pub fn acceptor(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.acceptor_of(Peer::Other)
    }

    fn acceptor_of(&self, peer: Peer) -> Result<Arc<ServerConfig>, TlsError> {
        let (certificates, key) = identity(&self.certificate, &self.key)?;
        let builder = ServerConfig::builder_with_details(provider(), Arc::new(ClusterTime))
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&self.certificate, error))?;
        let builder = match self.client_certificate {
            ClientCertificate::None => builder.with_no_client_auth(),
            mode => {
                let ca = self.ca.as_deref().ok_or(TlsError::NoAuthority)?;
                let optional = mode == ClientCertificate::Want;
                let verifier = Lenient { peer, ..verifier(ca, self.crl.as_deref(), optional)? };
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let own =
            certified(certificates, key).map_err(|error| unusable(&self.certificate, error))?;
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        if matches!(peer, Peer::Member) {
            config.alpn_protocols = vec![SECOND_SESSION.to_vec()];
        }
        Ok(Arc::new(config))
    }

    /// Resolves relative paths against the configuration file's directory.
    pub fn resolve(&mut self, directory: &Path) {
        self.certificate = directory.join(&self.certificate);
        self.key = directory.join(&self.key);
        self.ca = self.ca.take().map(|ca| directory.join(ca));
        self.crl = self.crl.take().map(|crl| directory.join(crl));
    }
}

impl MemberTls {
    /// Checks that the files can be used for both incoming and outgoing connections.
    pub fn check(&self) -> Result<(), TlsError> {
        self.acceptor()?;
        self.dialler().map(drop)
    }

    /// The server configuration, which requires a client certificate.
    pub fn acceptor(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.as_server().acceptor_of(Peer::Member)
    }

    /// The settings of the members' port, on which every peer must present a certificate.
    pub fn as_server(&self) -> ClientTls {
        let Self { certificate, key, ca } = self.clone();
        let client_certificate = ClientCertificate::Need;
        ClientTls { certificate, key, ca: Some(ca), crl: None, client_certificate }
    }

    /// The client configuration.
    pub fn dialler(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let verifier = WebPkiServerVerifier::builder_with_provider(roots(&self.ca)?, provider());
        let verifier = verifier.build().map_err(|error| bad_authority(&self.ca, error))?;
        let builder = client_builder(&self.ca)?.dangerous();
        let builder = builder.with_custom_certificate_verifier(Arc::new(MemberVerifier(verifier)));
        with_certificate(builder, &self.certificate, &self.key)
    }

    /// Resolves relative paths against the configuration file's directory.
    pub fn resolve(&mut self, directory: &Path) {
        for path in [&mut self.certificate, &mut self.key, &mut self.ca] {
            *path = directory.join(&*path);
        }
    }
}

/// A client configuration that trusts `ca`. `own` is an optional client certificate and its key (PEM).
pub fn dialler(ca: &Path, own: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = client_builder(ca)?.with_root_certificates(roots(ca)?);
    let Some((certificate, key)) = own else { return Ok(Arc::new(builder.with_no_client_auth())) };
    with_certificate(builder, certificate, key)
}

fn client_builder(ca: &Path) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, TlsError> {
    ClientConfig::builder_with_details(provider(), Arc::new(ClusterTime))
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(ca, error))
}

fn with_certificate(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    certificate: &Path,
    key: &Path,
) -> Result<Arc<ClientConfig>, TlsError> {
    let (certificates, key) = identity(certificate, key)?;
    let own = certified(certificates, key).map_err(|error| unusable(certificate, error))?;
    Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))))
}

/// The crypto provider for all TLS connections.
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn unusable(path: &Path, error: rustls::Error) -> TlsError {
    TlsError::Unusable { path: path.to_path_buf(), error }
}

fn bad_authority(path: &Path, error: impl ToString) -> TlsError {
    TlsError::Authority { path: path.to_path_buf(), error: error.to_string() }
}

type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The size limit for a PEM or DER file. It is generous because revocation lists can be long.
const FILE_BYTES_MAX: u64 = 256 << 20;

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let file = std::fs::File::open(path);
    file.and_then(|file| quorate_bulk::text::read_bytes(file, FILE_BYTES_MAX)).map_err(|error| {
        TlsError::Pem { path: path.to_path_buf(), error: rustls::pki_types::pem::Error::Io(error) }
    })
}

fn identity(certificate: &Path, key: &Path) -> Result<Identity, TlsError> {
    let pem = |error| TlsError::Pem { path: key.to_path_buf(), error };
    let key = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(pem)?;
    Ok((certificates(certificate)?, key))
}

/// Pairs a certificate chain with its key. Fails if they do not match.
fn certified(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    let Some(own) = chain.first().filter(|own| version1::is_version1(own)) else {
        return CertifiedKey::from_der(chain, key, &provider());
    };
    let key = provider().key_provider.load_private_key(key)?;
    if !key.public_key().is_some_and(|key| version1::has_key(own, &key)) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = |error| TlsError::Pem { path: path.to_path_buf(), error };
    let all =
        CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>().map_err(pem)?;
    if all.is_empty() { Err(TlsError::Empty { path: path.to_path_buf() }) } else { Ok(all) }
}

fn roots(path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| unusable(path, error))?;
    }
    Ok(Arc::new(roots))
}

fn verifier(ca: &Path, crl: Option<&Path>, optional: bool) -> Result<Lenient, TlsError> {
    let crls = crl.map(read_crls).transpose()?.unwrap_or_default();
    // Check only the client's own certificate for revocation, because a revocation list covers only
    // certificates that its CA signed directly.
    let builder = WebPkiClientVerifier::builder_with_provider(roots(ca)?, provider())
        .with_crls(crls.clone())
        .only_check_end_entity_revocation()
        .allow_unknown_revocation_status();
    let builder = if optional { builder.allow_unauthenticated() } else { builder };
    let otherwise = builder.build().map_err(|error| bad_authority(ca, error))?;
    let authorities = certificates(ca)?;
    let algorithms = provider().signature_verification_algorithms;
    Ok(Lenient { peer: Peer::Other, authorities, crls, algorithms, otherwise })
}

/// Reads revocation lists from a file. A PEM file may contain several lists, whereas a DER file
/// contains one.
fn read_crls(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let pem = |error| TlsError::Pem { path: path.to_path_buf(), error };
    let bytes = read(path)?;
    let lists = CertificateRevocationListDer::pem_slice_iter(&bytes);
    let lists = lists.collect::<Result<Vec<_>, _>>().map_err(pem)?;
    // If the file contains no PEM lists, treat it as DER and let rustls reject it if it is invalid.
    // Returning no lists would disable revocation checks.
    Ok(if lists.is_empty() { vec![bytes.into()] } else { lists })
}

#[cfg(test)]
pub(crate) mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use rcgen::{
        BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
        SigningKey,
    };
    use rustls::pki_types::UnixTime;
    use rustls::server::danger::ClientCertVerifier;
    use x509_parser::prelude::{FromDer, X509Certificate};

    use super::*;

    /// A CA for tests, together with the certificate files that it has issued.
    pub(crate) struct Authority {
        issuer: Issuer<'static, KeyPair>,
        directory: tempfile::TempDir,
    }

    impl Authority {
        pub(crate) fn new() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let mut params = CertificateParams::new(Vec::new()).unwrap();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap();
            std::fs::write(directory.path().join("ca.pem"), certificate.pem()).unwrap();
            Self { issuer: Issuer::new(params, key), directory }
        }

        /// Issues a certificate for 127.0.0.1 that works for both servers and clients.
        pub(crate) fn certify(&self, name: &str) -> MemberTls {
            let mut params = CertificateParams::new(vec!["127.0.0.1".to_string()]).unwrap();
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(DnType::OrganizationName, "Quorate, tests");
            params.distinguished_name.push(DnType::CommonName, name);
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &self.issuer).unwrap();
            let file = |suffix: &str| self.directory.path().join(format!("{name}{suffix}"));
            std::fs::write(file(".pem"), certificate.pem()).unwrap();
            std::fs::write(file(".key"), key.serialize_pem()).unwrap();
            let ca = self.directory.path().join("ca.pem");
            MemberTls { certificate: file(".pem"), key: file(".key"), ca }
        }
    }

    impl Authority {
        /// Like `certify`, but issues an X.509 version 1 certificate.
        pub(crate) fn certify_version1(&self, name: &str) -> MemberTls {
            let tls = self.certify(name);
            let made = certificates(&tls.certificate).unwrap().remove(0);
            let der =
                version1::tests::as_version1(&made, |text| self.issuer.key().sign(text).unwrap());
            std::fs::write(&tls.certificate, pem(&der)).unwrap();
            tls
        }

        /// Writes a revocation list that revokes the certificate with this serial number.
        pub(crate) fn write_crl(&self, serial: &[u8]) -> PathBuf {
            let file = self.directory.path().join("taken-back");
            std::fs::write(&file, self.take_back(serial).der()).unwrap();
            file
        }

        fn take_back(&self, serial: &[u8]) -> rcgen::CertificateRevocationList {
            let revoked = rcgen::RevokedCertParams {
                serial_number: serial.to_vec().into(),
                revocation_time: rcgen::date_time_ymd(2026, 1, 1),
                reason_code: None,
                invalidity_date: None,
            };
            let params = rcgen::CertificateRevocationListParams {
                this_update: rcgen::date_time_ymd(2026, 1, 1),
                next_update: rcgen::date_time_ymd(2046, 1, 1),
                crl_number: vec![1].into(),
                issuing_distribution_point: None,
                revoked_certs: vec![revoked],
                key_identifier_method: rcgen::KeyIdMethod::Sha256,
            };
            params.signed_by(&self.issuer).unwrap()
        }
    }

    fn pem(der: &[u8]) -> String {
        let text = BASE64_STANDARD.encode(der);
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    }

    pub(crate) fn server(authority: &Authority, mode: ClientCertificate) -> Arc<ServerConfig> {
        let MemberTls { certificate, key, ca } = authority.certify("server");
        let tls = ClientTls { certificate, key, ca: Some(ca), crl: None, client_certificate: mode };
        tls.acceptor().unwrap()
    }

    pub(crate) fn client(authority: &Authority) -> Arc<ClientConfig> {
        authority.certify("client").dialler().unwrap()
    }

    pub(crate) fn client_of(authority: &Authority, trusts: &Authority) -> Arc<ClientConfig> {
        let ca = trusts.directory.path().join("ca.pem");
        MemberTls { ca, ..authority.certify("client") }.dialler().unwrap()
    }

    pub(crate) fn client_without_certificate(trusts: &Authority) -> Arc<ClientConfig> {
        dialler(&trusts.directory.path().join("ca.pem"), None).unwrap()
    }

    /// ZK-18: a revoked certificate is refused, whether the revocation list is in PEM or DER
    /// format. A file that contains no list is rejected, because it would revoke nothing.
    #[test]
    fn a_revoked_certificate_is_rejected() {
        let authority = Authority::new();
        let MemberTls { certificate, ca, .. } = authority.certify("client");
        let certificate = certificates(&certificate).unwrap().remove(0);
        let (_, parsed) = X509Certificate::from_der(&certificate).unwrap();
        let list = authority.take_back(parsed.raw_serial());
        let file = authority.directory.path().join("list");
        let judge = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            let verifier = verifier(&ca, Some(&file), false)?;
            Ok::<_, TlsError>(verifier.verify_client_cert(&certificate, &[], UnixTime::now()))
        };
        for bytes in [list.der().to_vec(), list.pem().unwrap().into_bytes()] {
            let refused = judge(&bytes).unwrap().unwrap_err();
            assert_eq!(refused, rustls::CertificateError::Revoked.into());
        }
        let none = authority.take_back(&[1]);
        assert!(judge(none.der()).unwrap().is_ok());
        assert!(judge(b"no list").is_err());
    }

    /// KV-8: a client can authenticate with the CA's own certificate, unless it has expired.
    /// Another CA's certificate is refused.
    #[test]
    fn a_trusted_ca_certificate_is_accepted_as_a_client_certificate() {
        let authority = Authority::new();
        let other = Authority::new();
        let ca = |authority: &Authority| authority.directory.path().join("ca.pem");
        let verifier = verifier(&ca(&authority), None, false).unwrap();
        let judge = |authority, at| {
            let own = certificates(&ca(authority)).unwrap().remove(0);
            verifier.verify_client_cert(&own, &[], at).is_ok()
        };
        let in_three_thousand_years = std::time::Duration::from_secs(3_000 * 366 * 86_400);
        assert!(judge(&authority, UnixTime::now()));
        assert!(!judge(&other, UnixTime::now()));
        assert!(!judge(&authority, UnixTime::since_unix_epoch(in_three_thousand_years)));
    }

    /// ZK-18: when TLS setup fails, the error message says which file is at fault.
    #[test]
    fn a_missing_ca_key_or_certificate_gives_a_specific_error() {
        let authority = Authority::new();
        let MemberTls { certificate, key, .. } = authority.certify("server");
        let mut tls = ClientTls {
            certificate: certificate.clone(),
            key: key.clone(),
            ca: None,
            crl: None,
            client_certificate: ClientCertificate::Need,
        };
        assert!(matches!(tls.acceptor(), Err(TlsError::NoAuthority)));
        tls.client_certificate = ClientCertificate::None;
        assert!(tls.acceptor().is_ok());
        tls.key = certificate.with_extension("missing");
        assert!(tls.acceptor().unwrap_err().to_string().contains("server.missing"));
        tls.key = key.clone();
        tls.certificate = key;
        assert!(matches!(tls.acceptor(), Err(TlsError::Empty { .. })));
    }
}
