//! TLS for connections to servers. The caller supplies trust roots and a client certificate in a rustls configuration.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig, ClientConnection, Error, StreamOwned};

/// A blocking connection, with or without TLS.
pub trait Wire: Read + Write + fmt::Debug + Send {}
impl<T: Read + Write + fmt::Debug + Send> Wire for T {}

/// TLS settings for connecting to servers.
#[derive(Clone, Debug)]
pub struct Tls {
    /// The trust roots and the client certificate.
    pub config: Arc<ClientConfig>,
    /// The name expected in server certificates. Defaults to the host being dialled.
    pub name: Option<ServerName<'static>>,
}

impl Tls {
    /// Sets the ALPN protocol.
    pub fn speaking(mut self, protocol: &[u8]) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols = vec![protocol.to_vec()];
        self
    }

    /// The name that the certificate of the server at `HOST:PORT` must have.
    pub fn name_of(&self, address: &str) -> io::Result<ServerName<'static>> {
        if let Some(name) = &self.name {
            return Ok(name.clone());
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        ServerName::try_from(host.to_string())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
    }
}

/// Whether one side rejected the other's certificate. Such errors persist until an operator fixes them.
pub fn is_distrust(error: &io::Error) -> bool {
    use AlertDescription as Alert;
    match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(_)) => true,
        Some(Error::AlertReceived(alert)) => matches!(
            alert,
            Alert::NoCertificate
                | Alert::BadCertificate
                | Alert::UnsupportedCertificate
                | Alert::CertificateRevoked
                | Alert::CertificateExpired
                | Alert::CertificateUnknown
                | Alert::CertificateRequired
                | Alert::UnknownCA
                | Alert::AccessDenied
        ),
        _ => false,
    }
}

/// Wraps a blocking connection to `HOST:PORT` in TLS, if configured. The handshake runs on first use.
pub fn through(tls: Option<&Tls>, address: &str, stream: TcpStream) -> io::Result<Box<dyn Wire>> {
    let Some(tls) = tls else { return Ok(Box::new(stream)) };
    let connection = ClientConnection::new(tls.config.clone(), tls.name_of(address)?);
    Ok(Box::new(StreamOwned::new(connection.map_err(io::Error::other)?, stream)))
}

#[cfg(test)]
mod tests {
    use rustls::{CertificateError, RootCertStore};

    use super::*;

    fn tls(name: Option<&'static str>) -> Tls {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        let name = name.map(|name| ServerName::try_from(name).unwrap());
        Tls { config: Arc::new(config), name }
    }

    /// A server's certificate must match either the host that the client connects to or the
    /// configured server name.
    #[test]
    fn the_server_name_defaults_to_the_dialled_host() {
        let name = |tls: &Tls, address| tls.name_of(address).map(|name| name.to_str().into_owned());
        let plain = tls(None);
        assert_eq!(name(&plain, "zk1.example:2281").unwrap(), "zk1.example");
        assert_eq!(name(&plain, "10.0.0.1:2281").unwrap(), "10.0.0.1");
        assert_eq!(name(&plain, "[::1]:2281").unwrap(), "::1");
        assert!(name(&plain, "no host:2281").is_err());
        assert_eq!(name(&tls(Some("zk.example")), "10.0.0.1:2281").unwrap(), "zk.example");
    }

    /// Certificate errors are distinguished from transient failures.
    #[test]
    fn certificate_errors_are_distinguished_from_connection_errors() {
        let failed = |error: Error| is_distrust(&io::Error::new(io::ErrorKind::InvalidData, error));
        assert!(failed(Error::InvalidCertificate(CertificateError::UnknownIssuer)));
        assert!(failed(Error::AlertReceived(AlertDescription::CertificateRequired)));
        assert!(!failed(Error::AlertReceived(AlertDescription::InternalError)));
        assert!(!is_distrust(&io::ErrorKind::ConnectionRefused.into()));
    }
}
