//! The routes of the health model, and the checks of load balancers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use quorate_management::api;
use quorate_management::calls::ClusterStatus;
use quorate_management::health::Health;
use quorate_runtime::net::TRANSFERS;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::tasks::spawn_blocking;
use serde_json::json;
use tokio::sync::Mutex;

use super::{AdminHandle, ApiError, Serve, json_response};

/// How long an assessment is cached. Each worker adds `FRESH_PER_WORKER`.
const FRESH_FOR: Duration = Duration::from_millis(500);
const FRESH_PER_WORKER: Duration = Duration::from_millis(40);

/// The health rules. The caller supplies them, because they depend on the services.
#[derive(Clone, Copy)]
pub struct HealthModel {
    /// Assesses the nodes' answers. Fails if one cannot be read.
    pub assess: fn(ClusterStatus) -> serde_json::Result<Health>,
    /// Whether a node should get the clients of a protocol, or `None` if there is no such protocol.
    pub is_ready: fn(&NodeStatus, &str) -> Option<bool>,
}

/// The model, with its cached result and that result's expiry time.
pub(crate) struct Assessor {
    model: HealthModel,
    last: Mutex<Option<(Arc<Health>, Instant)>>,
}

impl Assessor {
    pub(crate) fn new(model: HealthModel) -> Arc<Self> {
        Arc::new(Self { model, last: Mutex::default() })
    }
}

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new()
        .serve(api::FINDINGS, give_findings)
        .serve(api::HEALTH, give_health)
        .serve(api::READY, give_readiness)
}

impl AdminHandle {
    /// The cluster's health, as this node sees it.
    pub(crate) async fn health(&self) -> Result<Arc<Health>, ApiError> {
        let mut last = self.assessor.last.lock().await;
        if let Some((health, _)) = last.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(health.clone());
        }
        let cluster = self.cluster().await?;
        let fresh_for = FRESH_FOR + FRESH_PER_WORKER * cluster.workers.len() as u32;
        let assess = self.assessor.model.assess;
        let assessed =
            spawn_blocking(move || assess(cluster)).await.map_err(|_| ApiError::unanswered())?;
        let health = assessed.map(Arc::new).map_err(|error| {
            tracing::warn!(%error, "cannot assess the cluster's health: a node's status is malformed");
            ApiError::unanswered()
        })?;
        *last = Some((health.clone(), Instant::now() + fresh_for));
        Ok(health)
    }
}

async fn give_findings(State(admin): State<AdminHandle>) -> Result<Response, ApiError> {
    Ok(json_response(StatusCode::OK, json!(*admin.health().await?)))
}

async fn give_health(State(admin): State<AdminHandle>) -> Response {
    let down =
        quorate_runtime::threads::supervision::failures().into_iter().filter(|it| it.is_down);
    let down = Vec::from_iter(down.map(|it| it.name));
    if !down.is_empty() {
        // The route needs no credentials, so it leaves out the causes.
        let health = json!({ "healthy": false, "down": down });
        return json_response(StatusCode::SERVICE_UNAVAILABLE, health);
    }
    match admin.status().await {
        Ok(status) if status.is_ready() && !TRANSFERS.is_stopping() => {
            json_response(StatusCode::OK, "{\"healthy\":true}")
        }
        _ => json_response(StatusCode::SERVICE_UNAVAILABLE, "{\"healthy\":false}"),
    }
}

/// The route needs no credentials, so it gives no cause.
async fn give_readiness(
    State(admin): State<AdminHandle>,
    Path(protocol): Path<String>,
) -> Result<Response, ApiError> {
    let status = admin.status().await?;
    let Some(is_ready) = (admin.assessor.model.is_ready)(&status, &protocol) else {
        return Err(ApiError::not_found("no service speaks that protocol"));
    };
    let is_ready = is_ready && !TRANSFERS.is_stopping();
    let code = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    Ok(json_response(code, json!({ "ready": is_ready })))
}
