//! Ensures that this node has every acknowledged write before it makes a backup.
//!
//! A node that has just started or is partitioned may have stale state. Each service therefore
//! first waits on a read barrier, as it would for a linearizable read.

use std::rc::Rc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use quorate_management::serve::NodeHandle;
use tokio::time::timeout;

use super::{AdminHandle, Unavailable, error_response};

/// The timeout, which is long enough for a leader to be elected and for this node to catch up.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The node could not confirm that it is up to date.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotCaughtUp;

impl IntoResponse for NotCaughtUp {
    fn into_response(self) -> Response {
        let cause = "this node may lack acknowledged writes: no majority of the members answers it, or it is still catching up. Ask another node, or try again later";
        error_response(StatusCode::SERVICE_UNAVAILABLE, cause)
    }
}

impl AdminHandle {
    /// Waits until this node has every write to a service that was acknowledged before the call.
    pub async fn catch_up(
        &self,
        service: &'static str,
    ) -> Result<Result<(), NotCaughtUp>, Unavailable> {
        let catch_up = async move |node: Rc<NodeHandle>| match node.services.get(service) {
            Some(service) if timeout(TIMEOUT, service.catch_up()).await != Ok(true) => {
                Err(NotCaughtUp)
            }
            _ => Ok(()),
        };
        self.ask(TIMEOUT + Duration::from_secs(1), catch_up).await
    }
}
