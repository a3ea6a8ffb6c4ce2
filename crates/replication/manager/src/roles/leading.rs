//! The periodic management round of each member. On the system group's leader, it also carries out the
//! controller's steps.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, WireFormat};
use quorate_controller::levels::{self, Level};
use quorate_controller::{Controller, Decision, Policy, RosterReport, RunId, Step, restarts};
use quorate_roster::{Edit, Promotion, RoleChange};

use super::restarting::AGREEMENT_TIMEOUT;
use crate::Node;
use crate::calls::{Call, RoleRequest};
use crate::effects::{Effect, File, Query, Update};

/// The first and the longest pause between two rounds. The short first pauses let a new cluster raise its
/// level soon.
const ROUND_MIN: Duration = Duration::from_millis(20);
const ROUND: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(1);
const ALONE_FOR: Duration = Duration::from_secs(10);
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    pub(crate) async fn run_controller(&self) {
        let mut controller = Controller::new(self.config.build_level);
        let mut pause = ROUND_MIN;
        let mut successors = BTreeMap::new();
        loop {
            self.sleep(pause).await;
            pause = (pause * 5 / 4).min(ROUND);
            self.record_silences();
            self.give_up_leadership(&mut successors).await;
            self.pass_on_hold().await;
            self.find_moved_members().await;
            self.lead(&mut controller).await;
        }
    }

    /// Warns if no member has connected. A node started from a copy of a data directory stays in that state
    /// for ever, because the members dial the original.
    pub(crate) async fn warn_if_alone(&self) {
        self.sleep(ALONE_FOR).await;
        let members = self.placement().roster.members;
        if let Some(own) = members.get(&self.id)
            && members.len() > 1
            && self.heard_members().is_empty()
        {
            tracing::warn!(
                address = own.address,
                "no member has connected to this node: they are down, or find another host at its address"
            );
        }
    }

    async fn lead(&self, controller: &mut Controller) -> Option<()> {
        let known = self.local_state();
        let delay = self.lookups.replacement_delay(known.view());
        let silent_ms = self.silences.borrow().durations_ms(self.now()).into_values().max();
        let silent_for = Duration::from_millis(silent_ms.unwrap_or(0));
        let nodes = controller.to_ask(known.view(), delay, silent_for)?;
        let status = self.status().await?;
        if status.system_group()?.leader != Some(self.id) {
            controller.follow();
            return None;
        }
        let disk_bytes = status.voter_disk_bytes;
        let policy = Policy { delay, memory_bytes: status.voter_memory_bytes, disk_bytes };
        let known = self.survey(nodes).await;
        for step in controller.next(self.now(), policy, known.survey()) {
            match step {
                Step::Restart { node, run } => self.order_restart(node, run).await,
                Step::Propose(Decision { change, summary }) => {
                    if let Edit::Role(RoleChange::Begin(Promotion { candidate, replaces: Some(_) })) =
                        change.edit
                        && !self.has_free_disk(candidate, disk_bytes).await
                    {
                        controller.pass_over(self.now(), candidate);
                    } else if self.propose(change).await.is_ok() {
                        tracing::info!("{summary}");
                    }
                }
            }
        }
        Some(())
    }

    async fn has_free_disk(&self, worker: NodeId, bytes: u64) -> bool {
        let answer = self.call(worker, Call::Roles(RoleRequest::FreeDisk), TIMEOUT).await;
        answer.and_then(|body| <u64 as WireFormat>::from_bytes(&body).ok()) >= Some(bytes)
    }

    async fn order_restart(&self, node: NodeId, run: RunId) {
        let refusal = if node == self.id {
            self.restart_in_turn(run).await
        } else {
            let call = Call::Roles(RoleRequest::Restart(run));
            let answer = self.call(node, call, AGREEMENT_TIMEOUT).await.filter(|it| !it.is_empty());
            answer.map(|cause| String::from_utf8_lossy(&cause).into_owned())
        };
        let Some(cause) = refusal.map(|cause| format!("{node} refuses to restart: {cause}")) else {
            return;
        };
        if let Some(change) = restarts::stop(self.local_state().view(), &cause)
            && self.propose(change).await.is_ok()
        {
            tracing::warn!("stopped the rolling restart: {cause}");
        }
    }

    /// Asks other members for the address of one whose messages arrive, but which this node cannot dial. If
    /// that member has moved and is the leader, this node cannot answer it, and so would never receive the
    /// roster with that address.
    async fn find_moved_members(&self) -> Option<()> {
        let moved = self.ask(|done| Effect::Query(Query::Moved(done))).await;
        let roster = self.placement().roster;
        let witnesses = &self.heard_members() - &moved;
        let moved = moved.into_iter().find(|it| roster.members.contains_key(it))?;
        let reports =
            self.call_all(witnesses, Call::Roles(RoleRequest::RosterReport), TIMEOUT).await;
        let is_newer =
            |body: &_| RosterReport::from_bytes(body).is_ok_and(|it| it.version > roster.version);
        let (witness, _) = reports.into_iter().find(|(_, body)| is_newer(body))?;
        let to = self.call(witness, Call::AddressOf(moved), ADDRESS_TIMEOUT).await?;
        let from = roster.members[&moved].address.clone();
        self.publish(Update::Move(moved, from, String::from_utf8(to.into()).ok()?));
        Some(())
    }

    /// Moves a hold of the level from the data directory into the cluster's records, so that it outlasts this
    /// node.
    async fn pass_on_hold(&self) -> Option<()> {
        if !self.holds_level.get() || !self.group_progress().await?.has_converged {
            return None;
        }
        let known = self.local_state();
        // An unchanged record is written too, because this node's copy may be out of date.
        let held @ Level { level, .. } = levels::hold(known.view());
        self.propose(held.store(known.view())).await.ok()?;
        if let Err(error) = self.write(File::NoHold).await {
            tracing::warn!(%error, "cannot delete hold-level, so the next start holds the level again");
        }
        tracing::info!(level, "the cluster's level is held");
        self.holds_level.set(false);
        Some(())
    }
}
