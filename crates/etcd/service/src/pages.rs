//! Routes plain HTTP requests to health checks, metrics, `/version` and the gateway.

use std::rc::Rc;

use hyper::header::{ALLOW, HeaderValue, LOCATION};
use hyper::{Method, Request, Response, StatusCode};
use quorate_etcd::Code;
use quorate_etcd::grpc::{Status, unescape};

use super::api::Api;
use super::body::{Body, json, plain};
use super::upload::Upload;
use super::{ETCD_MINOR, ETCD_VERSION, gateway, metrics, probes, websocket};

/// The response to a malformed request.
pub(super) fn bad_request(error: &dyn std::fmt::Display) -> Response<Body> {
    plain(StatusCode::BAD_REQUEST, format!("{error}\n"))
}

/// Answers one request that is not gRPC.
pub(super) async fn answer(api: Rc<Api>, request: Request<Upload>) -> Response<Body> {
    match early(&api, &request) {
        Some(response) => response,
        None => route(api, request).await,
    }
}

/// Handles requests that are answered before routing: cross-site requests, OPTIONS requests and
/// requests with non-canonical paths.
pub(super) fn early(api: &Api, request: &Request<Upload>) -> Option<Response<Body>> {
    let headers = request.headers();
    let uri = request.uri();
    if let Some(cause) = quorate_runtime::net::http::cross_origin_error(headers, &api.info.names)
        && !websocket::is_from_client_library(headers)
    {
        return Some(plain(StatusCode::FORBIDDEN, cause));
    }
    // Accept OPTIONS on any path, because HAProxy uses it for its default health check.
    if request.method() == Method::OPTIONS {
        return Some(Response::new(Body::Whole(None)));
    }
    let clean = clean(uri.path());
    (clean != uri.path()).then(|| redirect(&clean, uri.query()))
}

/// Normalizes a path by removing empty segments and resolving `.` and `..`. The result never goes
/// above the root.
fn clean(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match &*unescape(segment) {
            "" | "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    let end = if path.ends_with('/') && !kept.is_empty() { "/" } else { "" };
    format!("/{}{end}", kept.join("/"))
}

/// Builds a redirect. As in etcd, the status is 307, so the client keeps the same method and body.
fn redirect(path: &str, query: Option<&str>) -> Response<Body> {
    let query = query.map_or(String::new(), |query| format!("?{query}"));
    let mut response = plain(StatusCode::TEMPORARY_REDIRECT, "");
    if let Ok(location) = HeaderValue::try_from(path.to_string() + &query) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// Dispatches a request to the handler for its path.
pub(super) async fn route(api: Rc<Api>, request: Request<Upload>) -> Response<Body> {
    let path = unescape(request.uri().path());
    let refused = |code, text| gateway::refused(&Status::new(code, text));
    match (gateway::method(&path), request.method()) {
        (Some(method), &Method::POST) => gateway::answer(api, method, request).await,
        (Some(_), _) => refused(Code::Unimplemented, "Method Not Allowed"),
        (None, _) if gateway::is_call(&path) => refused(Code::NotFound, "Not Found"),
        (None, _) => page(&api, &path, &request).await,
    }
}

async fn page(api: &Api, path: &str, request: &Request<Upload>) -> Response<Body> {
    let is_known = matches!(path, "/health" | "/version") || probes::is_probe(path);
    let query = request.uri().query().unwrap_or_default();
    // Clients ask for the version before they log in, and load balancers cannot log in.
    if !matches!(path, "/health" | "/version")
        && let Err(refusal) = gateway::check_user(request)
    {
        return gateway::refused(&refusal.into());
    }
    match path {
        // etcd accepts any method here.
        "/metrics" => metrics::answer(api).await,
        _ if !is_known => plain(StatusCode::NOT_FOUND, "404 page not found\n"),
        _ if !matches!(*request.method(), Method::GET | Method::HEAD) => not_allowed(),
        "/health" => probes::health(api, query).await,
        "/version" => version(),
        _ => probes::run_checks(api, path, query).await,
    }
}

fn not_allowed() -> Response<Body> {
    let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}

fn version() -> Response<Body> {
    let text = serde_json::json!({
        "etcdserver": ETCD_VERSION, "etcdcluster": ETCD_MINOR, "storage": ETCD_MINOR,
    });
    json(StatusCode::OK, Body::text(text.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-8: requests are routed correctly even if the client's base URL has a trailing slash.
    #[test]
    fn paths_are_cleaned() {
        for (path, expected) in [
            ("//v3/kv/range", "/v3/kv/range"),
            ("/v3//kv/./range", "/v3/kv/range"),
            ("/x/../health", "/health"),
            ("/%2e%2e/health", "/health"),
            ("/../..", "/"),
            ("//", "/"),
        ] {
            assert_eq!(clean(path), expected, "{path}");
        }
        for path in ["/", "/health", "/health/", "/v3/kv%2frange", "/a.b/..c"] {
            assert_eq!(clean(path), path);
        }
    }
}
