//! This node's own restart. The node agrees to it only if it would start again.

use std::time::Duration;

use quorate_controller::{RunId, restarts};

use crate::Node;
use crate::effects::{Effect, Query};

/// The longest time that a node takes to agree.
pub(super) const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(15);
/// Leaves time to send the answer before the node stops.
const DELAY: Duration = Duration::from_millis(200);

impl Node {
    pub(super) fn is_stopping(&self) -> bool {
        self.has_agreed_to_restart.get() || self.observed().is_stopping
    }

    /// Handles the leader's order to restart. Returns the cause of a refusal if this node would not start
    /// again.
    pub(crate) async fn restart_in_turn(&self, run: RunId) -> Option<String> {
        let is_due =
            || run == self.config.run && restarts::is_granted(self.local_state().view(), run);
        if self.is_stopping() || !is_due() {
            return None;
        }
        let level = self.level.get();
        let refusal = self.ask(|done| Effect::Query(Query::MayRestart(level, done))).await.err();
        if refusal.is_none() && is_due() {
            self.has_agreed_to_restart.set(true);
        }
        refusal
    }

    pub(crate) async fn restart_once_agreed(&self) {
        self.until(|| self.has_agreed_to_restart.get()).await;
        tracing::info!("restarting at an operator's request");
        self.sleep(DELAY).await;
        self.emit(Effect::Restart);
    }
}
