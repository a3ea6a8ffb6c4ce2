//! The routes that only the dashboard uses: the audit logs, the metrics' history, and the descriptions of the
//! settings.

use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use percent_encoding::percent_decode_str;
use quorate_management::calls::Range;
use quorate_management::settings;
use quorate_runtime::cluster::users::AuditSearch;
use serde_json::json;
use std::time::Duration;

use super::{Dashboard, api};
use crate::{ApiError, Serve, TIMEOUT, json_response};

/// The timeout is long because nodes are asked in batches, and each batch waits for its unresponsive nodes.
const ALL_NODES_TIMEOUT: Duration = Duration::from_secs(20);
const TEXT_BYTES_MAX: usize = 256;

type Answer = Result<Response, ApiError>;

pub(super) fn routes() -> Router<Dashboard> {
    Router::new()
        .serve(api::AUDIT, audit)
        .serve(api::HISTORY, history)
        .serve(api::SETTINGS, described_settings)
}

/// Searches the audit logs. The whole query string is the text to search for.
async fn audit(
    State(dashboard): State<Dashboard>,
    Path(through_ms): Path<u64>,
    RawQuery(query): RawQuery,
) -> Answer {
    let text = percent_decode_str(&query.unwrap_or_default()).decode_utf8_lossy().into_owned();
    if !dashboard.has_users {
        let cause = "only a cluster that `quorate init` has made keeps an audit log";
        return Err(ApiError::conflict(cause));
    }
    if text.len() > TEXT_BYTES_MAX {
        return Err(ApiError::invalid(format!("search for at most {TEXT_BYTES_MAX} bytes")));
    }
    let search = AuditSearch { through_ms, text };
    let page = dashboard
        .admin
        .ask(ALL_NODES_TIMEOUT, async |node| node.reporter.client().audit(search).await);
    Ok(json_response(StatusCode::OK, json!(page.await?)))
}

async fn history(
    State(dashboard): State<Dashboard>,
    Path((step_ms, steps)): Path<(u64, u64)>,
) -> Answer {
    let range = Range { step_ms, steps };
    let history = dashboard
        .admin
        .ask(ALL_NODES_TIMEOUT, async move |node| node.reporter.cluster_history(range).await);
    // Serialize directly, because a `Value` would widen each `f32` to `f64`, and write twice as many digits.
    Ok(json_response(StatusCode::OK, serde_json::to_string(&history.await?).unwrap_or_default()))
}

async fn described_settings(State(Dashboard { admin, .. }): State<Dashboard>) -> Answer {
    let describe = admin.ask(TIMEOUT, async |node| node.settings.describe).await?;
    let own = admin.status().await?.settings;
    let values = settings::read(&admin.records().current())?;
    Ok(json_response(StatusCode::OK, describe(&values, &own)))
}
