//! Online backups (ZK-19, KV-8). The node takes a snapshot of each service and sends the snapshot files, checksums
//! included.
//!
//! The snapshots are ordered by service, starting with the service that was added to Quorate most
//! recently. This order makes it possible to tell a truncated backup from a complete one that an
//! older build wrote.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use quorate_contracts::{EntryId, GroupId, LogIndex, SnapshotInput};
use quorate_storage::finished_name;
use tokio::sync::{mpsc, oneshot};

use super::{AdminHandle, Question, Silent, json_type};
use crate::services;

/// How long to wait for a snapshot. The timeout is long because snapshot writes are throttled to
/// leave disk bandwidth for the log.
const TIMEOUT: Duration = Duration::from_secs(600);
const PIECE_BYTES: usize = 256 << 10;
/// How many chunks to read ahead when the client is slower than the disk.
const PIECES_AHEAD: usize = 4;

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
    pub(crate) fn hear(&mut self, news: &SnapshotInput) {
        match news {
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

/// Takes a snapshot of each service and streams the snapshot files to the client.
pub(super) async fn give(State(admin): State<AdminHandle>) -> Result<Response, Silent> {
    if let Err(behind) = admin.catch_up().await? {
        return Ok(behind.into_response());
    }
    let status = Box::new(admin.status().await?);
    let groups = services::groups().map(|group| group.id).rev();
    let groups = groups.filter(|group| status.groups.iter().any(|running| running.id == group.0));
    // Start all snapshots together, so that they are taken at nearly the same time.
    let taken: Vec<_> = groups.map(|group| tokio::spawn(admin.clone().snapshot(group))).collect();
    let others = admin.ask_within(TIMEOUT, |answer| Question::BackUp(status, answer));
    let mut files = match others.await? {
        Ok(files) => files,
        Err(error) => {
            let text = serde_json::json!({"error": error.to_string()}).to_string();
            return Ok((StatusCode::SERVICE_UNAVAILABLE, json_type(), text).into_response());
        }
    };
    for snapshot in taken {
        files.push(snapshot.await.map_err(|_| Silent)??);
    }
    let Ok(body) = Sending::begin(files) else { return Err(Silent) };
    Ok(Body::new(body).into_response())
}

impl AdminHandle {
    /// Takes a new snapshot of a group and opens the file.
    async fn snapshot(self, group: GroupId) -> Result<File, Silent> {
        // An open file stays readable even if the next snapshot replaces it.
        File::open(self.take_snapshot(group).await?).map_err(|_| Silent)
    }

    /// Takes a snapshot of a group and returns its path. The snapshot file stays on disk.
    pub(crate) async fn take_snapshot(&self, group: GroupId) -> Result<PathBuf, Silent> {
        let taken = self.ask_within(TIMEOUT, |taken| Question::Snapshot(group, taken)).await?;
        Ok(self.log.join(finished_name(group, taken)))
    }
}

/// Refuses a backup request. This handler is used when the admin port listens on a non-loopback
/// address without authentication.
pub(crate) async fn refuse() -> Response {
    let text = "{\"error\":\"a backup bypasses all access control lists, so it is sent only on loopback, or to an admin of `admin_access`\"}";
    (StatusCode::FORBIDDEN, json_type(), text).into_response()
}

/// A response body that streams files. The files are read on a separate thread.
struct Sending {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    left: u64,
}

impl Sending {
    fn begin(files: Vec<File>) -> io::Result<Self> {
        let mut left = 0;
        for file in &files {
            left += file.metadata()?.len();
        }
        let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
        let read = move || files.into_iter().all(|file| read(file, &sender));
        std::thread::Builder::new().name("backup".to_owned()).spawn(read)?;
        Ok(Self { pieces, left })
    }
}

/// Sends a whole file. Returns false if reading failed or the receiver is gone.
fn read(mut file: File, sender: &mpsc::Sender<io::Result<Bytes>>) -> bool {
    loop {
        let mut piece = Vec::new();
        let read = file.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece);
        let (ended, failed) = (matches!(read, Ok(0)), read.is_err());
        if ended || sender.blocking_send(read.map(|_| Bytes::from(piece))).is_err() || failed {
            return ended;
        }
    }
}

impl HttpBody for Sending {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.pieces.poll_recv(context).map(|piece| {
            let piece = piece?;
            let read = piece.as_ref().map_or(0, |piece| piece.len() as u64);
            self.left = self.left.saturating_sub(read);
            Some(piece.map(Frame::data))
        })
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}
