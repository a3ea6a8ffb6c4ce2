//! `POST /clock/confirm/UNIX_MS`: confirms a jump of the cluster's time.

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use quorate_management::timekeeping::ConfirmError;

use crate::{AdminHandle, TIMEOUT, Unavailable, error_response, json_response};

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new().route("/clock/confirm/{unix_ms}", post(confirm))
}

async fn confirm(
    State(admin): State<AdminHandle>,
    Path(unix_ms): Path<i64>,
) -> Result<Response, Unavailable> {
    Ok(match admin.ask(TIMEOUT, async move |node| node.clock.confirm(unix_ms).await).await? {
        Ok(()) => json_response(StatusCode::OK, serde_json::json!({ "done": "confirmed" })),
        Err(error @ ConfirmError::NotStored(_)) => {
            error_response(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string())
        }
        Err(error) => error_response(StatusCode::CONFLICT, &error.to_string()),
    })
}
