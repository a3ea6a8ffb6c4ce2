//! The routes of scheduled backups, and of the authority in backups.

use axum::Router;
use axum::extract::{DefaultBodyLimit, Extension, RawQuery, State};
use bytes::Bytes;
use quorate_management::api::{self, KeepRequest, KeptAuthority, Scheduled};
use quorate_management::authority::RecoveryKey;
use quorate_management::backups::{Schedule, ScheduleRequest, obstacle};
use quorate_management::calls::schedule_status;
use quorate_runtime::cluster::records::RecordError::{self, Refused};
use quorate_runtime::cluster::records::{RecordEdit, Records};
use quorate_runtime::config::NodeConfig;
use quorate_runtime::os::unix_ms;
use serde::de::DeserializeOwned;

use crate::{AdminHandle, Answer, ApiError, AuditDetail, Audited, Json, Serve};

const BODY_BYTES_MAX: usize = 60 << 10;

type Admin = State<AdminHandle>;
type OwnNode = Extension<Node>;

/// What these routes need to know about the node.
#[derive(Clone, Copy)]
struct Node {
    is_managed: bool,
    is_worker: bool,
    obstacle: Option<&'static str>,
}

pub(crate) fn routes(config: &NodeConfig, may_back_up: bool) -> Router<AdminHandle> {
    let obstacle = obstacle(config).or((!may_back_up).then_some(crate::backup::OPEN_PORT));
    Router::new()
        .serve(api::SCHEDULE, give)
        .serve(api::SET_SCHEDULE, set)
        .serve(api::REMOVE_SCHEDULE, remove)
        .serve(api::RUN_SCHEDULE, run)
        .serve(api::KEPT_AUTHORITY, give_authority)
        .serve(api::KEEP_AUTHORITY, keep_authority)
        .serve(api::OMIT_AUTHORITY, omit_authority)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(Extension(Node {
            is_managed: config.managed,
            is_worker: config.is_worker(),
            obstacle,
        }))
}

/// Parses a JSON body. The parser's message is left out of the error, because it could quote a secret.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|error| {
        let text = error.to_string();
        let cause = match text.starts_with("missing field") || text.starts_with("unknown field") {
            true => text,
            false => format!("at line {}, column {}", error.line(), error.column()),
        };
        ApiError::invalid(format!("the request is malformed: {cause}"))
    })
}

async fn change(
    admin: &AdminHandle,
    node: OwnNode,
    plan: impl Fn(&Records) -> Result<Vec<RecordEdit>, RecordError>,
) -> Result<(), ApiError> {
    if node.is_worker {
        return Err(ApiError::conflict("this node is a worker; ask a voter"));
    }
    Ok(admin.records().update(|records| Ok((plan(records)?, ()))).await?)
}

fn describe(records: &Records) -> Option<Scheduled> {
    let stored = Schedule::read(records)?;
    let at_s = stored.second_of_day();
    let Schedule { runs, requested_run, limit_rate, .. } = stored;
    Some(Scheduled { schedule: schedule_status(records)?, runs, requested_run, limit_rate, at_s })
}

async fn give(State(admin): Admin) -> Answer<Option<Scheduled>> {
    let records = admin.records().current();
    Schedule::check(&records)?;
    Ok(Json(describe(&records)))
}

async fn set(State(admin): Admin, node: OwnNode, body: Bytes) -> Audited<Option<Scheduled>> {
    let request = without_blanks(parse(&body)?);
    if let Some(obstacle) = node.obstacle {
        return Err(ApiError::conflict(obstacle));
    }
    if node.is_managed && request.password.is_none() {
        return Err(ApiError::conflict(
            "backups hold the users' access keys, so the repository needs a password",
        ));
    }
    let plan = |records: &Records| {
        request.edits(records, unix_ms() / 1_000).map_err(|refusal| Refused(refusal.to_string()))
    };
    change(&admin, node, plan).await?;
    Ok((AuditDetail::of(request.repository), give(State(admin)).await?))
}

/// Treats empty strings as absent, because an HTML form sends them for fields that were left blank.
fn without_blanks(mut request: ScheduleRequest) -> ScheduleRequest {
    let of_s3 = request.s3.iter_mut().flat_map(|s3| [&mut s3.region, &mut s3.ca_pem]);
    of_s3.chain([&mut request.password]).for_each(|field| _ = field.take_if(|it| it.is_empty()));
    request
}

fn existing(records: &Records) -> Result<Schedule, RecordError> {
    Schedule::check(records)?;
    Schedule::read(records).ok_or_else(|| Refused("no backups are scheduled".into()))
}

async fn remove(State(admin): Admin, node: OwnNode) -> Answer<Option<Scheduled>> {
    change(&admin, node, |records| existing(records).map(|_| Schedule::removal(records))).await?;
    give(State(admin)).await
}

async fn run(State(admin): Admin, node: OwnNode) -> Answer<Option<Scheduled>> {
    let plan = |records: &Records| Ok(vec![existing(records)?.request(records, unix_ms() / 1_000)]);
    change(&admin, node, plan).await?;
    give(State(admin)).await
}

async fn give_authority(State(admin): Admin) -> Json<KeptAuthority> {
    Json(KeptAuthority { secret_id: RecoveryKey::id_in_use(&admin.records().current()) })
}

async fn keep_authority(
    State(admin): Admin,
    node: OwnNode,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Audited<KeptAuthority> {
    let KeepRequest { key } = parse(&body)?;
    if !node.is_managed {
        return Err(ApiError::conflict(
            "only a cluster that `quorate init` has made has an authority",
        ));
    }
    let may_replace = query.as_deref() == Some("replace=true");
    let plan = |records: &Records| match RecoveryKey::id_in_use(records) {
        Some(id) if id != key.id() && !may_replace => Err(Refused(format!(
            "backups are sealed to the recovery secret {id}; another one needs the option `replace`"
        ))),
        _ => Ok(key.edits(records)),
    };
    change(&admin, node, plan).await?;
    Ok((AuditDetail::of(key.id()), give_authority(State(admin)).await))
}

async fn omit_authority(State(admin): Admin, node: OwnNode) -> Answer<KeptAuthority> {
    change(&admin, node, |records| Ok(RecoveryKey::removal(records))).await?;
    Ok(give_authority(State(admin)).await)
}
