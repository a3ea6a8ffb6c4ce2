//! Skips an entry at an operator's request, and passes the cluster's skips to this node's groups.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{EntryId, GroupId, LogIndex, NodeId, Term, wire_format};
use quorate_controller::{Refusal, skips};
use quorate_raft::Skip;
use quorate_runtime::groups::Incoming;
use quorate_runtime::status::GroupStatus;
use quorate_runtime::threads::tasks::spawn_blocking;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::OperationError::{Refused, Unknown};
use super::operations::Attempt;
use super::{OperationError, Roles};
use crate::skip_file::StoredSkips;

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

/// This node's copy of the skips.
pub(crate) struct OwnSkips {
    path: PathBuf,
    pub(crate) stored: RefCell<StoredSkips>,
    /// The version of the records whose skips have been stored and sent to the groups.
    pub(super) delivered: Cell<u64>,
}

impl OwnSkips {
    /// Reads the file, before any group runs.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let mut stored = StoredSkips::read(&path)?;
        // This run may be able to apply the entry, which must not be skipped afterwards.
        if stored.system_stuck_at.take().is_some() {
            stored.write(&path)?;
        }
        Ok(Self { path, stored: stored.into(), delivered: Cell::new(0) })
    }
}

impl Roles {
    /// Workers do this too, so that a promoted one knows the skips before it has a log.
    pub(super) async fn follow_skips(self: Rc<Self>) {
        let own = &self.node.skips;
        let mut records = self.node.client.members.watch_records();
        let mut stuck_at = self.node.membership.watch_stuck_at();
        let mut has_failed = false;
        loop {
            records.mark_unchanged();
            let known = self.knowledge();
            let mut next = own.stored.borrow().clone();
            // While a record is malformed, the stored skips stay in force.
            let mut version = own.delivered.get();
            if let Ok(all) = skips::all(known.view()) {
                version = known.view().records.version();
                next.follow(version, all);
            }
            next.system_stuck_at = *stuck_at.borrow_and_update();
            if let Err(error) = self.store_skips(next).await {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(%error, file = %own.path.display(), "cannot store the skips");
                }
                sleep(RETRY).await;
                continue;
            }
            has_failed = false;
            own.delivered.set(version);
            tokio::select! {
                Ok(()) = records.changed() => {}
                Ok(()) = stuck_at.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Writes the skips, and only then sends them to the groups.
    async fn store_skips(&self, next: StoredSkips) -> io::Result<()> {
        let own = &self.node.skips;
        if next == *own.stored.borrow() {
            return Ok(());
        }
        let path = own.path.clone();
        let copy = next.clone();
        spawn_blocking(move || copy.write(&path)).await??;
        let before = own.stored.replace(next.clone());
        if self.is_worker {
            return Ok(());
        }
        for (group, entry) in next.decided().filter(|new| before.decided().all(|old| old != *new)) {
            tracing::warn!(%group, %entry, "an operator has skipped an entry; it has no effect");
        }
        for group in BTreeSet::from_iter(before.groups.keys().chain(next.groups.keys())) {
            let skips = next.groups.get(group).cloned().unwrap_or_default();
            self.node.client.inbox.push(Incoming::Skip(*group, skips));
        }
        Ok(())
    }

    /// Proposes a skip, and waits until the leader has decided it. A repeated request succeeds.
    pub(super) async fn skip(&self, request: &SkipRequest) -> Result<Skipped, Attempt> {
        let status = self.node.client.inbox.status().await;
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
        let mut records = self.node.client.members.watch_records();
        let state = || self.recorded(id, request.index).map(|(_, skip)| skip);
        let ended =
            async { while state() == Some(Skip::Proposed) && records.changed().await.is_ok() {} };
        _ = timeout(DECISION_TIMEOUT, ended).await;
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
        let skips = skips::all(self.knowledge().view()).ok()?.remove(&group)?;
        skips.into_iter().find(|(entry, _)| entry.index == index)
    }
}

fn find_group<'a>(all: &'a [GroupStatus], name: &str) -> Result<&'a GroupStatus, OperationError> {
    let named = all.iter().find(|it| it.name == name);
    named.or_else(|| all.iter().find(|it| it.service == name)).ok_or_else(|| {
        let names = Vec::from_iter(all.iter().map(|it| it.name.as_str())).join(", ");
        Refused(format!("no group in use is called {name:?}; there are {names}"))
    })
}

/// The entry at which a replica is stuck, which must have this index.
fn stuck_entry(group: &GroupStatus, index: LogIndex) -> Result<EntryId, Refusal> {
    let name = &group.name;
    match group.outage.map(|it| (it.outage().entry(), it.term)) {
        Some((Some(entry), term)) if entry.index == index => Ok(EntryId::new(index, Term(term))),
        Some((Some(entry), _)) => Err(Refusal::Refused(format!(
            "{name} has stopped at index {}, not {index}",
            entry.index
        ))),
        Some((None, _)) => Err(Refusal::NotYet(format!("{name} is being rebuilt on this node"))),
        None => Err(Refusal::Refused(format!("{name} is not parked"))),
    }
}
