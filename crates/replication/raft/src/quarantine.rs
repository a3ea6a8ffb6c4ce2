//! Takes a replica out of service when a majority contradicts its digest (`crate::digests`), and
//! replaces its state with the leader's.
//!
//! Only the state machine and the snapshot are in doubt. The server keeps its log, its term and its vote, and
//! continues to vote and to acknowledge entries. It applies nothing, serves no clients, sends no snapshot and
//! does not lead.
//!
//! ```text
//!   in quarantine                              leader
//!   sets its snapshot aside
//!        ──── Rebuild { since, at_least } ───▶ if a majority has confirmed its state,
//!        ◀──────── InstallSnapshot ─────────   and no other replica is being rebuilt
//!   loads it, and serves again
//! ```
//!
//! A server that restarts in between has no snapshot. It replays its log if that is complete, and
//! is otherwise repaired like any server that has lost its snapshot (`log_repair`).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::digests::{Comparison, Findings, ReplicaSet};
use quorate_contracts::{
    EntryId, LogIndex, NodeId, Output, RaftService, ServiceInput, SnapshotMeta, SnapshotOutput,
    SnapshotWindow, Time, When,
};

use crate::context::Context;
use crate::leader::Leader;
use crate::node::{Outputs, Raft};
use crate::progress::ReplicationMode;
use crate::{Replica, ReplicaMessage};

/// A leader moves on to the next replica if the one being rebuilt has been silent for this long.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The state of a contradicted server.
#[derive(Debug)]
pub(crate) struct Quarantine {
    /// The index at which the server was contradicted.
    since: LogIndex,
    stage: Stage,
    /// Whether the server has tried to transfer its leadership.
    has_offered_leadership: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Waiting for snapshot operations to end, so that the file can be set aside.
    Entered,
    /// Asking for a snapshot that covers `at_least`, so that the state does not go back in time.
    Asking { at_least: LogIndex, ask_at: Time },
    /// The new snapshot is on disk.
    Loading,
}

/// The replica that a leader is rebuilding. No other replica is rebuilt until its digest agrees again.
#[derive(Debug)]
pub(crate) struct Rebuild {
    node: NodeId,
    at_least: LogIndex,
    heard: Time,
    /// The transfer. It begins once the leader's snapshot is recent enough.
    pub(crate) window: Option<SnapshotWindow>,
    /// The furthest chunk sent, as its snapshot and its offset.
    reached: (EntryId, u64),
    reached_at: Option<Time>,
}

impl ReplicaSet for Raft {
    fn coordinator(&self) -> Option<NodeId> {
        self.leader
    }

    fn replicas(&self) -> BTreeSet<NodeId> {
        self.membership().everyone().into_iter().collect()
    }

    fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.membership().is_quorum(|node| nodes.contains(&node))
    }

    fn last_index(&self) -> LogIndex {
        self.log.last().index
    }

    fn commit_index(&self) -> LogIndex {
        self.commit
    }
}

impl Raft {
    /// Whether a majority has contradicted this server's state, and it has not been replaced yet.
    pub fn is_quarantined(&self) -> bool {
        self.quarantine.is_some()
    }

    pub(crate) fn enter_quarantine(&mut self, now: Time, since: LogIndex) {
        self.quarantine =
            Some(Quarantine { since, stage: Stage::Entered, has_offered_leadership: false });
        if self.lead(|leader, _| leader.record_activity()).is_none() {
            self.become_follower(now, self.term(), None);
        }
    }

    /// Whether this leader must step down because it is in quarantine. It first tries to transfer
    /// its leadership, which spares the group an election timeout.
    pub(crate) fn must_resign(&mut self, now: Time) -> bool {
        let Some(quarantine) = &mut self.quarantine else { return false };
        let is_first = !std::mem::replace(&mut quarantine.has_offered_leadership, true);
        let has_no_successor = self.lead(|leader, cx| {
            if is_first {
                _ = leader.begin_transfer(cx, now, None);
            }
            leader.transfer.is_none()
        });
        has_no_successor == Some(true)
    }

    /// Whether this snapshot would end a quarantine or a failure. It is then needed even though the
    /// log has all its entries.
    pub(crate) fn is_replacement(&self, meta: &SnapshotMeta) -> bool {
        let stage = self.quarantine.as_ref().map(|quarantine| quarantine.stage);
        matches!(stage, Some(Stage::Asking { at_least, .. }) if meta.last.index >= at_least)
            || self.wanted_snapshot.is_some_and(|(at_least, _)| meta.last.index >= at_least)
    }

    /// Restarts the timer that repeats the request for a snapshot.
    pub(crate) fn postpone_rebuild_request(&mut self, now: Time) {
        if let Some(Quarantine { stage: Stage::Asking { ask_at, .. }, .. }) = &mut self.quarantine {
            *ask_at = now + self.config.timing.snapshot_retry;
        }
        if let Some((_, ask_at)) = &mut self.wanted_snapshot {
            *ask_at = now + self.config.timing.snapshot_retry;
        }
    }

    /// Loads the snapshot that the leader has sent.
    pub(crate) fn load_received(&mut self, out: &mut Outputs) {
        self.quarantine.iter_mut().for_each(|quarantine| quarantine.stage = Stage::Loading);
        out.push(Output::Snapshot(SnapshotOutput::Load));
    }

    fn rebuild_deadline(&self) -> Option<Time> {
        match self.quarantine.as_ref()?.stage {
            Stage::Asking { ask_at, .. } => Some(ask_at),
            Stage::Entered | Stage::Loading => None,
        }
    }
}

impl Leader {
    /// Starts or continues the rebuild of `node`, unless another replica is being rebuilt. Returns whether
    /// `node` is now the one being rebuilt.
    fn grant_rebuild(
        &mut self,
        now: Time,
        node: NodeId,
        at_least: LogIndex,
        digests: &Comparison,
    ) -> bool {
        let is_over = |it: &mut Rebuild| {
            now >= it.heard + GIVE_UP_AFTER
                || digests.agrees_with(it.node, it.at_least)
                || !self.progress.contains_key(&it.node)
        };
        self.rebuild.take_if(is_over);
        let is_taken = self.rebuild.as_ref().is_some_and(|it| it.node != node);
        if is_taken || !self.progress.contains_key(&node) {
            return false;
        }
        let (reached, reached_at) =
            self.rebuild.as_ref().map(|it| (it.reached, it.reached_at)).unwrap_or_default();
        self.rebuild =
            Some(Rebuild { node, at_least, heard: now, window: None, reached, reached_at });
        true
    }

    /// Reads the first chunk for the replica that is being rebuilt, if the snapshot is recent enough.
    pub(crate) fn begin_rebuild(&mut self, cx: &Context<'_>, now: Time, out: &mut Outputs) {
        let Some(rebuild) = self.rebuild.as_mut().filter(|it| it.window.is_none()) else { return };
        if cx.snapshot.is_some_and(|meta| meta.last.index >= rebuild.at_least) {
            cx.fill_window(rebuild.window.insert(SnapshotWindow::new(now)), rebuild.node, out);
        }
    }

    /// Whether chunks go to `node` for a rebuild. It then keeps receiving entries, unlike a follower
    /// that needs the snapshot because it lags.
    pub(crate) fn is_rebuilding(&self, node: NodeId) -> bool {
        let has_entries =
            |feed: &ReplicationMode| !matches!(feed, ReplicationMode::Snapshot { .. });
        self.rebuild.as_ref().is_some_and(|it| it.node == node)
            && self.progress.get(&node).is_some_and(|progress| has_entries(&progress.feed))
    }

    /// Records that a chunk was sent for a rebuild. The chunk ends its receiver's hibernation.
    pub(crate) fn record_rebuild_chunk(&mut self, now: Time, chunk: (EntryId, u64)) {
        self.record_activity();
        let Some(rebuild) = &mut self.rebuild else { return };
        rebuild.heard = now;
        if chunk > rebuild.reached {
            rebuild.reached = chunk;
            rebuild.reached_at = Some(now);
        }
    }

    /// Whether a rebuild has made progress within `timeout`.
    pub(crate) fn is_rebuild_moving(&self, now: Time, timeout: Duration) -> bool {
        self.rebuild.as_ref().and_then(|it| it.reached_at).is_some_and(|at| now < at + timeout)
    }
}

impl<S: RaftService> Replica<S> {
    /// The results of the digest comparisons.
    pub fn findings(&self) -> &Findings {
        self.digests.findings()
    }

    pub(crate) fn digests_deadline(&self) -> Option<(Time, &'static str)> {
        let at = self.digests.deadline().into_iter().chain(self.raft.rebuild_deadline()).min()?;
        Some((at, "compare digests"))
    }

    /// Advances the comparison of digests, and acts on its verdict.
    pub(crate) fn compare_digests(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let messages = self.contain(now, None, |it| {
            let is_whole = it.long_entry.is_none() && it.recovery.is_none();
            it.digests.advance(now, is_whole.then_some((it.applied, &it.machine)), &it.raft)
        });
        for (to, message) in messages.unwrap_or_default() {
            out.push(Output::Send {
                when: When::Now,
                to,
                message: ReplicaMessage::Digest(message),
            });
        }
        if !self.raft.is_quarantined() {
            let Some(contradiction) = &self.digests.findings().contradiction else { return };
            self.raft.enter_quarantine(now, contradiction.index);
        }
        self.set_snapshot_aside(now, out);
        self.request_rebuild(now, out);
    }

    fn set_snapshot_aside(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let is_free = self.snapshot_progress.is_idle()
            && !self.loading.is_on()
            && self.long_entry.is_none()
            && !self.raft.is_receiving_snapshot();
        let Some(quarantine) = &mut self.raft.quarantine else { return };
        if quarantine.stage == Stage::Entered && is_free {
            let at_least = self.recovery.as_ref().map_or(self.applied.index, |it| it.resumes_after);
            quarantine.stage = Stage::Asking { at_least, ask_at: now };
            out.push(Output::Snapshot(SnapshotOutput::SetAside));
        }
    }

    fn request_rebuild(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let Some(Quarantine { since, stage: Stage::Asking { at_least, ask_at }, .. }) =
            self.raft.quarantine
        else {
            return;
        };
        if ask_at > now {
            return;
        }
        self.raft.postpone_rebuild_request(now);
        if let Some(to) = self.raft.leader().filter(|leader| *leader != self.raft.node()) {
            let message = ReplicaMessage::Rebuild { since, at_least };
            out.push(Output::Send { when: When::Now, to, message });
        }
    }

    /// Handles the request of a contradicted or failed replica for this leader's state.
    pub(crate) fn handle_rebuild_request(
        &mut self,
        now: Time,
        from: NodeId,
        since: LogIndex,
        at_least: LogIndex,
    ) {
        if !self.raft.is_leader() || self.outage().is_some() {
            return;
        }
        // A diverged replica gets this state only if a majority has confirmed it. A failed replica gets it
        // anyway: failed replicas have no digests, so if they are the majority, no confirmation is possible.
        if !self.digests.is_confirmed(since) && !self.parking.has_failed(from) {
            return self.digests.want();
        }
        let digests = &self.digests;
        let out = &mut self.raft_out;
        let has_turn = self.raft.lead(|leader, cx| {
            let has_turn = leader.grant_rebuild(now, from, at_least, digests);
            if has_turn {
                leader.begin_rebuild(cx, now, out);
            }
            has_turn
        });
        let is_stale = self.raft.snapshot_index() < Some(at_least);
        if has_turn == Some(true) && is_stale && self.snapshot_progress.is_idle() {
            self.snapshot_progress.want();
        }
    }

    /// Withholds from the service the inputs that would make it act on a contradicted or incomplete state.
    /// Requests are queued until the new state is ready.
    pub(crate) fn withhold<'a>(
        &mut self,
        input: ServiceInput<'a, S>,
    ) -> Option<ServiceInput<'a, S>> {
        match input {
            ServiceInput::Requested(request) => self.withheld.push(request),
            ServiceInput::Wake | ServiceInput::WallClock { .. } | ServiceInput::Received { .. } => {
            }
            _ if self.recovery.is_some() => {}
            other => return Some(other),
        }
        None
    }

    /// Passes each request that was withheld since the last call to `screen`. Only the requests that it
    /// returns stay queued.
    pub fn screen_withheld(&mut self, screen: impl FnMut(S::Request) -> Option<S::Request>) {
        let new = self.withheld.split_off(self.screened);
        self.withheld.extend(new.into_iter().filter_map(screen));
        self.screened = self.withheld.len();
    }

    /// Resumes work after the state machine has been replaced by a snapshot.
    pub(crate) fn resume_after_loading(&mut self, now: Time) {
        self.raft.quarantine = None;
        self.digests.restored(now, self.applied);
        self.serve(now, ServiceInput::Restored);
        self.screened = 0;
        for request in std::mem::take(&mut self.withheld) {
            self.serve(now, ServiceInput::Requested(request));
        }
    }
}
