//! The routes that drain, remove, demote and restart nodes, and that hold the level. They work on any
//! node, except that `/restart/ID` restarts only the node that is asked.

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use quorate_contracts::NodeId;
use quorate_management::roles::{Operation, OperationError, Restarter};
use serde_json::json;

use crate::{AdminHandle, TIMEOUT, Unavailable, error_response, json_response};

type Answer = Result<Response, Unavailable>;

pub(crate) fn routes() -> Router<AdminHandle> {
    let on = |operation: fn(NodeId) -> Operation| {
        move |State(admin): State<AdminHandle>, Path(id): Path<NodeId>| {
            operate(admin, operation(id))
        }
    };
    let drain = get(on(Operation::Progress))
        .post(on(|node| Operation::Drain(node, true)))
        .delete(on(|node| Operation::Drain(node, false)));
    let on_all = |operation: Operation| {
        move |State(admin): State<AdminHandle>| operate(admin, operation.clone())
    };
    let restarts = get(on_all(Operation::RestartProgress))
        .post(begin_restarts)
        .delete(on_all(Operation::CancelRestart));
    Router::new()
        .route("/restarts", restarts)
        .route("/level", get(level))
        .route("/level/hold", post(on_all(Operation::HoldLevel)))
        .route("/level/finish", post(on_all(Operation::FinishUpgrade)))
        .route("/roles", get(roles))
        .route("/drain/{id}", drain)
        .route("/remove/{id}", post(remove))
        .route("/restart/{id}", post(restart))
        .route("/demote/{id}", post(on(Operation::Demote)))
}

async fn roles(State(admin): State<AdminHandle>) -> Answer {
    let list = admin.ask(TIMEOUT, async |node| node.roles.list()).await?;
    Ok(json_response(StatusCode::OK, json!(list)))
}

/// The id guards against an address that leads to another node than the caller believes.
async fn restart(State(admin): State<AdminHandle>, Path(id): Path<NodeId>) -> Answer {
    let own = admin.status().await?.id;
    if own != id {
        let cause = format!("this is {own}, and a node restarts only itself");
        return Ok(error_response(StatusCode::CONFLICT, &cause));
    }
    Ok(match admin.ask(Restarter::TIMEOUT, async |node| node.roles.restart().await).await? {
        Ok(()) => json_response(StatusCode::OK, json!({ "done": format!("{id} restarts") })),
        Err(cause) => {
            error_response(StatusCode::CONFLICT, &format!("{id} refuses to restart: {cause}"))
        }
    })
}

async fn begin_restarts(State(admin): State<AdminHandle>, body: String) -> Answer {
    operate(admin, Operation::Restart(body)).await
}

async fn level(State(admin): State<AdminHandle>) -> Answer {
    let level = admin.ask(TIMEOUT, async |node| node.roles.level()).await?;
    Ok(json_response(StatusCode::OK, json!(level)))
}

async fn remove(
    State(admin): State<AdminHandle>,
    Path(id): Path<NodeId>,
    RawQuery(query): RawQuery,
) -> Answer {
    let force = match query.as_deref() {
        None => false,
        Some("force=true") => true,
        Some(_) => {
            return Ok(error_response(StatusCode::BAD_REQUEST, "the only option is force=true"));
        }
    };
    operate(admin, Operation::Remove { node: id, force }).await
}

pub(crate) async fn operate(admin: AdminHandle, operation: Operation) -> Answer {
    let timeout = Operation::TIMEOUT + Duration::from_secs(1);
    Ok(match admin.ask(timeout, async move |node| node.roles.operate(operation).await).await? {
        Ok(answer) => json_response(StatusCode::OK, answer),
        Err(OperationError::NotFound) => {
            error_response(StatusCode::NOT_FOUND, "the cluster has no such node")
        }
        Err(OperationError::Refused(cause)) => error_response(StatusCode::CONFLICT, &cause),
        Err(OperationError::Unknown(cause)) => error_response(StatusCode::GATEWAY_TIMEOUT, &cause),
    })
}
