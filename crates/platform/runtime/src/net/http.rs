//! The HTTP/1.1 server that every HTTP port uses, and the checks that they apply to requests.

use std::error::Error;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderMap};
use hyper::server::conn::http1::{Builder, Connection};
use hyper::service::HttpService;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// The settings that vary between HTTP ports.
#[derive(Clone, Copy, Default)]
pub struct HttpOptions {
    /// How long a client may take to send a request's head, if there is a limit.
    pub idle_max: Option<Duration>,
    /// The size limit for a request's head, and for each read of its body.
    pub buffer_bytes_max: Option<usize>,
    /// Whether the end of a client's input cancels its request. Otherwise the client may half-close
    /// the connection after its last request, which is common in scripts that use `nc`.
    pub eof_cancels: bool,
    /// Whether header names are written like `Content-Length`.
    pub title_case: bool,
}

/// Returns the future that serves one connection.
pub fn serve<I, S>(stream: I, options: HttpOptions, service: S) -> Connection<TokioIo<I>, S>
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: HttpService<Incoming, ResBody: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static>,
{
    let mut http = Builder::new();
    http.timer(super::idle_timer::IdleTimer::default()).header_read_timeout(options.idle_max);
    http.half_close(!options.eof_cancels).title_case_headers(options.title_case);
    if let Some(max) = options.buffer_bytes_max {
        http.max_buf_size(max);
    }
    http.serve_connection(TokioIo::new(stream), service)
}

/// Extracts the token from a request. It is either a bearer token or the password in HTTP Basic
/// authentication, in which case the user name is ignored.
pub fn token_of(headers: &HeaderMap) -> Option<String> {
    let (scheme, value) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(value.trim().to_owned());
    }
    let decoded = BASE64.decode(value.trim()).unwrap_or_default();
    let pair = String::from_utf8(decoded).unwrap_or_default();
    Some(pair.split_once(':').map(|(_, password)| password.to_owned()).unwrap_or_default())
}

/// Returns an error message if a browser sent the request from another site. Use this check on
/// ports that accept any host name. Requests without an Origin header pass, because only browsers
/// send that header.
pub fn cross_origin_error(headers: &HeaderMap, names: &[String]) -> Option<&'static str> {
    headers.get(header::ORIGIN).and_then(|_| cross_site_error(headers, names))
}

/// Returns an error message if the request comes from another site or may be a DNS rebinding
/// attack. The Host header must be an IP address, `localhost` or one of `names`.
pub fn cross_site_error(headers: &HeaderMap, names: &[String]) -> Option<&'static str> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let text_of = |name| headers.get(name).map_or("", |value| value.to_str().unwrap_or_default());
    let host = text(header::HOST).unwrap_or_default();
    if !host.is_empty() && !is_ours(host_name(host), names) {
        return Some("the Host header is neither an address, nor localhost, nor in `admin_names`");
    }
    // Requests for images and frames have no Origin header, so check their Fetch Metadata headers
    // instead. A user may still follow a link from another site.
    let elsewhere = matches!(text_of("sec-fetch-site"), "cross-site" | "same-site");
    if elsewhere && text_of("sec-fetch-mode") != "navigate" {
        return Some("the request was made by a page of another site");
    }
    let origin = text(header::ORIGIN).map(|origin| origin.split("//").last().unwrap_or_default());
    match origin {
        Some(origin) if origin != host => Some("the request was made by a page of another site"),
        _ => None,
    }
}

fn host_name(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

fn is_ours(name: &str, names: &[String]) -> bool {
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost")
        || address.parse::<std::net::IpAddr>().is_ok()
        || names.iter().any(|own| own.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &str, origin: Option<&str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, origin.parse().unwrap());
        }
        headers
    }

    /// Requests with an unknown host name are refused, which prevents DNS rebinding.
    #[test]
    fn unknown_host_names_and_foreign_origins_are_refused() {
        let names = ["zk1.example".to_string()];
        for (host, origin, answered) in [
            ("localhost:8080", None, true),
            ("127.0.0.1:8080", None, true),
            ("10.0.0.7:8080", None, true),
            ("[::1]:8080", None, true),
            ("[::1]", None, true),
            ("zk1.example:8080", None, true),
            ("evil.example:8080", None, false),
            ("localhost:8080", Some("http://localhost:8080"), true),
            ("localhost:8080", Some("http://evil.example"), false),
            ("localhost:8080", Some("null"), false),
        ] {
            let refused = cross_site_error(&headers(host, origin), &names);
            assert_eq!(refused.is_none(), answered, "{host} from {origin:?}");
        }
    }

    /// Another site can link to the admin port's pages, but cannot embed them in an image or a
    /// frame.
    #[test]
    fn cross_site_requests_are_refused_except_navigation() {
        for (site, mode, answered) in [
            ("same-origin", "cors", true),
            ("none", "navigate", true),
            ("cross-site", "navigate", true),
            ("cross-site", "no-cors", false),
            ("same-site", "cors", false),
        ] {
            let mut headers = headers("localhost:8080", None);
            headers.insert("sec-fetch-site", site.parse().unwrap());
            headers.insert("sec-fetch-mode", mode.parse().unwrap());
            assert_eq!(cross_site_error(&headers, &[]).is_none(), answered, "{site} {mode}");
        }
    }
}
