//! Fetches one URL, with address checks, a size limit and a timeout.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT_ENCODING, CONTENT_TYPE, HOST, LOCATION, RETRY_AFTER, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_client::{Stream, Tls};
use rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;
use url::{Position, Url};

use crate::AGENT;
use crate::page::{Page, decode};
use crate::scope::{Scope, canonical};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

static SYSTEM_TRUST: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth())
});

/// A server's answer.
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) redirect: Option<Url>,
    pub(crate) retry_after: Option<Duration>,
    /// The content type, in lower case.
    pub(crate) content_type: String,
    pub(crate) body: String,
    /// Whether the body was truncated at the size limit.
    pub(crate) is_cut: bool,
}

impl Response {
    /// Whether the server is temporarily unavailable.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.status.is_server_error() || self.status == StatusCode::TOO_MANY_REQUESTS
    }
}

/// Sends a GET request. Fails with `PermissionDenied` if the address is private and the scope does
/// not allow it.
pub(crate) async fn fetch(scope: &Scope, url: &Url, bytes_max: usize) -> io::Result<Response> {
    let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
        .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(USER_AGENT, format!("{AGENT}/{}", env!("CARGO_PKG_VERSION")))
        .header(ACCEPT_ENCODING, "identity")
        .body(String::new())
        .map_err(io::Error::other)?;
    let stream = connect(scope, url).await?;
    let exchange = async {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        read(url, sender.send_request(request).await?, bytes_max).await
    };
    timeout(REQUEST_TIMEOUT, exchange).await?.map_err(io::Error::other)
}

/// Resolves the URL's host, checks the address and connects to that exact address. A second DNS
/// lookup could return a different, unchecked address.
async fn connect(scope: &Scope, url: &Url) -> io::Result<Stream> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let tls = (url.scheme() == "https")
        .then(|| Tls { config: SYSTEM_TRUST.clone(), name: host.to_owned().try_into().ok() });
    let addresses =
        tokio::net::lookup_host((host, url.port_or_known_default().unwrap_or(80))).await?;
    let refusal = format!("{host} has a private address; --host allows it");
    let mut error = io::Error::new(io::ErrorKind::PermissionDenied, refusal);
    for address in addresses.filter(|address| scope.allows(url, address.ip())) {
        error = match timeout(CONNECT_TIMEOUT, Stream::dial(address.to_string(), tls.clone())).await
        {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
    }
    Err(error)
}

async fn read(
    url: &Url,
    response: hyper::Response<Incoming>,
    bytes_max: usize,
) -> hyper::Result<Response> {
    let (head, mut incoming) = response.into_parts();
    let header = |name| head.headers.get(name).map(|it| String::from_utf8_lossy(it.as_bytes()));
    let mut body = Vec::new();
    while body.len() <= bytes_max
        && let Some(frame) = poll_fn(|context| Pin::new(&mut incoming).poll_frame(context)).await
    {
        body.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    let location = header(LOCATION).filter(|_| head.status.is_redirection());
    let content_type = header(CONTENT_TYPE).unwrap_or("text/html".into()).to_ascii_lowercase();
    Ok(Response {
        status: head.status,
        redirect: location.and_then(|location| url.join(&location).ok()).map(canonical),
        retry_after: header(RETRY_AFTER).and_then(|it| it.parse().ok()).map(Duration::from_secs),
        body: decode(&content_type, &body[..body.len().min(bytes_max)]),
        is_cut: body.len() > bytes_max,
        content_type,
    })
}

/// Fetches a page and returns the links that point to the same host. A redirect is treated as a
/// link.
///
/// This function blocks. It is meant for the lessons in `examples/crawler`, and does not read `robots.txt`.
pub fn links_of(url: &Url) -> io::Result<Vec<Url>> {
    let scope = Scope::of(url.clone());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let response = runtime.block_on(fetch(&scope, url, 4 << 20))?;
    let links = match response.redirect {
        Some(target) => [target].into(),
        None if response.status.is_success() => {
            Page::parse(url, &response.content_type, &response.body).links
        }
        None => return Err(io::Error::other(response.status.to_string())),
    };
    Ok(links.into_iter().filter(|link| scope.contains(link)).collect())
}
