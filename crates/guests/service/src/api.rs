//! The admin port routes that `quorate guest` uses.
//!
//! | request | effect |
//! | --- | --- |
//! | `PUT /guests/NAME` | runs a guest; the body is its `Spec`, then the module |
//! | `DELETE /guests/NAME` | stops it |
//! | `POST /guests/NAME/move/NODE`, `DELETE /guests/NAME/move` | starts or cancels a move |
//! | `GET /guests/NAME/logs/OFFSET` | reads its output |
//!
//! A worker serves only the output of the guests that it hosts. It refuses other requests with the
//! status 421, and names a voter.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::any;
use bytes::Bytes;
use quorate_admin::{AdminHandle, Peer, discard_body, json_response};
use quorate_contracts::{NodeId, WireFormat, WireReader};
use quorate_guests::{Action, CONTROL_BYTES_MAX, MODULE_BYTES_MAX, Spec, check_name};
use quorate_runtime::budget::{Meter, Taken};
use quorate_runtime::query::{PendingQuery, Query};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::local_guests::GROUP;

/// A request about one guest.
pub(super) enum Call {
    /// Asks for the meter of modules' memory.
    Memory(oneshot::Sender<Meter>),
    Run(Spec, Bytes, Taken),
    Act(Action),
    Logs(usize),
    /// Asks how many replicas are on a node. It names no guest.
    Holdings(NodeId),
}

/// Takes the guest's name and the request out of a query.
pub(super) fn take_call(pending: &mut PendingQuery) -> Option<(String, Call)> {
    let Query::Own(call) = std::mem::replace(&mut pending.query, Query::Clients) else {
        return None;
    };
    call.downcast().ok().map(|call| *call)
}

/// Builds an error response with the given HTTP status. Status 504 is the only error after which
/// the request may have taken effect.
pub(super) fn refusal(code: u16, error: &str) -> Value {
    json!({ "code": code, "error": error })
}

/// Builds the routes of the guest API. `is_guarded` is true if the port authenticates its users, or
/// listens only on loopback.
pub(super) fn routes(is_guarded: bool) -> Router<AdminHandle> {
    Router::new().route(
        "/guests/{*rest}",
        any(move |State(node), request| handle(node, request, is_guarded)),
    )
}

async fn handle(node: AdminHandle, request: Request, is_guarded: bool) -> Response {
    let answer = match parse(&node, request, is_guarded).await {
        Ok(call) => ask(&node, call).await,
        Err(refusal) => refusal,
    };
    let code = answer["code"].as_u64().and_then(|code| StatusCode::from_u16(code as u16).ok());
    json_response(code.unwrap_or(StatusCode::OK), answer)
}

async fn ask(node: &AdminHandle, call: (String, Call)) -> Value {
    match node.query(GROUP, Query::own(call)).await {
        Ok(Some(answer)) => answer,
        Ok(None) => {
            refusal(501, "guests are off on this node; set `listen` in its `[guests]` table")
        }
        Err(_) => refusal(504, "the node is stopping, or too busy to answer"),
    }
}

/// Reads a guest's settings and module, once there is memory for them.
async fn upload(node: &AdminHandle, body: Body) -> Result<Call, Value> {
    let bytes_max = MODULE_BYTES_MAX + CONTROL_BYTES_MAX;
    let length = body.size_hint().upper().unwrap_or(bytes_max as u64);
    let (sender, meter) = oneshot::channel();
    let answer = ask(node, (String::new(), Call::Memory(sender))).await;
    // The pieces of the body are copied into one buffer.
    let taken = meter.await.map_err(|_| answer).and_then(|meter| {
        if length > bytes_max as u64 {
            return Err(refusal(413, TOO_LARGE));
        }
        meter.try_take(2 * length).ok_or_else(|| {
            meter.count_refusal();
            let (needed, free) = (2 * length, meter.limit().saturating_sub(meter.used()));
            let cause = format!(
                "the upload needs {needed} bytes of memory, and `module_memory_bytes` of `[guests]` leaves {free}"
            );
            refusal(507, &cause)
        })
    });
    let (taken, body) = match taken {
        Ok(taken) => (taken, timeout(UPLOAD_TIMEOUT, axum::body::to_bytes(body, bytes_max)).await),
        Err(refusal) => {
            _ = timeout(UPLOAD_TIMEOUT, discard_body(body, bytes_max)).await;
            return Err(refusal);
        }
    };
    let body = body.map_err(|_| refusal(408, "the module did not arrive in time"))?;
    parse_run(&body.map_err(|_| refusal(413, TOO_LARGE))?, taken).map_err(|rule| refusal(400, rule))
}

async fn parse(
    node: &AdminHandle,
    request: Request,
    is_guarded: bool,
) -> Result<(String, Call), Value> {
    let (head, body) = request.into_parts();
    let peer = head.extensions.get::<ConnectInfo<Peer>>();
    if !is_guarded && !peer.is_some_and(|peer| peer.address.ip().to_canonical().is_loopback()) {
        return Err(refusal(
            403,
            "without `[admin_access]`, only the node's own machine may manage guests",
        ));
    }
    let mut segments = head.uri.path().split('/').skip(2);
    let name = segments.next().unwrap_or_default();
    check_name(name).map_err(|rule| refusal(400, rule))?;
    let (verb, number) = (segments.next(), segments.next().map(str::parse::<u64>));
    let call = match (head.method.as_str(), verb, number) {
        ("PUT", None, None) => upload(node, body).await?,
        ("DELETE", None, None) => Call::Act(Action::Remove),
        ("DELETE", Some("move"), None) => Call::Act(Action::Move(None)),
        ("POST", Some("move"), Some(Ok(node))) => Call::Act(Action::Move(Some(NodeId(node)))),
        ("GET", Some("logs"), Some(Ok(offset))) => Call::Logs(offset as usize),
        _ => return Err(refusal(404, "there is no such request; `/status` lists the guests")),
    };
    Ok((name.into(), call))
}

const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);
const TOO_LARGE: &str = "the module exceeds 64 MiB";

fn parse_run(body: &Bytes, taken: Taken) -> Result<Call, &'static str> {
    let mut input = WireReader::new(body);
    let spec = Spec::decode(&mut input).map_err(|_| "the settings are malformed")?;
    spec.check()?;
    let module = body.slice_ref(input.rest());
    if module.len() > MODULE_BYTES_MAX {
        Err(TOO_LARGE)
    } else {
        Ok(Call::Run(spec, module, taken))
    }
}
