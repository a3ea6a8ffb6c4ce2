//! Each member's round. On the system group's leader, it carries out the controller's steps.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{BUILD_LEVEL, NodeId, WireFormat};
use quorate_controller::levels::{self, Level};
use quorate_controller::{Controller, Decision, Policy, RosterReport, RunId, Step, View, restarts};
use quorate_roster::{Edit, Promotion, RoleChange};
use quorate_runtime::config::ReplaceDeadVoters;
use quorate_runtime::groups::Progress;
use quorate_runtime::members::Move;
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_local};
use serde::Deserialize;

use super::reporting::system_group;
use super::{Request, Restarter, Roles};
use crate::level::HOLD_FILE;
use crate::settings::{self, Facts, Settings};

/// The first and the longest pause between two rounds. A new cluster soon has its level that way.
const ROUND_MIN: Duration = Duration::from_millis(20);
const ROUND: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(1);
const ALONE_FOR: Duration = Duration::from_secs(10);
const DELAY_KEY: &str = "replace_dead_voters";

/// The delay that applies while the cluster has no setting for it.
pub(super) fn delay_in_file(settings: &Settings) -> Option<Duration> {
    let status = (settings.update)(&Facts::default()).status;
    ReplaceDeadVoters::deserialize(status.from_file.get(DELAY_KEY)?).ok()?.delay()
}

impl Roles {
    pub(super) async fn run(self: Rc<Self>) {
        let mut controller = Controller::new(BUILD_LEVEL);
        let mut pause = ROUND_MIN;
        let mut successors = BTreeMap::new();
        spawn_local(self.clone().warn_if_alone());
        loop {
            tokio::time::sleep(pause).await;
            pause = (pause * 5 / 4).min(ROUND);
            self.record_silences();
            self.give_up_leadership(&mut successors).await;
            self.pass_on_hold().await;
            self.find_moved_members().await;
            self.lead(&mut controller).await;
        }
    }

    /// A copy of a node waits like this for ever, because the members dial the original.
    async fn warn_if_alone(self: Rc<Self>) {
        tokio::time::sleep(ALONE_FOR).await;
        let client = &self.node.client;
        let members = client.members.roster().members;
        if let Some(own) = members.get(&client.own).filter(|_| members.len() > 1)
            && client.members.heard().is_empty()
        {
            tracing::warn!(
                address = own.address,
                "no member has connected to this node: they are down, or find another host at its address"
            );
        }
    }

    /// A malformed setting may forbid replacements, so it allows none.
    fn delay(&self, view: View<'_>) -> Option<Duration> {
        let setting = match view.placement.table.settings.get(DELAY_KEY) {
            Some(text) => Some(serde_json::from_str(text).ok()?),
            None => settings::read(view.records).ok()?.remove(DELAY_KEY),
        };
        setting.map_or(self.delay, |value| ReplaceDeadVoters::deserialize(value).ok()?.delay())
    }

    async fn lead(&self, controller: &mut Controller) -> Option<()> {
        let known = self.knowledge();
        let delay = self.delay(known.view());
        let silent_ms = self.silences.borrow().durations_ms(self.now()).into_values().max();
        let silent_for = Duration::from_millis(silent_ms.unwrap_or(0));
        let nodes = controller.to_ask(known.view(), delay, silent_for)?;
        let status = self.node.client.inbox.status().await?;
        if system_group(&status)?.leader != Some(status.id) {
            controller.follow();
            return None;
        }
        // A voter needs room for a second snapshot while it writes one.
        let disk_bytes = status.segment_bytes + 2 * status.snapshot_bytes + self.disk_reserve_bytes;
        let policy = Policy { delay, memory_bytes: status.resident_bytes, disk_bytes };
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
        let answer = self.ask([worker], &Request::FreeDisk, TIMEOUT).await.pop_first();
        answer.and_then(|(_, body)| <u64 as WireFormat>::from_bytes(&body).ok()) >= Some(bytes)
    }

    async fn order_restart(&self, node: NodeId, run: RunId) {
        let refusal = if node == self.node.client.own {
            self.restart_in_turn(run).await
        } else {
            let answer = self.ask([node], &Request::Restart(run), Restarter::TIMEOUT).await;
            let answer = answer.into_values().find(|cause| !cause.is_empty());
            answer.map(|cause| String::from_utf8_lossy(&cause).into_owned())
        };
        let Some(cause) = refusal.map(|cause| format!("{node} refuses to restart: {cause}")) else {
            return;
        };
        if let Some(change) = restarts::stop(self.knowledge().view(), &cause)
            && self.propose(change).await.is_ok()
        {
            tracing::warn!("stopped the rolling restart: {cause}");
        }
    }

    /// Asks for the address of a member that is heard but not reached. If it has moved and leads, this
    /// node cannot answer it, and so would never receive the roster with that address.
    async fn find_moved_members(&self) -> Option<()> {
        let client = &self.node.client;
        let Progress { roster, heard, moved, .. } = self.node.membership.now().await.ok()?;
        let witnesses = &heard - &moved;
        let moved = moved.into_iter().find(|it| roster.members.contains_key(it))?;
        let reports = self.ask(witnesses, &Request::RosterReport, TIMEOUT).await;
        let is_newer =
            |body: &_| RosterReport::from_bytes(body).is_ok_and(|it| it.version > roster.version);
        let (witness, _) = reports.into_iter().find(|(_, body)| is_newer(body))?;
        let to = client.ask_address(witness, moved).await?;
        let from = roster.members[&moved].address.clone();
        self.node.moves.update(|moves| moves.insert(moved, Move { from, to }));
        Some(())
    }

    /// Turns a hold in the data directory into the cluster's, which outlasts this node.
    async fn pass_on_hold(&self) -> Option<()> {
        self.holds_level.get().then_some(())?;
        self.node.membership.has_converged().await?.1.then_some(())?;
        let known = self.knowledge();
        // An unchanged record is written too, because this node's copy may be out of date.
        let held @ Level { level, .. } = levels::hold(known.view());
        self.propose(held.store(known.view())).await.ok()?;
        let file = self.data_dir.join(HOLD_FILE);
        if let Err(error) = spawn_blocking(move || std::fs::remove_file(file)).await.ok()? {
            tracing::warn!(%error, "cannot delete {HOLD_FILE}, so the next start holds the level again");
        }
        tracing::info!(level, "the cluster's level is held");
        self.holds_level.set(false);
        Some(())
    }
}
