//! Serves the WebHDFS read operations under `/dashboard`, for the dashboard's Files page.
//! `buckets` serves its S3 page.

mod buckets;

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use quorate_admin::{ApiError, Dashboard, Serve};
use quorate_runtime::cluster::users::STATUS;
use quorate_runtime::config::Caller;

use super::adapter::GROUP;
use super::queries::HandleRequest;
use crate::api;
use crate::http::scope::GRANT;

/// The health request, which is the only request that does not reveal file names or contents.
const HEALTH: &str = "/webhdfs/v1/?op=GETHEALTH";

pub(super) fn routes() -> Router<Dashboard> {
    buckets::routes().serve(api::ROOT, read).serve(api::FILE, read)
}

async fn read(
    State(dashboard): State<Dashboard>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> Result<Response, ApiError> {
    let target = uri.path_and_query().and_then(|it| it.as_str().strip_prefix("/dashboard"));
    let target = target.unwrap_or_default();
    let user = match &caller.user {
        _ if target == HEALTH && caller.has(STATUS) || dashboard.has_all(&caller) => None,
        Some(user) if user.may_enter(GRANT.name) => Some(user.clone()),
        Some(_) => return Err(ApiError::forbidden("files are shown only with the grant `files`")),
        None => return Err(ApiError::forbidden("files are shown only to an admin of this port")),
    };
    dashboard.check_shows_data()?;
    let Some(files) = dashboard.admin().query(GROUP, HandleRequest).await? else {
        return Err(ApiError::not_found("there is no such file"));
    };
    let reply = match user {
        Some(user) => files.read_as(user, target).await,
        None => files.call("", "GET", target, Bytes::new()).await,
    };
    let reply = reply.map_err(|_| ApiError::unanswered())?;
    // These headers prevent the browser from running a stored HTML file under the dashboard's
    // origin.
    let no_sniffing = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let status = StatusCode::from_u16(reply.status).map_err(|_| ApiError::unanswered())?;
    Ok((status, no_sniffing, reply.body).into_response())
}
