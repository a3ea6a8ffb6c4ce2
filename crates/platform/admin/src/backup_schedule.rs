//! The routes of scheduled backups, and of the authority in backups. Bodies are JSON.
//!
//! | request | body | effect |
//! | --- | --- | --- |
//! | `GET /backup/schedule` | | the schedule with its last runs, or `null` |
//! | `PUT /backup/schedule` | a [`ScheduleRequest`] | stores it, and answers like `GET` |
//! | `DELETE /backup/schedule` | | removes it with its secrets |
//! | `POST /backup/schedule/run` | | asks for a run at once, and answers like `GET` |
//! | `GET /backup/authority` | | the `secret_id` that backups seal the authority to, or `null` |
//! | `PUT /backup/authority` | `key` | lets backups keep the authority. Another key than the present one needs `?replace=true` |
//! | `DELETE /backup/authority` | | ends that |
//!
//! All changes need the grant `admin`. So does asking for a run, because it prunes.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use quorate_contracts::Feature;
use quorate_management::authority::RecoveryKey;
use quorate_management::backups::{Schedule, ScheduleRequest, obstacle};
use quorate_management::calls::schedule_status;
use quorate_runtime::cluster::records::RecordError::{self, Refused};
use quorate_runtime::cluster::records::{RecordEdit, Records};
use quorate_runtime::config::NodeConfig;
use quorate_runtime::os::unix_ms;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{AdminHandle, AuditDetail, TIMEOUT, error_response, json_response};

const BODY_BYTES_MAX: usize = 60 << 10;

type Admin = State<AdminHandle>;
type Answer = Result<Response, Error>;

/// What these routes need to know about the node.
#[derive(Clone, Copy)]
struct Node {
    is_managed: bool,
    is_worker: bool,
    obstacle: Option<&'static str>,
}

struct Error(StatusCode, String);

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        error_response(self.0, &self.1)
    }
}

fn conflict(cause: &str) -> Error {
    Error(StatusCode::CONFLICT, cause.into())
}

pub(crate) fn routes(config: &NodeConfig, may_back_up: bool) -> Router<AdminHandle> {
    let obstacle = obstacle(config).or((!may_back_up).then_some(crate::backup::OPEN_PORT));
    Router::new()
        .route("/backup/schedule", get(give).put(set).delete(remove))
        .route("/backup/schedule/run", post(run))
        .route("/backup/authority", get(give_authority).put(keep_authority).delete(omit_authority))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(Extension(Node {
            is_managed: config.managed,
            is_worker: config.is_worker(),
            obstacle,
        }))
}

/// The cause is left out, since it could quote a secret.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| {
        let text = error.to_string();
        let cause = match text.starts_with("missing field") || text.starts_with("unknown field") {
            true => text,
            false => format!("at line {}, column {}", error.line(), error.column()),
        };
        Error(StatusCode::BAD_REQUEST, format!("the request is malformed: {cause}"))
    })
}

async fn change(
    admin: &AdminHandle,
    node: Node,
    plan: impl Fn(&Records) -> Result<Vec<RecordEdit>, RecordError>,
) -> Result<(), Error> {
    if node.is_worker {
        return Err(conflict("this node is a worker; ask a voter"));
    }
    let level = admin.ask(TIMEOUT, async |node| node.roles.level().level).await;
    if !level.is_ok_and(|it| Feature::ScheduledBackups.is_on(it)) {
        return Err(conflict("this needs all members to run this release; finish the upgrade"));
    }
    let changed = admin.records().update(|records| Ok((plan(records)?, ()))).await;
    changed.map_err(|error| match error {
        RecordError::Unknown(cause) => Error(StatusCode::GATEWAY_TIMEOUT, cause),
        _ => conflict(&error.to_string()),
    })
}

fn describe(records: &Records) -> Option<Value> {
    let Schedule { runs, requested_run, limit_rate, .. } = Schedule::read(records)?;
    let mut value = json!(schedule_status(records)?);
    value["runs"] = json!(runs);
    value["requested_run"] = json!(requested_run);
    value["limit_rate"] = json!(limit_rate);
    Some(value)
}

async fn give(State(admin): Admin) -> Response {
    let records = admin.records().current();
    match Schedule::check(&records) {
        Ok(()) => json_response(StatusCode::OK, json!(describe(&records))),
        Err(error) => error_response(StatusCode::CONFLICT, &error.to_string()),
    }
}

async fn set(State(admin): Admin, Extension(node): Extension<Node>, body: Bytes) -> Answer {
    let request = without_blanks(parse(&body)?);
    if let Some(obstacle) = node.obstacle {
        return Err(conflict(obstacle));
    }
    if node.is_managed && request.password.is_none() {
        return Err(conflict(
            "backups hold the users' access keys, so the repository needs a password",
        ));
    }
    let plan = |records: &Records| {
        request.edits(records, unix_ms() / 1_000).map_err(|refusal| Refused(refusal.to_string()))
    };
    change(&admin, node, plan).await?;
    Ok((Extension(AuditDetail(request.repository)), give(State(admin)).await).into_response())
}

/// A form sends an empty text for a field that was left out.
fn without_blanks(mut request: ScheduleRequest) -> ScheduleRequest {
    let of_s3 = request.s3.iter_mut().flat_map(|s3| [&mut s3.region, &mut s3.ca_pem]);
    of_s3.chain([&mut request.password]).for_each(|field| _ = field.take_if(|it| it.is_empty()));
    request
}

fn existing(records: &Records) -> Result<Schedule, RecordError> {
    Schedule::check(records)?;
    Schedule::read(records).ok_or_else(|| Refused("no backups are scheduled".into()))
}

async fn remove(State(admin): Admin, Extension(node): Extension<Node>) -> Answer {
    change(&admin, node, |records| existing(records).map(|_| Schedule::removal(records))).await?;
    Ok(give(State(admin)).await)
}

async fn run(State(admin): Admin, Extension(node): Extension<Node>) -> Answer {
    let plan = |records: &Records| Ok(vec![existing(records)?.request(records, unix_ms() / 1_000)]);
    change(&admin, node, plan).await?;
    Ok(give(State(admin)).await)
}

async fn give_authority(State(admin): Admin) -> Response {
    let id = RecoveryKey::id_in_use(&admin.records().current());
    json_response(StatusCode::OK, json!({ "secret_id": id }))
}

async fn keep_authority(
    State(admin): Admin,
    Extension(node): Extension<Node>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Answer {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Request {
        key: RecoveryKey,
    }
    let Request { key } = parse(&body)?;
    if !node.is_managed {
        return Err(conflict("only a cluster that `quorate init` has made has an authority"));
    }
    let may_replace = query.as_deref() == Some("replace=true");
    let plan = |records: &Records| match RecoveryKey::id_in_use(records) {
        Some(id) if id != key.id() && !may_replace => Err(Refused(format!(
            "backups are sealed to the recovery secret {id}; another one needs the option `replace`"
        ))),
        _ => Ok(key.edits(records)),
    };
    change(&admin, node, plan).await?;
    Ok((Extension(AuditDetail(key.id())), give_authority(State(admin)).await).into_response())
}

async fn omit_authority(State(admin): Admin, Extension(node): Extension<Node>) -> Answer {
    change(&admin, node, |records| Ok(RecoveryKey::removal(records))).await?;
    Ok(give_authority(State(admin)).await)
}
