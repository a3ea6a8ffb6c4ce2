//! Tells a backup when its snapshot is finished.

use quorate_contracts::{EntryId, LogIndex, SnapshotInput};
use tokio::sync::oneshot;

/// The callers that are waiting for a snapshot of a group.
#[derive(Debug, Default)]
pub(crate) struct Backups(Vec<(LogIndex, oneshot::Sender<EntryId>)>);

impl Backups {
    /// Registers a caller that needs a snapshot covering at least index `from`. The id of the
    /// snapshot's last entry is sent to `taken`.
    pub(crate) fn wait(&mut self, from: LogIndex, taken: oneshot::Sender<EntryId>) {
        self.0.push((from, taken));
    }

    /// Notifies the waiting callers when their snapshot is finished. If the snapshot was cancelled,
    /// their channels are closed instead.
    pub(crate) fn notify(&mut self, event: &SnapshotInput) {
        match event {
            SnapshotInput::Finished { meta, .. } => {
                for (_, taken) in self.0.extract_if(.., |(from, _)| *from <= meta.last.index) {
                    let _ = taken.send(meta.last); // the caller may have gone
                }
            }
            SnapshotInput::Cancelled { .. } => self.0.clear(),
            _ => {}
        }
    }
}
