//! The operations on nodes, groups, the level and the time. Most work on any node.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use quorate_contracts::{LogIndex, NodeId};
use quorate_management::api;
use quorate_management::roles::{
    Completed, Level, Operation, OperationError, RoleList, SkipRequest,
};
use quorate_management::timekeeping::ConfirmError;
use serde_json::Value;

use crate::{AdminHandle, Answer, ApiError, AuditDetail, Json, Serve, TIMEOUT};

type Admin = State<AdminHandle>;

pub(crate) fn routes() -> Router<AdminHandle> {
    let on = |operation: fn(NodeId) -> Operation| {
        move |State(admin): Admin, Path(id): Path<NodeId>| operate(admin, operation(id))
    };
    let on_all =
        |operation: Operation| move |State(admin): Admin| operate(admin, operation.clone());
    Router::new()
        .serve(api::ROLES, roles)
        .serve(api::LEAD, lead)
        .serve(api::DRAIN_PROGRESS, on(Operation::Progress))
        .serve(api::DRAIN, on(|node| Operation::Drain(node, true)))
        .serve(api::CANCEL_DRAIN, on(|node| Operation::Drain(node, false)))
        .serve(api::REMOVE, remove)
        .serve(api::DEMOTE, on(Operation::Demote))
        .serve(api::RESTART_PROGRESS, on_all(Operation::RestartProgress))
        .serve(api::BEGIN_RESTARTS, begin_restarts)
        .serve(api::CANCEL_RESTARTS, on_all(Operation::CancelRestart))
        .serve(api::LEVEL, level)
        .serve(api::HOLD_LEVEL, on_all(Operation::HoldLevel))
        .serve(api::FINISH_UPGRADE, on_all(Operation::FinishUpgrade))
        .serve(api::SKIP, skip)
        .serve(api::CONFIRM_TIME, confirm_time)
}

async fn roles(State(admin): Admin) -> Answer<RoleList> {
    Ok(Json(admin.ask(TIMEOUT, async |node| node.manager.run(async |it| it.roles()).await).await?))
}

async fn lead(State(admin): Admin, Path(id): Path<NodeId>) -> Answer<Completed> {
    let done = admin.ask(TIMEOUT, async move |node| node.reporter.client().lead(id).await).await?;
    Ok(Json(Completed { done: done.map_err(ApiError::conflict)? }))
}

async fn begin_restarts(State(admin): Admin, body: String) -> Answer<Value> {
    operate(admin, Operation::Restart(body)).await
}

async fn level(State(admin): Admin) -> Answer<Level> {
    Ok(Json(admin.ask(TIMEOUT, async |node| node.manager.run(async |it| it.level()).await).await?))
}

async fn remove(State(admin): Admin, Path(id): Path<NodeId>, query: RawQuery) -> Answer<Value> {
    let force = match query.0.as_deref() {
        None => false,
        Some("force=true") => true,
        Some(_) => return Err(ApiError::invalid("the only option is force=true")),
    };
    operate(admin, Operation::Remove { node: id, force }).await
}

async fn skip(
    State(admin): Admin,
    Path((group, index)): Path<(String, u64)>,
    RawQuery(query): RawQuery,
) -> Result<impl IntoResponse, ApiError> {
    let Some(give_up) = query.as_deref().map_or(Some(BTreeSet::new()), given_up) else {
        return Err(ApiError::invalid("the only option is lose_writes_of=ID,ID"));
    };
    let requested = SkipRequest { group, index: LogIndex(index), give_up };
    Ok((query.and_then(AuditDetail::of), operate(admin, Operation::Skip(requested)).await))
}

fn given_up(query: &str) -> Option<BTreeSet<NodeId>> {
    let ids = query.strip_prefix("lose_writes_of=")?.split(',');
    ids.map(|id| id.parse().ok().map(NodeId)).collect()
}

async fn confirm_time(State(admin): Admin, Path(unix_ms): Path<i64>) -> Answer<Completed> {
    match admin.ask(TIMEOUT, async move |node| node.clock.confirm(unix_ms).await).await? {
        Ok(()) => Ok(Json(Completed { done: "confirmed".into() })),
        Err(error @ ConfirmError::NotStored(_)) => {
            Err(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error))
        }
        Err(error) => Err(ApiError::conflict(error)),
    }
}

/// Runs an operation through the manager. The reply is untyped JSON, because a worker relays a voter's reply
/// as it is.
async fn operate(admin: AdminHandle, operation: Operation) -> Answer<Value> {
    let timeout = Operation::TIMEOUT + Duration::from_secs(1);
    let outcome = admin
        .ask(timeout, async move |node| {
            node.manager.run(async |it| it.operate(operation).await).await
        })
        .await?;
    outcome.map(Json).map_err(|error| match error {
        OperationError::NotFound => ApiError::not_found("the cluster has no such node"),
        OperationError::Refused(cause) => ApiError::conflict(cause),
        OperationError::Unknown(cause) => ApiError::new(StatusCode::GATEWAY_TIMEOUT, cause),
    })
}
