//! Ensures that this node has every acknowledged write before it makes a backup.
//!
//! A node that has just started or is partitioned may have stale state. Each service therefore
//! first waits on a read barrier, as it would for a linearizable read.

use std::rc::Rc;
use std::time::Duration;

use quorate_management::serve::NodeHandle;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use tokio::time::timeout;

use super::{AdminHandle, ApiError};

/// The timeout, which is long enough for a leader to be elected and for this node to catch up.
const TIMEOUT: Duration = Duration::from_secs(10);

const BEHIND: &str = "this node may lack acknowledged writes: no majority of the members answers it, or it is still catching up. Ask another node, or try again later";

/// Refuses a backup while one of the chosen groups is out of service on this node.
pub(crate) fn check_groups(
    status: &NodeStatus,
    is_chosen: impl Fn(&GroupStatus) -> bool,
) -> Result<(), ApiError> {
    let mut chosen = status.groups.iter().filter(|it| is_chosen(it));
    let cause =
        chosen.find_map(|it| Some(format!("{} cannot be saved: {}", it.name, it.trouble()?)));
    cause.map_or(Ok(()), |cause| Err(ApiError::unavailable(cause)))
}

impl AdminHandle {
    /// Waits until this node has every write to a service that was acknowledged before the call.
    pub async fn catch_up(&self, service: &'static str) -> Result<(), ApiError> {
        check_groups(&self.status().await?, |it| it.service == service)?;
        let catch_up = async move |node: Rc<NodeHandle>| match node.services.get(service) {
            Some(service) if timeout(TIMEOUT, service.catch_up()).await != Ok(true) => {
                Err(ApiError::unavailable(BEHIND))
            }
            _ => Ok(()),
        };
        self.ask(TIMEOUT + Duration::from_secs(1), catch_up).await?
    }
}
