//! Sends the leader's snapshot to a follower (section 7, Figure 13), and keeps the entries that the
//! follower needs afterwards.
//!
//! The leader keeps serving clients during a transfer. It reads one chunk at a time, as long as
//! [`SnapshotWindow`] has room for it.
//!
//! Snapshots are created in `snapshot_create` and received in `follower`.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    EntryId, LogIndex, NodeId, Output, SnapshotMeta, SnapshotOutput, SnapshotWindow, Time,
};

use crate::Body;
use crate::config::Config;
use crate::context::Context;
use crate::leader::Leader;
use crate::node::Outputs;
use crate::progress::{Progress, ReplicationMode};

/// A transfer is considered stuck if it makes no progress for this long.
const STUCK_AFTER: Duration = Duration::from_secs(60);

impl Leader {
    /// Starts sending the snapshot to a follower that needs compacted entries (section 7).
    pub(crate) fn start_snapshot(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        to: NodeId,
        out: &mut Outputs,
    ) {
        assert!(cx.snapshot.is_some(), "the log begins after {} without a snapshot", cx.log.base());
        let Some(progress) = self.progress.get_mut(&to) else { return };
        progress.begin_snapshot(now);
        if let Some(window) = self.snapshot_window(to) {
            cx.fill_window(window, to, out);
        }
    }

    /// Sends a chunk that was read from disk, and reads the next one.
    #[expect(clippy::too_many_arguments, reason = "the fields of one event")]
    pub(crate) fn send_piece(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        meta: SnapshotMeta,
        offset: u64,
        bytes: Bytes,
        done: bool,
        to: NodeId,
        out: &mut Outputs,
    ) {
        let round = self.rounds.newest();
        let last = meta.last;
        let Some(window) = self.snapshot_window(to) else { return };
        let is_due = window.record_read(now, last, offset..offset + bytes.len() as u64, done);
        if is_due {
            cx.send(out, to, Body::InstallSnapshot { meta, offset, bytes, done, round });
        }
        cx.fill_window(window, to, out);
        if is_due && self.is_rebuilding(to) {
            self.record_rebuild_chunk(now, (last, offset));
        }
    }

    /// Handles a follower's request for the chunk at `next_offset`.
    pub(crate) fn handle_snapshot_progress(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        from: NodeId,
        last: EntryId,
        next_offset: u64,
        out: &mut Outputs,
    ) {
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.heard = now;
        if let Some(window) = self.snapshot_window(from).filter(|it| it.last() == Some(last)) {
            window.record_reply(now, next_offset, cx.config.timing.heartbeat);
            cx.fill_window(window, from, out);
        }
    }

    /// Resends a chunk whose acknowledgement is overdue. A replica that is being rebuilt asks again
    /// by itself.
    pub(crate) fn retry_snapshot(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        to: NodeId,
        out: &mut Outputs,
    ) {
        if let Some(Progress { feed: ReplicationMode::Snapshot(window), .. }) =
            self.progress.get_mut(&to)
        {
            window.check_timeout(now, cx.config.timing.snapshot_retry);
            cx.fill_window(window, to, out);
        }
    }

    /// Whether a live follower is receiving the snapshot. The leader postpones new snapshots during
    /// a transfer, because each one would restart the transfer, and under load the transfer might
    /// never finish. A stuck transfer, for example to a follower with a full disk, does not count.
    /// Otherwise the leader's log could grow without bound.
    pub(crate) fn is_sending_snapshot(&self, config: &Config, now: Time) -> bool {
        let timeout = config.timing.election_max;
        let receives = |p: &Progress| match &p.feed {
            ReplicationMode::Snapshot(window) => {
                !p.is_away(now, timeout) && now < window.advanced_at() + STUCK_AFTER
            }
            _ => false,
        };
        self.progress.values().any(receives) || self.is_rebuild_moving(now, timeout)
    }

    /// The lowest match index among the live followers that have installed the snapshot and still
    /// lack later entries. If those were compacted, the followers would need the next snapshot, and
    /// under load the one after it.
    pub(crate) fn catching_up_from(&self, config: &Config, now: Time) -> Option<LogIndex> {
        let is_catching_up = |p: &&Progress| {
            p.is_catching_up
                && !matches!(p.feed, ReplicationMode::Snapshot(_))
                && !p.is_away(now, config.timing.election_max)
        };
        self.progress.values().filter(is_catching_up).map(|progress| progress.matched).min()
    }

    /// The transfer to a follower that lags or is being rebuilt.
    fn snapshot_window(&mut self, to: NodeId) -> Option<&mut SnapshotWindow> {
        if self.is_rebuilding(to) {
            return self.rebuild.as_mut()?.window.as_mut();
        }
        match &mut self.progress.get_mut(&to)?.feed {
            ReplicationMode::Snapshot(window) => Some(window),
            ReplicationMode::Probe { .. } | ReplicationMode::Replicate => None,
        }
    }
}

impl Context<'_> {
    /// Reads the next chunk for `to`, if its window has room.
    pub(crate) fn fill_window(&self, window: &mut SnapshotWindow, to: NodeId, out: &mut Outputs) {
        if let Some(offset) = window.begin_read(self.window()) {
            let bytes_max = self.config.limits.snapshot_piece_bytes;
            out.push(Output::Snapshot(SnapshotOutput::Read { offset, bytes_max, to }));
        }
    }
}
