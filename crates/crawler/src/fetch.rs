//! Fetches one URL, with address checks and a timeout.

use std::io::{self, Read};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use http::StatusCode;
use quorate_client::{Tls, through};
use quorate_http1::{Connection, Head};
use rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;
use url::{Position, Url};

use crate::AGENT;
use crate::content::{ACCEPTED_CODINGS, Content, Download, Purpose};
use crate::scope::{Scope, canonical};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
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
        let location = self.headers.all("location").next();
        let location = location.filter(|_| matches!(self.status.as_u16(), 300..=303 | 307 | 308));
        from.join(location?).ok().map(canonical)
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
    let url = url.clone();
    let _cancel = ShutDownOnDrop(socket.try_clone().map_err(FetchError::Connect)?);
    let exchange = tokio::task::spawn_blocking(move || {
        let mut response = get(socket, &url)?;
        let status = StatusCode::from_u16(response.status).map_err(io::Error::other)?;
        let headers = Headers(response.headers().to_vec());
        let is_whole = status.is_success() && !matches!(response.status, 204..=206);
        let body = is_whole.then(|| read(&headers, &mut response)).transpose()?;
        Ok(Response { status, headers, body })
    });
    let late = || io::Error::new(io::ErrorKind::TimedOut, "the request timed out");
    let ended = timeout(REQUEST_TIMEOUT, exchange).await.map_err(|_| late());
    ended.and_then(|joined| joined?).map_err(FetchError::Exchange)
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
async fn connect(scope: &Scope, url: &Url) -> Result<TcpStream, FetchError> {
    let host = host_of(url);
    let port = url.port_or_known_default().unwrap_or(80);
    let addresses = tokio::net::lookup_host((host, port)).await.map_err(FetchError::Connect)?;
    let mut error =
        FetchError::Forbidden(format!("{host} has a private address; --host allows it"));
    for address in addresses.filter(|address| scope.allows(url, address.ip())) {
        let connected = timeout(CONNECT_TIMEOUT, tokio::net::TcpStream::connect(address)).await;
        error = FetchError::Connect(match connected {
            Ok(Ok(socket)) => return socket.into_std().map_err(FetchError::Connect),
            Ok(Err(error)) => error,
            Err(_) => io::Error::new(io::ErrorKind::TimedOut, "the connection timed out"),
        });
    }
    Err(error)
}

fn get(socket: TcpStream, url: &Url) -> io::Result<quorate_http1::Response> {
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
            .with("Accept", "text/html, application/xhtml+xml, */*;q=0.8")
            .with("Accept-Encoding", ACCEPTED_CODINGS)
            .with("Connection", "close");
    let sent = connection.send(&head.encode());
    connection.receive(sent)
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
    use super::*;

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
