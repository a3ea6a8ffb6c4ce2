//! Puts a client's change of the members before the controller's guard.

use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_controller::guard::{MemberChange, Obstacle, departure, may_change};
use quorate_roster::{Convergence, List, NotChanged};
use quorate_runtime::cluster::membership::Guard;

use super::Roles;

/// How long an obstacle may take to pass, such as an election after the previous change.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long new voters may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(100);
const RESTARTING: &str =
    "a rolling restart is under way; wait for it, or run `quorate restart --cancel`";

impl Roles {
    pub(super) fn guard(self: &Rc<Self>) -> Guard {
        // The roles own the handle that keeps the guard.
        let roles = Rc::downgrade(self);
        Box::new(move |members, stage| {
            let roles = roles.upgrade().ok_or(NotChanged::Refused("the node is stopping"));
            Box::pin(async move { roles?.check_change(&members, stage).await })
        })
    }

    async fn check_change(&self, members: &List, stage: Convergence) -> Result<(), NotChanged> {
        let present = self.placement().roster.members;
        let adds = members.keys().any(|id| !present.contains_key(id));
        let deadline = Instant::now() + if adds { START_TIMEOUT } else { OBSTACLE_TIMEOUT };
        let departure = loop {
            let known = self.survey_members().await;
            let applicants = &self.node.client.members.applicants();
            match may_change(known.survey(), MemberChange { members, stage, applicants }) {
                Ok(()) => break departure(known.survey(), members),
                Err(Obstacle::Restarting) => return Err(NotChanged::Refused(RESTARTING)),
                Err(_) if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
                Err(obstacle) => {
                    tracing::warn!("refused to change the members: {obstacle}");
                    return Err(NotChanged::NoQuorum);
                }
            }
        };
        let Some(departure) = departure else { return Ok(()) };
        let Some(loss) = self.node.services.loss_by(&departure).await else { return Ok(()) };
        tracing::warn!(removed = ?departure.leaving, "refused to change the members: {loss}");
        Err(NotChanged::StillNeeded(loss))
    }
}
