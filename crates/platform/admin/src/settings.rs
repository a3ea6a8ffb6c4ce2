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
    if query.as_deref() == Some("text") {
        for (key, value) in &mut changes {
            if let Some(text) = value.as_str() {
                *value = (settings.parse)(key, text).map_err(ApiError::invalid)?;
            }
        }
    }
    let stored = admin.configure(&changes).await;
    Ok((AuditDetail::of(json!(changes).to_string()), stored.map(Json)))
}

impl AdminHandle {
    /// Changes settings of the cluster, unless a service objects. Returns the values of all.
    pub async fn configure(&self, changes: &Values) -> Result<Values, ApiError> {
        for (key, value) in changes.clone() {
            let objection = self.ask(TIMEOUT, async move |node| {
                node.services.objection(Intent::Set(&key, &value)).await
            });
            objection.await?.map_or(Ok(()), |cause| Err(RecordError::Refused(cause)))?;
        }
        let settings = self.ask(TIMEOUT, async |node| node.settings.clone()).await?;
        let stored = settings.change(self.records(), changes).await?;
        tracing::info!(changes = %json!(changes), "changed the cluster's settings");
        Ok(stored)
    }
}
