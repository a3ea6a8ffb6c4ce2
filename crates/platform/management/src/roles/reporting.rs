//! This node's report, and surveys of the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{ClusterId, GroupId, LogIndex, NodeId};
use quorate_controller::{Impairment, ReplicaReport, Report, RosterReport, Survey, View};
use quorate_roster::{Placement, Records};
use quorate_runtime::catalog::{Backup, Descriptor};
use quorate_runtime::cluster::views;
use quorate_runtime::os::unix_ms;
use quorate_runtime::status::{GroupStatus, NodeStatus, ServiceStatuses};

use super::{Request, Roles};

const TIMEOUT: Duration = Duration::from_secs(2);
/// A disk hangs if a committed entry is not on it after this many pauses.
const SYNC_PAUSES: usize = 20;
const SYNC_PAUSE: Duration = Duration::from_millis(50);
/// A voter that has just started is not yet connected to every live worker.
pub(super) const RECONNECT: Duration = Duration::from_secs(2);

/// What this node knows at one moment.
pub(crate) struct LocalState {
    node: NodeId,
    cluster: ClusterId,
    level: u32,
    unix_s: u64,
    placement: Placement,
    records: Arc<Records>,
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

impl Roles {
    /// What this node knows without asking others.
    pub(crate) fn knowledge(&self) -> LocalState {
        LocalState {
            node: self.node.client.own,
            cluster: self.node.cluster,
            level: self.node.level.get(),
            unix_s: unix_ms() / 1_000,
            placement: self.placement(),
            records: self.node.client.members.records(),
            reports: BTreeMap::new(),
        }
    }

    /// Asks the members, once this node has had the time to hear all that run.
    pub(crate) async fn survey_members(&self) -> LocalState {
        self.wait_for_connections().await;
        self.survey(self.placement().roster.members.into_keys().collect()).await
    }

    /// Asks all nodes.
    pub(crate) async fn survey_all(&self) -> LocalState {
        self.survey(self.placement().addresses().into_keys().collect()).await
    }

    pub(super) async fn wait_for_connections(&self) {
        tokio::time::sleep(RECONNECT.saturating_sub(self.start.elapsed())).await;
    }

    pub(super) async fn survey(&self, mut nodes: BTreeSet<NodeId>) -> LocalState {
        // A call to a dead member would delay each survey by its timeout.
        let members = self.placement().roster.members;
        let heard = self.heard();
        nodes.retain(|node| heard.contains(node) || !members.contains_key(node));
        let (answers, own) =
            tokio::join!(self.ask(nodes, &Request::FullReport, TIMEOUT), self.report());
        let mut reports = BTreeMap::from_iter(own.map(|own| (self.node.client.own, own)));
        for (node, body) in answers {
            reports.extend(Report::from_full_bytes(&body).ok().map(|it| (node, it)));
        }
        // The view is read last, so it holds all that the own report has caught up with.
        LocalState { reports, ..self.knowledge() }
    }

    pub(super) fn heard(&self) -> BTreeSet<NodeId> {
        let mut heard = self.node.client.members.heard();
        heard.extend(self.node.links.peers());
        heard
    }

    pub(super) fn record_silences(&self) {
        let client = &self.node.client;
        let mut connected = client.members.heard();
        connected.insert(client.own);
        self.silences.borrow_mut().record(self.now(), &client.members.roster(), &connected);
    }

    pub(super) async fn roster_report(&self) -> Option<RosterReport> {
        let (version, has_converged) = self.node.membership.has_converged().await?;
        self.record_silences();
        let silent_ms = self.silences.borrow().durations_ms(self.now());
        Some(RosterReport { version, has_converged, silent_ms })
    }

    pub(crate) async fn report(&self) -> Option<Report> {
        let records = self.node.client.members.records().version();
        let has_all_skips = self.node.skips.delivered.get() == records;
        let status = self.node.client.status().await?;
        // A parked service repairs nothing, so a restart would wait for it for ever.
        let services = self.node.client.catalog.services().zip(status.services.all());
        let mut running = services.filter(|(service, _)| !is_parked(service, &status.groups));
        let shortfall = running.find_map(|(_, service)| service.shortfall());
        let impairment = match () {
            () if self.node.restarter.is_stopping() => Some(Impairment::Stopping),
            () if !self.syncs(&status).await? => Some(Impairment::DiskHangs),
            () => crate::health::impairment(&status),
        };
        let member = status.certificates.iter().find(|it| it.table == "member_tls");
        let led = status.groups.iter().filter(|group| group.leader == Some(status.id));
        Some(Report {
            run: self.node.run,
            build_level: status.build_level,
            holds_level: self.holds_level.get(),
            roster: self.roster_report().await?,
            records,
            hears: self.heard(),
            leaderships: led.count() as u32,
            issuer: member.map(|it| it.issuer.clone()).unwrap_or_default(),
            impairment,
            shortfall,
            replicas: status.groups.iter().map(|it| replica_report(it, has_all_skips)).collect(),
        })
    }

    /// Whether the system group's committed entries are on this node's disk, or get there soon.
    async fn syncs(&self, status: &NodeStatus) -> Option<bool> {
        let Some(&GroupStatus { commit, mut durable, .. }) = system_group(status) else {
            return Some(true);
        };
        for _ in 0..SYNC_PAUSES {
            if durable >= commit {
                break;
            }
            tokio::time::sleep(SYNC_PAUSE).await;
            durable = system_group(&self.node.client.inbox.status().await?)?.durable;
        }
        Some(durable >= commit)
    }

    pub(super) fn free_disk_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.data_dir).ok()?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

pub(super) fn system_group(status: &NodeStatus) -> Option<&GroupStatus> {
    status.groups.iter().find(|group| group.id == GroupId::SYSTEM)
}

/// Whether a service's own group is parked, or the group that keeps the view of its chain.
fn is_parked(service: &Descriptor, groups: &[GroupStatus]) -> bool {
    let has_chain = matches!(service.backup, Backup::Chain(..));
    let mut parked = groups.iter().filter(|group| group.parked_at().is_some());
    parked.any(|group| group.service == service.name || has_chain && group.id == views::GROUP)
}

/// A promise counts only if the replica has made it with the newest skips.
fn replica_report(group: &GroupStatus, has_all_skips: bool) -> (GroupId, ReplicaReport) {
    let is_current = has_all_skips && group.stalled_ms.is_none();
    let report = ReplicaReport {
        applied: LogIndex(group.applied),
        stuck_at: group.outage.and_then(|it| it.outage().entry()),
        has_promised: is_current && group.outage.is_some_and(|it| it.has_promised),
    };
    (group.id, report)
}
