//! `/config`: reads and changes the settings that are set once for the whole cluster. With the
//! query `text`, values are strings as on the command line.

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::response::IntoResponse;
use bytes::Bytes;
use quorate_management::api;
use quorate_management::settings::{self, Values};
use quorate_runtime::cluster::records::RecordError;
use quorate_runtime::service::Intent;
use serde_json::json;

use crate::{AdminHandle, Answer, ApiError, AuditDetail, Json, Serve, TIMEOUT};

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new().serve(api::SETTINGS, give).serve(api::CONFIGURE, change)
}

async fn give(State(admin): State<AdminHandle>) -> Answer<Values> {
    settings::read(&admin.records().current()).map(Json).map_err(ApiError::conflict)
}

async fn change(
    State(admin): State<AdminHandle>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<impl IntoResponse, ApiError> {
    let mut changes: Values = serde_json::from_slice(&body).map_err(ApiError::invalid)?;
    let settings = admin.ask(TIMEOUT, async |node| node.settings.clone()).await?;
    for (key, value) in changes.iter_mut().filter(|_| query.as_deref() == Some("text")) {
        if let Some(text) = value.as_str() {
            *value = (settings.parse)(key, text).map_err(ApiError::invalid)?;
        }
    }
    for (key, value) in changes.clone() {
        let objection = admin.ask(TIMEOUT, async move |node| {
            node.services.objection(Intent::Set(&key, &value)).await
        });
        objection.await?.map_or(Ok(()), |cause| Err(RecordError::Refused(cause)))?;
    }
    let stored = settings.change(admin.records(), &changes).await.map_err(ApiError::from);
    if stored.is_ok() {
        tracing::info!(changes = %json!(changes), "changed the cluster's settings");
    }
    Ok((AuditDetail::of(json!(changes).to_string()), stored.map(Json)))
}
