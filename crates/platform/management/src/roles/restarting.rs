//! This node's own restart. The node agrees to it only if it would start again.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_controller::{RunId, restarts};
use quorate_runtime::net::TRANSFERS;
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_essential};
use tokio::sync::Notify;

use super::Roles;

/// Leaves time to send the answer before the node stops.
const DELAY: Duration = Duration::from_millis(200);

/// Says why the installed program would not start with the node's files at this level of the
/// cluster, if so. It blocks.
pub type RestartCheck = Arc<dyn Fn(u32) -> Result<(), String> + Send + Sync>;

/// Makes the node stop in order, and start its program again.
pub(crate) struct Restarter {
    pub(crate) notify: Rc<Notify>,
    check: RestartCheck,
    has_agreed: Cell<bool>,
}

impl Restarter {
    /// The longest time that a node takes to agree.
    pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

    pub(crate) fn new(check: RestartCheck) -> Rc<Self> {
        Rc::new(Self { notify: Rc::default(), check, has_agreed: Cell::new(false) })
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.has_agreed.get() || TRANSFERS.is_stopping()
    }

    async fn check(&self, level: u32) -> Result<(), String> {
        let check = self.check.clone();
        spawn_blocking(move || check(level)).await.map_err(|error| error.to_string())?
    }

    fn agree(&self) {
        if self.has_agreed.replace(true) {
            return;
        }
        tracing::info!("restarting at an operator's request");
        let notify = self.notify.clone();
        spawn_essential("restart timer", async move {
            tokio::time::sleep(DELAY).await;
            notify.notify_one();
        });
    }
}

impl Roles {
    /// Follows the leader's order. Returns the cause if this node would not start again.
    pub(super) async fn restart_in_turn(&self, run: RunId) -> Option<String> {
        let restarter = &self.node.restarter;
        let is_due = || run == self.node.run && restarts::is_granted(self.knowledge().view(), run);
        if restarter.is_stopping() || !is_due() {
            return None;
        }
        let refusal = restarter.check(self.node.level.get()).await.err();
        if refusal.is_none() && is_due() {
            restarter.agree();
        }
        refusal
    }
}
