//! The admin port routes that `quorate guest` uses.
//!
//! | request | effect |
//! | --- | --- |
//! | `PUT /guests/NAME` | runs a guest; the body is its `Spec`, the module and any image |
//! | `PUT /guests/NAME/module/ID` | starts an upgrade; the body is the module's hash and the module |
//! | `POST /guests/NAME/files` | reads the files at the path in the body |
//! | `DELETE /guests/NAME` | stops it |
//! | `POST /guests/NAME/move/NODE`, `DELETE /guests/NAME/move` | starts or cancels a move |
//! | `GET /guests/NAME/logs/OFFSET` | reads its output |
//! | `GET /backup/guests` | lists the guests' names |
//! | `GET /backup/guests/NAME`, `PUT /backup/guests/NAME` | saves or restores a guest |
//!
//! A worker serves only the output of the guests that it hosts. It refuses other requests with the
//! status 421, and names a voter.

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::any;
use bytes::Bytes;
use quorate_admin::{AdminHandle, BodyError, Peer, discard_body, json_response, read_body};
use quorate_contracts::{NodeId, WireFormat, WireReader};
use quorate_guests::{
    Action, CONTROL_BYTES_MAX, FILES_BYTES_MAX, Hash, MODULE_BYTES_MAX, Spec, check_name,
};
use quorate_runtime::budget::{Meter, Taken};
use quorate_runtime::catalog::query::Query;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::local_guests::GROUP;

/// A request about one guest.
pub(super) enum Call {
    /// Asks for the meter of modules' memory.
    Memory(oneshot::Sender<Meter>),
    /// A request that may outlast a query's timeout, and has its own channel for the response.
    Transfer(Transfer, oneshot::Sender<Response>),
    /// Asks for all guests. It names no guest.
    Names,
    Act(Action),
    Logs(usize),
}

/// A request that moves a module or an image.
pub(super) enum Transfer {
    Run(Spec, Vec<(Hash, Bytes)>, Taken),
    Upgrade(u64, Hash, Bytes, Taken),
    Files(String),
    Save,
    Restore(Body),
}

/// A guest's name, and a request for it. The answer is the body of the response.
pub(super) struct GuestCall(pub(super) String, pub(super) Call);

impl Query for GuestCall {
    type Answer = Value;
}

/// Builds an error response with the given HTTP status. Status 504 is the only error after which
/// the request may have taken effect.
pub(super) fn refusal(code: u16, error: &str) -> Value {
    json!({ "code": code, "error": error })
}

/// Builds the routes of the guest API. `is_guarded` is true if the port authenticates its users, or
/// listens only on loopback.
pub(super) fn routes(is_guarded: bool) -> Router<AdminHandle> {
    let handler = move |State(node), request| handle(node, request, is_guarded);
    Router::new()
        .route("/guests/{*rest}", any(handler))
        .route("/backup/guests", any(handler))
        .route("/backup/guests/{name}", any(handler))
}

async fn handle(node: AdminHandle, request: Request, is_guarded: bool) -> Response {
    let (sender, response) = oneshot::channel();
    match parse(&node, request, is_guarded, sender).await {
        Ok(call @ (_, Call::Transfer(..))) => match ask(&node, call).await {
            answer if answer["error"].is_string() => respond(answer),
            _ => response.await.unwrap_or_else(|_| respond(refusal(504, "the node is stopping"))),
        },
        Ok(call) => respond(ask(&node, call).await),
        Err(refusal) => respond(refusal),
    }
}

pub(super) fn respond(answer: Value) -> Response {
    let code = answer["code"].as_u64().and_then(|code| StatusCode::from_u16(code as u16).ok());
    json_response(code.unwrap_or(StatusCode::OK), answer)
}

async fn ask(node: &AdminHandle, (name, call): (String, Call)) -> Value {
    match node.query(GROUP, GuestCall(name, call)).await {
        Ok(Some(answer)) => answer,
        Ok(None) => {
            refusal(501, "guests are off on this node; set `listen` in its `[guests]` table")
        }
        Err(_) => refusal(504, "the node is stopping, or too busy to answer"),
    }
}

/// Returns the meter of modules' memory, or the reason why this node takes no uploads.
async fn upload_meter(node: &AdminHandle) -> Result<Meter, Value> {
    let (sender, meter) = oneshot::channel();
    let answer = ask(node, (String::new(), Call::Memory(sender))).await;
    meter.await.map_err(|_| answer)
}

/// Reads a body, once there is memory for it.
async fn upload(node: &AdminHandle, body: Body) -> Result<(Bytes, Taken), Value> {
    let usual_max = MODULE_BYTES_MAX + CONTROL_BYTES_MAX;
    let bytes_max = usual_max + body.size_hint().upper().map_or(0, |_| FILES_BYTES_MAX);
    let length = body.size_hint().upper().unwrap_or(bytes_max as u64);
    // The pieces of the body are copied into one buffer.
    let taken = upload_meter(node).await.and_then(|meter| {
        if length > bytes_max as u64 {
            return Err(refusal(413, TOO_LARGE));
        }
        meter.try_take(2 * length).ok_or_else(|| {
            meter.count_refusal();
            let needed = 2 * length;
            let free = meter.limit().saturating_sub(meter.used());
            let cause = format!(
                "the upload needs {needed} bytes of memory, and `module_memory_bytes` of `[guests]` leaves {free}"
            );
            refusal(507, &cause)
        })
    });
    let (taken, body) = match taken {
        Ok(taken) => (taken, read_body(body, bytes_max).await),
        Err(refusal) => {
            discard_body(body, bytes_max).await;
            return Err(refusal);
        }
    };
    let body = body.map_err(|error| match error {
        BodyError::Incomplete => refusal(408, "the upload of the module stalled or broke off"),
        BodyError::TooLarge => refusal(413, TOO_LARGE),
    })?;
    Ok((body, taken))
}

async fn parse_backup(node: &AdminHandle, method: &str, body: Body) -> Result<Transfer, Value> {
    match (method, upload_meter(node).await) {
        ("GET", _) => Ok(Transfer::Save),
        ("PUT", Ok(_)) => Ok(Transfer::Restore(body)),
        ("PUT", Err(refusal)) => {
            discard_body(body, usize::MAX).await;
            Err(refusal)
        }
        _ => Err(refusal(405, "GET saves a guest, and PUT restores one")),
    }
}

async fn parse(
    node: &AdminHandle,
    request: Request,
    is_guarded: bool,
    response: oneshot::Sender<Response>,
) -> Result<(String, Call), Value> {
    let (head, body) = request.into_parts();
    let peer = head.extensions.get::<ConnectInfo<Peer>>();
    if !is_guarded && !peer.is_some_and(|peer| peer.address.ip().to_canonical().is_loopback()) {
        return Err(refusal(
            403,
            "without `[admin_access]`, only the node's own machine may manage guests",
        ));
    }
    let method = head.method.as_str();
    let path = head.uri.path();
    if (method, path) == ("GET", "/backup/guests") {
        return Ok((String::new(), Call::Names));
    }
    let mut segments = path.trim_start_matches("/backup").split('/').skip(2);
    let name = segments.next().unwrap_or_default();
    check_name(name).map_err(|rule| refusal(400, rule))?;
    let verb = segments.next();
    let number = segments.next().map(str::parse::<u64>);
    let transfer = |what| Call::Transfer(what, response);
    let bad = |rule| refusal(400, rule);
    let call = match (method, verb, number) {
        _ if path.starts_with("/backup") => transfer(parse_backup(node, method, body).await?),
        ("PUT", None, None) => transfer(parse_run(upload(node, body).await?).map_err(bad)?),
        ("PUT", Some("module"), Some(Ok(id))) => {
            transfer(parse_upgrade(id, upload(node, body).await?).map_err(bad)?)
        }
        ("POST", Some("files"), None) => {
            transfer(parse_path(&upload(node, body).await?.0).map_err(bad)?)
        }
        ("DELETE", None, None) => Call::Act(Action::Remove),
        ("DELETE", Some("move"), None) => Call::Act(Action::Move(None)),
        ("POST", Some("move"), Some(Ok(node))) => Call::Act(Action::Move(Some(NodeId(node)))),
        ("GET", Some("logs"), Some(Ok(offset))) => Call::Logs(offset as usize),
        _ => return Err(refusal(404, "there is no such request; `/status` lists the guests")),
    };
    Ok((name.into(), call))
}

const TOO_LARGE: &str = "the module exceeds 64 MiB";

fn parse_path(body: &[u8]) -> Result<Transfer, &'static str> {
    let path = str::from_utf8(body).ok().filter(|path| path.len() <= 4096);
    Ok(Transfer::Files(path.ok_or("a path has up to 4096 bytes of UTF-8")?.into()))
}

fn parse_upgrade(id: u64, (body, taken): (Bytes, Taken)) -> Result<Transfer, &'static str> {
    let (hash, module) = body.split_first_chunk().ok_or("the module's hash is missing")?;
    (module.len() <= MODULE_BYTES_MAX)
        .then(|| Transfer::Upgrade(id, *hash, body.slice_ref(module), taken))
        .ok_or(TOO_LARGE)
}

fn parse_run((body, taken): (Bytes, Taken)) -> Result<Transfer, &'static str> {
    let mut input = WireReader::new(&body);
    let spec = Spec::decode(&mut input).map_err(|_| "the settings are malformed")?;
    spec.check()?;
    let mut module = body.slice_ref(input.rest());
    let mut files = Vec::new();
    if let Some((hash, bytes)) = spec.image() {
        let start = module.len().checked_sub(bytes as usize).ok_or("the files are missing")?;
        files.push((hash, module.split_off(start)));
    }
    if module.len() > MODULE_BYTES_MAX {
        Err(TOO_LARGE)
    } else {
        files.push((spec.module, module));
        Ok(Transfer::Run(spec, files, taken))
    }
}
