//! A minimal S3 client for load generators and testers. It never retries.

use std::error::Error;
use std::io;
use std::pin::pin;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use quorate_client::Stream;
use quorate_runtime::os::unix_ms;

use crate::failure::{Failure, Kind};
use crate::servers::Endpoints;

const HEAD_BYTES_MAX: usize = 64 << 10;
/// The part of a response's body that is kept.
const KEPT_BYTES: usize = 1_000;

type Body = Full<Bytes>;

/// The access key and the region, from the variables that AWS's tools use.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The access key.
    pub id: String,
    /// Its secret.
    pub secret: String,
    /// The token of a session.
    pub token: Option<String>,
    /// The region to sign for.
    pub region: String,
}

impl Credentials {
    /// Reads the environment.
    pub fn from_environment() -> Result<Self, Failure> {
        let help = "`quorate up` writes the variables to a file; run `. quorate-data/s3.env`";
        let read = |name| {
            std::env::var(name).map_err(|_| {
                Failure::new(Kind::Usage, "sign requests", format!("{name} is not set"), help)
            })
        };
        let region = read("AWS_REGION").unwrap_or_else(|_| "us-east-1".into());
        let token = read("AWS_SESSION_TOKEN").ok().filter(|it| !it.is_empty());
        Ok(Self {
            id: read("AWS_ACCESS_KEY_ID")?,
            secret: read("AWS_SECRET_ACCESS_KEY")?,
            token,
            region,
        })
    }
}

/// A response.
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// The ETag, with its quotes.
    pub etag: String,
    /// The start of the body, as far as it is text.
    pub text: String,
}

impl Reply {
    /// Converts a status other than success into an error.
    pub fn success(self) -> io::Result<Self> {
        if self.status < 300 {
            return Ok(self);
        }
        let reason = self.text.split(['<', '>']).skip_while(|it| *it != "Message").nth(1);
        let reason = reason.unwrap_or_default().escape_debug();
        Err(io::Error::other(format!("status {}: {reason}", self.status)))
    }
}

/// The handle that sends requests, and the future that moves their bytes.
type HttpConnection = (SendRequest<Body>, http1::Connection<TokioIo<Stream>, Body>);

/// A connection that opens when it is needed, and closes after any failure.
pub struct Connection {
    servers: Endpoints,
    /// The index of the server.
    pub at: usize,
    credentials: Credentials,
    signing_keys: quorate_s3::SigningKeys,
    link: Option<HttpConnection>,
}

impl Connection {
    /// Makes a connection to the server at this index.
    pub fn new(servers: &Endpoints, at: usize, credentials: Credentials) -> Self {
        Self {
            servers: servers.clone(),
            at,
            credentials,
            signing_keys: Default::default(),
            link: None,
        }
    }

    /// The server's address.
    pub fn server(&self) -> &str {
        self.servers.address(self.at)
    }

    /// Connects unless the connection is open.
    pub async fn open(&mut self) -> io::Result<()> {
        if self.link.is_none() {
            let stream = TokioIo::new(self.servers.dial(self.at).await?);
            let link =
                http1::Builder::new().max_header_size(HEAD_BYTES_MAX).handshake(stream).await;
            self.link = Some(link.map_err(explain)?);
        }
        Ok(())
    }

    /// Creates a bucket unless it exists.
    pub async fn ensure_bucket(&mut self, bucket: &str) -> io::Result<()> {
        let path = format!("/{bucket}");
        if self.call("HEAD", &path, None, "").await?.status != 200 {
            self.call("PUT", &path, None, "").await?.success()?;
        }
        Ok(())
    }

    /// Sends a request with an optional header. The path must be encoded.
    pub async fn call(
        &mut self,
        method: &str,
        path: &str,
        header: Option<(&str, &str)>,
        body: impl Into<Bytes>,
    ) -> io::Result<Reply> {
        self.open().await?;
        let (mut sender, mut connection) = self.link.take().expect("it is open");
        let request = self.request(method, path, header, body.into())?;
        // Only this call drives the connection, so a call that is dropped closes it.
        let (reply, connection) = {
            let mut reply = pin!(exchange(&mut sender, request));
            tokio::select! {
                biased;
                reply = &mut reply => (reply, Some(connection)),
                _ = &mut connection => {
                    drop(connection);
                    (reply.await, None)
                }
            }
        };
        let is_reusable = reply.is_ok() && sender.is_ready();
        self.link = if is_reusable { connection.map(|it| (sender, it)) } else { None };
        reply.map_err(explain)
    }

    fn request(
        &self,
        method: &str,
        path: &str,
        header: Option<(&str, &str)>,
        body: Bytes,
    ) -> io::Result<http::Request<Body>> {
        let request =
            http::Request::builder().method(method).uri(path).header("host", self.server());
        let Credentials { id, secret, token, region } = &self.credentials;
        let token = token.as_deref().map(|token| ("x-amz-security-token", token));
        let request = header
            .into_iter()
            .chain(token)
            .fold(request, |it, (name, value)| it.header(name, value));
        let (mut head, ()) = request.body(()).map_err(io::Error::other)?.into_parts();
        quorate_s3::sign(
            &mut head,
            id,
            secret,
            region,
            unix_ms().cast_signed(),
            &self.signing_keys,
        )
        .map_err(|it| io::Error::other(it.message))?;
        // hyper states no length for an empty body, and S3 requires one.
        head.headers.insert(http::header::CONTENT_LENGTH, body.len().into());
        Ok(http::Request::from_parts(head, Full::new(body)))
    }
}

async fn exchange(
    sender: &mut SendRequest<Body>,
    request: http::Request<Body>,
) -> hyper::Result<Reply> {
    let (head, mut body) = sender.send_request(request).await?.into_parts();
    let mut start = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        start.extend_from_slice(&data[..data.len().min(KEPT_BYTES - start.len())]);
    }
    // Wait until the connection is idle or closed.
    _ = sender.ready().await;
    let etag = head.headers.get("etag").and_then(|it| it.to_str().ok()).unwrap_or_default();
    let text = start.utf8_chunks().next().map_or("", |part| part.valid());
    Ok(Reply { status: head.status.as_u16(), etag: etag.into(), text: text.into() })
}

fn explain(error: hyper::Error) -> io::Error {
    match error.source().and_then(|it| it.downcast_ref::<io::Error>()) {
        // Keep TLS errors intact, because callers check for them.
        Some(cause) => match cause.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
            Some(tls) => io::Error::new(cause.kind(), tls.clone()),
            None => io::Error::new(cause.kind(), cause.to_string()),
        },
        None if error.is_parse() => io::Error::other("the server does not speak HTTP"),
        None => {
            io::Error::new(io::ErrorKind::ConnectionAborted, "the server closed the connection")
        }
    }
}
