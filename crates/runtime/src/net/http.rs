//! Checks that every HTTP port applies to its requests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::header::{self, HeaderMap};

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
