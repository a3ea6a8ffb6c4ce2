//! A minimal S3 client for load generators and testers. It never retries.

use std::io;

use bytes::BytesMut;
use quorate_client::Stream;
use quorate_runtime::os::unix_ms;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::failure::{Failure, Kind};
use crate::servers::Endpoints;

const READ_BYTES: usize = 256 << 10;
/// The limit on a response's head, and on the part of its body that is kept.
const KEPT_BYTES: usize = 64 << 10;

/// The access key and the region, from the variables that AWS's tools use.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The access key.
    pub id: String,
    /// Its secret.
    pub secret: String,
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
        Ok(Self { id: read("AWS_ACCESS_KEY_ID")?, secret: read("AWS_SECRET_ACCESS_KEY")?, region })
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

/// A connection that opens when it is needed, and closes after any failure.
pub struct Connection {
    servers: Endpoints,
    /// The index of the server.
    pub at: usize,
    credentials: Credentials,
    signing_keys: quorate_s3::SigningKeys,
    stream: Option<Stream>,
    input: BytesMut,
}

impl Connection {
    /// Makes a connection to the server at this index.
    pub fn new(servers: &Endpoints, at: usize, credentials: Credentials) -> Self {
        Self {
            servers: servers.clone(),
            at,
            credentials,
            signing_keys: Default::default(),
            stream: None,
            input: BytesMut::new(),
        }
    }

    /// The server's address.
    pub fn server(&self) -> &str {
        self.servers.address(self.at)
    }

    /// Connects unless the connection is open.
    pub async fn open(&mut self) -> io::Result<()> {
        if self.stream.is_none() {
            self.stream = Some(self.servers.dial(self.at).await?);
        }
        Ok(())
    }

    /// Creates a bucket unless it exists.
    pub async fn ensure_bucket(&mut self, bucket: &str) -> io::Result<()> {
        let path = format!("/{bucket}");
        if self.call("HEAD", &path, None, &[]).await?.status != 200 {
            self.call("PUT", &path, None, &[]).await?.success()?;
        }
        Ok(())
    }

    /// Sends a request with an optional header. The path must be encoded.
    pub async fn call(
        &mut self,
        method: &str,
        path: &str,
        header: Option<(&str, &str)>,
        body: &[u8],
    ) -> io::Result<Reply> {
        self.open().await?;
        let mut stream = self.stream.take().expect("it is open");
        let head = self.head(method, path, header, body.len())?;
        let (first, rest) = body.split_at(body.len().min(KEPT_BYTES));
        stream.write_all(&[&head, first].concat()).await?;
        stream.write_all(rest).await?;
        stream.flush().await?;
        self.input.clear();
        let (reply, is_reusable) = self.receive(&mut stream, method == "HEAD").await?;
        self.stream = is_reusable.then_some(stream);
        Ok(reply)
    }

    fn head(
        &self,
        method: &str,
        path: &str,
        header: Option<(&str, &str)>,
        length: usize,
    ) -> io::Result<Vec<u8>> {
        let request =
            http::Request::builder().method(method).uri(path).header("host", self.server());
        let request = header.into_iter().fold(request, |it, (name, value)| it.header(name, value));
        let (mut head, ()) = request.body(()).map_err(io::Error::other)?.into_parts();
        let Credentials { id, secret, region } = &self.credentials;
        quorate_s3::sign(
            &mut head,
            id,
            secret,
            region,
            unix_ms().cast_signed(),
            &self.signing_keys,
        )
        .map_err(|it| io::Error::other(it.message))?;
        let mut text =
            format!("{method} {path} HTTP/1.1\r\ncontent-length: {length}\r\n").into_bytes();
        for (name, value) in &head.headers {
            text.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        text.extend(b"\r\n");
        Ok(text)
    }

    async fn fill(&mut self, stream: &mut Stream) -> io::Result<usize> {
        self.input.reserve(READ_BYTES);
        match stream.read_buf(&mut self.input).await? {
            0 => Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the server closed the connection",
            )),
            count => Ok(count),
        }
    }

    /// Also returns whether the connection can take another request. A body without a length is not read.
    async fn receive(&mut self, stream: &mut Stream, is_head: bool) -> io::Result<(Reply, bool)> {
        let (start, mut reply, length, closes) = loop {
            self.fill(stream).await?;
            let mut headers = [httparse::EMPTY_HEADER; 64];
            let mut head = httparse::Response::new(&mut headers);
            if let httparse::Status::Complete(start) =
                head.parse(&self.input).map_err(io::Error::other)?
            {
                let header = |name| {
                    str::from_utf8(
                        head.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name))?.value,
                    )
                    .ok()
                };
                let reply = Reply {
                    status: head.code.unwrap_or(0),
                    etag: header("etag").unwrap_or_default().into(),
                    text: String::new(),
                };
                let length = if is_head || reply.status == 204 {
                    Some(0)
                } else {
                    header("content-length").and_then(|it| it.parse::<usize>().ok())
                };
                break (start, reply, length, header("connection") == Some("close"));
            }
            if self.input.len() > KEPT_BYTES {
                return Err(io::Error::other("the server does not speak HTTP"));
            }
        };
        let mut received = self.input.len() - start;
        while received < length.unwrap_or(0) {
            self.input.truncate(start + KEPT_BYTES);
            received += self.fill(stream).await?;
        }
        let mut parts = self.input[start..][..received.min(1_000)].utf8_chunks();
        reply.text = parts.next().map_or("", |part| part.valid()).into();
        Ok((reply, length.is_some() && !closes))
    }
}
