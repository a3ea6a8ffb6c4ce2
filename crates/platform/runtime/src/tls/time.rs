//! Validates certificates against cluster time instead of the host's clock.
//!
//! A node learns cluster time from the other members, over TLS. While it is uncertain of the time, it must
//! therefore be lenient: it accepts a member's certificate that is valid at any moment after the last trusted
//! time.

use std::sync::Arc;
use std::time::Duration;

use quorate_node::clock::Reading;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::os::{cluster_time, read_ms, unix_ms};

/// The kind of peer at the other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Peer {
    Member,
    Other,
}

impl Peer {
    /// The time at which to check the peer's certificates.
    pub(super) fn check_at(
        self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> UnixTime {
        match cluster_time().filter(|reading| self == Self::Member && !reading.is_certain()) {
            Some(reading) => first_possible(reading, intermediates.iter().chain([own])),
            None => now,
        }
    }
}

/// The earliest time that could be the present, and that is not before the `notBefore` of any certificate in
/// the chain.
fn first_possible<'a, 'b: 'a>(
    reading: Reading,
    chain: impl Iterator<Item = &'a CertificateDer<'b>>,
) -> UnixTime {
    let known_s = reading.trusted.map_or(0, |trusted| read_ms(trusted.min(reading.time)) / 1_000);
    let begins_s = chain.filter_map(|certificate| {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        u64::try_from(parsed.validity().not_before.timestamp()).ok()
    });
    UnixTime::since_unix_epoch(Duration::from_secs(begins_s.fold(known_s, u64::max)))
}

/// Gives rustls the cluster's time.
#[derive(Debug)]
pub(super) struct ClusterTime;

impl TimeProvider for ClusterTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(unix_ms())))
    }
}

/// Verifies a member that this node has dialled.
#[derive(Debug)]
pub(super) struct MemberVerifier(pub(super) Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let at = Peer::Member.check_at(own, intermediates, now);
        self.0.verify_server_cert(own, intermediates, name, ocsp_response, at)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use quorate_node::clock::{Source, Timeline};
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;
    use crate::os::boot_clock;

    /// The certificate is valid from 2030 to 2032.
    #[test]
    fn an_uncertain_node_refuses_only_a_certificate_that_ended_before_its_trusted_time() {
        let start_s = |year| date_time_ymd(year, 1, 1).unix_timestamp();
        let line = |year| Timeline::through(boot_clock(), start_s(year) * 1_000_000);
        let mut params = CertificateParams::default();
        params.not_before = date_time_ymd(2030, 1, 1);
        params.not_after = date_time_ymd(2032, 1, 1);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        for (time, trusted, is_accepted) in [
            (2040, Some(2031), true),
            (2020, Some(2020), true),
            (2040, None, true),
            (2040, Some(2033), false),
        ] {
            let reading =
                Reading { source: Source::Alone, time: line(time), trusted: trusted.map(line) };
            let at = first_possible(reading, [certificate.der()].into_iter()).as_secs();
            let is_valid = (start_s(2030)..=start_s(2032)).contains(&at.cast_signed());
            assert_eq!(is_valid, is_accepted, "{time} {trusted:?}");
        }
    }
}
