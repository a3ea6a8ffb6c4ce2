//! Keeps connections to one S3 server, and classifies their failures as transient or permanent.

use std::io::{self, ErrorKind, Read};
use std::time::{Duration, UNIX_EPOCH};

use http::request::Parts;
use quorate_http1::{Client, Response, Server, Tls, head};
use rustls::CertificateError;

use super::trust::trust;
use crate::s3::errors::{not_s3, permanent};
use crate::{Bucket, Reply, S3Transport, StoreError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);

/// HTTP/1.1, with or without TLS.
pub struct HttpTransport {
    client: Client,
    authority: String,
}

impl S3Transport for HttpTransport {
    fn exchange(&self, signed: &Parts, body: &[u8]) -> io::Result<Reply> {
        let start = head(signed.method.as_str(), &signed.uri.to_string(), None);
        let head = signed.headers.iter().fold(start, |it, (name, value)| it.header(name, value));
        let attempt = || read(self.client.send(head, body)?);
        attempt().map_err(|error| explain(error, &self.authority))
    }
}

impl HttpTransport {
    /// Loads the trusted certificates, but does not connect yet.
    pub fn new(bucket: &Bucket) -> Result<Self, StoreError> {
        let url = &bucket.server;
        let tls = (url.scheme() == "https").then(|| trust(bucket.ca_bundle.clone())).transpose()?;
        let tls = tls.map(|config| Tls { config, name: None });
        let host = url.host_str().unwrap_or_default();
        let address = format!("{host}:{}", url.port_or_known_default().unwrap_or_default());
        let server = Server { tls, ..Server::new(address, CONNECT_TIMEOUT, TIMEOUT) };
        Ok(Self { client: Client::new(server), authority: bucket.authority().into() })
    }
}

fn read(mut response: Response) -> io::Result<Reply> {
    let date = response.header("date").and_then(|text| httpdate::parse_http_date(text).ok());
    let unix_ms =
        date.and_then(|it| it.duration_since(UNIX_EPOCH).ok()).map(|it| it.as_millis() as u64);
    let mut body = Vec::with_capacity(response.length().unwrap_or(0).min(8 << 20) as usize);
    response.read_to_end(&mut body)?;
    Ok(Reply { status: response.status, body, unix_ms })
}

/// Turns the failure of a connection into a [`StoreError`] if another attempt cannot help.
fn explain(error: io::Error, server: &str) -> io::Error {
    let tls = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::InvalidCertificate(why)) => {
            let cause = format!("the certificate of {server} is not accepted: {why}");
            permanent(cause, certificate_help(why)).into()
        }
        Some(rustls::Error::InvalidMessage(_)) => not_s3("its reply is not TLS").into(),
        _ if quorate_http1::is_malformed(&error) => not_s3("its reply is not HTTP").into(),
        _ if error.kind() == ErrorKind::WouldBlock => io::Error::other("it does not answer"),
        _ => error,
    }
}

fn certificate_help(why: &CertificateError) -> &'static str {
    use CertificateError::{ExpiredContext, NotValidForNameContext, NotValidYetContext};
    match why {
        ExpiredContext { .. } | NotValidYetContext { .. } => {
            "check this host's clock, and the dates of the server's certificate"
        }
        NotValidForNameContext { .. } => "use one of the certificate's names in AWS_ENDPOINT_URL",
        _ => "set AWS_CA_BUNDLE to a file with the certificate of the server's authority",
    }
}
