//! The route that skips the entry at which a Raft group is parked.

use std::collections::BTreeSet;

use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use quorate_contracts::{LogIndex, NodeId};
use quorate_management::roles::{Operation, SkipRequest};

use crate::nodes::operate;
use crate::{AdminHandle, AuditDetail, error_response};

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new().route("/skip/{group}/{index}", post(skip))
}

async fn skip(
    State(admin): State<AdminHandle>,
    Path((group, index)): Path<(String, u64)>,
    RawQuery(query): RawQuery,
) -> Response {
    let Some(give_up) = query.as_deref().map_or(Some(BTreeSet::new()), given_up) else {
        return error_response(StatusCode::BAD_REQUEST, "the only option is lose_writes_of=ID,ID");
    };
    let requested = SkipRequest { group, index: LogIndex(index), give_up };
    let mut response = operate(admin, Operation::Skip(requested)).await.into_response();
    if let Some(query) = query {
        response.extensions_mut().insert(AuditDetail(query));
    }
    response
}

fn given_up(query: &str) -> Option<BTreeSet<NodeId>> {
    query
        .strip_prefix("lose_writes_of=")?
        .split(',')
        .map(|id| id.parse().ok().map(NodeId))
        .collect()
}
