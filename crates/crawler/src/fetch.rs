//! Fetches one URL, with address checks, a size limit and a timeout.

use std::io::{self, Read};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use http::StatusCode;
use quorate_client::{Tls, through};
use quorate_http1::{Connection, Head};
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
    let socket = connect(scope, url).await?;
    let _cancel = ShutDownOnDrop(socket.try_clone()?);
    let url = url.clone();
    let exchange = tokio::task::spawn_blocking(move || get(socket, &url, bytes_max));
    timeout(REQUEST_TIMEOUT, exchange).await??.map_err(io::Error::other)
}

/// Ends the blocking exchange on a socket when its caller stops waiting.
struct ShutDownOnDrop(TcpStream);

impl Drop for ShutDownOnDrop {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

fn host_of(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Resolves the URL's host, checks the address and connects to that exact address. A second DNS
/// lookup could return a different, unchecked address.
async fn connect(scope: &Scope, url: &Url) -> io::Result<TcpStream> {
    let host = host_of(url);
    let addresses =
        tokio::net::lookup_host((host, url.port_or_known_default().unwrap_or(80))).await?;
    let refusal = format!("{host} has a private address; --host allows it");
    let mut error = io::Error::new(io::ErrorKind::PermissionDenied, refusal);
    for address in addresses.filter(|address| scope.allows(url, address.ip())) {
        error = match timeout(CONNECT_TIMEOUT, tokio::net::TcpStream::connect(address)).await {
            Ok(Ok(socket)) => return socket.into_std(),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
    }
    Err(error)
}

fn get(socket: TcpStream, url: &Url, bytes_max: usize) -> io::Result<Response> {
    socket.set_nonblocking(false)?;
    socket.set_nodelay(true)?;
    let tls = (url.scheme() == "https").then(|| Tls {
        config: SYSTEM_TRUST.clone(),
        name: host_of(url).to_owned().try_into().ok(),
    });
    let address = socket.peer_addr()?.to_string();
    let mut connection = Connection::new(through(tls.as_ref(), &address, socket)?)?;
    let target = &url[Position::BeforePath..Position::AfterQuery];
    let head =
        Head::new(format_args!("GET {target}"), &url[Position::BeforeHost..Position::AfterPort])
            .with("User-Agent", &format!("{AGENT}/{}", env!("CARGO_PKG_VERSION")))
            .with("Accept-Encoding", "identity");
    let sent = connection.send(&head.encode());
    let (mut response, mut body) = (connection.receive(sent)?, Vec::new());
    response.by_ref().take((bytes_max as u64).saturating_add(1)).read_to_end(&mut body)?;
    let status = StatusCode::from_u16(response.status).map_err(io::Error::other)?;
    let header = |name| response.header(name);
    let location = header("location").filter(|_| status.is_redirection());
    let content_type = header("content-type").unwrap_or("text/html").to_ascii_lowercase();
    Ok(Response {
        status,
        redirect: location.and_then(|location| url.join(location).ok()).map(canonical),
        retry_after: header("retry-after").and_then(|it| it.parse().ok()).map(Duration::from_secs),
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
