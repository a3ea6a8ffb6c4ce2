//! Fetches one URL, with address checks and a timeout. The client is hyper's, because `ureq` refuses
//! the faulty heads that browsers accept.

use std::error::Error;
use std::io::{self, ErrorKind, Read};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use http::{HeaderName, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::body::{Buf, Bytes, Incoming};
use hyper::client::conn::http1::Builder;
use hyper_util::rt::TokioIo;
use quorate_client::Stream;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use crate::AGENT;
use crate::content::{ACCEPTED_CODINGS, Content, Download, Purpose};
use crate::scope::{Scope, canonical};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_BYTES_MAX: usize = 256 << 10;
const HEADERS_MAX: usize = 4_096;
/// A longer `Retry-After` is shortened to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 3600);

static SYSTEM_TRUST: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth())
});

/// The header fields of a response.
pub(crate) struct Headers(pub(crate) Vec<(String, String)>);

impl Headers {
    /// The values of all fields with this name.
    pub(crate) fn all<'a>(&'a self, name: &'static str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.0.iter().filter(move |it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1.trim())
    }

    /// How long the server asks to wait (RFC 9110, 10.2.3). A date is compared with the server's own
    /// clock if the response has one.
    pub(crate) fn retry_after(&self, now: SystemTime) -> Option<Duration> {
        let date = |text| httpdate::parse_http_date(text).ok();
        let value = self.all("retry-after").next()?;
        let pause = match value.parse::<f64>() {
            Ok(seconds) => Duration::try_from_secs_f64(seconds.clamp(0.0, 1e9)).ok()?,
            Err(_) => {
                let now = self.all("date").next().and_then(date).unwrap_or(now);
                date(value)?.duration_since(now).unwrap_or_default()
            }
        };
        Some(pause.min(RETRY_AFTER_MAX))
    }
}

/// A server's answer.
pub(crate) struct Response<B> {
    pub(crate) status: StatusCode,
    pub(crate) headers: Headers,
    /// The body, if the status says that it is the whole resource.
    pub(crate) body: Option<B>,
}

impl<B> Response<B> {
    /// The target, if the response is a redirect with a valid one.
    pub(crate) fn redirect(&self, from: &Url) -> Option<Url> {
        if !matches!(self.status.as_u16(), 300..=303 | 307 | 308) {
            return None;
        }
        let location = self.headers.all("location").next()?;
        from.join(location).ok().map(canonical)
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_unavailable(&self) -> bool {
        matches!(self.status.as_u16(), 408 | 425 | 429 | 500 | 502..=504 | 506..)
    }
}

/// Why a request has no response.
#[derive(Debug)]
pub(crate) enum FetchError {
    /// The address is private, and the scope does not allow it.
    Forbidden(String),
    /// The server could not be reached.
    Connect(io::Error),
    /// The response is incomplete, or cannot be decoded.
    Exchange(io::Error),
}

/// Sends a GET request. `read` runs on another thread, and reads the body of a successful response.
pub(crate) async fn fetch<B: Send + 'static>(
    scope: &Scope,
    url: &Url,
    read: impl FnOnce(&Headers, &mut dyn Read) -> io::Result<B> + Send + 'static,
) -> Result<Response<B>, FetchError> {
    let socket = connect(scope, url).await?;
    let exchange = async {
        // Dropping the task closes the connection, which also ends `read`.
        let mut task = JoinSet::new();
        let (head, body) = get(socket, url, &mut task).await?.into_parts();
        let field = |(name, value): (&HeaderName, &HeaderValue)| {
            (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into())
        };
        let (status, headers) = (head.status, Headers(head.headers.iter().map(field).collect()));
        let is_whole = status.is_success() && !matches!(status.as_u16(), 204..=206);
        let mut body = BlockingBody { runtime: Handle::current(), body, unread: Bytes::new() };
        let reading = spawn_blocking(move || {
            let body = is_whole.then(|| read(&headers, &mut body)).transpose()?;
            Ok(Response { status, headers, body })
        });
        reading.await?
    };
    let late = |_| Err(io::Error::new(ErrorKind::TimedOut, "the request timed out"));
    timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(late).map_err(FetchError::Exchange)
}

/// A body for a thread that may block.
struct BlockingBody {
    runtime: Handle,
    body: Incoming,
    unread: Bytes,
}

impl Read for BlockingBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(frame) = self.runtime.block_on(self.body.frame()) else { return Ok(0) };
            self.unread = frame.map_err(explain)?.into_data().unwrap_or_default();
        }
        (&mut self.unread).reader().read(buffer)
    }
}

fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Resolves the URL's host, checks the address and connects to that exact address. A second DNS
/// lookup could return a different, unchecked address.
async fn connect(scope: &Scope, url: &Url) -> Result<TcpStream, FetchError> {
    let host = host_of(url);
    let port = url.port_or_known_default().unwrap_or(80);
    let addresses = tokio::net::lookup_host((host, port)).await.map_err(FetchError::Connect)?;
    let mut error =
        FetchError::Forbidden(format!("{host} has a private address; --host allows it"));
    for address in addresses.filter(|address| scope.allows(url, address.ip())) {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        error = FetchError::Connect(match connected {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(error)) => error,
            Err(_) => io::Error::new(ErrorKind::TimedOut, "the connection timed out"),
        });
    }
    Err(error)
}

/// Sends the request, and reads the head of the response. `task` drives the connection.
async fn get(
    socket: TcpStream,
    url: &Url,
    task: &mut JoinSet<hyper::Result<()>>,
) -> io::Result<http::Response<Incoming>> {
    socket.set_nodelay(true)?;
    let stream = if url.scheme() == "https" {
        let name = host_of(url).to_owned().try_into().map_err(io::Error::other)?;
        Stream::Tls(Box::new(TlsConnector::from(SYSTEM_TRUST.clone()).connect(name, socket).await?))
    } else {
        Stream::Plain(socket)
    };
    let handshake = Builder::new()
        .title_case_headers(true)
        .max_header_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        // A client must accept folded lines (RFC 9112, 5.2). Browsers also accept the other faults.
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(explain)?;
    let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
        .header("host", &url[Position::BeforeHost..Position::AfterPort])
        .header("user-agent", format!("{AGENT}/{}", env!("CARGO_PKG_VERSION")))
        .header("accept", "text/html, application/xhtml+xml, */*;q=0.8")
        .header("accept-encoding", ACCEPTED_CODINGS)
        .header("connection", "close")
        .body(Empty::<Bytes>::new());
    let response = sender.send_request(request.map_err(io::Error::other)?);
    task.spawn(connection);
    response.await.map_err(explain)
}

fn explain(error: hyper::Error) -> io::Error {
    match error.source().and_then(|it| it.downcast_ref::<io::Error>()) {
        _ if error.is_parse() => {
            io::Error::new(ErrorKind::InvalidData, "the reply is not valid HTTP")
        }
        Some(cause) if cause.kind() != ErrorKind::UnexpectedEof => {
            // The caller looks for the errors of TLS.
            match cause.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
                Some(tls) => io::Error::new(cause.kind(), tls.clone()),
                None => io::Error::new(cause.kind(), cause.to_string()),
            }
        }
        _ => io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection"),
    }
}

/// Fetches a page and returns the links that point to the same host. A redirect is treated as a
/// link.
///
/// This function blocks. It is meant for the lessons in `examples/crawler`, and does not read `robots.txt`.
pub fn links_of(url: &Url) -> io::Result<Vec<Url>> {
    let scope = Scope::of(url.clone());
    let wanted = Purpose { page_bytes_max: 4 << 20, may_be_sitemap: false };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let fetched = fetch(&scope, url, move |headers, body| Download::read(headers, body, wanted));
    let response = runtime.block_on(fetched).map_err(|error| match error {
        FetchError::Forbidden(cause) => io::Error::other(cause),
        FetchError::Connect(error) | FetchError::Exchange(error) => error,
    })?;
    let links = match (response.redirect(url), response.body) {
        (Some(target), _) => [target].into(),
        (None, Some(body)) => match body.parse(url, &response.headers) {
            Content::Page(page) => page.links,
            _ => [].into(),
        },
        (None, None) => return Err(io::Error::other(response.status.to_string())),
    };
    Ok(links.into_iter().filter(|link| scope.contains(link)).collect())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// Fetches the raw body from a server that sends this reply.
    async fn body_of(reply: String) -> io::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url: Url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        std::thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            BufReader::new(&client).lines().find(|it| it.as_ref().unwrap().is_empty());
            _ = client.write_all(reply.as_bytes());
        });
        match fetch(&Scope::of(url.clone()), &url, |_, body| io::read_to_string(body)).await {
            Ok(response) => Ok(response.body.unwrap()),
            Err(FetchError::Exchange(error)) => Err(error),
            Err(error) => panic!("{error:?}"),
        }
    }

    #[tokio::test]
    async fn unusual_heads_are_read_as_browsers_read_them() {
        let many = "Set-Cookie: a=b\r\n".repeat(300) + "Content-Length: 5";
        for (fields, body) in [
            ("Content-Length: 5, 5\r\nContent-Length: 5", "hello!"),
            ("Link: <a>,\r\n <b>\r\nContent-Length : 5", "hello!"),
            ("no colon\r\nContent-Length: 5", "hello!"),
            (&many, "hello!"),
            ("Transfer-Encoding: gzip, Chunked", "5\r\nhello\r\n0\r\n\r\n"),
            ("Transfer-Encoding: gzip\r\nContent-Length: 1", "hello"),
        ] {
            let text = body_of(format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{body}")).await;
            assert_eq!(text.unwrap(), "hello", "{fields:.60}");
        }
    }

    #[tokio::test]
    async fn truncated_replies_and_other_protocols_are_errors() {
        let long = format!("HTTP/1.1 200 OK\r\nLink: {}\r\n\r\n", "a".repeat(HEAD_BYTES_MAX));
        for (reply, cause) in [
            ("HTTP/1.1 200", "closed"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe", "closed"),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhe\r\n", "closed"),
            ("-ERR unknown command\r\n", "not valid HTTP"),
            (&long, "not valid HTTP"),
        ] {
            let error = body_of(reply.into()).await.unwrap_err();
            assert!(error.to_string().contains(cause), "{reply:.40}: {error}");
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_in_any_of_the_three_formats() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:30 GMT").unwrap();
        for (value, server_clock, seconds) in [
            ("120", "", Some(120)),
            (" 0 ", "", Some(0)),
            ("99999999999999999999999", "", Some(24 * 3600)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", "", Some(7)),
            ("Sunday, 06-Nov-94 08:49:37 GMT", "", Some(7)),
            ("Sun Nov  6 08:49:37 1994", "", Some(7)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", "", Some(0)),
            ("Sun, 06 Nov 1994 08:00:09 GMT", "Sun, 06 Nov 1994 08:00:00 GMT", Some(9)),
            ("soon", "", None),
            ("NaN", "", None),
        ] {
            let fields = [("Retry-After", value), ("Date", server_clock)];
            let headers = Headers(fields.map(|(name, value)| (name.into(), value.into())).into());
            assert_eq!(headers.retry_after(now).map(|it| it.as_secs()), seconds, "{value}");
        }
    }
}
