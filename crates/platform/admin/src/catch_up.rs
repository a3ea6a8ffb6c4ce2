//! Ensures that this node has every acknowledged write before it makes a backup.
//!
//! A node that has just started or is partitioned may have stale state. Each service therefore
//! first waits on a read barrier, as it would for a linearizable read.

use std::rc::Rc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use quorate_management::serve::NodeHandle;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use tokio::time::timeout;

use super::{AdminHandle, Unavailable, error_response};

/// The timeout, which is long enough for a leader to be elected and for this node to catch up.
const TIMEOUT: Duration = Duration::from_secs(10);

const BEHIND: &str = "this node may lack acknowledged writes: no majority of the members answers it, or it is still catching up. Ask another node, or try again later";

/// The node could not confirm that it is up to date.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NotCaughtUp(String);

impl IntoResponse for NotCaughtUp {
    fn into_response(self) -> Response {
        error_response(StatusCode::SERVICE_UNAVAILABLE, &self.0)
    }
}

/// Refuses a backup while one of the chosen groups is out of service on this node.
pub(crate) fn check_groups(
    status: &NodeStatus,
    is_chosen: impl Fn(&GroupStatus) -> bool,
) -> Result<(), NotCaughtUp> {
    let mut chosen = status.groups.iter().filter(|it| is_chosen(it));
    let cause =
        chosen.find_map(|it| Some(format!("{} cannot be saved: {}", it.name, it.trouble()?)));
    cause.map_or(Ok(()), |cause| Err(NotCaughtUp(cause)))
}

impl AdminHandle {
    /// Waits until this node has every write to a service that was acknowledged before the call.
    pub async fn catch_up(
        &self,
        service: &'static str,
    ) -> Result<Result<(), NotCaughtUp>, Unavailable> {
        if let Err(failed) = check_groups(&self.status().await?, |it| it.service == service) {
            return Ok(Err(failed));
        }
        let catch_up = async move |node: Rc<NodeHandle>| match node.services.get(service) {
            Some(service) if timeout(TIMEOUT, service.catch_up()).await != Ok(true) => {
                Err(NotCaughtUp(BEHIND.into()))
            }
            _ => Ok(()),
        };
        self.ask(TIMEOUT + Duration::from_secs(1), catch_up).await
    }
}
