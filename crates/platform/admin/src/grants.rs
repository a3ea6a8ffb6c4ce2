//! `GET /grants` lists the caller's grants, or for an admin those of all users.

use std::collections::BTreeSet;

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use quorate_runtime::cluster::users::{ADMIN, read_users};
use quorate_runtime::config::Caller;
use serde_json::json;

use crate::{AdminHandle, json_response};

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new().route("/grants", get(list))
}

async fn list(State(admin): State<AdminHandle>, Extension(caller): Extension<Caller>) -> Response {
    let users = read_users(&admin.records().current());
    let grants: BTreeSet<_> = if caller.has(ADMIN) {
        users.iter().flat_map(|user| &user.grants).collect()
    } else {
        caller.user.iter().flat_map(|user| &user.grants).collect()
    };
    json_response(StatusCode::OK, json!(grants))
}
