//! Checks a client's membership change with the controller's guard, and asks the services whether a removal
//! would lose data.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_controller::guard::{MemberChange, Obstacle, departure, may_change};
use quorate_controller::names;
use quorate_roster::{Convergence, Departure, List, NotChanged};

use crate::Node;
use crate::effects::{Effect, Query};

/// How long to wait for a transient obstacle to clear, such as an election after the previous change.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long new voters may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the services may take to elect a leader, or to go on without a node that has just failed.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);
const RESTARTING: &str =
    "a rolling restart is under way; wait for it, or run `quorate restart --cancel`";

impl Node {
    /// Checks that it is safe to change to these members, and that the groups can reach the stage.
    pub async fn guard(&self, members: &List, stage: Convergence) -> Result<(), NotChanged> {
        let departure = self.check_majority(members, stage).await?;
        self.check_data(&departure).await
    }

    /// Checks that the groups can work with these members. Returns the members that would leave.
    pub(crate) async fn check_majority(
        &self,
        members: &List,
        stage: Convergence,
    ) -> Result<Departure, NotChanged> {
        let present = self.placement().roster.members;
        let adds = members.keys().any(|id| !present.contains_key(id));
        let deadline = self.now() + if adds { START_TIMEOUT } else { OBSTACLE_TIMEOUT };
        let leaving =
            BTreeSet::from_iter(present.into_keys().filter(|id| !members.contains_key(id)));
        loop {
            let known = self.survey_members().await;
            let applicants = &self.observed().applicants.clone();
            match may_change(known.survey(), MemberChange { members, stage, applicants }) {
                Ok(()) => return Ok(departure(known.survey(), leaving)),
                Err(Obstacle::Restarting) => return Err(NotChanged::Refused(RESTARTING)),
                Err(_) if self.now() < deadline => self.sleep(PAUSE).await,
                Err(obstacle) => {
                    tracing::warn!("refused to change the members: {obstacle}");
                    return Err(NotChanged::NoQuorum);
                }
            }
        }
    }

    /// Checks that all data has a running replica without the nodes that leave.
    pub(crate) async fn check_data(&self, departure: &Departure) -> Result<(), NotChanged> {
        let Departure { leaving, down, .. } = departure;
        let Some(NodeId(id)) = leaving.first() else { return Ok(()) };
        let deadline = self.now() + FAILOVER_TIMEOUT;
        let data = loop {
            let losses =
                self.ask(|done| Effect::Query(Query::Losses(departure.clone(), done))).await;
            if losses.is_empty() {
                return Ok(());
            }
            if self.now() >= deadline {
                break losses.join(", and of ");
            }
            self.sleep(PAUSE).await;
        };
        let nodes = names(&Vec::from_iter(leaving.iter().copied()));
        let first_step = match down.is_empty() {
            true => format!("run `quorate node drain {id}` first"),
            false => "start the node or another one with that data".into(),
        };
        let cause = format!(
            "{nodes} may hold the last replica of {data}; {first_step}, or accept the loss with `quorate node remove {id} --force`"
        );
        tracing::warn!("refused a removal: {cause}");
        Err(NotChanged::StillNeeded(cause))
    }
}
