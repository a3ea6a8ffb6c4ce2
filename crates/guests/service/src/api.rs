//! Answers the admin port's requests about guests.
//!
//! A worker serves only the output of the guests that it hosts. It refuses other requests with the
//! status 421, and names a voter.

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{FromRequestParts, Path};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use quorate_admin::{AdminHandle, ApiError, BodyError, Json, Serve, discard_body, read_body};
use quorate_contracts::{NodeId, WireFormat, WireReader};
use quorate_guests::{
    Action, CONTROL_BYTES_MAX, FILES_BYTES_MAX, Hash, MODULE_BYTES_MAX, Spec, check_name,
};
use quorate_runtime::budget::{Meter, Taken};
use quorate_runtime::catalog::query::Query;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::local_guests::GROUP;
use super::routes;

pub(super) type Reply = Result<Response, ApiError>;

/// A request about one guest.
pub(super) enum Call {
    /// Asks for the meter of modules' memory.
    Memory(oneshot::Sender<Meter>),
    /// A request that may outlast a query's timeout, and has its own channel for the response.
    Transfer(Transfer, Consent, oneshot::Sender<Reply>),
    /// Asks for all guests. It names no guest.
    Names,
    Act(Action),
    Logs(usize),
}

/// A request that may move a module or an image.
pub(super) enum Transfer {
    Run(Spec, Vec<(Hash, Bytes)>, Taken),
    Stop,
    Upgrade(u64, Hash, Bytes, Taken),
    Files(String),
    Save,
    Restore(Body),
}

/// The losses and risks that a request's query accepts.
#[derive(Clone, Copy)]
pub(super) struct Consent {
    pub(super) discards_files: bool,
    pub(super) keeps_upstream: bool,
    pub(super) drops_upstream: bool,
    pub(super) drops_durability: bool,
}

impl Consent {
    fn of(query: &str) -> Self {
        let has = |key: &str, value: &str| {
            form_urlencoded::parse(query.as_bytes()).any(|it| it.0 == key && it.1 == value)
        };
        Self {
            discards_files: has(routes::DISCARD_FILES, ""),
            keeps_upstream: has("upstream", "keep"),
            drops_upstream: has("upstream", "none"),
            drops_durability: has("durability", "memory"),
        }
    }
}

/// A guest's name, and a request for it.
pub(super) struct GuestCall(pub(super) String, pub(super) Call);

impl Query for GuestCall {
    type Answer = Reply;
}

/// Builds an error response with the given HTTP status. Status 504 is the only error after which
/// the request may have taken effect.
pub(super) fn refusal(code: u16, cause: &str) -> ApiError {
    let mut error = ApiError::new(StatusCode::from_u16(code).expect("an HTTP status"), cause);
    error.1.exact_status = Some(code);
    error
}

/// Builds the routes of the guest API.
pub(super) fn routes() -> Router<AdminHandle> {
    Router::new()
        .serve(routes::RUN, run)
        .serve(routes::STOP, async |it: Named| it.transfer(Transfer::Stop).await)
        .serve(routes::UPGRADE, upgrade)
        .serve(routes::MOVE, relocate)
        .serve(routes::CANCEL_MOVE, async |it: Named| it.ask(Call::Act(Action::Move(None))).await)
        .serve(routes::FILES, files)
        .serve(routes::LOGS, logs)
        .serve(routes::NAMES, async |it: Named| it.ask(Call::Names).await)
        .serve(routes::SAVE, async |it: Named| it.transfer(Transfer::Save).await)
        .serve(routes::RESTORE, restore)
}

/// The guest that a permitted request names, if any.
struct Named {
    node: AdminHandle,
    name: String,
    consent: Consent,
}

#[derive(Deserialize)]
struct Parameters {
    name: Option<String>,
}

impl FromRequestParts<AdminHandle> for Named {
    type Rejection = ApiError;

    async fn from_request_parts(head: &mut Parts, node: &AdminHandle) -> Result<Self, ApiError> {
        if !node.may_run_programs(head) {
            let cause = "without `[admin_access]`, only the node's own machine may manage guests";
            return Err(refusal(403, cause));
        }
        let parameters = Path::<Parameters>::from_request_parts(head, node).await;
        let name = parameters.map_err(|error| invalid(&error.body_text()))?.0.name;
        name.as_deref().map_or(Ok(()), check_name).map_err(invalid)?;
        let consent = Consent::of(head.uri.query().unwrap_or_default());
        Ok(Self { node: node.clone(), name: name.unwrap_or_default(), consent })
    }
}

impl Named {
    async fn ask(&self, call: Call) -> Reply {
        let reply = self.node.query(GROUP, GuestCall(self.name.clone(), call)).await;
        let reply =
            reply.map_err(|_| refusal(504, "the node is stopping, or too busy to answer"))?;
        let off = "guests are off on this node; set `listen` in its `[guests]` table";
        reply.ok_or_else(|| refusal(501, off))?
    }

    async fn transfer(&self, what: Transfer) -> Reply {
        let (sender, reply) = oneshot::channel();
        self.ask(Call::Transfer(what, self.consent, sender)).await?;
        reply.await.map_err(|_| refusal(504, "the node is stopping"))?
    }
}

pub(super) fn respond(reply: impl Serialize) -> Response {
    Json(reply).into_response()
}

fn invalid(cause: &str) -> ApiError {
    refusal(400, cause)
}

/// Returns the meter of modules' memory, or the reason why this node takes no uploads.
async fn upload_meter(guest: &Named) -> Result<Meter, ApiError> {
    let (sender, meter) = oneshot::channel();
    guest.ask(Call::Memory(sender)).await?;
    meter.await.map_err(|_| refusal(503, "the node is stopping"))
}

/// Reads a body, once there is memory for it.
async fn upload(guest: &Named, body: Body) -> Result<(Bytes, Taken), ApiError> {
    let usual_max = MODULE_BYTES_MAX + CONTROL_BYTES_MAX;
    let bytes_max = usual_max + body.size_hint().upper().map_or(0, |_| FILES_BYTES_MAX);
    let length = body.size_hint().upper().unwrap_or(bytes_max as u64);
    // The pieces of the body are copied into one buffer.
    let taken = upload_meter(guest).await.and_then(|meter| {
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

async fn run(guest: Named, body: Body) -> Reply {
    let run = parse_run(upload(&guest, body).await?);
    guest.transfer(run.map_err(invalid)?).await
}

async fn upgrade(guest: Named, Path((_, id)): Path<(String, u64)>, body: Body) -> Reply {
    let upgrade = parse_upgrade(id, upload(&guest, body).await?);
    guest.transfer(upgrade.map_err(invalid)?).await
}

async fn files(guest: Named, body: Body) -> Reply {
    let path = parse_path(&upload(&guest, body).await?.0);
    guest.transfer(path.map_err(invalid)?).await
}

async fn relocate(guest: Named, Path((_, to)): Path<(String, u64)>) -> Reply {
    guest.ask(Call::Act(Action::Move(Some(NodeId(to))))).await
}

async fn logs(guest: Named, Path((_, offset)): Path<(String, usize)>) -> Reply {
    guest.ask(Call::Logs(offset)).await
}

async fn restore(guest: Named, body: Body) -> Reply {
    if let Err(refusal) = upload_meter(&guest).await {
        discard_body(body, usize::MAX).await;
        return Err(refusal);
    }
    guest.transfer(Transfer::Restore(body)).await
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
