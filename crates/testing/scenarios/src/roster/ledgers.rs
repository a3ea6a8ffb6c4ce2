//! Ledgers on a cluster whose groups follow the system group's member list.

use std::collections::BTreeSet;

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_sim::{Cluster, Groups, Handle};

use crate::Failure;
use crate::agreement::{follows_roster, newest_state};
use crate::faults::plan::Action;
use crate::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};
use crate::simulation::{Awaited, Checked, PAUSE_MAX, Workload};

/// The property that all groups converge on the newest member list.
pub(crate) const CONVERGENCE: &str = "every group has the members of the list";
/// The value of the write that shows progress after the faults.
const LAST: u64 = 1 << 40;

/// Performs the plan's writes on one group. It has recovered once the group matches the list and accepts a write.
pub(crate) struct LedgerWriters {
    pub(super) group: Handle<Clerk>,
    acknowledged: BTreeSet<u64>,
    /// When the pauses are over, so that any member can accept the last write.
    awake_at: Time,
    /// The server that has accepted the last write.
    last_writer: Option<NodeId>,
}

impl LedgerWriters {
    pub(crate) fn new(groups: &mut Groups, id: GroupId) -> Self {
        let group = groups.add(id, |node, seed| (Ledger::default(), Clerk::new(node, seed)));
        Self { group, acknowledged: BTreeSet::new(), awake_at: Time::ZERO, last_writer: None }
    }
}

impl Workload for LedgerWriters {
    fn tick(&mut self, _: &mut Cluster) -> Checked {
        for (_, reply) in self.group.take_replies() {
            match reply {
                LedgerReply::Written { value, .. } => _ = self.acknowledged.insert(value),
                // The clerk's queue may still be full of writes that are waiting for their next retry.
                LedgerReply::WriteRefused { value: LAST } => self.last_writer = None,
                _ => {}
            }
        }
        Ok(())
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        if let Action::Write { node, value } = *action {
            cluster.request(&self.group, node, LedgerRequest::Write(value))?;
        }
        Ok(())
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.awake_at = cluster.now() + PAUSE_MAX;
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        if let Err(what) = follows_roster(cluster, &self.group) {
            return Ok(Some(Failure::liveness(CONVERGENCE, what)));
        }
        if self.acknowledged.contains(&LAST) {
            return Ok(None);
        }
        if self.last_writer.is_none() && cluster.now() >= self.awake_at {
            for node in cluster.listed_members() {
                if cluster.request(&self.group, node, LedgerRequest::Write(LAST))? {
                    self.last_writer = Some(node);
                    break;
                }
            }
        }
        let what = format!("{:?} cannot write to group {}", self.last_writer, self.group.id());
        Ok(Some(Failure::liveness("progress", what)))
    }

    /// The ledger must contain each acknowledged value exactly once.
    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        let id = self.group.id();
        let ledger = newest_state(cluster, &self.group).expect("the group has recovered");
        let values: BTreeSet<u64> = ledger.values().iter().copied().collect();
        if values.len() != ledger.values().len() {
            return Err(Failure::safety("exactly once", format!("group {id} holds a value twice")));
        }
        let Some(lost) = self.acknowledged.difference(&values).next() else { return Ok(()) };
        let what = format!("value {lost} of group {id} was acknowledged and is lost");
        Err(Failure::safety("nothing acknowledged is lost", what))
    }
}
