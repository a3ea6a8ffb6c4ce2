//! Sends the leader's snapshot to a follower, one chunk at a time, and resends unacknowledged chunks (section 7, Figure
//! 13).
//!
//! The leader keeps serving clients during a transfer. It reads a chunk only after the previous one
//! is acknowledged, so the receiver sets the pace and at most one chunk is in memory.
//!
//! Snapshots are created in `snapshot_progress` and received in `follower`.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{EntryId, NodeId, Output, SnapshotMeta, SnapshotOutput, Time};

use crate::Body;
use crate::config::Config;
use crate::context::Context;
use crate::leader::Leader;
use crate::node::Outputs;
use crate::progress::{Feed, Progress};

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
        if let Some(progress) = self.progress.get_mut(&to) {
            progress.begin_snapshot(now);
            cx.read_piece(to, 0, out);
        }
    }

    /// Sends a chunk that was read from disk. Restarts the transfer if a newer snapshot has replaced the file.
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
        if self.is_rebuilding(to) {
            self.record_rebuild_chunk(now, (meta.last, offset));
            return cx.send(out, to, Body::InstallSnapshot { meta, offset, bytes, done, round });
        }
        let Some(progress) = self.progress.get_mut(&to) else { return };
        let Feed::Snapshot { last, offset: current, asked, reached } = &mut progress.feed else {
            return;
        };
        *asked = now;
        if offset > 0 && *last != Some(meta.last) {
            (*last, *current, *reached) = (None, 0, (0, now));
            return cx.read_piece(to, 0, out);
        }
        (*last, *current) = (Some(meta.last), offset);
        cx.send(out, to, Body::InstallSnapshot { meta, offset, bytes, done, round });
    }

    /// Whether a live follower is receiving the snapshot. The leader postpones new snapshots during
    /// a transfer, because each one would restart the transfer, and under load the transfer might
    /// never finish. A stuck transfer, for example to a follower with a full disk, does not count.
    /// Otherwise the leader's log could grow without bound.
    pub(crate) fn is_sending_snapshot(&self, config: &Config, now: Time) -> bool {
        let timeout = config.timing.election_max;
        let receives = |p: &Progress| match p.feed {
            Feed::Snapshot { reached: (_, since), .. } => {
                now < p.heard + timeout && now < since + STUCK_AFTER
            }
            _ => false,
        };
        self.progress.values().any(receives) || self.is_rebuild_moving(now, timeout)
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
        if self.is_rebuilding(from) {
            return cx.read_piece(from, next_offset, out);
        }
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.heard = now;
        if let Feed::Snapshot { last: current, asked, reached, .. } = &mut progress.feed
            && *current == Some(last)
        {
            *asked = now;
            if next_offset > reached.0 {
                *reached = (next_offset, now);
            }
            cx.read_piece(from, next_offset, out);
        }
    }

    /// Resends a chunk whose acknowledgement is overdue.
    pub(crate) fn retry_snapshot(
        &mut self,
        cx: &Context<'_>,
        now: Time,
        to: NodeId,
        out: &mut Outputs,
    ) {
        let timeout = cx.config.timing.snapshot_retry;
        let Some(progress) = self.progress.get_mut(&to) else { return };
        if let Feed::Snapshot { offset, asked, .. } = &mut progress.feed
            && now >= *asked + timeout
        {
            *asked = now;
            let offset = *offset;
            cx.read_piece(to, offset, out);
        }
    }
}

impl Context<'_> {
    pub(crate) fn read_piece(&self, to: NodeId, offset: u64, out: &mut Outputs) {
        let bytes_max = self.config.limits.snapshot_piece_bytes;
        out.push(Output::Snapshot(SnapshotOutput::Read { offset, bytes_max, to }));
    }
}
