//! The JSON gateway, which exposes the gRPC API over plain HTTP using protobuf's JSON mapping. A
//! streaming response has one line of JSON per message.
//!
//! ```text
//! POST /v3/kv/put {"key":"Zm9v","value":"YmFy"}   is   /etcdserverpb.KV/Put
//! ```

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use hyper::{HeaderMap, Request, Response, StatusCode};
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use quorate_etcd::grpc::{Status, only_message, unescape};
use quorate_etcd::server::Context;
use quorate_etcd::{Buffers, Code, Refusal};
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_local};
use serde_json::json;

use super::admission::{Admission, request_bytes_max};
use super::api::Api;
use super::body::{self, Body, Encoding, Sender, Written, lines};
use super::grpc::context;
use super::json::{describe, parse, write};
use super::methods::{Kind, ROUTES};
use super::outgoing::Reply;
use super::reply_limit::with_permit;
use super::stopping::OpenResponse;
use super::streams;
use super::upload::{JsonMessages, Requests, Upload};

/// The prefix of HTTP headers that carry gRPC metadata. For example,
/// `Grpc-Metadata-hasleader: true` corresponds to gRPC's `hasleader`, which makes a call require a
/// leader.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// A reply of at most this size is converted to JSON on its connection's thread.
const QUICK_BYTES: usize = 128 << 10;

/// Strips the version prefix. Returns `None` if the path has none.
fn route(path: &str) -> Option<&str> {
    ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|version| path.strip_prefix(version))
}

/// Whether a path starts with the gateway's prefix, regardless of whether it names an existing
/// method.
pub(super) fn is_call(path: &str) -> bool {
    route(path).is_some()
}

/// The gRPC method for a gateway path.
pub(super) fn method(path: &str) -> Option<&'static str> {
    let rest = route(path)?;
    ROUTES.iter().find(|(path, _)| *path == rest).map(|(_, method)| *method)
}

/// Whether a call can stay open indefinitely. `has_length` is true if the length of the request body is known.
pub(super) fn may_wait(path: &str, has_length: bool) -> bool {
    match route(&unescape(path)) {
        Some("watch" | "lock/lock" | "election/campaign" | "election/observe") => true,
        Some("lease/keepalive") => !has_length,
        _ => false,
    }
}

/// Answers one call.
pub(super) async fn answer(
    api: Rc<Api>,
    method: &'static str,
    request: Request<Upload>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let _open = api.stopping.open_response();
    match call(api, method, &head, body).await {
        Ok(response) => response,
        Err(status) => refused(&status),
    }
}

/// An error response in the gateway's format.
pub(super) fn refused(status: &Status) -> Response<Body> {
    let code = status.code as u8;
    let message = crate::outage::explain(status);
    let text = json!({ "error": message, "code": code, "message": message });
    body::json(http_code(status.code), Body::text(text.to_string()))
}

async fn call(
    api: Rc<Api>,
    method: &'static str,
    head: &hyper::http::request::Parts,
    upload: Upload,
) -> Result<Response<Body>, Status> {
    let context = context(metadata(&head.headers))?;
    let admission = head.extensions.get::<Arc<Admission>>();
    let context = match admission {
        Some(admission) => admission.identify(method, context)?,
        None if api.info.users.is_some() => return Err(Refusal::PermissionDenied.into()),
        None => context,
    };
    let described = describe(method)?;
    if let Some(kind) = Kind::of(method) {
        if let Some(admission) = admission {
            admission.confirm(method, None, &context).await?;
        }
        return stream(api, kind, context, &described, upload).await;
    }
    let requests = &api.shared.memory.requests;
    let text = upload.whole(request_bytes_max(&context, text_bytes_max(&api)), requests).await?;
    let message = requests.hold(0).attach(parse(&text, &described.input(), requests)?);
    drop(text);
    if let Some(admission) = admission {
        admission.note_login(method, Some(&message));
        admission.confirm(method, Some(&message), &context).await?;
    }
    let reply = api.unary(method, &context, message);
    let Reply { framed, permit, .. } = match method.rsplit('/').next() {
        Some("Lock" | "Campaign") => api.stopping.unless_stopped(reply).await??,
        _ => reply.await?,
    };
    let message = only_message(&framed).unwrap_or_default();
    let text = to_json(&api, described.output(), message).await?;
    Ok(body::json(StatusCode::OK, Body::text(with_permit(text, permit))))
}

/// Converts a reply to JSON, and counts its memory until the result is dropped. Converting a large reply is
/// slow and needs several times its size, so only a few are converted at once, on other threads.
async fn to_json(api: &Api, kind: MessageDescriptor, message: Bytes) -> Result<Bytes, Status> {
    let held = api.shared.memory.replies.hold(3 * message.len());
    if message.len() <= QUICK_BYTES {
        return Ok(held.attach(write(&kind, message)?.into()));
    }
    let permit = api.shared.conversions.clone().acquire_owned().await;
    let converted = spawn_blocking(move || {
        let text = write(&kind, message);
        drop(permit);
        Ok(held.attach(text?.into()))
    });
    converted.await.map_err(|_| Refusal::Stopped)?
}

/// Answers a streaming call. The response headers are delayed until the first message is ready, so
/// that a refused call can get an HTTP error status.
async fn stream(
    api: Rc<Api>,
    kind: Kind,
    context: Context,
    described: &MethodDescriptor,
    upload: Upload,
) -> Result<Response<Body>, Status> {
    let requests = JsonMessages::new(
        upload,
        described.input(),
        text_bytes_max(&api),
        api.shared.memory.requests.clone(),
    );
    let encoding = Box::new(JsonLines {
        kind: described.output(),
        memory: api.shared.memory.events.clone(),
        _open: api.stopping.open_response(),
    });
    let (out, messages) = lines();
    let requests = Requests::Json(requests);
    spawn_local(async move {
        let served =
            streams::serve(api.clone(), kind, context, requests, Sender::JsonLines(out.clone()));
        if let Err(stopped) = api.stopping.unless_stopped(served).await {
            let _ = out.send(Err(stopped)).await; // the client may have gone
        }
    });
    let written = Written::begin(messages, encoding).await?;
    Ok(body::json(StatusCode::OK, Body::Stream(written)))
}

/// The size limit of a JSON request. It leaves room for the overhead of base64 encoding and field
/// names.
pub(super) fn text_bytes_max(api: &Api) -> usize {
    2 * api.info.limits.get().request_bytes_max
}

/// Fails unless a request comes from a user, if the cluster has users.
pub(super) fn check_user<B>(request: &Request<B>) -> Result<(), Refusal> {
    let Some(admission) = request.extensions().get::<Arc<Admission>>() else { return Ok(()) };
    admission.identify("", context(metadata(request.headers()))?).map(drop)
}

/// Reads gRPC metadata from HTTP headers, with or without the gateway's prefix.
fn metadata(headers: &HeaderMap) -> impl Iterator<Item = (&[u8], &[u8])> {
    headers.iter().map(|(name, value)| {
        let name = name.as_str();
        (name.strip_prefix(METADATA_PREFIX).unwrap_or(name).as_bytes(), value.as_bytes())
    })
}

/// Encodes a stream as JSON lines, and counts their memory until they are sent.
struct JsonLines {
    kind: MessageDescriptor,
    memory: Buffers,
    _open: OpenResponse,
}

impl Encoding for JsonLines {
    fn message(&self, message: Bytes) -> Bytes {
        match write(&self.kind, message) {
            Ok(result) => self.memory.hold(0).attach(format!("{{\"result\":{result}}}\n").into()),
            Err(status) => error(&status),
        }
    }

    fn end(&self, status: Option<&Status>) -> Option<Bytes> {
        status.map(error)
    }
}

/// Formats the final line of a stream that has failed. etcd 3.6 and later use `code`; older
/// versions use the other fields.
fn error(status: &Status) -> Bytes {
    let code = http_code(status.code);
    let line = json!({ "error": {
        "code": status.code as u8,
        "grpc_code": status.code as u8,
        "http_code": code.as_u16(),
        "message": crate::outage::explain(status),
        "http_status": code.canonical_reason(),
    }});
    (line.to_string() + "\n").into()
}

/// gRPC's standard mapping of status codes to HTTP.
fn http_code(code: Code) -> StatusCode {
    match code {
        Code::Canceled | Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;
    use quorate_etcd::server::Token;

    use super::*;

    /// KV-8: every route maps to a method with known message types.
    #[test]
    fn every_route_is_a_method_of_the_api() {
        for (path, name) in ROUTES {
            assert_eq!(method(&format!("/v3/{path}")), Some(name));
            assert!(describe(name).is_ok(), "{name}");
        }
        assert_eq!(method("/v3/kv/nothing"), None);
        assert_eq!(method("/v2/keys"), None);
    }

    /// KV-8: HTTP clients can pass a token and require a leader through metadata headers.
    #[test]
    fn grpc_metadata_is_read_from_prefixed_headers() {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-metadata-hasleader", HeaderValue::from_static("true"));
        headers.insert("grpc-metadata-token", HeaderValue::from_static("secret"));
        let context = context(metadata(&headers)).unwrap();
        assert!(context.requires_leader);
        assert_eq!(context.token, Some(Token::Secret("secret".to_string())));
    }

    /// KV-8: a stream error includes the fields used by both old and new versions of etcd's
    /// gateway.
    #[test]
    fn a_stream_error_carries_grpc_and_http_codes() {
        let line = error(&Refusal::NoLeader.into());
        let line: serde_json::Value = serde_json::from_slice(&line).unwrap();
        let error = &line["error"];
        assert_eq!(
            (&error["code"], &error["grpc_code"], &error["http_code"]),
            (&json!(14), &json!(14), &json!(503))
        );
    }
}
