//! `/config`: reads and changes the settings that are set once for the whole cluster. With the
//! query `text`, values are strings as on the command line.

use axum::Router;
use axum::extract::{Extension, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use quorate_management::settings::{self, Values};
use quorate_runtime::cluster::records::RecordError;
use serde_json::json;

use crate::{AdminHandle, AuditDetail, TIMEOUT, Unavailable, error_response, json_response};

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new().route("/config", get(give).post(change))
}

async fn give(State(admin): State<AdminHandle>) -> Response {
    match settings::read(&admin.records().current()) {
        Ok(values) => json_response(StatusCode::OK, json!(values)),
        Err(error) => error_response(StatusCode::CONFLICT, &error.to_string()),
    }
}

async fn change(
    State(admin): State<AdminHandle>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Response, Unavailable> {
    let mut changes: Values = match serde_json::from_slice(&body) {
        Ok(changes) => changes,
        Err(error) => return Ok(error_response(StatusCode::BAD_REQUEST, &error.to_string())),
    };
    let settings = admin.ask(TIMEOUT, async |node| node.settings.clone()).await?;
    for (key, value) in changes.iter_mut().filter(|_| query.as_deref() == Some("text")) {
        match value.as_str().map(|text| (settings.parse)(key, text)) {
            Some(Ok(parsed)) => *value = parsed,
            Some(Err(cause)) => return Ok(error_response(StatusCode::BAD_REQUEST, &cause)),
            None => {}
        }
    }
    let response = match settings.change(admin.records(), &changes).await {
        Ok(values) => {
            tracing::info!(changes = %json!(changes), "changed the cluster's settings");
            json_response(StatusCode::OK, json!(values))
        }
        Err(RecordError::Unknown(cause)) => error_response(StatusCode::GATEWAY_TIMEOUT, &cause),
        Err(error) => error_response(StatusCode::CONFLICT, &error.to_string()),
    };
    Ok((Extension(AuditDetail(json!(changes).to_string())), response).into_response())
}
