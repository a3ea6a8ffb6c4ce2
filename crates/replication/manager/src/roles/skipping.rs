//! Skips an entry at an operator's request, and passes the cluster's skips to this node's groups.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use quorate_contracts::{EntryId, GroupId, LogIndex, NodeId, wire_format};
use quorate_controller::{Refusal, skips};
use quorate_raft::Skip;
use serde::{Deserialize, Serialize};

use super::OperationError::{Refused, Unknown};
use super::operations::Attempt;
use super::{OperationError, StoredSkips};
use crate::Node;
use crate::effects::{File, Update};
use crate::inputs::GroupState;
use crate::waiting::first;

const RETRY: Duration = Duration::from_secs(1);
const DECISION_TIMEOUT: Duration = Duration::from_secs(15);

/// An operator's request to skip an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SkipRequest {
    /// The name of the group, or of its service.
    pub group: String,
    /// The entry's index.
    pub index: LogIndex,
    /// The absent replicas, whose writes from that entry on may be lost.
    pub give_up: BTreeSet<NodeId>,
}

wire_format!(struct SkipRequest { group, index, give_up });

/// An entry that has been skipped.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Skipped {
    /// The name of the group.
    pub group: String,
    /// The entry's index.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

impl Node {
    /// Stores each change of the skips, and passes it to the groups. Workers store them too, so that a
    /// promoted one knows the skips before it has a log.
    pub(crate) async fn follow_skips(&self) {
        let mut has_failed = false;
        loop {
            let changed = self.records_change();
            let stuck_at = self.observed().stuck_at;
            let known = self.local_state();
            let mut next = self.skips.borrow().clone();
            // While a record is malformed, the stored skips stay in force.
            let mut version = self.delivered_skips.get();
            if let Ok(all) = skips::all(known.view()) {
                version = known.records.version();
                next.follow(version, all);
            }
            next.system_stuck_at = stuck_at;
            if let Err(error) = self.store_skips(next).await {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(%error, "cannot store the skips");
                }
                self.sleep(RETRY).await;
                continue;
            }
            has_failed = false;
            self.delivered_skips.set(version);
            first(changed, self.until(|| self.observed().stuck_at != stuck_at)).await;
        }
    }

    /// Writes the skips, and only then sends them to the groups.
    async fn store_skips(&self, next: StoredSkips) -> io::Result<()> {
        if next == *self.skips.borrow() {
            return Ok(());
        }
        self.write(File::Skips(next.clone())).await?;
        let before = self.skips.replace(next.clone());
        if self.config.is_worker {
            return Ok(());
        }
        for (group, entry) in next.decided().filter(|new| before.decided().all(|old| old != *new)) {
            tracing::warn!(%group, %entry, "an operator has skipped an entry; it has no effect");
        }
        for group in BTreeSet::from_iter(before.groups.keys().chain(next.groups.keys())) {
            let skips = next.groups.get(group).cloned().unwrap_or_default();
            self.publish(Update::Skips(*group, skips));
        }
        Ok(())
    }

    /// Proposes a skip, and waits until the leader has decided it. A repeated request succeeds.
    pub(super) async fn skip(&self, request: &SkipRequest) -> Result<Skipped, Attempt> {
        let status = self.status().await;
        let groups = status.ok_or_else(|| Refused("this node is stopping".into()))?.groups;
        let group = find_group(&groups, &request.group)?;
        let id = group.id;
        let entry = match self.recorded(id, request.index) {
            Some((entry, _)) => entry,
            None => {
                let entry = stuck_entry(group, request.index)?;
                let known = self.survey_members().await;
                self.propose(skips::propose(known.survey(), id, entry, &request.give_up)?).await?;
                entry
            }
        };
        let state = || self.recorded(id, request.index).map(|(_, skip)| skip);
        let ended = async {
            while state() == Some(Skip::Proposed) {
                self.records_change().await;
            }
        };
        self.timeout(DECISION_TIMEOUT, ended).await;
        let error = match state() {
            Some(Skip::Decided) => {
                let index = entry.index.0;
                let term = entry.term.0;
                return Ok(Skipped { group: group.name.clone(), index, term });
            }
            Some(Skip::Proposed) => Unknown("not every replica has confirmed the skip yet".into()),
            None => Refused(
                "the skip was withdrawn, because a replica may have applied the entry".into(),
            ),
        };
        Err(error.into())
    }

    /// The skip of an index in the records.
    fn recorded(&self, group: GroupId, index: LogIndex) -> Option<(EntryId, Skip)> {
        let skips = skips::all(self.local_state().view()).ok()?.remove(&group)?;
        skips.into_iter().find(|(entry, _)| entry.index == index)
    }
}

fn find_group<'a>(all: &'a [GroupState], name: &str) -> Result<&'a GroupState, OperationError> {
    let named = all.iter().find(|it| it.name == name);
    named.or_else(|| all.iter().find(|it| it.service == name)).ok_or_else(|| {
        let names = Vec::from_iter(all.iter().map(|it| it.name.as_str())).join(", ");
        Refused(format!("no group in use is called {name:?}; there are {names}"))
    })
}

/// The entry at which a replica is stuck, which must have this index.
fn stuck_entry(group: &GroupState, index: LogIndex) -> Result<EntryId, Refusal> {
    let name = &group.name;
    match group.replica.stuck_at {
        Some(entry) if entry.index == index => Ok(entry),
        Some(entry) => Err(Refusal::Refused(format!(
            "{name} has stopped at index {}, not {index}",
            entry.index
        ))),
        None if group.is_rebuilding => {
            Err(Refusal::NotYet(format!("{name} is being rebuilt on this node")))
        }
        None => Err(Refusal::Refused(format!("{name} is not parked"))),
    }
}
