//! Keeps connections to one S3 server, and tells which of their failures may pass.

use std::io::{self, ErrorKind, Read};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use http::request::Parts;
use quorate_http1::{Connection, Head, Response};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, ClientConnection, StreamOwned};
use url::Url;

use super::trust::trust;
use crate::s3::errors::{not_s3, permanent};
use crate::{Bucket, Reply, S3Transport, StoreError, lock};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);

/// HTTP/1.1, with or without TLS.
pub struct HttpTransport {
    server: Url,
    authority: String,
    tls: Option<Arc<ClientConfig>>,
    idle: Mutex<Vec<Connection>>,
}

impl S3Transport for HttpTransport {
    fn exchange(&self, signed: &Parts, body: &[u8]) -> io::Result<Reply> {
        let mut head = Head::new(format!("{} {}", signed.method, signed.uri), &self.authority);
        for (name, value) in signed.headers.iter().filter(|(name, _)| *name != "host") {
            head = head.with(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
        self.attempt(head, body).map_err(|error| explain(error, &self.authority))
    }
}

impl HttpTransport {
    /// Loads the trusted certificates, but does not connect yet.
    pub fn new(bucket: &Bucket) -> Result<Self, StoreError> {
        let server = bucket.server.clone();
        let tls =
            (server.scheme() == "https").then(|| trust(bucket.ca_bundle.clone())).transpose()?;
        Ok(Self { server, authority: bucket.authority().into(), tls, idle: Mutex::default() })
    }

    fn attempt(&self, head: Head, body: &[u8]) -> io::Result<Reply> {
        let idle = lock(&self.idle).pop();
        let connection = idle.map_or_else(|| self.connect(), Ok)?;
        // If this connection is dead, the other idle ones are likely dead too.
        let mut response =
            connection.exchange(head, body).inspect_err(|_| lock(&self.idle).clear())?;
        let reply = read(&mut response)?;
        lock(&self.idle).extend(response.into_idle().filter(|_| reply.status < 300));
        Ok(reply)
    }

    fn connect(&self) -> io::Result<Connection> {
        let addresses = self.server.socket_addrs(|| None)?;
        let socket = quorate_http1::connect(&addresses[..], CONNECT_TIMEOUT, TIMEOUT)?;
        let Some(tls) = &self.tls else { return Connection::new(Box::new(socket)) };
        let host = self.server.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(tls.clone(), name).map_err(io::Error::other)?;
        Connection::new(Box::new(StreamOwned::new(session, socket)))
    }
}

fn read(response: &mut Response) -> io::Result<Reply> {
    let date = response.header("date").and_then(|text| httpdate::parse_http_date(text).ok());
    let unix_ms =
        date.and_then(|it| it.duration_since(UNIX_EPOCH).ok()).map(|it| it.as_millis() as u64);
    let length = response.header("content-length").and_then(|it| it.parse().ok());
    let mut body = Vec::with_capacity(length.unwrap_or(0_usize).min(8 << 20));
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
