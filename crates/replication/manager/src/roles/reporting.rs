//! This node's report, and surveys of the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use quorate_contracts::{ClusterId, NodeId};
use quorate_controller::{Impairment, ReplicaReport, Report, RosterReport, Survey, View};
use quorate_roster::{GroupProgress, Placement, Records};

use crate::Node;
use crate::calls::{Call, RoleRequest};
use crate::inputs::{GroupState, Status};

const TIMEOUT: Duration = Duration::from_secs(2);
/// A disk counts as hung if a committed entry is not durable on it after this many pauses.
const SYNC_PAUSES: usize = 20;
const SYNC_PAUSE: Duration = Duration::from_millis(50);
/// A voter that has just started is not yet connected to every live worker.
const RECONNECT: Duration = Duration::from_secs(2);

/// A snapshot of this node's view, with the reports that it has gathered.
pub(crate) struct LocalState {
    node: NodeId,
    cluster: ClusterId,
    level: u32,
    unix_s: u64,
    placement: Placement,
    pub(crate) records: Arc<Records>,
    reports: BTreeMap<NodeId, Report>,
}

impl LocalState {
    pub(crate) fn view(&self) -> View<'_> {
        let Self { node, cluster, level, unix_s, ref placement, ref records, .. } = *self;
        View { node, cluster, level, unix_s, placement, records }
    }

    pub(crate) fn survey(&self) -> Survey<'_> {
        Survey { view: self.view(), reports: &self.reports }
    }
}

impl Node {
    /// Returns this node's view, without any reports.
    pub(crate) fn local_state(&self) -> LocalState {
        LocalState {
            node: self.id,
            cluster: self.config.cluster,
            level: self.level.get(),
            unix_s: self.observed().unix_s,
            placement: self.placement(),
            records: self.records(),
            reports: BTreeMap::new(),
        }
    }

    /// Gathers the members' reports, once this node has had the time to connect to all running ones.
    pub(crate) async fn survey_members(&self) -> LocalState {
        self.wait_for_connections().await;
        self.survey(self.placement().roster.members.into_keys().collect()).await
    }

    /// Gathers the reports of all nodes.
    pub(crate) async fn survey_all(&self) -> LocalState {
        self.survey(self.placement().addresses().into_keys().collect()).await
    }

    pub(crate) async fn wait_for_connections(&self) {
        self.sleep(RECONNECT.saturating_sub(self.now().since(self.started))).await;
    }

    pub(crate) async fn survey(&self, mut nodes: BTreeSet<NodeId>) -> LocalState {
        // A call to a dead member would delay each survey by its timeout.
        let members = self.placement().roster.members;
        let heard = self.heard();
        nodes.retain(|node| heard.contains(node) || !members.contains_key(node));
        let others = self.call_all(nodes, Call::Roles(RoleRequest::FullReport), TIMEOUT);
        let (answers, own) = join(others, self.report()).await;
        let mut reports = BTreeMap::from_iter(own.map(|own| (self.id, own)));
        for (node, body) in answers {
            reports.extend(Report::from_full_bytes(&body).ok().map(|it| (node, it)));
        }
        // Read the view last, so that it is at least as new as this node's own report.
        LocalState { reports, ..self.local_state() }
    }

    pub(super) fn record_silences(&self) {
        let mut connected = self.heard_members();
        connected.insert(self.id);
        self.silences.borrow_mut().record(self.now(), &self.placement().roster, &connected);
    }

    pub(crate) async fn roster_report(&self) -> Option<RosterReport> {
        let GroupProgress { version, has_converged, .. } = self.group_progress().await?;
        self.record_silences();
        let silent_ms = self.silences.borrow().durations_ms(self.now());
        Some(RosterReport { version, has_converged, silent_ms })
    }

    pub(crate) async fn report(&self) -> Option<Report> {
        let records = self.records().version();
        let has_all_skips = self.delivered_skips.get() == records;
        let status = self.status().await?;
        let impairment = match () {
            () if self.is_stopping() => Some(Impairment::Stopping),
            () if !self.syncs(&status).await? => Some(Impairment::DiskHangs),
            () => status.impairment,
        };
        let led = status.groups.iter().filter(|group| group.leader == Some(self.id));
        // A promise not to apply an entry counts only if the replica has received the newest skips.
        let replica = |group: &GroupState| {
            let has_promised = has_all_skips && group.replica.has_promised;
            (group.id, ReplicaReport { has_promised, ..group.replica })
        };
        Some(Report {
            run: self.config.run,
            build_level: self.config.build_level,
            holds_level: self.holds_level.get(),
            roster: self.roster_report().await?,
            records,
            hears: self.heard(),
            leaderships: led.count() as u32,
            replicas: status.groups.iter().map(replica).collect(),
            issuer: status.issuer,
            impairment,
            shortfall: status.shortfall,
        })
    }

    /// Whether the system group's committed entries are on this node's disk, or get there soon.
    async fn syncs(&self, status: &Status) -> Option<bool> {
        let Some(&GroupState { commit, mut durable, .. }) = status.system_group() else {
            return Some(true);
        };
        for _ in 0..SYNC_PAUSES {
            if durable >= commit {
                break;
            }
            self.sleep(SYNC_PAUSE).await;
            durable = self.status().await?.system_group()?.durable;
        }
        Some(durable >= commit)
    }
}
