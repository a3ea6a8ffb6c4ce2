//! Gathers what `roster::Replacer` needs to know, and proposes its decisions.

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, WireFormat};
use quorate_roster::{
    Change, Edit, Placement, Policy, Promotion, Replacer, Report, RoleChange, Survey,
};
use quorate_runtime::config::ReplaceDeadVoters;
use quorate_runtime::membership::Goal;

use super::{Request, Roles};

/// The cluster's setting that overrides the configuration key of the same name.
const SETTING: &str = "replace_dead_voters";
const TIMEOUT: Duration = Duration::from_secs(1);

impl Roles {
    pub(super) fn record_silences(&self) {
        let mut connected = self.client.members.connected();
        connected.insert(self.client.own);
        self.silences.borrow_mut().record(self.now(), &self.client.members.roster(), &connected);
    }

    pub(super) async fn report(&self) -> Option<Report> {
        let (version, is_through) = self.membership.is_through().await?;
        self.record_silences();
        let silent_ms = self.silences.borrow().durations_ms(self.now());
        Some(Report { version, is_through, silent_ms })
    }

    pub(super) fn free_disk_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.data_dir).ok()?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn delay(&self, placement: &Placement) -> Option<Duration> {
        let setting = placement.table.settings.get(SETTING);
        let setting = setting.and_then(|text| serde_json::from_str(text).ok());
        setting.map_or(self.delay, ReplaceDeadVoters::delay)
    }

    /// Takes the next step of a promotion or a replacement, if this node leads the system group.
    pub(super) async fn replace(&self, replacer: &mut Replacer) -> Option<()> {
        let placement = &self.placement();
        let delay = self.delay(placement);
        let longest = self.silences.borrow().durations_ms(self.now()).into_values().max();
        let is_due = delay.zip(longest).is_some_and(|(it, ms)| Duration::from_millis(ms) >= it);
        if !is_due && placement.table.promotion.is_none() {
            return None;
        }
        let status = self.client.inbox.status().await?;
        status.groups.iter().find(|it| it.id == GroupId::SYSTEM.0 && it.role == "leader")?;
        // A voter needs room for a second snapshot while it writes one.
        let disk_bytes = status.segment_bytes + 2 * status.snapshot_bytes + self.disk_reserve_bytes;
        let policy = Policy { delay, memory_bytes: status.resident_bytes, disk_bytes };

        let (leader, connected) = (self.client.own, self.client.members.connected());
        let members = connected.into_iter().filter(|id| placement.roster.members.contains_key(id));
        let answers = self.ask(members, &Request::Report, TIMEOUT).await;
        let decode = |(id, body)| Some((id, Report::from_bytes(&body).ok()?));
        let own = (leader, self.report().await?);
        let reports = &answers.into_iter().filter_map(decode).chain([own]).collect();
        let linked = &self.links.peers().into_iter().collect();
        let survey = Survey { leader, placement, reports, linked };
        let change = replacer.next(self.now(), policy, survey)?;

        if let RoleChange::Begin(Promotion { candidate, .. }) = change
            && !self.has_free_disk(candidate, disk_bytes).await
        {
            replacer.pass_over(self.now(), candidate);
            return None;
        }
        let edit = Change { from: Some(placement.roster.version), edit: Edit::Role(change) };
        self.membership.change(edit, Goal::Listed).await.ok()?;
        log(change);
        Some(())
    }

    async fn has_free_disk(&self, worker: NodeId, bytes: u64) -> bool {
        let answer = self.ask([worker], &Request::FreeDisk, TIMEOUT).await.pop_first();
        answer.and_then(|(_, body)| <u64 as WireFormat>::from_bytes(&body).ok()) >= Some(bytes)
    }
}

fn log(change: RoleChange) {
    match change {
        RoleChange::Begin(Promotion { candidate, replaces }) => {
            let voter = replaces.map(|voter| voter.to_string());
            tracing::warn!(%candidate, voter, "a worker is replacing a dead voter");
        }
        RoleChange::Finish(node) => tracing::info!(%node, "a worker has become a voter"),
        RoleChange::Abandon(node) | RoleChange::Demote(node) => {
            tracing::warn!(%node, "gave up a promotion; the node stays a worker");
        }
    }
}
