//! Ensures that this node has every acknowledged write before it makes a backup.
//!
//! A node that has just started or is partitioned may have stale state. Each service therefore
//! first waits on a read barrier, as it would for a linearizable read.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use super::{AdminHandle, Question, Silent, json_type};
use crate::services::Services;

/// The timeout, which is long enough for a leader to be elected and for this node to catch up.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The node could not confirm that it is up to date.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Behind;

impl IntoResponse for Behind {
    fn into_response(self) -> Response {
        let text = "{\"error\":\"this node may lack acknowledged writes: no majority of the members answers it, or it is still catching up. Ask another node, or try again later\"}";
        (StatusCode::SERVICE_UNAVAILABLE, json_type(), text).into_response()
    }
}

impl AdminHandle {
    /// Waits until this node has every write that was acknowledged before the call.
    pub(crate) async fn catch_up(&self) -> Result<Result<(), Behind>, Silent> {
        self.ask_within(TIMEOUT + Duration::from_secs(1), Question::UpToDate).await
    }
}

/// Waits until every service has all writes that were acknowledged before the call.
pub(super) async fn catch_up(services: &Services) -> Result<(), Behind> {
    match tokio::time::timeout(TIMEOUT, services.catch_up()).await {
        Ok(true) => Ok(()),
        _ => Err(Behind),
    }
}
