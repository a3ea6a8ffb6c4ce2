//! Logs failed TLS handshakes. Plain HTTP probes and untrusted clients keep retrying, so each kind
//! of error is logged at most once a minute for each address.

use std::io::{self, ErrorKind};
use std::mem::{Discriminant, discriminant};
use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::Mutex;
use std::time::Instant;

use crate::os::log_rate_limit::LogRateLimit;
use crate::threads::sync::lock;

/// The kind of error. It excludes details that vary between messages, such as timestamps and names.
type Reason = (ErrorKind, Option<Discriminant<rustls::Error>>);

/// Tracks the failed handshakes on one port.
#[derive(Debug)]
pub(crate) struct HandshakeFailures {
    /// The kind of peer, such as `administrators`.
    peer_kind: &'static str,
    limit: Mutex<LogRateLimit<Reason>>,
}

impl HandshakeFailures {
    /// Creates the log for a port. `peer_kind` is the kind of peer.
    pub(crate) fn new(peer_kind: &'static str) -> Self {
        Self { peer_kind, limit: Mutex::default() }
    }

    /// Logs a failure, unless it was logged recently.
    pub(crate) fn log(&self, peer: SocketAddr, reason: &io::Error) {
        let Some(suppressed) = self.admit(Instant::now(), peer, reason) else { return };
        let more = NonZero::new(suppressed);
        tracing::info!(%peer, %reason, more, "TLS handshake failed on the port for {}", self.peer_kind);
    }

    fn admit(&self, now: Instant, peer: SocketAddr, reason: &io::Error) -> Option<u64> {
        let inner = reason.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        let kind = (reason.kind(), inner.map(discriminant));
        lock(&self.limit).admit(now, peer.ip(), kind)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::{CertificateError, Error};

    use super::*;

    /// A thousand probes produce only two log lines, even if they come from different source ports.
    #[test]
    fn handshake_failures_are_logged_once_a_minute_per_reason() {
        let failures = HandshakeFailures::new("a client");
        let began = Instant::now();
        let admitted = |port: u16, after_s: u64, error: Error| {
            let reason = io::Error::new(ErrorKind::InvalidData, error);
            let now = began + Duration::from_secs(after_s);
            failures.admit(now, SocketAddr::from(([10, 0, 0, 1], port)), &reason)
        };
        let expired = || Error::InvalidCertificate(CertificateError::Expired);
        assert_eq!(admitted(1, 0, Error::NoCertificatesPresented), Some(0));
        assert_eq!(admitted(1, 1, expired()), Some(0), "another reason");
        for port in 2..1_000 {
            assert_eq!(admitted(port, 59, Error::NoCertificatesPresented), None);
        }
        assert_eq!(admitted(1, 60, Error::NoCertificatesPresented), Some(998));
    }
}
