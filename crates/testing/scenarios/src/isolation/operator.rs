//! A simulated operator. If a replica is stuck at a log entry, it has the controller skip that entry.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{ClusterId, GroupId, LOWEST_LEVEL, NodeId};
use quorate_controller::{ReplicaReport, Report, RunId, Survey, View, skips};
use quorate_raft::{Outage, Raft};
use quorate_roster::{Change, Placement, RegistrarRequest, Ticket};
use quorate_sim::Cluster;

use super::{FRAGILE, Isolation};
use crate::simulation::Checked;

/// How often, per tick, a server stores new skips and the leader has a round.
const ROUND_PPM: u32 = 100_000;

impl Isolation {
    /// Proposes to skip the entry at which a server is stuck. No replica is ever given up.
    pub(super) fn propose_skip(&mut self, cluster: &mut Cluster, at: NodeId) -> Checked {
        let outage = cluster.replica(&self.fragile, at).and_then(|it| it.outage());
        let Some(entry) = outage.and_then(Outage::entry) else { return Ok(()) };
        let change = self
            .decide(cluster, at, |it| skips::propose(it, FRAGILE, entry, &BTreeSet::new()).ok());
        self.submit(cluster, at, change)
    }

    pub(super) fn follow_skips(&mut self, cluster: &mut Cluster) -> Checked {
        for node in cluster.ids() {
            if !self.random.chance_ppm(ROUND_PPM) {
                continue;
            }
            let known = self.decide(cluster, node, |it| {
                Some((it.view.records.version(), skips::all(it.view).ok()?))
            });
            let stored = self.stored_version.entry(node).or_default();
            if let Some((version, mut all)) = known.filter(|(version, _)| version > stored) {
                *stored = version;
                cluster.store_skips(FRAGILE, node, all.remove(&FRAGILE).unwrap_or_default())?;
            }
            if cluster.raft(GroupId::SYSTEM, node).is_some_and(Raft::is_leader) {
                let change = self.decide(cluster, node, skips::advance);
                self.submit(cluster, node, change)?;
            }
        }
        Ok(())
    }

    fn submit(&mut self, cluster: &mut Cluster, at: NodeId, change: Option<Change>) -> Checked {
        let Some(change) = change else { return Ok(()) };
        cluster.annotate(Some(at), || format!("proposes {:?}", change.edit));
        cluster.request(
            &self.registry,
            at,
            RegistrarRequest::Change { ticket: Ticket(0), change },
        )?;
        // Sometimes install a corrected build at the worst moment, which is between the reports and the
        // decision.
        if self.random.chance_ppm(250_000) {
            let node = self.any_node();
            self.install_fix(cluster, node);
        }
        Ok(())
    }

    /// Lets a running server decide from its own records, and the reports that reach it.
    fn decide<T>(
        &self,
        cluster: &Cluster,
        node: NodeId,
        decide: impl FnOnce(Survey<'_>) -> Option<T>,
    ) -> Option<T> {
        if !cluster.is_awake(node) {
            return None;
        }
        let registry = cluster.replica(&self.registry, node)?.machine();
        let placement = Placement { roster: cluster.roster(node), table: registry.table().clone() };
        let records = &**registry.records();
        let unix_s = cluster.now().as_nanos() / 1_000_000_000;
        let view = View {
            node,
            cluster: ClusterId(1),
            level: LOWEST_LEVEL,
            unix_s,
            placement: &placement,
            records,
        };
        let reached = cluster
            .ids()
            .into_iter()
            .filter(|it| cluster.is_awake(*it) && !cluster.is_cut(*it, node));
        let reports: BTreeMap<_, _> =
            reached.filter_map(|it| Some((it, self.report_of(cluster, it)?))).collect();
        decide(Survey { view, reports: &reports })
    }

    fn report_of(&self, cluster: &Cluster, node: NodeId) -> Option<Report> {
        let replica = cluster.replica(&self.fragile, node)?;
        let stuck_at = replica.outage().and_then(Outage::entry);
        let has_promised = stuck_at.is_some_and(|entry| replica.has_stopped_before(entry));
        let own = ReplicaReport { applied: replica.applied().index, stuck_at, has_promised };
        Some(Report {
            run: RunId(cluster.generation(node)),
            records: self.stored_version.get(&node).copied().unwrap_or_default(),
            replicas: [(FRAGILE, own)].into(),
            ..Report::default()
        })
    }
}
