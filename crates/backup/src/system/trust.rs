//! Decides which certificates of an S3 server are accepted.

use std::fs::File;
use std::sync::Arc;

use quorate_bulk::text;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::StoreError;
use crate::s3::errors::permanent;

/// Trusts the certificates in a file, or else the system's authorities.
pub(super) fn trust(bundle: Option<String>) -> Result<Arc<ClientConfig>, StoreError> {
    let builder = ClientConfig::builder();
    let Some(path) = bundle else {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()));
    };
    let unusable = |cause: String| {
        let help = "set it to a file with the certificate of the server's authority, in PEM";
        permanent(format!("AWS_CA_BUNDLE names {path}: {cause}"), help)
    };
    let pem = File::open(&path).and_then(|file| text::read_bytes(file, text::BYTES_MAX));
    let pem = pem.map_err(|error| unusable(error.to_string()))?;
    let read = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
    let bundle = Bundle::new(read.map_err(|error| unusable(error.to_string()))?);
    let bundle = Arc::new(bundle.ok_or_else(|| unusable("it holds no certificate".into()))?);
    Ok(Arc::new(builder.dangerous().with_custom_certificate_verifier(bundle).with_no_client_auth()))
}

/// Accepts the certificates in the bundle, and any that they have signed. `openssl req -x509` marks a
/// self-signed one as a CA, which WebPKI refuses as a server's own.
#[derive(Debug)]
struct Bundle {
    certificates: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

impl Bundle {
    fn new(certificates: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Some(Self {
            certificates,
            chains: WebPkiServerVerifier::builder(roots.into()).build().ok()?,
        })
    }
}

impl ServerCertVerifier for Bundle {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chains.verify_server_cert(own, intermediates, name, ocsp_response, now) {
            // WebPKI returns this error after checking the validity period, but before checking the host
            // name.
            Err(Error::InvalidCertificate(CertificateError::Other(why)))
                if why.to_string() == "CaUsedAsEndEntity" =>
            {
                if !self.certificates.contains(own) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Two certificates from `openssl req -x509`, for the name `vault` and the years 2027 to 2036.
    const PEM: &[u8] = include_bytes!("../../fixtures/self-signed.pem");

    #[test]
    fn a_self_signed_certificate_needs_to_be_in_the_bundle_and_to_have_the_name_and_the_date() {
        let all = Vec::from_iter(CertificateDer::pem_slice_iter(PEM).map(Result::unwrap));
        let bundle = Bundle::new(all[..1].to_vec()).unwrap();
        for (shown, name, year, is_accepted) in [
            (0, "vault", 2030, true),
            (1, "vault", 2030, false),
            (0, "other", 2030, false),
            (0, "vault", 2020, false),
            (0, "vault", 2040, false),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let verdict =
                bundle.verify_server_cert(&all[shown], &[], &name.try_into().unwrap(), &[], now);
            assert_eq!(verdict.is_ok(), is_accepted, "{shown}, {name}, {year}: {verdict:?}");
        }
    }
}
